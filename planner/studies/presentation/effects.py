"""Main effects: how each axis changes a metric, over pairs of cases that differ only in it."""

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations
from statistics import fmean
from typing import NamedTuple

from planner.solvers.headline import joined
from planner.studies.definition.labels import case_name, readable_label
from planner.studies.presentation.entries import grouped
from planner.studies.presentation.levels import NEAR, Point, named
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

MOST_VALUES = 5
"""Of a longer axis, only the ends are compared, and only if it is numeric."""
EQUAL_EFFECT = 0.1
"""Axes whose mean effects differ by at most this share matter equally."""
NEGLIGIBLE = 0.1
"""A change within `NEAR` counts as none if it is also at most this share of the largest."""
JOINT_GAIN = 0.1
"""The spread from which axes without an effect of their own are said to help together."""
MOST_PARTNERS = 3
"""The headline looks for groups of up to this many such axes."""


class Pair(NamedTuple):
    """The values of two cases that differ in one axis, and the number of the second."""

    old: float
    new: float
    case: int

    @property
    def change(self) -> float:
        """The difference as a share of the larger magnitude."""
        return _spread([self.old, self.new])


def effects(table: CaseTable, series: Series) -> Iterator[str]:
    """Yield lines such as `H200 instead of H100: 9 to 11 % higher`."""
    axes = [name for name in table.axes if name not in ("seed", *table.ignored)]
    unranked = table.performances.incomparable
    if len(axes) < 2 or series.name in axes:
        return
    known = [entry for entry in table if entry.holds and series.values[entry.number] is not None]
    error = max((series.error(entry.number) for entry in known), default=0.0)
    for axis in (name for name in axes if name not in unranked):
        others = [name for name in axes if name != axis]
        means: dict[str, dict[tuple[str, ...], tuple[float, int]]] = {}
        for key, seeds in grouped(known, [axis, *others]).items():
            mean = fmean(series.values[x.number] for x in seeds)
            means.setdefault(key[0], {})[key[1:]] = mean, seeds[0].number
        labels = [label for label in table.study.axes[axis] if label in means]
        if len(labels) > MOST_VALUES:
            labels = [] if None in table.axis_series(axis).values else [labels[0], labels[-1]]
        for label in labels[1:]:
            first = {at: mean for at, (mean, _) in means[labels[0]].items()}
            pairs = [Pair(first[at], *new) for at, new in means[label].items() if at in first]
            if pairs:
                old, new = (
                    readable_label(x, is_failure=axis in table.intact) for x in (labels[0], label)
                )
                name = case_name({axis: new}, [axis], table.titles) if new != "-" else new
                where = (
                    ", where both have a plan" if len(pairs) < max(map(len, means.values())) else ""
                )
                pairs, condition = _interaction(table, others, pairs)
                yield f"{name} instead of {old}: {_effect(pairs, series, error)}{condition}{where}"


def _interaction(
    table: CaseTable, others: Sequence[str], pairs: list[Pair]
) -> tuple[list[Pair], str]:
    """Return the pairs at the values of other axes that an effect needs, and a clause on them."""
    largest = max(pair.change for pair in pairs)
    if largest <= NEAR:
        return pairs, ""
    changed = [pair.case for pair in pairs if pair.change > min(NEAR, NEGLIGIBLE * largest)]

    conditions = []
    is_joint = True
    for axis in others:
        needed = {table[case].labels[axis]: case for case in changed}
        kept = [pair for pair in pairs if table[pair.case].labels[axis] in needed]
        if len(kept) < len(pairs):
            conditions.append(named(table, sorted(needed.values()), [axis]))
            # Effects start from the first value of each axis, so any other is a second change.
            is_joint &= table.study.axes[axis][0] not in needed
            pairs = kept
    if not conditions:
        return pairs, ""
    return pairs, f", but only {'together ' if is_joint else ''}with {' and '.join(conditions)}"


def leading_axes(
    table: CaseTable, series: Series, axes: Sequence[str], points: Sequence[Point]
) -> Iterator[str]:
    """Yield a sentence on the axis with the largest mean effect, and on axes that need each other.

    The effect of an axis is the log ratio of the extremes in a sweep along it.
    """
    values = {point.case: point.value for point in points if point.value is not None}
    ranked = [axis for axis in axes if axis not in table.performances.incomparable]
    spreads = {axis: _spreads(table, values, axes, [axis]) for axis in ranked}
    notable = [axis for axis in ranked if max(spreads[axis].values(), default=0.0) > NEAR]
    # An axis that was never varied alone may matter more than any other.
    if len(ranked) < 2 or not notable or not all(spreads.values()):
        return

    means = {axis: fmean(map(_log_ratio, spreads[axis].values())) for axis in notable}
    leading = [x for x in notable if means[x] >= (1 - EQUAL_EFFECT) * max(means.values())]
    titles = joined([table.titles[axis] for axis in leading])
    if len(leading) == 1:
        sentence = f"The axis that matters most is {titles}"
    else:
        sentence = f"The axes that matter most are {titles}"

    if partners := _partners(table, series, values, axes, {x: spreads[x] for x in notable}):
        subject = "they" if partners == leading else joined([table.titles[x] for x in partners])
        sentence += f"; to improve on the worst case, {subject} must change together"
    yield f"{sentence}."


def _partners(
    table: CaseTable,
    series: Series,
    values: Mapping[int, float],
    axes: Sequence[str],
    spreads: Mapping[str, Mapping[int, float]],
) -> list[str]:
    """Return the fewest axes that improve a worst case together, while none of them does alone."""
    worst = max(values.values(), key=lambda value: series.sign * value)
    worst_cases = [case for case, value in values.items() if _spread([value, worst]) <= NEAR]

    def flat_axes(case: int) -> list[str]:
        return [axis for axis, own in spreads.items() if own.get(case, math.inf) <= NEAR]

    start = max(worst_cases, key=lambda case: len(flat_axes(case)))
    for size in range(2, MOST_PARTNERS + 1):
        groups = combinations(flat_axes(start), size)
        gains = {group: _spreads(table, values, axes, group)[start] for group in groups}
        if gains and max(gains.values()) > JOINT_GAIN:
            return list(max(gains, key=gains.__getitem__))
    return []


def _spreads(
    table: CaseTable, values: Mapping[int, float], axes: Sequence[str], varied: Sequence[str]
) -> dict[int, float]:
    """Return for each case the spread of those that differ from it only in the `varied` axes."""
    found: dict[int, float] = {}
    fixed = [axis for axis in axes if axis not in varied]
    for entries in grouped((table[case] for case in values), fixed).values():
        cases = [entry.number for entry in entries]
        if len(cases) > 1:
            found |= dict.fromkeys(cases, _spread([values[case] for case in cases]))
    return found


def _spread(values: Sequence[float]) -> float:
    """Return the range of some values as a share of their largest magnitude."""
    return (max(values) - min(values)) / (max(map(abs, values)) or 1)


def _log_ratio(spread: float) -> float:
    """Return the log ratio of two values with this spread; it is capped, as one may be zero."""
    return -math.log(max(1 - spread, 1e-6))


def _effect(pairs: Sequence[Pair], series: Series, error: float) -> str:
    """Return the changes from old to new values: in per cent, unless one starts from zero."""
    if any(old <= 0 and new != old for old, new, _ in pairs):
        steps = [new - old for old, new, _ in pairs]
        ends = dict.fromkeys([min(steps), max(steps)])
        return " to ".join(("+" if step > 0 else "") + series.text(step) for step in ends)
    changes = [new / old - 1 for old, new, _ in pairs if old > 0] or [0.0]
    span = _span(100 * min(changes), 100 * max(changes))
    is_small = span != "no change" and max(map(abs, changes)) < error
    return f"{span} (within the error)" if is_small else span


def _span(low: float, high: float) -> str:
    """Return a range of changes, given in per cent, without signs."""
    if round(low, 1) < 0 < round(high, 1):
        return f"{_span(low, low)} to {_span(high, high)}"
    least, most = (f"{round(x, 1 if x < 2 else 0):,g}" for x in sorted([abs(low), abs(high)]))
    if most == "0":
        return "no change"
    amount = most if least == most else f"{'up' if least == '0' else least} to {most}"
    return f"{amount} % {'lower' if low + high < 0 else 'higher'}"
