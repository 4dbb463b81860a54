"""`planner study`: solves many variants of an instance, and compares them.

A study varies fields of an instance along *axes*; each combination of their values is a *case*.
Results go to a database, the *store*, so that a run can be resumed and shown again. This module has
the subcommands `check`, `run`, `show` and `export`, and prints their tables (`Sheet`) and progress.
"""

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

MAX_AXIS_VALUES = 6
"""The number of values of an axis that `check` lists."""
JSON_PROGRESS_SECONDS = 1
REDRAW_SECONDS = 0.1

store_option = click.option(
    "--store",
    type=OUTPUT,
    metavar="PATH",
    help="Results database, which studies may share; by default NAME.results.db next to the study.",
)


@verb("study check", "failures.yaml --try")
@click.argument("file", type=FILE)
@click.option(
    "--try", "estimates_time", is_flag=True, help="Solve three cases to estimate the time."
)
def check(*, file: Path, estimates_time: bool, as_json: bool) -> None:
    """Validate every case of a study, without solving."""
    import planner as pl
    from planner.loading.words import choices
    from planner.models.base.readable import counted
    from planner.results.shown import quantity

    study = pl.study(file)
    seconds = None
    if estimates_time:
        seconds = study.estimate()
    else:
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
        (show.plain(name), f"{len(labels):,}: {choices(labels, MAX_AXIS_VALUES)}")
        for name, labels in study.axes.items()
        if labels != ["-"]  # The label of an unused axis, such as `seed` without seeds.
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
    *, file: Path, jobs: int | None, no_offers: bool, progress: str, as_json: bool, **options: Any
) -> int:
    """Solve the cases that are not stored yet, and show the table.

    With --vary or --set, FILE may be an instance or a result; the study becomes NAME.study-N.yaml.
    An interrupted study resumes where it stopped. The exit code is 4 if a case has no result.
    """
    import planner as pl
    from planner.studies.vary import varied

    if jobs and options["cluster"]:
        raise click.UsageError("A cluster has its own number of workers; leave out -j.")

    # `--vary` and `--set` write a new study file, to which later commands must refer.
    vary = options.pop("vary")
    fixed = options.pop("fixed")
    study = varied(file, vary, fixed) if vary or fixed else pl.study(file)
    study_file = study.path or file
    study_arguments: list[object] = [study_file]
    if options["store"]:
        study_arguments += ["--store", options["store"]]

    with study_progress(progress) as listener:
        study_run = study.run(jobs, offers=not no_offers, progress=listener, **options)

    resume = show.command("study", "run", *study_arguments)
    try:
        sheet = study_run.answer.sheet()
        _show(study_run, study_run.answer, sheet, as_json=as_json)
    except KeyboardInterrupt:  # Building the table can take long, since it may run baselines.
        raise KeyboardInterrupt(f"Interrupted; the cases are stored. Resume: {resume}") from None

    tally = study_run.tally
    assert tally is not None
    if tally.stopped_by:
        show.note(f"stopped by {tally.stopped_by}; resume: {resume}")
    elif not as_json:
        for words in _next_steps(study_run, sheet, study_file, study_arguments):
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
    *, file: Path, value: str | None, store: Path | None, as_json: bool, **options: Any
) -> None:
    """Show the stored results of a study, even while it runs."""
    import planner as pl
    from planner.studies.presentation import views
    from planner.studies.presentation.answer import Answer

    # Each option selects a view, except that `--rows` and `--columns` both select the pivot table.
    selected = {"rows" if name == "columns" else name for name, given in options.items() if given}
    if len(selected) > 1:
        raise click.UsageError(f"Give only one of --{' and --'.join(sorted(selected))}.")
    x_metric, _, y_metric = (name.strip() for name in (options["pareto"] or "").partition(","))
    if options["pareto"] and not (x_metric and y_metric):
        raise click.UsageError("--pareto takes two metrics, as in memory,step_time.")

    study_run = pl.study(file).results(store)
    answer = Answer(study_run.table, value)
    if "rows" in selected:
        sheet = answer.pivot(options["rows"], options["columns"])
    elif "best" in selected:
        sheet = views.best(study_run.table, options["best"], answer.value)
    elif "pareto" in selected:
        sheet = views.pareto(study_run.table, x_metric, y_metric, study_run.study.fields.show.by)
    elif "against" in selected:
        sheet = answer.against(_parse_case(options["against"]))
    elif "failed" in selected:
        sheet = views.failed(study_run.table)
    elif "cases" in selected:
        sheet = answer.cases()
    else:
        sheet = answer.sheet()
    _show(study_run, answer, sheet, as_json=as_json)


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

    study_run = pl.study(file).results(store)
    files.check_output(output, [*study_run.study.inputs(), *filter(None, [study_run.store])])

    if case is None:
        study_run.export(output)
    elif case < len(study_run):
        study_run[case].result().save(output)
    else:
        raise click.UsageError(f"The cases are numbered from 0 to {len(study_run) - 1}.")

    if as_json:
        show.document({"files": [str(output)]})
    elif case is None:
        show.wrapped(f"wrote {output} ({study_run.summary})")
    else:
        show.wrapped(f"wrote {output}")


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
    study_run: "StudyRun", sheet: "Sheet", study_file: Path, study_arguments: list[object]
) -> Iterator[tuple[object, ...]]:
    """Yield the words of each command to suggest; `study_arguments` name the study and store."""
    # Export the case that the answer names, and export and explain the first infeasible one.
    # This needs their full results, which a study may choose not to keep.
    infeasible = next((case.number for case in study_run if case.status == "infeasible"), None)
    keeps_results = study_run.study.fields.keep == "results"
    for case in (study_run.answer.case, infeasible):
        if case is None or not keeps_results:
            continue
        folder = _case_folder(study_run, case, study_file)
        output = folder / f"{study_file.stem}.case-{case}.result.json"
        yield "study", "export", *study_arguments, "--case", case, "-o", output
        if case == infeasible:
            yield "explain", output

    displayed = sheet.for_people()
    if study_run.rows:
        has_row_per_case = displayed.columns[0].name == "case"
        if not has_row_per_case or len(displayed.rows) < len(sheet.rows):
            yield "study", "show", *study_arguments, "--cases"

    if study_run.tally and study_run.tally.failed:
        yield "study", "show", *study_arguments, "--failed"
    else:
        yield "report", *study_arguments


def _case_folder(study_run: "StudyRun", case: int, study_file: Path) -> Path:
    """Return the folder to export a case to; a result must lie next to its data files."""
    if not study_run[case]._base.sidecars:  # Its instance has no data files.
        return Path()

    # The study gives each of its base instances as a path, or writes it out in its own file.
    study = study_run.study
    base_instance = study.fields.instance[study.cases[case].variant.base]
    if isinstance(base_instance, str):
        return (study_file.parent / base_instance).parent
    return study_file.parent


def _parse_case(text: str) -> int | dict[str, str]:
    """Return the case that `--against` names: its number, or its value on each given axis."""
    if text.isdecimal():
        return int(text)

    # A value may contain commas, so split only at a comma that is followed by `AXIS=`.
    labels = {}
    for assignment in re.split(r",(?=[^,]*=)", text):
        axis, equals_sign, label = assignment.partition("=")
        if not equals_sign:
            raise click.UsageError("--against takes the number of a case, or AXIS=VALUE,...")
        labels[axis.strip()] = label.strip()
    return labels


def _show(study_run: "StudyRun", answer: "Answer", sheet: "Sheet", *, as_json: bool) -> None:
    """Print the headline, the table, the findings, and the question that the study asked."""
    from planner.cli.result_view import warnings
    from planner.studies.presentation import layout
    from planner.studies.presentation.headline import headline

    if as_json:
        show.document(document(study_run, answer, sheet))
        return

    if study_run.study.fields.name:
        show.wrapped(study_run.study.name)
    show.wrapped(headline(answer))
    show_sheet(sheet)
    show.line()
    show.facts([*layout.facts(study_run.table, sheet), ("cases", _counts(study_run))])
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


def document(study_run: "StudyRun", answer: "Answer", sheet: "Sheet") -> dict[str, Any]:
    """Return what `--json` prints."""
    from planner.studies.presentation.headline import headline
    from planner.studies.presentation.layout import question

    study_question = question(answer)
    values: dict[str, Any] = {
        "name": study_run.study.name,
        "file": study_run.study.path and str(study_run.study.path),
        "headline": headline(answer),
        "question": study_question.rows,
        "question_title": study_question.heading,
        "ignored": study_run.ignored,
        "incomparable": study_run.performances.incomparable,
        "cases": len(study_run),
        "statuses": study_run.statuses,
        "warnings": [each.model_dump() for each in study_run.warnings],
        "run": study_run.tally and asdict(study_run.tally),
        "versions": sorted({row.version for row in study_run.rows}),
        "title": sheet.title,
        "rows": sheet.records(),
    }
    if decision := study_run.decision:
        values |= {"chosen": decision.chosen, "safe": decision.safe}
    return values


def show_sheet(sheet: "Sheet") -> None:
    """Write a table under its title."""
    sheet = sheet.for_people()
    _, rows, omission_note = sheet.text()  # The note counts the rows that were left out.
    show.line()
    if not rows:
        show.wrapped(f"{sheet.title}: none")
        return
    if sheet.title:
        show.wrapped(sheet.title)

    head = [show.plain(column.title).strip() or "-" for column in sheet.columns]
    units = [column.shown_unit for column in sheet.columns]
    roles: list[str] = [column.role for column in sheet.columns]
    if hidden := show.split_table(head, rows, roles, units):
        omission_note = f"Not shown at this width: {', '.join(hidden)}. {omission_note}".strip()
    if omission_note:
        show.wrapped(f"{omission_note} --json gives the full table.")


def _counts(study_run: "StudyRun") -> str:
    """Return where the cases came from, as in `2 solved, 1 cached in 1.4 s`."""
    from planner.results.shown import quantity

    tally = study_run.tally
    if tally is None:  # Nothing was run; the cases were only read from the store.
        versions = ", ".join(sorted({row.version for row in study_run.rows}))
        stored = f"{len(study_run.rows):,} of {len(study_run):,} stored"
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
    """Yield the progress listener for a value of `--progress`; `None` if no progress is shown."""
    if kind == "json":
        yield _json_listener()
    elif kind == "line" or (kind == "auto" and sys.stderr.isatty()):
        with _progress_bar() as listener:
            yield listener
    else:
        yield None


def _json_listener() -> "Callable[[Tally], None]":
    """Return a listener that writes at most one JSON line a second, and one on completion."""
    # With these initial values, the first report is always written.
    written_at = -1.0
    written_done = -1

    def write(tally: "Tally") -> None:
        nonlocal written_at, written_done
        is_due = tally.seconds >= written_at + JSON_PROGRESS_SECONDS
        has_just_finished = tally.done == tally.total and written_done < tally.done
        if is_due or has_just_finished:
            written_at = tally.seconds
            written_done = tally.done
            click.echo(json.dumps({"done": tally.done, **asdict(tally)}), err=True)

    return write


@contextmanager
def _progress_bar() -> "Iterator[Callable[[Tally], None]]":
    """Show a progress bar on stderr while the block runs, and yield its listener."""
    from rich import progress
    from rich.console import Console

    # A thread that refreshes the bar would keep the workers from being forked.
    with progress.Progress(
        progress.BarColumn(bar_width=16),
        progress.TextColumn("{task.description}"),
        progress.TimeRemainingColumn(),
        console=Console(stderr=True),
        transient=True,
        auto_refresh=False,
    ) as bar:
        drawn_at = 0.0
        task = bar.add_task("checking the cases", total=None)

        def draw(tally: "Tally") -> None:
            nonlocal drawn_at
            # Cached cases are left out of the rate; those answered by another case's plan count.
            rate = (tally.solved + tally.offered) / tally.seconds
            text = (
                f"{tally.done:,} of {tally.total:,}, {rate:.3g}/s, "
                f"{tally.reused:,} cached, {tally.failed:,} failed"
            )
            bar.update(task, description=text, completed=tally.done, total=tally.total)
            if tally.seconds > drawn_at + REDRAW_SECONDS:
                drawn_at = tally.seconds
                bar.refresh()

        yield draw
