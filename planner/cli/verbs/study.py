"""`planner study`: solves many variants of an instance, and compares them.

A study varies fields of an instance along *axes*; each combination of their values is a *case*.
Results go to a database, the *store*, so that a run can be resumed and shown again. This module has
the subcommands `check`, `run`, `show` and `export`.
"""

import re
from functools import partial
from pathlib import Path
from typing import Any

import click

from planner.cli import files, show
from planner.cli.failures import Exit
from planner.cli.options import CONTEXT, FILE, OUTPUT, progress_option, verb
from planner.cli.study_progress import study_progress
from planner.cli.study_view import next_study_commands, show_study

MAX_AXIS_VALUES = 6
"""The number of values of an axis that `check` lists."""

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
    *,
    file: Path,
    vary: tuple[str, ...],
    fixed: tuple[str, ...],
    jobs: int | None,
    no_offers: bool,
    progress: str,
    as_json: bool,
    **options: Any,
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
    study = varied(file, vary, fixed) if vary or fixed else pl.study(file)
    study_file = study.path or file
    study_arguments: list[object] = [study_file]
    if options["store"]:
        study_arguments += ["--store", options["store"]]

    study._display = partial(study_progress, progress, "running baselines")
    with study_progress(progress, "checking the cases") as listener:
        study_run = study.run(jobs, offers=not no_offers, progress=listener, **options)

    resume = show.command("study", "run", *study_arguments)
    try:
        sheet = show_study(study_run, study_run.answer, study_run.answer.sheet, as_json=as_json)
    except KeyboardInterrupt:  # Building the table can take long, since it may run baselines.
        raise KeyboardInterrupt(f"Interrupted; the cases are stored. Resume: {resume}") from None

    tally = study_run.tally  # The counts of this run, and why it stopped early, if it did.
    assert tally is not None
    if tally.stopped_by:
        show.note(f"stopped by {tally.stopped_by}; resume: {resume}")
    elif not as_json:
        for words in next_study_commands(study_run, sheet, study_file, study_arguments):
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
    selected = {name for name, given in options.items() if given and name != "columns"}
    if options["columns"]:
        selected.add("rows")
    if len(selected) > 1:
        raise click.UsageError(f"Give only one of --{' and --'.join(sorted(selected))}.")
    x_metric, _, y_metric = (name.strip() for name in (options["pareto"] or "").partition(","))
    if options["pareto"] and not (x_metric and y_metric):
        raise click.UsageError("--pareto takes two metrics, as in memory,step_time.")

    study = pl.study(file)
    study._display = partial(study_progress, "auto", "running baselines")
    study_run = study.results(store)
    answer = Answer(study_run.table, value)
    table = study_run.table
    sheet_makers = {
        "rows": lambda: answer.pivot(options["rows"], options["columns"]),
        "best": lambda: views.best(table, options["best"], answer.value),
        "pareto": lambda: views.pareto(table, x_metric, y_metric, table.study.fields.show.by),
        "against": lambda: answer.against(_parse_case(options["against"])),
        "failed": lambda: views.failed(table),
        "cases": answer.cases,
    }
    make_sheet = sheet_makers[selected.pop()] if selected else answer.sheet
    show_study(study_run, answer, make_sheet, as_json=as_json)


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


def _parse_case(text: str) -> int | dict[str, str]:
    """Return the case that `--against` names: its number, or its value on each given axis."""
    if text.isdecimal():
        return int(text)

    # A value may contain commas, so split only at a comma that is followed by `AXIS=`:
    # `shape=2,4,seed=1` gives `shape=2,4` and `seed=1`.
    labels = {}
    for assignment in re.split(r",(?=[^,]*=)", text):
        axis, equals_sign, label = assignment.partition("=")
        if not equals_sign:
            raise click.UsageError("--against takes the number of a case, or AXIS=VALUE,...")
        labels[axis.strip()] = label.strip()
    return labels
