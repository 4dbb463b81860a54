"""Selects the values that a sentence in the conclusion of a study states.

A study solves many *cases*, which differ along an axis such as a link's rate or the failed link.
A *level* is a run of neighbouring values that differ by at most 2 %, and so are stated together.
For example, the values 167, 310 and 311 GB/s form two levels. If there are too many levels for one
sentence, `abridged` or `extremes` selects the most telling.

A *ranking* is ordered by value instead of along a numeric axis. A ranking of failures starts with
the intact system, and goes on from the worst failure to the mildest.
"""

import math
from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from planner.studies.presentation.series import Series

TIE_TOLERANCE = 0.02
"""Neighbouring values that differ by at most this share are stated together."""


class Point(NamedTuple):
    """The value of a case, or the mean over its seeds."""

    case: int
    """The case's row in the study's table."""
    value: float | None
    note: str = ""
    """What qualifies the value, or why there is none."""
    is_intact: bool = False
    """Whether it is the case without a failure, on an axis of failures."""


Level = list[Point]
"""Neighbouring points with the same note, and values within `TIE_TOLERANCE`."""


def levels_of(points: Sequence[Point]) -> list[Level]:
    """Return the points in their order, divided into levels."""

    def kind(point: Point) -> tuple[str, bool, bool]:
        return point.note, point.is_intact, point.value is None

    levels: list[Level] = []
    for _, same_kind in groupby(points, kind):
        levels.append([])
        low = math.inf
        high = -math.inf
        for point in same_kind:
            # Points without a value are grouped apart; the placeholder 0 keeps them in one level.
            value = point.value or 0.0
            low = min(low, value)
            high = max(high, value)
            if not math.isclose(low, high, rel_tol=TIE_TOLERANCE):
                levels.append([])
                low = high = value
            levels[-1].append(point)
    return levels


def abridged(levels: Sequence[Level], max_levels: int, *, is_ranked: bool) -> list[Level | None]:
    """Return the levels to state, with one `None` in place of each run that is left out.

    Up to `max_levels` levels are all stated. Otherwise the selection starts with the first level,
    the first without a value and the first value with a note. `is_ranked` says that the levels are
    a ranking.
    """
    if len(levels) <= max_levels:
        return list(levels)

    # These are indices into `levels`. All points of a level are of the same kind as its first.
    not_intact = [index for index, level in enumerate(levels) if not level[0].is_intact]
    without_value = [index for index in not_intact if levels[index][0].value is None]
    with_value = [index for index in not_intact if levels[index][0].value is not None]
    with_note = [index for index in with_value if levels[index][0].note]

    selected = {0, *without_value[:1], *with_note[:1]}
    is_ranking_of_failures = levels[0][0].is_intact
    if is_ranking_of_failures:
        selected |= _telling_failures(levels, with_value, without_value)
    else:
        selected |= _ends_and_extremes(levels, with_value)
        if is_ranked:
            selected.add(1)  # The runner-up.
    if len(selected) == len(levels) - 1:  # An ellipsis would save little.
        return list(levels)

    stated: list[Level | None] = []
    for index, level in enumerate(levels):
        if index in selected:
            stated.append(level)
        elif stated[-1] is not None:
            stated.append(None)
    return stated


def _telling_failures(
    levels: Sequence[Level], with_value: Sequence[int], without_value: Sequence[int]
) -> set[int]:
    """Return the indices of the levels to state in a ranking of failures."""
    # State the two worst values, or the last failure if none has a value.
    selected = set(with_value[:2] or without_value[-1:])

    # State also the worst value that needs no note.
    without_note = [index for index in with_value if not levels[index][0].note]
    selected.update(without_note[:1])

    # The mildest failure is of interest if it beats the intact system while others do not.
    intact_value = levels[0][0].value
    failure_values = [levels[index][0].value or 0.0 for index in with_value]
    if intact_value is not None and _lies_between(intact_value, failure_values):
        selected.add(len(levels) - 1)
    return selected


def _ends_and_extremes(levels: Sequence[Level], with_value: Sequence[int]) -> set[int]:
    """Return the indices of the last level, and of the first, last, lowest and highest value."""

    def values(index: int) -> list[float]:
        return [point.value or 0.0 for point in levels[index]]

    selected = {len(levels) - 1}
    if with_value:
        lowest = min(with_value, key=lambda index: min(values(index)))
        highest = max(with_value, key=lambda index: max(values(index)))
        selected |= {with_value[0], with_value[-1], lowest, highest}
    return selected


def _lies_between(value: float, others: Sequence[float]) -> bool:
    """Return whether some others are clearly below a value, and some clearly above."""
    distinct = [other for other in others if not math.isclose(other, value, rel_tol=TIE_TOLERANCE)]
    is_above = [other > value for other in distinct]
    return any(is_above) and not all(is_above)


def extremes(levels: Sequence[Level], series: Series) -> list[Level | None]:
    """Return the best level and, if it is another, the level with the worst value.

    The best level must come first in `levels`.
    """

    def cost(level: Level) -> float:
        # The sign is 1 if lower values are better, and -1 if higher ones are.
        return max(series.sign * (point.value or 0.0) for point in level)

    if not levels:
        return []

    best = levels[0]
    with_value = (level for level in levels if level[0].value is not None)
    worst = max(with_value, key=cost, default=best)
    return [best] if worst is best else [best, worst]
