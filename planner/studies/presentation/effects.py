"""Main effects: how each axis changes a metric, over pairs of cases that differ only in it.

An *axis* is a parameter that a study varies, and its *labels* are its values as text. Each label is
compared with the axis's first label, at every setting of the other axes. Seeds are averaged. The
changes are summarised by their range, as in `H200 instead of H100: 9 to 11 % higher`. If the metric
changes only at some settings, the line says so, as in `but only with 16 nodes`.
"""

from collections.abc import Iterator, Mapping, Sequence
from statistics import fmean
from typing import NamedTuple

from planner.studies.definition.labels import case_name, readable_label
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.leading_axes import spread
from planner.studies.presentation.levels import TIE_TOLERANCE
from planner.studies.presentation.naming import named
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

MOST_VALUES = 5
"""Of a longer axis, only the ends are compared, and only if it is numeric."""
NEGLIGIBLE = 0.1
"""A change counts as none if it is within `TIE_TOLERANCE` and this share of the largest."""

Setting = tuple[str, ...]
"""The labels of a case on the other axes."""


class Mean(NamedTuple):
    """The mean value over some seeds, and the case number of the first."""

    value: float
    case: int


class Pair(NamedTuple):
    """The values of two cases that differ in one axis, and the number of the second."""

    old: float
    new: float
    case: int

    @property
    def change(self) -> float:
        """The difference as a share of the larger magnitude."""
        return spread([self.old, self.new])


def effects(table: CaseTable, series: Series) -> Iterator[str]:
    """Yield a line on the metric `series` for each axis and label, if at least two axes vary."""
    axes = [axis for axis in table.axes if axis not in ("seed", *table.ignored_axes)]
    incomparable = table.performances.incomparable
    if len(axes) < 2 or series.name in axes:
        return

    usable = [
        entry for entry in table if entry.is_feasible and series.values[entry.number] is not None
    ]
    error = max((series.error(entry.number) for entry in usable), default=0.0)
    for axis in axes:
        if axis not in incomparable:
            other_axes = [other for other in axes if other != axis]
            yield from _effects_of_axis(
                table, series, usable, axis=axis, other_axes=other_axes, error=error
            )


def _effects_of_axis(
    table: CaseTable,
    series: Series,
    entries: Sequence[Entry],
    axis: str,
    other_axes: Sequence[str],
    error: float,
) -> Iterator[str]:
    """Yield the lines of one axis. `error` is the largest relative error of a predicted value."""
    means: dict[str, dict[Setting, Mean]] = {}
    for (label, *setting), seeds in grouped(entries, [axis, *other_axes]).items():
        value = fmean(series.values[entry.number] for entry in seeds)
        means.setdefault(label, {})[tuple(setting)] = Mean(value, seeds[0].number)

    labels = [label for label in table.study.axes[axis] if label in means]
    if len(labels) > MOST_VALUES:
        is_numeric = None not in table.axis_series(axis).values
        if not is_numeric:
            return
        labels = [labels[0], labels[-1]]

    for label in labels[1:]:
        pairs = _pairs(means[labels[0]], means[label])
        if not pairs:
            continue
        affected_pairs, condition = _interaction(table, other_axes, pairs)
        subject = _replacement_words(table, axis, old_label=labels[0], new_label=label)
        line = f"{subject}: {_effect(affected_pairs, series, error)}{condition}"

        most_settings = max(map(len, means.values()))
        if len(pairs) < most_settings:
            line += ", where both have a plan"
        yield line


def _pairs(old: Mapping[Setting, Mean], new: Mapping[Setting, Mean]) -> list[Pair]:
    """Return a pair for each setting at which both labels have a value."""
    return [
        Pair(old[setting].value, mean.value, mean.case)
        for setting, mean in new.items()
        if setting in old
    ]


def _replacement_words(table: CaseTable, axis: str, old_label: str, new_label: str) -> str:
    """Return for example `16 nodes instead of 8`."""
    lists_failures = table.lists_failures(axis)  # On such an axis, the empty list reads `intact`.
    old = readable_label(old_label, is_failure=lists_failures)
    new = readable_label(new_label, is_failure=lists_failures)

    # `case_name` adds the axis's title where needed, as in `16 nodes`, but would drop a lone dash.
    if new != "-":
        new = case_name({axis: new}, [axis], table.titles)
    return f"{new} instead of {old}"


def _interaction(
    table: CaseTable, other_axes: Sequence[str], pairs: list[Pair]
) -> tuple[list[Pair], str]:
    """Find out whether the metric changes only at some labels of the other axes.

    If so, return the pairs at those labels, and a clause such as `, but only with 16 nodes`.
    Otherwise return all pairs and an empty clause.
    """
    largest_change = max(pair.change for pair in pairs)
    if largest_change <= TIE_TOLERANCE:
        return pairs, ""
    threshold = min(TIE_TOLERANCE, NEGLIGIBLE * largest_change)
    changed_cases = [pair.case for pair in pairs if pair.change > threshold]

    # An axis is a condition if the changes occur at only some of its labels.
    conditions = []
    needs_first_label = False
    for axis in other_axes:
        # For each label at which the metric changes, one case from which `named` can word it.
        case_by_needed_label = {table[case].labels[axis]: case for case in changed_cases}
        matching = [pair for pair in pairs if table[pair.case].labels[axis] in case_by_needed_label]
        if len(matching) < len(pairs):
            pairs = matching
            conditions.append(named(table, sorted(case_by_needed_label.values()), [axis]))
            if table.study.axes[axis][0] in case_by_needed_label:
                needs_first_label = True
    if not conditions:
        return pairs, ""

    # The first label of an axis is the starting point, so an effect occurs simply "with" it. Any
    # other label is a second change, "together with" which the first must be made.
    preposition = "with" if needs_first_label else "together with"
    return pairs, f", but only {preposition} {' and '.join(conditions)}"


def _effect(pairs: Sequence[Pair], series: Series, error: float) -> str:
    """Return the range of the changes: in per cent, unless one starts from zero or below."""
    if any(pair.old <= 0 and pair.new != pair.old for pair in pairs):
        differences = [pair.new - pair.old for pair in pairs]
        ends = dict.fromkeys([min(differences), max(differences)])
        return " to ".join(f"+{series.text(end)}" if end > 0 else series.text(end) for end in ends)

    changes = [pair.new / pair.old - 1 for pair in pairs if pair.old > 0] or [0.0]
    words = _percent_range(100 * min(changes), 100 * max(changes))
    if words != "no change" and max(map(abs, changes)) < error:
        words += " (within the error)"
    return words


def _percent_range(low: float, high: float) -> str:
    """Return a range of changes in per cent, as in `9 to 11 % higher` or `up to 4 % lower`."""
    if round(low, 1) < 0 < round(high, 1):  # Each end needs a direction of its own.
        return f"{_percent_range(low, low)} to {_percent_range(high, high)}"

    smaller, larger = map(_percent_digits, sorted([abs(low), abs(high)]))
    if larger == "0":
        return "no change"
    if smaller == larger:
        amount = larger
    elif smaller == "0":
        amount = f"up to {larger}"
    else:
        amount = f"{smaller} to {larger}"
    direction = "lower" if low + high < 0 else "higher"
    return f"{amount} % {direction}"


def _percent_digits(percent: float) -> str:
    """Return a percentage with one decimal below 2, and as an integer from there on."""
    decimals = 1 if percent < 2 else 0
    return f"{round(percent, decimals):,g}"
