"""`planner measured`: plan a training job again, with what its runs have measured."""

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import click

from planner.cli import show, solving
from planner.cli.options import verb

if TYPE_CHECKING:
    from planner.results.result import Result


@verb("measured", "trials", "trials 1=13.5s 2=oom 3=slurm-81.out", "plan.json run.log")
@click.argument("source", type=click.Path(path_type=Path))
@click.argument("runs", nargs=-1)
@solving.solve_options
def command(*, source: Path, runs: tuple[str, ...], **options: Any) -> int:
    """Plan a training job again, from its logs or step times.

    SOURCE is a folder of `planner trials`, whose logs are read, or a result. RUNS are logs, step
    times or `oom`: each after its trial's NUMBER=, or alone for the plan of a result. The new
    result is saved as SOURCE/measured.result.json, or as NAME.measured.result.json; with --set,
    `what-if` replaces `measured`, and the folder does not remember the RUNS.
    """
    from planner.api.training.measured import LATEST, measured

    def solve(**arguments: Any) -> solving.Solved:
        found = measured(source, *runs, **arguments)
        return solving.Solved(found, lambda: _show(found, source))

    name = re.sub(r"(\.?measured)?(\.result)?\.json$", "", source.name)
    file = "what-if.result.json" if options["overrides"] else LATEST
    default = source / file if source.is_dir() else source.with_name(f"{name}.{file}".lstrip("."))
    logs = [Path(re.sub(r"^\d+=", "", run)) for run in runs]
    return solving.run(solve, default, logs, **options)


def _show(result: "Result", source: Path) -> None:
    from planner.api.training.diagnosis_text import training_instance
    from planner.api.training.trials import stored_trials, trial_words
    from planner.cli import result_view

    instance, rows = training_instance(result), []
    numbers = {trial.plan: number for number, trial in stored_trials(source).items()}
    for run in sorted(instance.measurements, key=lambda run: numbers.get(run.plan, 0)):
        assert run.measured_on is not None
        time, predicted = run.step_time, run.measured_on.predicted_time
        outcome = (f"{time:.3g} s", f"{time / predicted:.2f}") if time else ("out of memory", "")
        layout = trial_words(instance, run.plan) + " (chosen)" * (run.plan == result.plan)
        rows.append((str(numbers.get(run.plan, "-")), f"{predicted:.3g} s", *outcome, layout))
    show.table(["trial", "predicted", "measured", "ratio", "layout"], rows, right=[0, 1, 2, 3])
    show.line()
    if speeds := cast("list[float | None]", result.metrics.get("pool_speeds")):
        shown = (
            f"{speed:.2f}" if speed else "unknown: no trial waited for it alone" for speed in speeds
        )
        pools = [(pool.name, speed) for pool, speed in zip(instance.clusters, shown, strict=True)]
        show.table(["pool", "measured / predicted speed"], pools)
        show.line()
    result_view.result(result)
