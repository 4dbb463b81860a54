"""The values that a study's sentences compare: means over seeds, and sweeps along one axis."""

import math
from collections.abc import Iterable, Sequence
from statistics import fmean
from typing import NamedTuple

from planner.studies.definition.figures import RUNNING
from planner.studies.presentation.entries import Entry
from planner.studies.presentation.ranking import is_tie, rounded
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

SOLVER_PRECISION = 1e-4
"""Symmetric failures may differ by this share, as each is solved numerically."""


class Point(NamedTuple):
    """The value of a case, or the mean over its seeds."""

    case: int
    value: float
    note: str
    """What qualifies the value, as in `3 of 7 demands rejected`."""
    is_intact: bool
    misses_requirement: bool
    cost: float
    """The value, signed so that less is better."""


def mean_point(table: CaseTable, series: Series, seeds: Sequence[Entry]) -> Point | None:
    """Return the mean over those seeds that have a feasible plan and a value, if any has."""
    feasible = [entry.number for entry in seeds if entry.is_feasible]
    usable = [case for case in feasible if series.values[case] is not None]
    if not usable:
        return None

    notes = []
    flawed = []
    if series.name != RUNNING:  # Caveats concern a case's own plan, not that of the intact system.
        notes.append(table.caveat_of_seeds(usable))
        flawed = [case for case in usable if table[case].missed_requirement]
    else:
        notes.append(table.running_caveat(usable))
    if len(usable) < len(seeds):
        notes.append(f"only {len(usable):,} of {len(seeds):,} runs")

    mean = fmean(series.values[case] for case in usable)
    return Point(
        case=(flawed or usable)[0],
        value=mean,
        note=", ".join(filter(None, notes)),
        is_intact=table.is_intact(usable[0]),
        misses_requirement=bool(flawed),
        cost=rounded(series.sign * mean),
    )


def severity(point: Point) -> tuple[bool, float]:
    """Return a key that sorts the best point first; a missed requirement outweighs any value."""
    return point.misses_requirement, point.cost


def ties(point: Point, points: Iterable[Point]) -> list[Point]:
    """Return the points that have the note of a point, and nearly its value."""
    return [each for each in points if each.note == point.note and is_tie(each.value, point.value)]


def worst_points(table: CaseTable, points: Sequence[Point]) -> list[Point]:
    """Return the worst point and its equals, in their given order."""
    worst = max(points, key=severity)
    # Where a metric is sampled, noise would decide among nearly equal values.
    if any(name.endswith("_stderr") for name in table.metrics):
        return ties(worst, points)
    return [
        each
        for each in ties(worst, points)
        if math.isclose(each.value, worst.value, rel_tol=SOLVER_PRECISION)
    ]


def is_flat(points: Sequence[Point]) -> bool:
    """Return whether some points all have nearly the same value."""
    values = [point.value for point in points]
    return is_tie(min(values), max(values))


def spread(points: Sequence[Point]) -> float:
    """Return the `relative_range` of some points."""
    return relative_range([point.value for point in points])


def relative_range(values: Sequence[float]) -> float:
    """Return the range of some values as a share of their largest magnitude."""
    if not values:
        return 0.0
    return (max(values) - min(values)) / (max(map(abs, values)) or math.inf)


def best_sweep(table: CaseTable, points: Sequence[Point], fixed_axes: Sequence[str]) -> list[Point]:
    """Group the points that agree on `fixed_axes`, and return the group with the best point.

    An axis can be without effect there because another has removed the bottleneck. It must not
    seem irrelevant, so the best of the sweeps whose values do change is preferred.
    """
    sweeps: dict[tuple[str, ...], list[Point]] = {}
    for point in points:
        setting = tuple(table[point.case].labels[axis] for axis in fixed_axes)
        sweeps.setdefault(setting, []).append(point)

    # Among sweeps that tie with the best point, the first is that of the study's example case.
    best = min(points, key=severity)

    def rank(sweep: Sequence[Point]) -> tuple[object, ...]:
        least_severity = severity(best) if ties(best, sweep) else min(map(severity, sweep))
        return is_flat(sweep), len(sweep) == 1, least_severity

    return min(sweeps.values(), key=rank)
