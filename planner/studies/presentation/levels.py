"""One sentence that states the values of a series along an axis, with near ties merged."""

import math
from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from planner.models.base.readable import counted
from planner.results import shown
from planner.studies.presentation.entries import grouped
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

NEAR = 0.02
"""Neighbouring values that differ by at most this share are stated together."""
MOST_NAMES = 4
"""Cases of one level that are named one by one."""


class Point(NamedTuple):
    """The value of a case, or the mean over its seeds."""

    case: int
    value: float | None
    note: str = ""
    """What qualifies the value, or why there is none."""
    is_intact: bool = False
    """Whether it is the case without a failure, on an axis of failures."""


Level = list[Point]
"""Neighbouring points with the same note, and values within `NEAR`."""


def levels_of(points: Sequence[Point]) -> list[Level]:
    """Return the points in their order, divided into levels."""
    levels: list[Level] = []
    for _, alike in groupby(points, lambda x: (x.note, x.is_intact, x.value is None)):
        levels.append([])
        low = math.inf
        high = -math.inf
        for point in alike:
            value = point.value or 0.0
            low = min(low, value)
            high = max(high, value)
            if not math.isclose(low, high, rel_tol=NEAR):
                levels.append([])
                low = high = value
            levels[-1].append(point)
    return levels


def abridged(levels: Sequence[Level], most: int, *, is_ranked: bool) -> list[Level | None]:
    """Return the levels to state, with `None` in place of those that are left out.

    Of more than `most`, these are the ends, the extremes, the first without a value and the first
    with a note. A ranking also keeps its runner-up. After the intact system, the failures are
    ranked from the worst, and the mildest is of interest only if it beats that system.
    """
    if len(levels) <= most:
        return list(levels)
    firsts = {at: level[0] for at, level in enumerate(levels) if not level[0].is_intact}
    values = {at: point.value for at, point in firsts.items() if point.value is not None}
    lacking = [at for at in firsts if at not in values]
    noted = [at for at in values if firsts[at].note]
    kept = {0, *lacking[:1], *noted[:1]}
    if levels[0][0].is_intact:
        unqualified = [at for at in values if at not in noted]
        kept.update(list(values)[:2] or lacking[-1:], unqualified[:1])
        if _lies_between(levels[0][0].value, list(values.values())):
            kept.add(len(levels) - 1)
    else:
        kept.add(len(levels) - 1)
        if values:
            kept |= {min(values), max(values)}
            kept.add(min(values, key=lambda at: min(x.value or 0.0 for x in levels[at])))
            kept.add(max(values, key=lambda at: max(x.value or 0.0 for x in levels[at])))
        if is_ranked:
            kept.add(1)
    if len(kept) == len(levels) - 1:  # An ellipsis would save little.
        return list(levels)
    marked = (level if at in kept else None for at, level in enumerate(levels))
    return [level for level, _ in groupby(marked)]


def extremes(levels: Sequence[Level], series: Series) -> list[Level | None]:
    """Return the first of some ranked levels, and the one with the worst value."""

    def cost(level: Level) -> float:
        return max(series.sign * (point.value or 0.0) for point in level)

    if not levels:
        return []
    best = levels[0]
    worst = max((x for x in levels if x[0].value is not None), key=cost, default=best)
    return [best] if worst is best else [best, worst]


def _lies_between(value: float | None, others: Sequence[float]) -> bool:
    """Return whether some others are clearly below a value, and some clearly above."""
    if value is None:
        return False
    return len({x > value for x in others if not math.isclose(x, value, rel_tol=NEAR)}) == 2


def clauses(
    table: CaseTable,
    series: Series,
    axes: Sequence[str],
    levels: Sequence[Level | None],
    reference: float | None = None,
    *,
    is_titled: bool = True,
    are_extremes: bool = False,
) -> str:
    """Return for example `167 GB/s with 4 spines; 311 GB/s (+86 %) with 8 or 16 spines`.

    Changes are relative to `reference`, or else to the first value. Unless `is_titled`, an earlier
    sentence has named the axis. Two levels that `are_extremes` are marked as such.
    """
    texts: list[str] = []
    for level in levels:
        if level is None:
            texts.append("...")
            continue
        ends = _ends(level)
        text = level[0].note
        if ends:
            text = _listed([series.text(value) for value in ends], "to")
            if remarks := ", ".join(filter(None, [_changes(reference, ends), level[0].note])):
                text += f" ({remarks})"
            if reference is None:
                reference = ends[0]
        if level[0].is_intact:
            text += " without a failure"
        elif axes:
            cases = [point.case for point in level]
            text += f" with {named(table, cases, axes, is_titled=is_titled and not texts)}"
        texts.append(text)
    if levels and levels[-1] is None:
        texts[-1] = "other failures are milder"
    if are_extremes and len(texts) == 2:
        return f"at best {texts[0]}; at worst {texts[1]}"
    return "; ".join(texts)


def respectively(series: Series, levels: Sequence[Level | None]) -> str:
    """Return `138 and 230 GB/s respectively`; nothing unless each level is one plain value."""
    texts: list[str] = []
    for level in levels:
        if level is None or level[0].note:
            return ""
        texts += {series.text(value) for value in _ends(level)}
    if len(levels) == 1 or not len(levels) == len(texts) == len(set(texts)):
        return ""
    return f"{_listed(texts, 'and')} respectively"


def _ends(level: Level) -> list[float]:
    """Return the lowest and the highest value of a level, in the order of their cases."""
    values = [point.value for point in level if point.value is not None]
    return sorted({min(values), max(values)}, key=values.index) if values else []


def _changes(reference: float | None, values: Sequence[float]) -> str:
    if reference is None or min(reference, *values) <= 0:
        return ""
    ratios = [value / reference for value in values]
    if min(ratios) >= 2 or max(ratios) < 0.1:
        return _listed([f"{shown.number(ratio, 2)}x" for ratio in ratios], "to")
    percents = [100 * (ratio - 1) for ratio in ratios]
    percents = [round(x, 0 if abs(x) >= 10 else 1) for x in percents]
    if not any(percents):
        return ""
    return _listed([f"{x:+g} %" if x else "0 %" for x in percents], "to")


def named(
    table: CaseTable, cases: Sequence[int], axes: Sequence[str], *, is_titled: bool = True
) -> str:
    """Return some cases by their labels, as in `8 or 16 spines`.

    Unless `is_titled`, the sentence has named the axis before.
    """
    if len(axes) == 1:
        return _named_on_axis(table, cases, axes[0], is_titled=is_titled)
    distinct = [same[0].number for same in grouped((table[x] for x in cases), axes).values()]
    if len(distinct) == 1:
        return table.name_of(cases[0], axes)
    counts = {axis: len({table[case].labels[axis] for case in cases}) for axis in axes}
    if math.prod(counts.values()) > len(distinct):
        first, second = (f"({table.name_of(case, axes)})" for case in distinct[:2])
        others = counted(len(distinct) - 1, "other")
        return f"{first} or {second if len(distinct) == 2 else others}"
    # The cases are all combinations of some labels, so each axis is named once.
    parts = []
    for axis, count in counts.items():
        if count == len(table.study.axes[axis]):
            parts.append(f"any {table.titles[axis]} tried")
        else:
            names = _named_on_axis(table, cases, axis, is_titled=True)
            parts.append(names if count == 1 else f"({names})")
    return ", ".join(parts)


def _named_on_axis(table: CaseTable, cases: Sequence[int], axis: str, *, is_titled: bool) -> str:
    if axis in table.intact:
        cases = sorted(cases)  # Their order by value may be only sampling noise.
    by_label = {table[case].labels[axis]: case for case in cases}
    full = [table.name_of(case, [axis]) for case in by_label.values()]
    title = f"{table.titles[axis]} "
    names = [name.removeprefix(title) for name in full]
    # Without its title, the name of a failed part would read as a part that is present.
    needs_title = (is_titled or axis in table.intact) and full != names
    start = title if needs_title else ""
    if not is_titled and " " in table.titles[axis] and all(map(str.isdecimal, by_label)):
        names = list(by_label)  # A long title also stands only once if it follows the number.
    if len(names) <= MOST_NAMES:
        return start + _listed(names, "or")
    if axis in table.intact and {*table.study.axes[axis]} - {*by_label} == {table.intact[axis]}:
        return f"any of the {len(names):,} failures"
    if table.is_numeric(axis):
        positions = table.axis_series(axis).values
        own = [positions[case] for case in by_label.values()]
        low, high = sorted([own[0], own[-1]])
        if {x for x in positions if low <= x <= high} == set(own):
            return f"{start}{_listed([names[0], names[-1]], 'to')} ({len(names):,} values)"
    return f"{start}{names[0]} or {counted(len(names) - 1, 'other')}"


def _listed(texts: Sequence[str], word: str) -> str:
    """Return `8 or 16 spines`: a unit that all texts end with stands once."""
    *most, last = dict.fromkeys(texts)
    unit = last.lstrip("+-0123456789.,")
    is_unit = unit.startswith(" ") and not unit.startswith(" - ")  # `1 - 2` is a link.
    singular = f"1{unit.removesuffix('s')}"
    if is_unit and all(text.endswith(unit) or text == singular for text in most):
        most = ["1" if text == singular else text.removesuffix(unit) for text in most]
    separator = f" {word} " if any(", " in text for text in texts) else ", "
    return f"{separator.join(most)} {word} {last}" if most else last
