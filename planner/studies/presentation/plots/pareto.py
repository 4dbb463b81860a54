"""The plot of the Pareto front of two metrics of a study, with the dominated cases in grey."""

import numpy as np

from planner.pictures import charts
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import COLOURS, GREY, canvas
from planner.studies.definition.labels import capitalised
from planner.studies.presentation import views
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.plots.metric import PlottedMetric, caveats
from planner.studies.presentation.table import CaseTable

MAX_NAMED_FRONTS = 2 * len(COLOURS)
"""More fronts than this get no entries in the legend."""


@guarded
def pareto(table: CaseTable, x_name: str, y_name: str, by: str | None) -> Picture | None:
    """Plot one front, or one for each value of the axis `by`; `None` if no case is valid."""
    undominated = [table[case] for case in views.pareto(table, x_name, y_name, by).rows]
    if not undominated:
        return None
    x = PlottedMetric.of(table, x_name)
    y = PlottedMetric.of(table, y_name)

    fronts = grouped(undominated, [by] if by else []).values()
    curves = {}
    for front in fronts:
        cases = [entry.number for entry in front]
        name = table.name_of(cases[0], [by]) if by else "Pareto front"
        curves[name] = x.values[cases], y.values[cases]

    log_axes = "x" if charts.is_wide(x.values) else ""
    if charts.is_wide(y.values):
        log_axes += "y"
    figure, (axes,) = canvas()
    charts.lines(axes, curves, x.scale, y.scale, log=log_axes, steps=True)
    for index, line in enumerate(axes.lines):
        line.set_marker(charts.MARKERS[index % len(charts.MARKERS)])
        if len(fronts) > MAX_NAMED_FRONTS:
            line.set_label("")

    # A case is dominated if it has both values, but is on no front.
    is_dominated = np.isfinite(x.values + y.values)
    is_dominated[[entry.number for entry in undominated]] = False
    if is_dominated.any():
        dominated = (x.values[is_dominated], y.values[is_dominated])
        axes.plot(*dominated, ".", color=GREY, label="dominated", zorder=1)
    if "y" not in log_axes:
        charts.from_zero(axes)

    rivals = f"No valid case with the same {table.titles[by]}" if by else "No valid case"
    caption = (
        f"{rivals} beats those on a front in both {x.series.label} and {y.series.label}"
        f"{caveats(table)}."
    )
    rows = [_table_row(entry, x, y) for entry in undominated[:MOST_ROWS]]
    title = f"{capitalised(y.series.label)} against {x.series.label}"
    return Picture("pareto", title, caption, figure, rows)


def _table_row(entry: Entry, x: PlottedMetric, y: PlottedMetric) -> dict[str, str]:
    return {
        "case": x.table.name_of(entry.number),
        x.series.label: x.text(x.values[entry.number]),
        y.series.label: y.text(y.values[entry.number]),
    }
