"""Derives the prediction intervals of `models/costs/uncertainty.py`, and reports their coverage."""

import json
import math
from pathlib import Path
from typing import NamedTuple

import numpy as np

import planner as pl
from benchmarks.support.driver import DATA, table
from benchmarks.support.training_fit import Run
from planner.models.base.arrays import FloatArray
from planner.models.costs.uncertainty import COVERAGE
from planner.models.heterogeneous_training.evaluation import accuracy
from planner.models.heterogeneous_training.evaluation.accuracy_warnings import accuracy_warnings
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.results.messages import UNVALIDATED

MIXED_RUNS = DATA / "mixed_runs/runs.jsonl"
USER_RUNS = DATA / "user_runs/runs.jsonl"


class Miss(NamedTuple):
    """A prediction beside its measurement."""

    source: str
    iteration: Iteration
    ratio: float
    """Measured / predicted time."""


def published_runs(file: Path) -> list[Miss]:
    """Return the timed runs of a file to which no kernel constant is fitted."""
    misses = []
    for run in map(json.loads, file.read_text("utf-8").splitlines()):
        if run["measured_s"]:
            view, plan = pl.load(run["instance"]).view, PipelinePlan.model_validate(run["plan"])
            step = Iteration(view, plan)
            misses.append(Miss(run["group"].split("/")[0], step, run["measured_s"] / step.time))
    return misses


def calibration_runs(runs: list[Run], log_errors: FloatArray) -> list[Miss]:
    """Return the runs behind the expected errors, given their log(predicted / measured)."""
    return [
        Miss(run.measurement.group.split("/")[0], run.measurement.simulate(), math.exp(-error))
        for run, error in zip(runs, log_errors, strict=True)
        if run.kind in accuracy.KINDS
    ]


def is_warned(miss: Miss) -> bool:
    """Return whether the run's result warns of a larger error."""
    return any(each.code == UNVALIDATED for each in accuracy_warnings(miss.iteration))


def log_ratio(miss: Miss) -> float:
    """Return log(measured / predicted)."""
    return math.log(miss.ratio)


def in_errors(miss: Miss) -> float:
    """Return the same in multiples of the expected error."""
    return log_ratio(miss) / accuracy.expected_error(miss.iteration)


def narrowest(scores: list[float]) -> tuple[float, float]:
    """Return the narrowest interval that holds `COVERAGE` of the scores, and the prediction (0)."""
    ordered = sorted(scores)
    ends = zip(ordered, ordered[math.ceil(COVERAGE * len(ordered)) - 1 :], strict=False)
    return min(((min(low, 0), max(high, 0)) for low, high in ends), key=lambda x: x[1] - x[0])


def covered(misses: list[Miss]) -> int:
    """Return how many runs lie within the range that their result states."""
    ranges = ((accuracy.time_range(miss.iteration), miss.ratio) for miss in misses)
    return sum(likely.low <= ratio <= likely.high for likely, ratio in ranges)


def _row(name: str, misses: list[Miss]) -> list[str]:
    ratios = [miss.ratio for miss in misses]
    widths = [x.high / x.low for x in (accuracy.time_range(miss.iteration) for miss in misses)]
    return [
        name,
        str(len(misses)),
        str(covered(misses)),
        f"{np.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})",
        f"{np.abs(np.log(ratios)).mean():.2f}",
        f"{np.median(widths):.2f}",
    ]


def range_table(runs: list[Run], held_out: FloatArray) -> str:
    """Return the coverage of the ranges, from the log errors of runs with their group left out."""
    fitted = calibration_runs(runs, held_out)
    rows = [_row("calibration runs, group left out", fitted)]
    others = {"users' runs": published_runs(USER_RUNS), "older runs": published_runs(MIXED_RUNS)}
    for name, misses in others.items():
        rows.append(_row(name, misses))
        for source in sorted({miss.source for miss in misses}):
            rows.append(_row(f"- {source}", [x for x in misses if x.source == source]))
    unfitted = [miss for misses in others.values() for miss in misses]
    warned = [miss for miss in unfitted if is_warned(miss)]
    rows.append(_row("both, with a warning", warned))
    rows.append(_row("both, without", [miss for miss in unfitted if not is_warned(miss)]))
    header = ["likely range", "runs", "within it", "measured / predicted", "mean abs. log", "width"]
    below, above = narrowest(list(map(in_errors, fitted)))
    slow = math.exp(narrowest(list(map(log_ratio, warned)))[1])
    return (
        f"{table(header, rows)}\n\nThe width is the median ratio of a range's ends. The narrowest "
        f"interval for {COVERAGE:.0%} of the calibration runs is {below:.2f} to {above:.2f} "
        f"errors; for the runs with a warning, it ends at {slow:.2f} times the prediction."
    )
