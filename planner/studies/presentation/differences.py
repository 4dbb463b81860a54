"""The difference of each case of a study from a reference case.

The reference is given by a case number, or by the labels of some axes, as in `{failure: none}`. In
the second form, each case is compared with the case that has these labels, and otherwise the same
labels as itself. The study's field `baseline` gives the default.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from planner.loading.documents.document import Document
from planner.models.base.errors import refuse
from planner.models.base.gains import NEGLIGIBLE, gain_text, signed_gain
from planner.results import shown
from planner.studies.definition.cases import resolved
from planner.studies.presentation import ranking
from planner.studies.presentation.entries import grouped
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import Column, Sheet
from planner.studies.presentation.table import CaseTable


def reference_cases(
    table: CaseTable, reference: int | Mapping[str, Any] | None
) -> tuple[str, list[int | None]]:
    """Return the name of a reference, and for each case the number of the one to compare it with.

    That number is `None` if the study has no such case. Raises `InputError`.
    """
    if reference is None:
        reference = table.study.fields.baseline or 0
    if isinstance(reference, int):
        if not 0 <= reference < len(table):
            fix = f"Give a number from 0 to {len(table) - 1}."
            raise refuse("case-unknown", f"there is no case {reference}", fix)
        return f"case {reference}", [reference] * len(table)

    fixed_labels = resolved(reference, table.study.axes, Document(data=None), ())

    by_labels = grouped(table, list(table.study.axes))
    axes_without_seed = [axis for axis in table.study.axes if axis != "seed"]
    by_labels_without_seed = grouped(table, axes_without_seed)

    references: list[int | None] = []
    for entry in table:
        wanted = {**entry.labels, **fixed_labels}
        same_seed = by_labels.get(tuple(wanted[axis] for axis in table.study.axes))
        any_seed = by_labels_without_seed.get(tuple(wanted[axis] for axis in axes_without_seed))
        if same_seed:
            references.append(same_seed[-1].number)
        else:  # The reference may use a method that lacks this seed.
            references.append(any_seed[0].number if any_seed else None)

    name = ", ".join(f"{table.titles[axis]} = {label}" for axis, label in fixed_labels.items())
    return name, references


def difference_columns(
    table: CaseTable, series: Series, references: Sequence[int | None]
) -> tuple[Column, Column]:
    """Return the absolute and the relative differences of the cases from their `references`.

    Both are `None` unless both cases have a value. The relative one is also `None` if the value of
    the reference is zero.
    """
    costs = ranking.costs(table, series)  # They are rounded, and infinite without a value.
    differences: list[float | None] = []
    shares: list[float | None] = []
    for case, reference in enumerate(references):
        if reference is None or math.inf in (costs[case], costs[reference]):
            differences.append(None)
            shares.append(None)
            continue

        difference = 0.0
        if costs[case] != costs[reference]:
            difference = series.values[case] - series.values[reference]
        differences.append(difference)
        shares.append(difference / abs(series.values[reference]) if costs[reference] else None)

    def difference_words(case: int) -> str:
        difference = differences[case]
        if difference is not None and difference > 0:
            return f"+{series.number(difference)}"
        return series.number(difference)

    def share_words(case: int) -> str:
        if not table.are_comparable(case, references[case]):
            return "not comparable"
        return _change_words(series, differences[case], shares[case])

    absolute = Column(
        "difference", differences, series.unit, difference_words, shown_unit=series.shown_unit
    )
    return absolute, Column("change", shares, words=share_words)


def with_change(table: CaseTable, sheet: Sheet, series: Series) -> Sheet:
    """Return a table with each row's change in a series from the first row that has a value."""
    names = [column.name for column in sheet.columns]
    rows = [row for row in sheet.rows if table[row].is_feasible and series.values[row]]
    if not rows or series.name not in names or not series.is_numeric:
        return sheet

    first = rows[0]
    references = [first if table.are_comparable(entry.number, first) else None for entry in table]
    references[first] = None
    _, relative = difference_columns(table, series, references)
    if set(relative.values) == {None}:
        return sheet

    def words(case: int) -> str:
        share = relative.values[case]
        return "" if share is None else signed_gain(1 + share)

    columns = list(sheet.columns)
    columns.insert(names.index(series.name) + 1, replace(relative, words=words, role="detail"))
    return replace(sheet, columns=columns)


def _change_words(series: Series, difference: float | None, share: float | None) -> str:
    """Return for example `12 % worse`."""
    if difference is None:
        return shown.NOTHING
    if difference == 0:
        return "same"

    verdict = "worse" if series.sign * difference > 0 else "better"
    if share is None or share < -1:
        return verdict

    # A fall is a percentage however large it is, as in the other tables and on the plot's axis.
    is_fall = share < -NEGLIGIBLE
    amount = signed_gain(1 + share).removeprefix("-") if is_fall else gain_text(1 + share)
    return f"{amount} {verdict}"
