"""Finds the axis of a study that matters most, and axes that help only together.

A study varies some parameters, its *axes*, and solves one *case* per combination of their values.
The *spread* of some results is their range as a share of the largest magnitude: 80 and 100 have a
spread of 0.2. The spread s of a case along an axis is that of the cases that differ from it only in
this axis. Spreads up to 2 % are negligible. The *effect* of an axis is the mean over the
cases of -log(1 - s), which for positive results is log(highest / lowest).

Two bottlenecks can hide each other. For example, neither faster NICs nor more spines may help the
worst case alone, while both together do. Such axes are called *partners*.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations
from statistics import fmean

from planner.solvers.headline import joined
from planner.studies.presentation.entries import grouped
from planner.studies.presentation.levels import TIE_TOLERANCE, Point
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

EQUAL_EFFECT = 0.1
"""Axes whose mean effects differ by at most this share matter equally."""
JOINT_GAIN = 0.1
"""The spread from which axes without an effect of their own are said to help together."""
MOST_PARTNERS = 3
"""The headline looks for groups of up to this many such axes."""


def leading_axes(
    table: CaseTable, series: Series, axes: Sequence[str], points: Sequence[Point]
) -> Iterator[str]:
    """Yield a sentence on the axes with the largest effect, and on partners.

    Each point has the number of a case and its result, or `None` if it has none. `series` says
    whether lower or higher results are better.
    """
    values = {point.case: point.value for point in points if point.value is not None}

    # An axis is incomparable if it changes a condition that cases must share to be ranked.
    comparable = [axis for axis in axes if axis not in table.performances.incomparable]
    spreads = {axis: _spreads(table, values, axes, varied=[axis]) for axis in comparable}
    notable = [
        axis for axis in comparable if max(spreads[axis].values(), default=0.0) > TIE_TOLERANCE
    ]
    if len(comparable) < 2 or not notable:
        return
    if not all(spreads.values()):  # An axis that was never varied alone may matter most of all.
        return

    effects = {axis: fmean(map(_log_ratio, spreads[axis].values())) for axis in notable}
    largest_effect = max(effects.values())
    leading = [axis for axis in notable if effects[axis] >= (1 - EQUAL_EFFECT) * largest_effect]
    titles = joined([table.titles[axis] for axis in leading])
    if len(leading) == 1:
        sentence = f"The axis that matters most is {titles}"
    else:
        sentence = f"The axes that matter most are {titles}"

    notable_spreads = {axis: spreads[axis] for axis in notable}
    if partners := _partners(table, series, values, axes=axes, spreads=notable_spreads):
        partner_titles = joined([table.titles[axis] for axis in partners])
        subject = "they" if partners == leading else partner_titles
        sentence += f"; to improve on the worst case, {subject} must change together"
    yield f"{sentence}."


def _partners(
    table: CaseTable,
    series: Series,
    values: Mapping[int, float],
    axes: Sequence[str],
    spreads: Mapping[str, Mapping[int, float]],
) -> list[str]:
    """Return the fewest axes that improve a worst case together, while none of them does alone.

    `values[case]` is a result, and `spreads[axis][case]` its spread along one axis.
    """
    # `sign` is 1 if lower results are better, and otherwise -1.
    worst_value = max(values.values(), key=lambda value: series.sign * value)
    worst_cases = [
        case for case, value in values.items() if spread([value, worst_value]) <= TIE_TOLERANCE
    ]

    def axes_without_effect(case: int) -> list[str]:
        return [
            axis
            for axis, by_case in spreads.items()
            if by_case.get(case, math.inf) <= TIE_TOLERANCE
        ]

    # Start from the worst case with the most axes without effect. Try the smallest groups first.
    start = max(worst_cases, key=lambda case: len(axes_without_effect(case)))
    for size in range(2, MOST_PARTNERS + 1):
        groups = combinations(axes_without_effect(start), size)
        gains = {group: _spreads(table, values, axes, varied=group)[start] for group in groups}
        if gains and max(gains.values()) > JOINT_GAIN:
            return list(max(gains, key=gains.__getitem__))
    return []


def _spreads(
    table: CaseTable, values: Mapping[int, float], axes: Sequence[str], varied: Sequence[str]
) -> dict[int, float]:
    """Return the spread of each case along the `varied` axes, if it has neighbours along them."""
    spreads: dict[int, float] = {}
    fixed = [axis for axis in axes if axis not in varied]
    # The cases of one group agree on all fixed axes.
    for entries in grouped((table[case] for case in values), fixed).values():
        cases = [entry.number for entry in entries]
        if len(cases) > 1:
            spreads |= dict.fromkeys(cases, spread([values[case] for case in cases]))
    return spreads


def spread(values: Sequence[float]) -> float:
    """Return the range of some values as a share of their largest magnitude."""
    return (max(values) - min(values)) / (max(map(abs, values)) or 1)


def _log_ratio(relative_range: float) -> float:
    """Return log(high / low) of two values with this spread; it is capped, as `low` may be zero."""
    low_over_high = 1 - relative_range
    return -math.log(max(low_over_high, 1e-6))
