"""Pivot tables: one metric of a study, with one axis across the top and the others down the side.

For example:

    bus bandwidth (GB/s) by spines; in brackets: tuned ECMP
    leaves          4            8
    16      167 (138)    311 (230)

A cell holds one case, or the mean over the cases that differ only in their seed. Only cases with a
feasible plan (`Entry.holds`) count; a cell without one shows the status instead. A *series* is one
metric over all cases. The *baseline* is that metric under current practice, such as tuned ECMP.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.results import shown
from planner.studies.definition.labels import readable_label
from planner.studies.presentation.columns import axis_column
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.proofs import is_proved, method_changes
from planner.studies.presentation.qualifications import qualifications
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import WARNED, Column, Sheet
from planner.studies.presentation.table import CaseTable


def grid(
    table: CaseTable, row_axis: str | None, column_axis: str | None, metric: str | None
) -> Sheet:
    """Return a pivot table for people, with the baseline in brackets if the cases are few.

    The default `metric` is the one by which practitioners compare plans, such as bus bandwidth.
    """
    performances = table.performances
    series = table.series(metric) if metric else performances.figures[0]
    # Baselines take time. `compare_if_few` runs them only for few cases, and says whether it did.
    is_compared = performances.has_baseline(series) and performances.compare_if_few()
    baseline = performances.baseline(series) if is_compared else None
    sheet = pivot_sheet(table, row_axis, column_axis, series, baseline)

    # If an axis lists failures, `series` has the values after replanning. Further columns give the
    # *running* values, which the intact system's plan achieves after each failure.
    columns = list(sheet.columns)
    if running := table.running(series):
        # Skip the columns that name the rows (role `key`) and that of the intact system, which
        # would be repeated. `table.intact` has the intact label of each axis of failures.
        intact_label = table.intact.get(column_axis or "")
        for column in pivot_sheet(table, row_axis, column_axis, running).columns:
            if column.role != "key" and column.name != intact_label:
                name = f"{column.name}, running"
                columns.append(replace(column, name=name, label=f"{column.title}, running routes"))

    # The `facts` are notes that accompany the table and qualify its values.
    compared_cases = range(len(table)) if is_compared else ()
    return replace(sheet, columns=columns, facts=qualifications(table, [series], compared_cases))


def pivot_sheet(
    table: CaseTable,
    row_axis: str | None,
    column_axis: str | None,
    series: Series,
    baseline: Series | None = None,
) -> Sheet:
    """Return a series by two axes. Further axes become rows, and seeds are averaged.

    Without a `column_axis`, there is a single column of values.
    """
    side_axes = [table.checked_axis(row_axis)] if row_axis else []
    if column_axis and table.checked_axis(column_axis) == row_axis:
        raise CapabilityError(f"`{column_axis}` cannot be both rows and columns; leave out one.")
    side_axes += [axis for axis in table.axes if axis not in (row_axis, column_axis, "seed")]

    cases_by_row = list(table.ordered_groups(side_axes).values())
    first_cases = [entries[0].number for entries in cases_by_row]
    columns = [axis_column(table, axis).picked(first_cases) for axis in side_axes]

    # Cells whose optimality is not proved get a star, but only if that of some others is.
    marks_unproved = len({is_proved(entry) for entry in table if entry.holds}) > 1

    def value_column(name: str, label: str, cells: Sequence[Sequence[Entry]]) -> Column:
        """Return a column of values; `cells` has the cases of each row."""
        contents = [
            _cell(table, seeds, series, baseline, marks_unproved=marks_unproved) for seeds in cells
        ]
        values, texts = zip(*contents, strict=True)
        return Column(name, values, series.unit, texts.__getitem__, label)

    if column_axis:
        # The unit stands in the title: under the values of an axis, it would seem to be theirs.
        title = f"{series.column().heading} by {table.titles[column_axis]}"
        rows = [grouped(entries, [column_axis]) for entries in cases_by_row]
        for label in table.study.axes[column_axis]:
            heading = readable_label(label, is_failure=column_axis in table.intact)
            columns.append(value_column(label, heading, [row.get((label,), []) for row in rows]))
    else:
        title = series.label
        column = value_column(series.name, series.label, cases_by_row)
        columns.append(replace(column, shown_unit=series.shown_unit))

    if baseline is not None and any(value is not None for value in baseline.values):
        title += f"; in brackets: {baseline.label}"
    if "seed" in table.axes and "seed" not in (row_axis, column_axis):
        title += "; mean over seeds (5th to 95th percentile, seeds with a plan)"
    if marks_unproved:
        title += "; * optimality not independently verified"
    return Sheet(title + method_changes(table), columns, range(len(cases_by_row)))


def _cell(
    table: CaseTable,
    seeds: Sequence[Entry],
    series: Series,
    baseline: Series | None,
    *,
    marks_unproved: bool,
) -> tuple[Any, str]:
    """Return the value and the text of a cell, whose cases differ only in their seed."""
    if not seeds:
        return None, "skipped"
    usable = [entry for entry in seeds if entry.holds and series.values[entry.number] is not None]
    if not usable:
        return None, shown.NOTHING if seeds[0].holds else seeds[0].status_words

    values = [series.values[entry.number] for entry in usable]
    if len(seeds) == 1 or isinstance(values[0], str):  # Names cannot be averaged, so list them.
        value = values[0]
        text = ", ".join(dict.fromkeys(map(series.number, values)))
        baseline_value = baseline.values[usable[0].number] if baseline else None
        if baseline_value is not None:
            text += f" ({series.number(baseline_value)})"
    else:
        numbers = np.array(values, dtype=float)
        value = float(numbers.mean())
        spread = " to ".join(map(series.number, np.percentile(numbers, [5, 95])))
        text = f"{series.number(value)} ({spread}; {len(usable)} of {len(seeds)})"

    if marks_unproved and not all(map(is_proved, usable)):
        text += "*"
    # A caveat is what a value hides, as in `3 of 7 demands rejected`, or empty. `max` picks one to
    # stand for all seeds, and is empty only if all are.
    if caveat := max(table.caveat(entry.number) for entry in usable):
        text += f", {caveat}"
    if any(entry.warnings for entry in usable):
        text += f" {WARNED}"
    return value, text
