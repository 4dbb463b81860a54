"""Derives the prediction intervals of `models/costs/uncertainty.py`, and reports their coverage."""

import json
import math
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

import planner as pl
from benchmarks._training_fit import Run
from benchmarks.driver import DATA, table
from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training import accuracy
from planner.models.heterogeneous_training.iteration import Iteration
from planner.models.heterogeneous_training.plan import PipelinePlan

MIXED_RUNS = DATA / "mixed_runs/runs.jsonl"
COVERAGE = 0.8
ONLY_SCORED = "a100"
"""The source whose licence (CC BY-NC-SA) keeps its runs out of every shipped constant."""


class Miss(NamedTuple):
    """A prediction beside its measurement."""

    source: str
    iteration: Iteration
    ratio: float
    """Measured / predicted time."""


def mixed_runs() -> list[Miss]:
    """Return the runs outside the validated region."""
    misses = []
    for run in map(json.loads, MIXED_RUNS.read_text("utf-8").splitlines()):
        step = Iteration(pl.load(run["instance"]).view, PipelinePlan.model_validate(run["plan"]))
        misses.append(Miss(run["group"].split("/")[0], step, run["measured_s"] / step.time))
    return misses


def validated_runs(runs: list[Run], log_errors: FloatArray) -> list[Miss]:
    """Return the runs behind the expected errors, given their log(predicted / measured)."""
    misses = (
        Miss(run.measurement.group.split("/")[0], run.measurement.simulate(), math.exp(-error))
        for run, error in zip(runs, log_errors, strict=True)
        if run.kind in accuracy.KINDS
    )
    return [miss for miss in misses if not accuracy.unvalidated(miss.iteration)]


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


def coverage(misses: list[Miss]) -> float:
    """Return the share of the runs within the range that their result states."""
    ranges = ((accuracy.time_range(miss.iteration), miss.ratio) for miss in misses)
    return float(np.mean([likely.low <= ratio <= likely.high for likely, ratio in ranges]))


def _source_left_out(misses: list[Miss], score: Callable[[Miss], float]) -> float:
    """Return the share of the runs within the interval of all other sources."""
    covered = 0
    for source in {miss.source for miss in misses}:
        low, high = narrowest([score(miss) for miss in misses if miss.source != source])
        covered += sum(low <= score(miss) <= high for miss in misses if miss.source == source)
    return covered / len(misses)


def range_table(runs: list[Run], held_out: FloatArray) -> str:
    """Return the derived intervals, from the log errors of runs with their group left out."""
    inside, mixed = validated_runs(runs, held_out), mixed_runs()
    outside = [miss for miss in mixed if miss.source != ONLY_SCORED]
    scored = [miss for miss in mixed if miss.source == ONLY_SCORED]
    below, above = narrowest(list(map(in_errors, inside)))
    low, high = np.exp(narrowest(list(map(log_ratio, outside))))
    sets = [
        ("validated, group left out", inside, f"{below:.2f} to {above:.2f} errors", in_errors),
        ("mixed clusters, older GPUs, TCP", outside, f"{low:.3f} to {high:.3f} times", log_ratio),
        ("A100 sweeps, only scored", scored, "", None),
    ]
    rows = []
    for name, misses, interval, score in sets:
        unseen = f"{_source_left_out(misses, score):.0%}" if score else ""
        rows.append([name, str(len(misses)), interval, f"{coverage(misses):.0%}", unseen])
    header = ["likely range", "runs", "narrowest for 80 %", "in stated range", "source left out"]
    return table(header, rows)
