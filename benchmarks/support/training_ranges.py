"""Derives the prediction intervals of `models/costs/uncertainty.py`, and reports their coverage."""

import itertools
import json
import math
from collections import Counter
from pathlib import Path
from typing import NamedTuple

import numpy as np

import planner as pl
from benchmarks.support.driver import DATA
from benchmarks.support.formatting import Part, number, section, table
from benchmarks.support.training_fit import Run
from planner.models.base.arrays import FloatArray
from planner.models.costs.uncertainty import COVERAGE
from planner.models.heterogeneous_training.evaluation import accuracy
from planner.models.heterogeneous_training.evaluation.accuracy_warnings import accuracy_warnings
from planner.models.heterogeneous_training.evaluation.conditions import slow_hardware_of
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.results.messages import UNVALIDATED

MIXED_RUNS = DATA / "mixed_runs/runs.jsonl"
FURTHER_MIXED_RUNS = DATA / "mixed_runs/other_halves.jsonl"
"""These runs only test the predictions; no constant is derived from them."""
USER_RUNS = DATA / "user_runs/runs.jsonl"
NON_COMMERCIAL_SOURCE = "a100"
"""Hagemann et al.'s runs are under CC BY-NC-SA, so no shipped constant may depend on them."""
LARGE_JOB_GPUS = 256


class Miss(NamedTuple):
    """A prediction beside its measurement."""

    group: str
    iteration: Iteration
    ratio: float
    """Measured / predicted time."""
    seconds: float
    """Measured time."""

    @property
    def source(self) -> str:
        return self.group.partition("/")[0]


def published_runs(file: Path) -> list[Miss]:
    """Return the timed runs of a file to which no kernel constant is fitted."""
    misses = []
    for run in map(json.loads, file.read_text("utf-8").splitlines()):
        if seconds := run["measured_s"]:
            view, plan = pl.load(run["instance"]).view, PipelinePlan.model_validate(run["plan"])
            step = Iteration(view, plan)
            misses.append(Miss(run["group"], step, seconds / step.time, seconds))
    return misses


def calibration_runs(runs: list[Run], log_errors: FloatArray) -> list[Miss]:
    """Return the runs behind the expected errors, given their log(predicted / measured)."""
    return [
        Miss(
            run.measurement.group,
            run.measurement.simulate(),
            math.exp(-error),
            run.measurement.seconds,
        )
        for run, error in zip(runs, log_errors, strict=True)
        if run.kind in accuracy.KINDS
    ]


def is_warned(miss: Miss) -> bool:
    """Return whether the run's result warns of a larger error."""
    return any(each.code == UNVALIDATED for each in accuracy_warnings(miss.iteration))


def in_errors(miss: Miss) -> float:
    """Return log(measured / predicted) in multiples of the expected error."""
    return math.log(miss.ratio) / accuracy.expected_error(miss.iteration)


def narrowest(scores: list[float]) -> tuple[float, float]:
    """Return the narrowest interval that holds `COVERAGE` of the scores, and the prediction (0)."""
    ordered = sorted(scores)
    ends = zip(ordered, ordered[math.ceil(COVERAGE * len(ordered)) - 1 :], strict=False)
    return min(((min(low, 0), max(high, 0)) for low, high in ends), key=lambda x: x[1] - x[0])


def slow_end(misses: list[Miss]) -> float:
    """Return the 90th percentile of measured / predicted time, without interpolation."""
    return float(np.quantile([miss.ratio for miss in misses], 0.9, method="inverted_cdf"))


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
        *map(number, np.quantile(ratios, [0, 0.5, 1])),
        number(np.median(widths)),
    ]


def range_coverage(runs: list[Run], held_out: FloatArray) -> Part:
    """Return the coverage of the ranges, from the log errors of runs with their group left out."""
    fitted = calibration_runs(runs, held_out)
    rows = [_row("calibration runs, group left out", fitted)]
    users = published_runs(USER_RUNS)
    older = published_runs(MIXED_RUNS)
    others = {
        "users' runs": users,
        "older runs": older,
        "further older runs": published_runs(FURTHER_MIXED_RUNS),
    }
    for name, misses in others.items():
        rows.append(_row(name, misses))
        for source in sorted({miss.source for miss in misses}):
            rows.append(_row(f"{name}: `{source}`", [x for x in misses if x.source == source]))
    unfitted = [miss for misses in others.values() for miss in misses]
    warned = [miss for miss in unfitted if is_warned(miss)]
    rows.append(_row("users' and older runs with a warning", warned))
    rows.append(_row("those without a warning", [miss for miss in unfitted if not is_warned(miss)]))
    header = ["source", "runs", "within the range", "least", "median", "most", "width"]

    worst = max(miss.ratio for miss in unfitted)
    finding = f"{_users_finding(users)} With older runs, the worst is {number(worst)} times."
    caption = (
        "Each answer states a likely range of its step time. Least, median and most are of "
        "measured / predicted time, and the width is the median ratio of a range's ends. "
        "A warning is the answer's own, that the job is unlike the fitted runs. "
        "[Data sets](../data_sets.md#users-runs-and-older-runs) names the source of each label."
    )
    ends = _derivation(fitted, users, older)
    return Part(finding, section("Likely range", caption, table(header, rows), ends))


def _users_finding(users: list[Miss]) -> str:
    ratios = np.array([miss.ratio for miss in users])
    is_large = np.array([miss.iteration.plan.gpus >= LARGE_JOB_GPUS for miss in users])
    large_by_source = Counter(miss.source for miss in itertools.compress(users, is_large))
    return (
        f"The {len(users)} runs that users published took a median of {number(np.median(ratios))} "
        f"times our prediction, and at worst {number(ratios.max())} times. The median is "
        f"{number(np.median(ratios[~is_large]))} below {LARGE_JOB_GPUS} GPUs, and "
        f"{number(np.median(ratios[is_large]))} for the {is_large.sum()} other runs, of which "
        f"{max(large_by_source.values())} have one source."
    )


def _derivation(fitted: list[Miss], users: list[Miss], older: list[Miss]) -> str:
    """Return the ends of the range, each with the runs that it is derived from."""
    below, above = narrowest(list(map(in_errors, fitted)))
    usable = [miss for miss in older if miss.source != NON_COMMERCIAL_SOURCE]
    on_slow_hardware = [miss for miss in usable if slow_hardware_of(miss.iteration)]
    return (
        "In multiples of each prediction's expected error, "
        f"the narrowest interval for {100 * COVERAGE:g} % of the calibration runs is {below:.2f} "
        f"to {above:.2f} errors. Before a trial, the slow end is at least the 90th percentile of "
        f"measured / predicted time: {slow_end(users):.2f} for the users' runs, and "
        f"{slow_end(on_slow_hardware):.2f} for the {len(on_slow_hardware)} older runs on slow "
        "links or GPUs. This rule was stated after both values had been chosen. It uses neither "
        f"`{NON_COMMERCIAL_SOURCE}` nor the further older runs, which only test the range."
    )
