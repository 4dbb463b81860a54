"""The clauses that state the values of a metric along an axis.

For example: `167 GB/s with 4 spines; 311 GB/s (+86 %) with 8 or 16 spines`.

A *point* is the value of one case of a study, and `series` is the metric, whose `text` formats a
value with its unit. Each clause states one *level*: a list of neighbouring points with nearly equal
values. These points share their note, which qualifies the value or says why there is none. `None`
in a list of levels stands for levels that are left out.

`listed` joins texts with a conjunction, as in `8 or 16 spines`, and states a repeated text once.
"""

from collections.abc import Sequence

from planner.results import shown
from planner.studies.presentation.levels import Level
from planner.studies.presentation.naming import listed, named
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

LARGE_RATIO = 2
SMALL_RATIO = 0.1
"""A change beyond these two ratios is written as a factor, and any other in per cent."""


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
    """Return a clause for each level, with its value and the labels of its cases on the `axes`.

    Changes are relative to `reference`, or else to the first value. With `is_titled`, the first
    clause names the axis too. With `are_extremes`, two levels are marked as the best and the worst.
    """
    texts: list[str] = []
    for level in levels:
        if level is None:
            texts.append("...")
            continue

        text = _value_words(series, level, reference)
        if level[0].is_intact:
            text += " without a failure"
        elif axes:
            cases = [point.case for point in level]
            is_first_clause = not texts
            text += f" with {named(table, cases, axes, is_titled=is_titled and is_first_clause)}"
        texts.append(text)

        if reference is None and (ends := _value_range(level)):
            reference = ends[0]

    # Only a ranking of failures, which starts with the worst, can leave out its last level.
    if levels and levels[-1] is None:
        texts[-1] = "other failures are milder"
    if are_extremes and len(texts) == 2:
        best, worst = texts
        return f"at best {best}; at worst {worst}"
    return "; ".join(texts)


def respectively(series: Series, levels: Sequence[Level | None]) -> str:
    """Return `138 and 230 GB/s respectively`; nothing unless each level is one plain value."""
    texts: list[str] = []
    for level in levels:
        if level is None or level[0].note:
            return ""
        distinct_texts = {series.text(value) for value in _value_range(level)}
        if len(distinct_texts) != 1:
            return ""
        texts += distinct_texts

    has_repeats = len(set(texts)) < len(texts)  # `listed` would drop them.
    if len(levels) == 1 or has_repeats:
        return ""
    return f"{listed(texts, 'and')} respectively"


def _value_words(series: Series, level: Level, reference: float | None) -> str:
    """Return `311 GB/s (+86 %)` with the level's note, or only the note if there is no value."""
    note = level[0].note
    ends = _value_range(level)
    if not ends:
        return note

    text = listed([series.text(value) for value in ends], "to")
    if remarks := ", ".join(filter(None, [_changes(reference, ends), note])):
        text += f" ({remarks})"
    return text


def _value_range(level: Level) -> list[float]:
    """Return the lowest and the highest value of a level in their cases' order; once if equal."""
    values = [point.value for point in level if point.value is not None]
    if not values:
        return []
    return sorted({min(values), max(values)}, key=values.index)


def _changes(reference: float | None, values: Sequence[float]) -> str:
    """Return `+86 %` or `2.5x`; nothing if there is no change, or a value is not positive."""
    if reference is None or min(reference, *values) <= 0:
        return ""

    ratios = [value / reference for value in values]
    if min(ratios) >= LARGE_RATIO or max(ratios) < SMALL_RATIO:
        return listed([f"{shown.number(ratio, 2)}x" for ratio in ratios], "to")

    percents = [_rounded_percent(100 * (ratio - 1)) for ratio in ratios]
    if not any(percents):
        return ""
    return listed([f"{percent:+g} %" if percent else "0 %" for percent in percents], "to")


def _rounded_percent(percent: float) -> float:
    """Round to one decimal below 10 %, and to an integer from there on."""
    return round(percent, 0 if abs(percent) >= 10 else 1)
