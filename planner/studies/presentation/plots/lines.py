"""The plot of a metric over a numeric axis of a study, with a line for each value of the others.

A point is the mean over the seeds of a case, and a band shows their spread. A cross at the bottom
marks a case without a plan that runs. Dotted lines give the best baseline.

`x_axis` and `other_axes` name fields that the study varies.
"""

from collections.abc import Sequence
from itertools import cycle
from typing import NamedTuple

import numpy as np
from matplotlib.axes import Axes

from planner.models.base.arrays import FloatArray
from planner.pictures import charts
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import COLOURS, GREY, canvas, colour, short
from planner.studies.definition.labels import capitalised
from planner.studies.presentation.entries import grouped
from planner.studies.presentation.plots.metric import NARROW, PlottedMetric

LOG_STEP_RATIO = 3
LOG_RANGE_RATIO = 8
"""The x axis is logarithmic if its last step is more than `LOG_STEP_RATIO` times its first, and
its values span at least this factor, as 1, 2, 4 and 8 do."""
MAX_TICKS = 10
MAX_WIDTH_PER_STEP = 12
"""Each x value gets a tick if there are at most `MAX_TICKS`, and the whole range is less than this
many times the smallest step."""


class Curve(NamedTuple):
    """The points of a line in rising x, with the 5th and 95th percentile over the seeds."""

    x: FloatArray
    mean: FloatArray
    low: FloatArray
    high: FloatArray
    gaps: dict[str, list[float]]
    """The x values without a mean, by the reason."""


@guarded
def lines(metric: PlottedMetric, x_axis: str, other_axes: Sequence[str]) -> Picture | None:
    """Return the plot; `None` if it would have more lines than there are colours."""
    if len(metric.table.ordered_groups(other_axes)) > len(COLOURS):
        return None
    x_series = metric.table.axis_series(x_axis)
    x_values = np.unique(x_series.values)
    curves = _curves(metric, x_axis, other_axes)
    baseline = metric.baseline()  # The same metric for the baselines, if they were run.

    log_scales = "x" if _is_geometric(x_values) else ""
    # y is logarithmic if its values are far apart and less is better. Where more is better, a
    # logarithm would squeeze the cases that matter.
    if metric.series.sense == "min" and charts.is_wide(metric.values):
        log_scales += "y"

    figure, (panel,) = canvas(width=NARROW)
    means = {name: (curve.x, curve.mean) for name, curve in curves.items()}
    x_scale = (short(x_series.label, max_length=50), x_series.unit)
    charts.lines(panel, means, x_scale, metric.scale, log=log_scales)
    if _has_space_for_ticks(np.log(x_values) if "x" in log_scales else x_values):
        panel.set_xticks(x_values)
    for index, curve in enumerate(curves.values()):
        _draw_band_and_crosses(panel, curve, colour(index))

    if baseline:
        for index, curve in enumerate(_curves(baseline, x_axis, other_axes).values()):
            _draw_baseline(panel, curve, colour(index) if other_axes else GREY)
        # If the plan has a single line, that is unnamed, so the legend calls it `plan`. A line
        # without points gives all dotted lines one entry in the legend.
        panel.lines[0].set_label(next(iter(curves)) or "plan")
        panel.plot([], [], ":o", color=GREY, markerfacecolor="none", label=baseline.series.label)

    metric.mark_limit(panel.axhline)  # The 100 % line, if the metric is a utilisation.
    if "y" not in log_scales:
        charts.from_zero(panel)
    title = f"{capitalised(metric.series.label)} over {x_series.label}"
    return Picture("lines", title, metric.caption("point", [x_axis, *other_axes]), figure)


def _curves(metric: PlottedMetric, x_axis: str, other_axes: Sequence[str]) -> dict[str, Curve]:
    """Return the curve of each value of the other axes, by its name in the legend."""
    table = metric.table
    x_by_case = table.axis_series(x_axis).values
    curves = {}
    for entries in table.ordered_groups(other_axes).values():
        # An entry is one case. The `omitted` cases are unfinished, or have another objective.
        drawn = [entry for entry in entries if entry.number not in metric.omitted]
        if not drawn:
            continue

        # A point is (x, mean, low, high) over its seeds; the last three are NaN without a plan.
        points = []
        gaps: dict[str, list[float]] = {}
        for seeds in grouped(drawn, [x_axis]).values():
            position = x_by_case[seeds[0].number]
            spread = metric.spread(seeds)
            points.append((position, *spread))
            if np.isnan(spread.mean):
                gaps.setdefault(seeds[0].missed_requirement or "no plan", []).append(position)
        name = table.name_of(entries[0].number, other_axes) if other_axes else ""
        x, mean, low, high = np.array(sorted(points), float).T
        curves[name] = Curve(x, mean, low, high, gaps)
    return curves


def _is_geometric(x_values: FloatArray) -> bool:
    """Return whether some sorted values grow by factors rather than by equal steps."""
    if len(x_values) <= 2 or x_values[0] <= 0:
        return False
    steps = np.diff(x_values)
    has_growing_steps = steps[-1] > LOG_STEP_RATIO * steps[0]
    return bool(has_growing_steps and x_values[-1] >= LOG_RANGE_RATIO * x_values[0])


def _has_space_for_ticks(positions: FloatArray) -> bool:
    """Return whether each of some sorted positions can have a tick without crowding."""
    if not 2 <= len(positions) <= MAX_TICKS:
        return False
    steps = np.diff(positions)
    return bool(steps.min() > steps.sum() / MAX_WIDTH_PER_STEP)


def _draw_band_and_crosses(panel: Axes, curve: Curve, paint: str) -> None:
    if (curve.low < curve.high).any():
        label = "5th to 95th percentile of seeds"
        panel.fill_between(
            curve.x, curve.low, curve.high, color=paint, alpha=0.2, lw=0, label=label
        )

    for (reason, positions), marker in zip(curve.gaps.items(), cycle("x+1")):
        # Under this transform, a height of 0 is the bottom of the panel, whatever the y scale.
        bottom = np.zeros(len(positions))
        (crosses,) = panel.plot(positions, bottom, marker, transform=panel.get_xaxis_transform())
        crosses.set(color=paint, markeredgewidth=2, label=reason, clip_on=False)


def _draw_baseline(panel: Axes, curve: Curve, paint: str) -> None:
    panel.plot(
        curve.x, curve.mean, ":o", color=paint, markerfacecolor="none", linewidth=1.2, markersize=7
    )
