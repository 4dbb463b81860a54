"""Errors of the predicted time and memory of training, against published runs.

An error is |predicted / measured - 1|. A group is a source, a model and a GPU family or job size;
groups are left out of the fit in five folds. The runs are read from `PLANNER_DATA`. The prior on
the time of kernel launches was chosen among three with the last column in view.

## Running it

[Data sets](../data_sets.md#training) lists the sources of the outside data.
"""

from collections import defaultdict

import numpy as np

from benchmarks.subjects.training import fine_tuning_accuracy
from benchmarks.support.driver import table
from benchmarks.support.training_fit import (
    Run,
    gpus_left_out,
    groups_left_out,
    memory_logs,
    public_runs,
    refit_pre_training,
    regression_of,
    reserved_share,
    summary,
    thinned,
)
from benchmarks.support.training_ranges import range_table
from planner.models.base.arrays import FloatArray
from planner.models.costs.pricing import OUTSIDE_ALLOCATOR, reserved_bytes
from planner.models.descriptions.shipped import shipped_table
from planner.models.heterogeneous_training.evaluation.accuracy import KINDS
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.solvers.heterogeneous_training.calibration.constants import FOLDS, calibrate, folds_of
from planner.solvers.heterogeneous_training.calibration.regression import Regression

OWN_RUNS = 4


def refit() -> None:
    """Fit all constants, and write their table."""
    refit_pre_training()
    fine_tuning_accuracy.refit()


def report(*, quick: bool, repeats: int) -> str:
    """Return the tables; with `quick` only what needs no fit."""
    del repeats  # Nothing is timed.
    runs = public_runs()
    played = [run.measurement.simulate() for run in runs]
    columns = {"shipped constants": _column(runs, shipped_errors(runs, played))}
    if not quick:
        fitted = thinned(runs)
        regression = regression_of(fitted)
        held_out = groups_left_out(fitted, regression)
        columns["group left out"] = _column(fitted, held_out)
        columns["GPU generation left out"] = _column(fitted, gpus_left_out(fitted, regression))
    rows = [
        [name, str(chosen.sum()), *(column[name] for column in columns.values())]
        for name, (chosen, _) in selections(runs).items()
    ]
    header = ["mean (median) error", "runs", *columns]
    regrets = sweep_regrets(runs, played)
    logged = megatron_reserved_errors()
    notes = [
        f"Called out of memory although they ran: {out_of_memory(runs, played):.1%} of the runs, "
        f"or {out_of_memory(runs, played, reserved=True):.1%} with the limit on reserved memory.",
        f"Given the allocated memory, the reserved memory of {len(logged)} Megatron-Core jobs has "
        f"an error of {summary(logged)} with the job's repository left out, and is at most "
        f"{-np.expm1(logged.min()):.1%} too low.",
        f"In {len(regrets)} sweeps the layout predicted fastest is a median of "
        f"{np.median(regrets):.1%} slower than the fastest measured, at most {max(regrets):.1%}.",
        f"In the vTrain runs on several nodes, by model, at most "
        f"{max(sweep_regrets(runs, played, 'vTrain, several nodes')):.1%}.",
    ]
    if not quick:
        before, after = own_runs(fitted, regression)
        notes.append(
            f"Fitting {OWN_RUNS} runs of a left-out group takes the mean error of its other runs "
            f"from {before:.1%} to {after:.1%}.\n\n{range_table(fitted, held_out[:, 0])}"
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


def out_of_memory(runs: list[Run], played: list[Iteration], *, reserved: bool = False) -> float:
    """Return the share of the runs without offloading whose plan exceeds the memory.

    The allocated memory must fit the job's share of the GPU; with `reserved`, the reserved memory
    must also fit what PyTorch can get of the GPU.
    """
    exceeds = []
    for run, each in zip(runs, played, strict=True):
        if run.cells.get("offload") != "1" and run.kind in (*KINDS, "sweep"):
            peak = reserved_bytes(max(x.memory for x in each.stages), each.view.constants[0])
            exceeds.append(
                any(stage.memory > stage.memory_limit for stage in each.stages)
                or (reserved and peak + OUTSIDE_ALLOCATOR > each.view.clusters[0].gpu.memory)
            )
    return float(np.mean(exceeds))


def megatron_reserved_errors() -> FloatArray:
    """Return log(predicted / measured) of reserved memory, fitted without the job's repository."""
    logs = memory_logs()
    size = shipped_table()["common"]["reserved_size"]
    errors = []
    for log in logs:
        share = reserved_share([x for x in logs if x.repository != log.repository], size)
        errors.append(np.log((log.allocated * (1 + share) + size) / log.reserved))
    return np.array(errors)


def sweep_regrets(runs: list[Run], played: list[Iteration], kind: str = "sweep") -> list[float]:
    """Return per job how much slower the layout predicted fastest ran than the fastest."""
    jobs = defaultdict(list)
    for run, each in zip(runs, played, strict=True):
        if run.kind == kind:
            batch = each.view.training.global_batch
            jobs[run.measurement.group].append((each.time / batch, run.measurement.seconds / batch))
    return [min(job)[1] / min(measured for _, measured in job) - 1 for job in jobs.values()]


def own_runs(runs: list[Run], regression: Regression) -> FloatArray:
    """Return the mean error of left-out groups before and after a fit to a few of their runs."""
    groups = defaultdict(list)
    for at, run in enumerate(runs):
        if run.kind in (*KINDS, "sweep"):
            groups[run.measurement.group, run.family].append(at)
    folds = folds_of([run.measurement.group for run in runs])
    logs = [regression.fit_without(folds, fold) for fold in range(FOLDS)]
    errors = []
    for members in (each for each in groups.values() if len(each) > OWN_RUNS + 1):
        start = regression.calibration(members[0], logs[folds[members[0]]])
        drawn = [runs[at].measurement for at in np.random.default_rng(0).permutation(members)]
        gpu = drawn[0].instance.clusters[0].gpu
        given = [run for run in drawn if run.instance.clusters[0].gpu == gpu]
        fitted = calibrate(given[:OWN_RUNS], start).applied(gpu.name, start)
        for run in given[OWN_RUNS:]:
            errors.append([run.simulate(fit).time / run.seconds - 1 for fit in (start, fitted)])
    return np.abs(errors).mean(axis=0)


def _column(runs: list[Run], errors: FloatArray) -> dict[str, str]:
    return {name: summary(errors[chosen, at]) for name, (chosen, at) in selections(runs).items()}
