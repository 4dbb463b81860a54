"""Gantt charts of any size.

A `Timeline` lists bars, each with a start, an end, a *lane* (its row) and a *group* (its colour).
These four are arrays with one entry per bar; `lane` and `group` index the names in `lanes` and
`groups`. Up to `MAX_BARS` bars are drawn as boxes, and more as an image of their density.
"""

import math
from collections.abc import Sequence

import numpy as np
from matplotlib.axes import Axes
from matplotlib.collections import PolyCollection
from matplotlib.colors import to_rgba_array

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.timeline import Timeline
from planner.pictures.style import (
    BLUE,
    COLOURS,
    MOST_MARKS,
    colour,
    short,
    text,
)
from planner.pictures.ticks import measure_axis, name_axis

MAX_BARS = 5_000
IMAGE_COLUMNS = 500
MAX_IMAGE_ROWS = 200
MIN_NAMED_LANE = 0.13
"""The height in inches that a lane needs for names in its bars."""
LETTER_WIDTH = 0.075
"""The width in inches of a letter of such a name."""


def gantt(
    axes: Axes,
    bars: Timeline,
    *,
    window: tuple[float, float] | None = None,
    colours: Sequence[str] | None = None,
) -> None:
    """Draw the bars within a `window` of time, by default all; `colours` are those of the groups.

    If each group has a colour of its own, the legend names the groups. Otherwise, or if the bars
    have individual `labels`, names are written into the bars that are wide enough.
    """
    begin, end = window or (0, bars.end.max(initial=0) or 1)
    visible = np.flatnonzero((bars.end >= begin) & (bars.start <= end))
    group_rgba = to_rgba_array(list(colours or map(colour, range(len(bars.groups)))))

    has_legend = len(bars.groups) <= len(colours or COLOURS)
    if has_legend:
        for group in np.unique(bars.group[visible]).tolist():
            # An empty polygon only adds an entry to the legend.
            axes.fill([], [], color=group_rgba[group], label=short(bars.groups[group]))

    if len(visible) > MAX_BARS:
        _draw_density(axes, bars, visible, group_rgba, (begin, end))
    elif len(visible):
        _draw_boxes(axes, bars, visible, group_rgba, (end - begin) / IMAGE_COLUMNS)
        if bars.labels is not None or not has_legend:
            _write_names(axes, bars, visible, group_rgba, (begin, end))

    axes.set(xlim=(begin, end), ylim=(len(bars.lanes) - 0.4, -0.6))  # Lane 0 is at the top.
    axes.tick_params(axis="y", length=0)
    axes.grid(axis="x")
    name_axis(axes.yaxis, bars.lanes)
    measure_axis(axes.xaxis, "time", bars.unit, [begin, end])
    date_axis(axes, bars)


def date_axis(axes: Axes, bars: Timeline) -> None:
    """Write about four dates on the axis of time, if the bars have a calendar."""
    if bars.dates is None:
        return
    # The calendar has the time units per day, and a function that converts times to dates.
    day_length, dates_of = bars.dates
    begin, end = axes.get_xlim()

    # On an axis of more than two days, the ticks fall on whole days.
    unit = day_length if end - begin > 2 * day_length else 1
    step = unit * math.ceil((end - begin) / unit / 4)
    ticks = np.arange(math.ceil(begin / step), int(end // step) + 1) * step
    axes.set_xticks(ticks, [date.replace(" ", "\n") for date in dates_of(ticks)])
    axes.set_xlabel("working time")


def _draw_boxes(
    axes: Axes, bars: Timeline, visible: IntArray, group_rgba: FloatArray, pixel: float
) -> None:
    """Draw a rectangle for each visible bar; `pixel` is the time that about one pixel covers."""
    start, end, lane = bars.start[visible], bars.end[visible], bars.lane[visible]

    # Bars shrink a little, so that neighbours of one colour stay apart on any background. A bar
    # without duration grows instead, so that it can be seen.
    inset = np.where(end > start, np.minimum(pixel / 2, (end - start) / 12), -pixel)
    corner_x = np.c_[start + inset, start + inset, end - inset, end - inset]
    corner_y = lane[:, None] + np.array([-0.4, 0.4, 0.4, -0.4])
    corners = np.dstack([corner_x, corner_y])  # [bars, 4, 2]
    boxes = PolyCollection(list(corners), fc=group_rgba[bars.group[visible]], lw=0, snap=False)

    # In our SVG output, the URL of a shape becomes its tooltip. Beyond `MOST_MARKS` shapes, the
    # bars get none.
    if len(visible) <= MOST_MARKS:
        boxes.set_urls(
            [
                f"{bars.name(bar)}: {text(bar_start, bars.unit)} to {text(bar_end, bars.unit)}"
                for bar, bar_start, bar_end in zip(visible, start, end, strict=True)
            ]
        )
    axes.add_collection(boxes, autolim=False)


def _write_names(
    axes: Axes,
    bars: Timeline,
    visible: IntArray,
    group_rgba: FloatArray,
    window: tuple[float, float],
) -> None:
    """Write the name of each visible bar into it, if it fits."""
    panel_width, panel_height = np.divide(axes.bbox.size, axes.figure.dpi)
    if panel_height / len(bars.lanes) < MIN_NAMED_LANE:
        return

    window_start, window_end = window
    start, end = np.clip(bars.start, *window), np.clip(bars.end, *window)
    letters_that_fit = (end - start) / (window_end - window_start) * panel_width / LETTER_WIDTH
    is_dark_group = (group_rgba == to_rgba_array(BLUE)).all(axis=1)  # Only blue needs white text.

    for bar in visible[letters_that_fit[visible] >= 1]:
        name = short(bars.name(bar))
        if len(name) <= letters_that_fit[bar]:
            ink = "white" if is_dark_group[bars.group[bar]] else "black"
            centre = ((start[bar] + end[bar]) / 2, bars.lane[bar])
            axes.text(
                *centre, name, color=ink, ha="center", va="center_baseline", size=8, in_layout=False
            )


def _draw_density(
    axes: Axes,
    bars: Timeline,
    visible: IntArray,
    group_rgba: FloatArray,
    window: tuple[float, float],
) -> None:
    """Draw an image in which each pixel has the mean colour of its bars, as opaque as it is busy.

    A bar adds its colour to a difference array at its start, and subtracts it at its end. The
    running sum along a row then gives each pixel's colours, weighted by the time that they cover.
    """
    lanes_per_row = math.ceil(len(bars.lanes) / MAX_IMAGE_ROWS)
    row_count = math.ceil(len(bars.lanes) / lanes_per_row)
    row = bars.lane[visible] // lanes_per_row
    rgba = group_rgba[bars.group[visible]]

    # A change at the position 7.25 takes effect by 75 % in column 7, and fully from column 8 on.
    # Two extra columns take the changes at the end of the window.
    change = np.zeros((row_count, IMAGE_COLUMNS + 2, 4))  # [row, column, RGBA]
    for times, sign in ((bars.start, 1), (bars.end, -1)):
        visible_times = times[visible]
        position = np.interp(visible_times, window, (0, IMAGE_COLUMNS))
        fraction, whole = np.modf(position)
        column = whole.astype(int)
        np.add.at(change, (row, column), sign * (1 - fraction)[:, None] * rgba)
        np.add.at(change, (row, column + 1), sign * fraction[:, None] * rgba)

    # The summed alpha is the covered time, so dividing by it gives the mean colour.
    pixels = change.cumsum(axis=1)[:, :IMAGE_COLUMNS]
    alpha = pixels[..., 3:]
    pixels[..., :3] /= np.maximum(alpha, 1e-9)

    extent = (*window, row_count * lanes_per_row - 0.5, -0.5)
    axes.imshow(pixels.clip(0, 1), aspect="auto", interpolation="nearest", extent=extent)
