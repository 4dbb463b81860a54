"""Errors of the predicted time and memory of training, against published runs.

An error is |predicted / measured - 1|. A group is a source, a model and a GPU family or job size;
groups are left out of the fit in five folds. The runs are read from `PLANNER_DATA`.
"""

from collections import defaultdict

import numpy as np

from benchmarks._training_fit import (
    FILES,
    Run,
    gpus_left_out,
    groups_left_out,
    public_runs,
    refit,
    regression_of,
)
from benchmarks.driver import table
from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.accuracy import KINDS
from planner.models.heterogeneous_training.iteration import Iteration

__all__ = ["refit", "report"]


def report(*, quick: bool, repeats: int) -> str:
    """Return the tables; with `quick` only what needs no fit."""
    del repeats  # Nothing is timed.
    if missing := [path.name for path in FILES.values() if not path.is_file()]:
        return f"Not run: `PLANNER_DATA` lacks {', '.join(missing)}."
    runs = public_runs()
    played = [run.measurement.played() for run in runs]
    columns = {"shipped constants": shipped_errors(runs, played)}
    if not quick:
        regression = regression_of(runs)
        columns["group left out"] = groups_left_out(runs, regression)
        columns["GPU generation left out"] = gpus_left_out(runs, regression)
    rows = [
        [
            name,
            str(chosen.sum()),
            *(_summary(errors[chosen, figure]) for errors in columns.values()),
        ]
        for name, (chosen, figure) in selections(runs).items()
    ]
    header = ["mean (median) error", "runs", *columns]
    regrets = sweep_regrets(runs, played)
    notes = [
        f"Called out of memory although they ran: {out_of_memory(runs, played):.1%} of the runs.",
        f"In {len(regrets)} sweeps the layout predicted fastest is a median of "
        f"{np.median(regrets):.1%} slower than the fastest measured, at most {max(regrets):.1%}.",
        f"In the vTrain runs on several nodes, by model, at most "
        f"{max(sweep_regrets(runs, played, 'vTrain, several nodes')):.1%}.",
    ]
    if not quick:
        before, after = own_runs(runs, regression, columns["group left out"])
        notes.append(
            f"In the groups of more than {OWN_RUNS + 1} runs, fitting {OWN_RUNS} of them to constants "
            f"that never saw the group takes the mean error of the others from {before:.1%} to "
            f"{after:.1%}."
        )
    return f"{table(header, rows)}\n\n{' '.join(notes)}"


def shipped_errors(runs: list[Run], played: list[Iteration]) -> FloatArray:
    """Return log(predicted / measured) of time and memory as `[run, 2]`."""
    return np.array([run.measurement.log_errors(x) for run, x in zip(runs, played, strict=True)])


def selections(runs: list[Run]) -> dict[str, tuple[np.ndarray, int]]:
    """Return the rows of the report: which runs, and 0 for their time or 1 for their memory."""
    kinds = np.array([run.kind for run in runs])
    found = {kind: (kinds == kind, 0) for kind in sorted(set(kinds.tolist()))}
    has_memory = np.array([run.measurement.memory is not None for run in runs])
    is_reserved = np.array([run.measurement.is_reserved for run in runs])
    found["allocated memory"] = (has_memory & ~is_reserved, 1)
    found["reserved memory"] = (has_memory & is_reserved, 1)
    return found


def out_of_memory(runs: list[Run], played: list[Iteration]) -> float:
    """Return the share of the runs without offloading whose plan exceeds the memory."""
    exceeds = [
        any(stage.memory > stage.room for stage in each.stages)
        for run, each in zip(runs, played, strict=True)
        if run.cells.get("offload") != "1" and run.kind in (*KINDS, "sweep")
    ]
    return float(np.mean(exceeds))


def sweep_regrets(runs: list[Run], played: list[Iteration], kind: str = "sweep") -> list[float]:
    """Return per job how much slower the layout predicted fastest ran than the fastest."""
    jobs = defaultdict(list)
    for run, each in zip(runs, played, strict=True):
        if run.kind == kind:
            batch = each.view.training.global_batch
            jobs[run.measurement.group].append((each.time / batch, run.measurement.seconds / batch))
    return [min(job)[1] / min(measured for _, measured in job) - 1 for job in jobs.values()]


def _summary(log_errors: FloatArray) -> str:
    size = 100 * np.abs(np.expm1(log_errors))
    return f"{size.mean():.1f} ({np.median(size):.1f}) %"
