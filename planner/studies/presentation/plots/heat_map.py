"""The heat map of a metric of a study, with one axis across the top and the others down the side.

A cell is the mean over the seeds of a case. A cell without a plan shows its status in a small map,
and a cross in a large one.
"""

import textwrap
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from matplotlib.axes import Axes

from planner.pictures import charts
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import BLUE, canvas, short
from planner.studies.definition.labels import capitalised
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.plots.metric import PlottedMetric, why_no_value

MOST_CELLS = 400
"""A heat map with more rows or more columns than this is not drawn."""
ROW_INCHES = 0.26
MIN_INCHES = 2
MAX_INCHES = 16 * ROW_INCHES
"""The height of a row, and the limits on the height of the map."""
MAX_ROWS_WITH_TEXT = 20
MAX_COLUMNS_WITH_TEXT = 5
"""Up to this size, a cell has space for its status."""


class EmptyCell(NamedTuple):
    """The position of a cell without a plan, and its first case."""

    row: int
    column: int
    entry: Entry


@guarded
def heat_map(metric: PlottedMetric, side_axes: Sequence[str], top_axis: str) -> Picture | None:
    """Return the plot, with a table of each column's range; `None` if it would be too large."""
    table = metric.table
    cases_by_row = list(table.ordered_groups(side_axes).values())
    column_of = {label: column for column, label in enumerate(table.study.axes[top_axis])}
    if max(len(cases_by_row), len(column_of)) > MOST_CELLS:
        return None

    means = np.full((len(cases_by_row), len(column_of)), np.nan)
    empty_cells = []
    for row, entries in enumerate(cases_by_row):
        for (label,), seeds in grouped(entries, [top_axis]).items():
            mean = metric.spread(seeds).mean
            means[row, column_of[label]] = mean
            if np.isnan(mean) and why_no_value(seeds[0]):
                empty_cells.append(EmptyCell(row, column_of[label], seeds[0]))

    # A plain number would be written with all its digits, but a prediction deserves only three.
    if metric.series.errors and metric.series.unit == "1":
        means = np.char.mod("%.3g", means).astype(float)

    side_title = ", ".join(table.titles[axis] for axis in side_axes)
    top_title = table.titles[top_axis]
    row_names = [
        ", ".join(table.label(axis, entries[0].number) for axis in side_axes)
        for entries in cases_by_row
    ]
    rows = (short(side_title, max_length=32), row_names)
    columns = (short(top_title, max_length=50), list(column_of))

    figure, (axes,) = canvas(max(min(ROW_INCHES * len(row_names), MAX_INCHES), MIN_INCHES))
    _mark_empty_cells(axes, empty_cells, len(row_names), len(column_of))
    value_range = (np.nanmin(means), np.nanmax(means))
    charts.heat_map(axes, means, rows, columns, metric.scale, span=value_range)

    # `fmin` and `fmax` skip NaN, and do not warn of a column without any value.
    column_ranges = zip(column_of, np.fmin.reduce(means), np.fmax.reduce(means), strict=True)
    summary = [
        {top_title: label, "lowest": metric.text(low), "highest": metric.text(high)}
        for label, low, high in column_ranges
    ]
    title = f"{capitalised(metric.series.label)} by {side_title} and {top_title}"
    return Picture(
        "heat-map", title, metric.caption("cell", [*side_axes, top_axis]), figure, summary
    )


def _mark_empty_cells(
    axes: Axes, cells: Sequence[EmptyCell], row_count: int, column_count: int
) -> None:
    if row_count <= MAX_ROWS_WITH_TEXT and column_count <= MAX_COLUMNS_WITH_TEXT:
        for cell in cells:
            status = textwrap.fill(why_no_value(cell.entry), width=12, break_long_words=False)
            axes.text(cell.column, cell.row, status, ha="center", va="center", size=9)
        return

    # An unfinished case gets no cross. The crosses shrink with the cells, from 6 to 2 points.
    crosses = [(cell.column, cell.row) for cell in cells if cell.entry.is_finished]
    if crosses:
        size = np.clip(160 / max(row_count, column_count), 2, 6)
        axes.plot(*np.transpose(crosses), "x", color=BLUE, markersize=size, label="no plan")
