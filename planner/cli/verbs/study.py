"""`planner study`: solve many variants of an instance, and compare them."""

import json
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from planner.cli import files, show
from planner.cli.failures import Exit
from planner.cli.options import CONTEXT, FILE, OUTPUT, progress_option, verb

if TYPE_CHECKING:
    from planner.studies.presentation.answer import Answer
    from planner.studies.presentation.sheet import Sheet
    from planner.studies.run import StudyRun
    from planner.studies.running.schedule import Tally

store_option = click.option(
    "--store",
    type=OUTPUT,
    metavar="PATH",
    help="Results database, which studies may share; by default NAME.results.db next to the study.",
)


@verb("study check", "failures.yaml --try")
@click.argument("file", type=FILE)
@click.option("--try", "is_tried", is_flag=True, help="Solve three cases to estimate the time.")
def check(*, file: Path, is_tried: bool, as_json: bool) -> None:
    """Validate every case of a study, without solving."""
    import planner as pl
    from planner.loading.words import choices
    from planner.models.base.readable import counted
    from planner.results.shown import quantity

    study = pl.study(file)
    seconds = study.estimate() if is_tried else None
    if not is_tried:
        study.check()
    invalid = [case for case in study.cases if case.variant in study._loaded().invalid]
    if as_json:
        axes = {name: len(labels) for name, labels in study.axes.items()}
        show.document(
            {
                "name": study.name,
                "cases": len(study),
                "axes": axes,
                "seconds": seconds,
                "invalid": [case.number for case in invalid],
            }
        )
        return
    verdict = "no errors"
    if invalid:
        verdict = f"{len(invalid):,} invalid; `run` reports why, and `skip` leaves cases out"
    show.wrapped(f"{study.name}: {counted(len(study), 'case')}, {verdict}")
    show.facts(
        (show.plain(name), f"{len(labels):,}: {choices(labels, 6)}")
        for name, labels in study.axes.items()
        if labels != ["-"]
    )
    if seconds is not None:
        show.wrapped(f"about {quantity(seconds, 's')} for one worker, if every case is solved")


@verb(
    "study run",
    "fabric.yaml --vary topology.spines=2,4,8",
    "failures.yaml -j 8",
    "failures.yaml --cluster tcp://127.0.0.1:8786",
)
@click.argument("file", type=FILE)
@click.option(
    "--vary",
    multiple=True,
    metavar="PATH=A,B,...",
    help="Try these values of a field, or of `method`; repeat it to try every combination.",
)
@click.option(
    "--set",
    "fixed",
    multiple=True,
    metavar="PATH=VALUE",
    help="Change a field in every case, as in `solve`; can be repeated.",
)
@click.option(
    "-j",
    "--jobs",
    type=click.IntRange(1),
    metavar="N",
    help="Cases to solve in parallel; by default cores / limits.threads.",
)
@click.option("--cluster", metavar="ADDRESS", help="Run on this dask.distributed scheduler.")
@store_option
@click.option("--fresh", is_flag=True, help="Solve every case again.")
@click.option("--no-offers", is_flag=True, help="Do not reuse plans and bounds between cases.")
@click.option("--retry-failed", is_flag=True, help="Run the failed cases again.")
@progress_option
def run(
    *, file: Path, jobs: int | None, no_offers: bool, progress: str, as_json: bool, **more: Any
) -> int:
    """Solve the cases that are not stored yet, and show the table.

    With --vary or --set, FILE may be an instance or a result; the study becomes NAME.study-N.yaml.
    An interrupted study resumes where it stopped. The exit code is 4 if a case has no result.
    """
    import planner as pl
    from planner.studies.vary import varied

    if jobs and more["cluster"]:
        raise click.UsageError("A cluster has its own number of workers; leave out -j.")
    vary = more.pop("vary")
    fixed = more.pop("fixed")
    study = varied(file, vary, fixed) if vary or fixed else pl.study(file)
    file = study.path or file
    with study_progress(progress) as listener:
        found = study.run(jobs, offers=not no_offers, progress=listener, **more)
    again = [file, *(["--store", more["store"]] if more["store"] else [])]
    resume = show.command("study", "run", *again)
    try:
        sheet = found.answer.sheet()
        _show(found, found.answer, sheet, as_json=as_json)
    except KeyboardInterrupt:  # The table may wait for baselines.
        raise KeyboardInterrupt(f"Interrupted; the cases are stored. Resume: {resume}") from None
    tally = found.tally
    assert tally is not None
    if tally.stopped_by:
        show.note(f"stopped by {tally.stopped_by}; resume: {resume}")
    elif not as_json:
        for words in _next_steps(found, sheet, file, again):
            click.echo(f"next: {show.command(*words)}", err=True)
    if tally.stopped_by == "interrupt":
        return Exit.INTERRUPTED
    return Exit.STOPPED if tally.failed or tally.stopped_by else Exit.FINE


@verb(
    "study show",
    "trunk.yaml --rows link.bandwidth --columns offer --value utilisation",
    "failures.yaml --against failure=none",
)
@click.argument("file", type=FILE)
@click.option("--rows", metavar="AXIS", help="Axis for the rows of a pivot table.")
@click.option("--columns", metavar="AXIS", help="Axis for the columns of a pivot table.")
@click.option(
    "--value", metavar="METRIC", help="Metric to compare, or `figure`, `baseline` or `gain`."
)
@click.option("--best", metavar="AXIS", help="Show the best case for each value of this axis.")
@click.option("--pareto", metavar="X,Y", help="Show the Pareto front of two metrics.")
@click.option(
    "--against", metavar="CASE", help="Show differences from a case: its number, or AXIS=VALUE,..."
)
@click.option("--failed", is_flag=True, help="List the failed cases with their errors.")
@click.option("--cases", is_flag=True, help="List all cases in order.")
@store_option
def show_(
    *, file: Path, value: str | None, store: Path | None, as_json: bool, **asked: Any
) -> None:
    """Show the stored results of a study, even while it runs."""
    import planner as pl
    from planner.studies.presentation import views
    from planner.studies.presentation.answer import Answer

    kinds = {"rows" if name == "columns" else name for name, given in asked.items() if given}
    if len(kinds) > 1:
        raise click.UsageError(f"Give only one of --{' and --'.join(sorted(kinds))}.")
    x, _, y = (name.strip() for name in (asked["pareto"] or "").partition(","))
    if asked["pareto"] and not (x and y):
        raise click.UsageError("--pareto takes two metrics, as in memory,step_time.")
    found = pl.study(file).results(store)
    answer = Answer(found.table, value)
    sheets: dict[str, Callable[[], Sheet]] = {
        "rows": lambda: answer.pivot(asked["rows"], asked["columns"]),
        "best": lambda: views.best(found.table, asked["best"], answer.value),
        "pareto": lambda: views.pareto(found.table, x, y, found.study.fields.show.by),
        "against": lambda: answer.against(_case(asked["against"])),
        "failed": lambda: views.failed(found.table),
        "cases": answer.cases,
    }
    sheet = sheets[kinds.pop()]() if kinds else answer.sheet()
    _show(found, answer, sheet, as_json=as_json)


@verb("study export", "failures.yaml -o failures.csv", "failures.yaml --case 12 -o 12.result.json")
@click.argument("file", type=FILE)
@click.option(
    "-o",
    "--output",
    type=OUTPUT,
    metavar="FILE",
    required=True,
    help="The .csv, .json or .parquet file to write.",
)
@click.option(
    "--case",
    type=click.IntRange(0),
    metavar="N",
    help="Write the result of this case instead, as `planner solve` would.",
)
@store_option
def export(
    *, file: Path, output: Path, case: int | None, store: Path | None, as_json: bool
) -> None:
    """Export all cases with all metrics, or the full result of one."""
    import planner as pl

    found = pl.study(file).results(store)
    files.check_output(output, [*found.study.inputs(), *filter(None, [found.store])])
    if case is None:
        found.export(output)
    elif case < len(found):
        found[case].result().save(output)
    else:
        raise click.UsageError(f"The cases are numbered from 0 to {len(found) - 1}.")
    if as_json:
        show.document({"files": [str(output)]})
    else:
        show.wrapped(f"wrote {output}" + (f" ({found.summary})" if case is None else ""))


command = click.Group(
    "study",
    {"check": check, "run": run, "show": show_, "export": export},
    context_settings=CONTEXT,
    help="Run a what-if study: solve and compare many variants.\n\n"
    "A study file has `study: 1`, the path of its `instance`, and `axes`: fields with values. "
    "`run --vary` writes one.",
    epilog="\b\nExamples:\n  planner study run failures.yaml\n  planner study show failures.yaml",
)


def _next_steps(
    found: "StudyRun", sheet: "Sheet", file: Path, again: list[Any]
) -> Iterator[tuple[Any, ...]]:
    """Yield the commands for the leading case, a case without a plan, and the whole study."""
    fields = found.study.fields
    infeasible = next((x.number for x in found if x.status == "infeasible"), None)
    for case in (found.answer.case, infeasible):
        if case is None or fields.keep != "results":
            continue
        # A result looks for its data files in its own folder.
        given = fields.instance[found.study.cases[case].variant.base]
        source = file.parent / given if isinstance(given, str) else file
        folder = source.parent if found[case]._base.sidecars else Path()
        output = folder / f"{file.stem}.case-{case}.result.json"
        yield "study", "export", *again, "--case", case, "-o", output
        if case == infeasible:
            yield "explain", output
    displayed = sheet.for_people()
    if found.rows and (
        displayed.columns[0].name != "case" or len(displayed.rows) < len(sheet.rows)
    ):
        yield "study", "show", *again, "--cases"
    has_failed = found.tally and found.tally.failed
    yield ("study", "show", *again, "--failed") if has_failed else ("report", *again)


def _case(text: str) -> int | dict[str, str]:
    if text.isdecimal():
        return int(text)
    pairs = [part.partition("=") for part in re.split(r",(?=[^,]*=)", text)]
    if not all(sign for _, sign, _ in pairs):
        raise click.UsageError("--against takes the number of a case, or AXIS=VALUE,...")
    return {name.strip(): label.strip() for name, _, label in pairs}


def _show(found: "StudyRun", answer: "Answer", sheet: "Sheet", *, as_json: bool) -> None:
    from planner.cli.result_view import warnings
    from planner.studies.presentation import layout
    from planner.studies.presentation.headline import headline

    if as_json:
        show.document(document(found, answer, sheet))
        return
    if found.study.fields.name:
        show.wrapped(found.study.name)
    show.wrapped(headline(answer))
    show_sheet(sheet)
    show.line()
    show.facts([*layout.facts(found.table, sheet), ("cases", _counts(found))])
    warnings(answer.warnings)
    for topic, lines in layout.findings(answer).items():
        show.line()
        show.wrapped(topic)
        for line in lines:
            show.wrapped(line, "  ", indent=4)
    question = layout.question(answer)
    if question.rows:
        show.line()
    if question.heading:
        show.wrapped(f"{question.heading}:")
    show.facts(question.rows)


def document(found: "StudyRun", answer: "Answer", sheet: "Sheet") -> dict[str, Any]:
    """Return what `--json` prints."""
    from planner.studies.presentation.headline import headline
    from planner.studies.presentation.layout import question

    asked = question(answer)
    values: dict[str, Any] = {
        "name": found.study.name,
        "file": found.study.path and str(found.study.path),
        "headline": headline(answer),
        "question": asked.rows,
        "question_title": asked.heading,
        "ignored": found.ignored,
        "incomparable": found.performances.incomparable,
        "cases": len(found),
        "statuses": found.statuses,
        "warnings": [each.model_dump() for each in found.warnings],
        "run": found.tally and asdict(found.tally),
        "versions": sorted({row.version for row in found.rows}),
        "title": sheet.title,
        "rows": sheet.records(),
    }
    if decision := found.decision:
        values |= {"chosen": decision.chosen, "safe": decision.safe}
    return values


def show_sheet(sheet: "Sheet") -> None:
    """Write a table under its title."""
    sheet = sheet.for_people()
    _, lines, left_out = sheet.text()
    show.line()
    if not lines:
        show.wrapped(f"{sheet.title}: none")
        return
    if sheet.title:
        show.wrapped(sheet.title)
    head = [show.plain(column.title).strip() or "-" for column in sheet.columns]
    units = [column.shown_unit for column in sheet.columns]
    roles: list[str] = [column.role for column in sheet.columns]
    if hidden := show.split_table(head, lines, roles, units):
        left_out = f"Not shown at this width: {', '.join(hidden)}. {left_out}".strip()
    if left_out:
        show.wrapped(f"{left_out} --json gives the full table.")


def _counts(found: "StudyRun") -> str:
    """Return where the cases came from, as in `2 solved, 1 cached in 1.4 s`."""
    from planner.results.shown import quantity

    tally = found.tally
    if tally is None:
        versions = ", ".join(sorted({row.version for row in found.rows}))
        stored = f"{len(found.rows):,} of {len(found):,} stored"
        return f"{stored} by planner {versions}" if versions else stored
    counts = {
        "solved": tally.solved,
        "reused from other cases": tally.offered,
        "cached": tally.reused,
        "failed": tally.failed,
        "not finished": tally.total - tally.done,
    }
    parts = [f"{count:,} {words}" for words, count in counts.items() if count]
    return f"{', '.join(parts)} in {quantity(tally.seconds, 's')}"


@contextmanager
def study_progress(kind: str) -> "Iterator[Callable[[Tally], None] | None]":
    """Yield who hears how far a run is: a bar, or one JSON line a second and the last."""
    if kind == "json":
        last = [-1.0, -1.0]

        def write(tally: "Tally") -> None:
            if tally.seconds >= last[0] + 1 or last[1] < tally.done == tally.total:
                last[:] = tally.seconds, tally.done
                click.echo(json.dumps({"done": tally.done, **asdict(tally)}), err=True)

        yield write
    elif kind == "line" or (kind == "auto" and sys.stderr.isatty()):
        from rich import progress
        from rich.console import Console

        columns = (progress.BarColumn(16), progress.TextColumn("{task.description}"))
        # A thread that refreshes the bar would keep the workers from being forked.
        with progress.Progress(
            *columns,
            progress.TimeRemainingColumn(),
            console=Console(stderr=True),
            transient=True,
            auto_refresh=False,
        ) as bar:
            drawn_at = 0.0
            task = bar.add_task("checking the cases", total=None)

            def draw(tally: "Tally") -> None:
                nonlocal drawn_at
                rate = (tally.solved + tally.offered) / tally.seconds
                text = (
                    f"{tally.done:,} of {tally.total:,}, {rate:.3g}/s, "
                    f"{tally.reused:,} cached, {tally.failed:,} failed"
                )
                bar.update(task, description=text, completed=tally.done, total=tally.total)
                if tally.seconds > drawn_at + 0.1:
                    drawn_at = tally.seconds
                    bar.refresh()

            yield draw
    else:
        yield None
