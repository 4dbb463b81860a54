"""Pivot tables: one metric of a study, with one axis across the top and the others down the side.

For example:

    bus bandwidth (GB/s) by spines; in brackets: tuned ECMP
    leaves   4 spines     8 spines
    16      167 (138)    311 (230)

A cell holds one case, or the mean over the cases that differ only in their seed. A cell without a
feasible plan shows the status instead. A *series* is one metric over all cases, and the *baseline*
is that metric under current practice.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.results import shown
from planner.studies.definition.figures import FIGURE, RUNNING
from planner.studies.definition.labels import case_name
from planner.studies.presentation.columns import axis_column
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.proofs import UNPROVED, method_changes
from planner.studies.presentation.qualifications import qualifications
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import Column, Sheet
from planner.studies.presentation.table import CaseTable


class _Cell(NamedTuple):
    value: Any
    text: str
    has_range: bool = False


def grid(
    table: CaseTable, row_axis: str | None, column_axis: str | None, metric: str | None
) -> Sheet:
    """Return a pivot table for people, with the baseline in brackets if the cases are few.

    The default `metric` is the one by which practitioners compare plans, such as bus bandwidth.
    """
    series = table.compared_series(metric or FIGURE)
    baseline = table.performances.baseline_if_few(series)
    pivot = partial(
        pivot_sheet, table, row_axis=row_axis, column_axis=column_axis, seed_axes=table.seed_axes
    )
    sheet = pivot(series, baseline=baseline)

    without_replanning: Iterable[Column] = ()
    if running := table.running(series):
        without_replanning = _columns_without_replanning(table, pivot(running), column_axis)
    cases_with_baseline = () if baseline is None else range(len(table))
    footnotes = qualifications(table, [series], cases_with_baseline)
    return replace(sheet, columns=[*sheet.columns, *without_replanning], facts=footnotes)


def _columns_without_replanning(
    table: CaseTable, running: Sheet, column_axis: str | None
) -> Iterator[Column]:
    """Yield the values after failures if the intact system's plan keeps running."""
    intact_label = table.intact_labels.get(column_axis) if column_axis else None
    for column in running.columns:
        is_already_shown = column.role == "key" or column.name == intact_label
        if not is_already_shown:
            heading = f"{column.title} without replanning"
            yield replace(column, name=f"{column.name}, running", label=heading)


def pivot_sheet(
    table: CaseTable,
    series: Series,
    *,
    row_axis: str | None,
    column_axis: str | None,
    baseline: Series | None = None,
    seed_axes: Sequence[str] = ("seed",),
) -> Sheet:
    """Return a series by two axes. Further axes become rows, and the `seed_axes` are averaged.

    Without a `column_axis`, there is a single column of values.
    """
    side_axes = [table.checked_axis(row_axis)] if row_axis else []
    if column_axis and table.checked_axis(column_axis) == row_axis:
        raise CapabilityError(f"`{column_axis}` cannot be both rows and columns; leave out one.")
    further_axes = [axis for axis in table.axes if axis not in (row_axis, column_axis)]
    side_axes += [axis for axis in further_axes if axis not in seed_axes]

    cases_by_row = list(table.ordered_groups(side_axes).values())
    first_cases = [entries[0].number for entries in cases_by_row]
    columns = [axis_column(table, axis).picked(first_cases) for axis in side_axes]

    marks_unproved = {"optimal", "feasible"} <= table.statuses.keys()
    cell_of = partial(_cell, table, series=series, baseline=baseline, marks_unproved=marks_unproved)

    all_cells: list[_Cell] = []
    if column_axis:
        # The unit stands in the title: under the values of an axis, it would seem to be theirs.
        title = f"{series.column().heading} by {table.titles[column_axis]}"
        rows = [grouped(entries, [column_axis]) for entries in cases_by_row]
        for axis_value in table.study.axes[column_axis]:
            cells = [cell_of(row.get((axis_value,), [])) for row in rows]
            all_cells += cells
            heading = _heading(table, column_axis, axis_value)
            columns.append(_column(cells, series, export_name=axis_value, heading=heading))
    else:
        title = series.label
        all_cells = [cell_of(entries) for entries in cases_by_row]
        column = _column(all_cells, series, export_name=series.name, heading=series.label)
        columns.append(replace(column, shown_unit=series.shown_unit))

    # In a cell with several seeds, the brackets hold their spread instead.
    cell_axes = [*side_axes, column_axis] if column_axis else side_axes
    lone_cases = [
        seeds[0].number for seeds in grouped(table, cell_axes).values() if len(seeds) == 1
    ]
    remarks = []
    if baseline is not None and any(baseline.values[case] is not None for case in lone_cases):
        remarks.append(f"in brackets: {baseline.label}")
    if any(cell.has_range for cell in all_cells):
        remarks.append("mean over seeds (5th to 95th percentile)")
    elif set(further_axes) & set(seed_axes):
        remarks.append("mean over seeds")
    if marks_unproved:
        remarks.append(f"* {UNPROVED}")
    remarks += method_changes(table)
    return Sheet(title, columns, rows=range(len(cases_by_row)), remarks=remarks)


def _heading(table: CaseTable, axis: str, axis_value: str) -> str:
    """Return the value of an axis; a count has its noun, as in `8 spines`."""
    label = table.display_labels[axis][axis_value]
    name = case_name({axis: label}, [axis], table.titles) if label.isdecimal() else label
    return name if name.startswith(f"{label} ") else label


def _column(cells: Sequence[_Cell], series: Series, *, export_name: str, heading: str) -> Column:
    values = [cell.value for cell in cells]
    return Column(
        export_name, values, series.unit, words=lambda row: cells[row].text, label=heading
    )


def _cell(
    table: CaseTable,
    seeds: Sequence[Entry],
    series: Series,
    baseline: Series | None,
    *,
    marks_unproved: bool,
) -> _Cell:
    """Return `311 (230)` for one case, or `305 (290 to 318)` for several seeds."""
    if not seeds:
        return _Cell(None, "skipped")
    usable = [
        entry for entry in seeds if entry.is_feasible and series.values[entry.number] is not None
    ]
    if not usable:
        return _Cell(None, shown.NOTHING if seeds[0].is_feasible else seeds[0].status_words)

    values = [series.values[entry.number] for entry in usable]
    has_range = False
    if len(seeds) == 1 or isinstance(values[0], str):  # Names cannot be averaged, so list them.
        value = values[0]
        text = ", ".join(dict.fromkeys(map(series.number, values)))
        baseline_value = baseline.values[usable[0].number] if baseline else None
        if baseline_value is not None:
            text += f" ({series.number(baseline_value)})"
    else:
        numbers = np.array(values, dtype=float)
        value = float(numbers.mean())
        text = series.number(value)
        low, high = map(series.number, np.percentile(numbers, [5, 95]))
        if low != high and not any(entry.is_mean_of_draws for entry in usable):
            text += f" ({low} to {high})"
            has_range = True
        if len(usable) < len(seeds):
            text += f", only {len(usable):,} of {len(seeds):,} runs"

    if marks_unproved and any(entry.status == "feasible" for entry in usable):
        text += "*"
    cases = [entry.number for entry in usable]
    running_caveat = table.running_caveat(cases) if series.name == RUNNING else ""
    if caveat := running_caveat or table.caveat_of_seeds(cases):
        text += f", {caveat}"
    return _Cell(value, table.with_marks(text, cases), has_range)
