"""Bar charts, line charts and heat maps, each drawn on a panel of `style.canvas`.

Values are in base units, such as seconds or bytes, and NaN where there is none. Whatever is drawn
with a label appears in the picture's legend.

`axes` is always matplotlib's panel. `name_axis` puts names on the ticks of one of its two axes, and
`measure_axis` puts numbers there, in a unit that suits the values.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Literal

import numpy as np
from matplotlib.axes import Axes
from matplotlib.cm import ScalarMappable
from matplotlib.colors import Colormap
from numpy.typing import ArrayLike

from planner.models.base.arrays import FloatArray
from planner.models.base.measures import Unit
from planner.pictures import grids
from planner.pictures.style import AMOUNTS, INK, RED, SHARE, colour, text
from planner.pictures.ticks import measure_axis, name_axis

Scale = tuple[str, Unit]
"""The label and the unit of an axis."""
Point = tuple[float, float]

GROUP_HEIGHT = 0.76
"""The share of a row that its bars fill together."""
MAX_LABELLED_BARS = 64
"""With more bars, their values are not written beside them."""
MAX_MARKED_POINTS = 30
"""A line with more points has no markers."""
WIDE_RATIO = 30
"""The ratio of largest to smallest value above which an axis should be logarithmic."""
DASHES: tuple[Any, ...] = ("-", (0, (4, 1.5)), (0, (1, 1)), (0, (5, 1.5, 1, 1.5)))
"""Line styles: solid, dashed, dotted and dash-dotted."""
MARKERS = "os^Dv<>PX"


def bars(
    axes: Axes,
    names: Sequence[str],
    values: ArrayLike | Mapping[str, ArrayLike],
    x: Scale,
    *,
    colours: Sequence[str] | None = None,
    texts: Sequence[Sequence[str]] | None = None,
) -> None:
    """Draw a horizontal bar with its value for each name.

    `values` is one series, with a number per name, or a mapping from labels to several series. Each
    name gets one bar per series. `colours` has a colour per name in the first case, and per series
    in the second. `texts`, by series and name, are written instead of the values.
    """
    series = values if isinstance(values, Mapping) else {"": values}
    table = np.array(list(series.values()), float)  # [series, names]
    bar_height = GROUP_HEIGHT / len(series)

    for index, (label, lengths) in enumerate(zip(series, table, strict=True)):
        paint: str | Sequence[str]
        if colours is None:
            paint = colour(index)
        elif isinstance(values, Mapping):
            paint = colours[index]
        else:
            paint = colours

        # Name i is at height i, and its bars lie side by side around that height.
        centres = np.arange(len(names)) - GROUP_HEIGHT / 2 + bar_height * (index + 0.5)
        axes.barh(centres, np.nan_to_num(lengths), bar_height, color=paint, label=label)
        _label_bars(axes, centres, lengths, texts[index] if texts else _value_texts(lengths, x))
    _set_bar_axes(axes, names, x, table)


def stacked_bars(
    axes: Axes,
    names: Sequence[str],
    parts: Mapping[str, ArrayLike],
    x: Scale,
    *,
    colours: Sequence[str] | None = None,
) -> None:
    """Draw a horizontal bar of `parts` per name, with its sum; empty parts are left out."""
    centres = np.arange(len(names), dtype=float)
    total = np.zeros(len(names))
    for index, (label, values) in enumerate(parts.items()):
        lengths = np.nan_to_num(np.asarray(values, float))
        if lengths.any():
            paint = colour(index) if colours is None else colours[index]
            axes.barh(centres, lengths, 0.7, left=total, color=paint, label=label)
            total = total + lengths

    _label_bars(axes, centres, total, _value_texts(total, x))
    _set_bar_axes(axes, names, x, total)


def _value_texts(values: FloatArray, x: Scale) -> list[str]:
    _, unit = x
    return [text(value, unit) for value in values]


def _label_bars(axes: Axes, centres: FloatArray, values: FloatArray, texts: Sequence[str]) -> None:
    """Write each text to the right of its bar."""
    if len(centres) > MAX_LABELLED_BARS:
        return
    for centre, value, label in zip(centres, values, texts, strict=True):
        bar_end = (np.fmax(value, 0), centre)
        axes.annotate(label, bar_end, (4, 0), textcoords="offset points", va="center")


def _set_bar_axes(axes: Axes, names: Sequence[str], x: Scale, values: FloatArray) -> None:
    low, high = np.nanmin(values, initial=0), np.nanmax(values, initial=0)
    right = high + 0.22 * (high - low)  # Leaves space for the label of the longest bar.
    axes.set_xlim(1.03 * low, right or 1)
    axes.set_ylim(len(names) - 0.4, -0.6)  # The first name is at the top.

    axes.tick_params(axis="y", length=0)
    axes.grid(axis="x")
    name_axis(axes.yaxis, names)
    measure_axis(axes.xaxis, *x, values)


def limit(axes: Axes, value: float, label: str, axis: Literal["x", "y"] = "y") -> None:
    """Draw a limit or a bound as a dashed line, and extend the axis to include it."""
    draw_line = axes.axvline if axis == "x" else axes.axhline
    draw_line(value, color=INK, linestyle=(0, (4, 3)), linewidth=1, label=label)

    low, high = axes.get_xlim() if axis == "x" else axes.get_ylim()
    set_range = axes.set_xlim if axis == "x" else axes.set_ylim
    set_range(min(low, value), max(high, value + 0.04 * (value - low)))


def capacity(axes: Axes, axis: Literal["x", "y"] = "y") -> None:
    """Draw the 100 % line of a utilisation."""
    limit(axes, 1.0, "capacity (100 %)", axis)


def ring(axes: Axes, point: Point, label: str) -> None:
    """Put a ring around a point, such as the chosen plan."""
    axes.plot(*point, "o", ms=13, mfc="none", mec=RED, mew=2, label=label, clip_on=False, zorder=4)


def lines(
    axes: Axes,
    series: Mapping[str, tuple[ArrayLike, ArrayLike]],
    x: Scale,
    y: Scale,
    *,
    log: str = "",
    steps: bool = False,
) -> None:
    """Draw a line for each label -> (xs, ys), with its own colour, dashes and marker.

    `log` names the logarithmic axes, such as `x` or `xy`. With `steps`, a value holds until the
    next x.
    """
    for index, (label, (xs, ys)) in enumerate(series.items()):
        has_markers = np.size(xs) <= MAX_MARKED_POINTS and not steps
        axes.plot(
            xs,
            ys,
            label=label,
            color=colour(index),
            linestyle=DASHES[index % len(DASHES)],
            linewidth=1.8,
            marker=MARKERS[index % len(MARKERS)] if has_markers else "",
            markersize=4.5,
            drawstyle="steps-post" if steps else "default",
        )

    axes.set(**{f"{name}scale": "log" for name in log})
    axes.grid(visible=True)
    measure_axis(axes.xaxis, *x, np.concatenate([xs for xs, _ in series.values()]))
    measure_axis(axes.yaxis, *y, np.concatenate([ys for _, ys in series.values()]))


def sorted_curves(axes: Axes, series: Mapping[str, ArrayLike], x_label: str, y: Scale) -> None:
    """Draw the values of each series from the largest down, on an axis that includes 0."""
    curves = {label: _descending_steps(values) for label, values in series.items()}
    lines(axes, curves, (x_label, "1"), y, steps=True)

    # The largest value gets a marker, since one step among thousands is thinner than the line.
    for index, (_, ys) in enumerate(curves.values()):
        axes.plot(0, ys[0], MARKERS[index % len(MARKERS)], color=colour(index), markersize=5)
    from_zero(axes)


def _descending_steps(values: ArrayLike) -> tuple[ArrayLike, FloatArray]:
    """Return the corners (xs, ys) of a step curve of the finite values, from the largest down.

    For example, 2, 5, 5 give xs = 0, 2, 3 and ys = 5, 2, 2. The last y is repeated to end its step.
    """
    finite = np.ma.masked_invalid(values).compressed()
    negated, counts = np.unique(-finite, return_counts=True)  # `np.unique` sorts upwards.
    xs = np.r_[0, np.cumsum(counts)]
    negated_ys = np.r_[negated, negated[-1]] if len(negated) else np.zeros(1)
    return xs, -negated_ys


def from_zero(axes: Axes) -> None:
    """Let the vertical axis include 0, so that heights compare as the values do."""
    # `dataLim` is the bounding box of what is drawn. It gets a margin of 6 %.
    bottom = min(1.06 * axes.dataLim.y0, 0)
    top = max(1.06 * axes.dataLim.y1, 0)
    axes.set_ylim(bottom, top or 1)


def is_wide(values: ArrayLike) -> bool:
    """Return whether values are positive, and so far apart that they need a logarithmic axis."""
    finite = np.ma.masked_invalid(values).compressed()
    return bool(len(finite) and 0 < WIDE_RATIO * finite.min() < finite.max())


def heat_map(
    axes: Axes,
    values: ArrayLike,
    rows: tuple[str, Sequence[str] | None],
    columns: tuple[str, Sequence[str] | None],
    amount: Scale,
    *,
    span: Point | None = None,
    key: bool | Sequence[Axes] = True,
    colours: Colormap = AMOUNTS,
) -> None:
    """Draw a matrix as coloured cells; a large one is merged into blocks that show their maximum.

    `rows` and `columns` are (axis label, names); without names they are numbered. `amount` is the
    label and unit of the values. The colour scale covers `span` (low, high), by default from 0 to
    the maximum. `key` says whether to draw that scale beside the panel, or lists several panels
    that share it.
    """
    matrix = np.asarray(values, float)
    height, width = matrix.shape
    # Each of the `cells` stands for a block of the matrix, which is 1 by 1 for a small matrix.
    cells, (block_height, block_width) = grids.binned(matrix)
    low, high = span or (np.nanmin(matrix, initial=0), np.nanmax(matrix, initial=0))

    # Entry [i, j] of the matrix lies at x = j, y = i.
    left = top = -0.5
    right = block_width * cells.shape[1] - 0.5
    bottom = block_height * cells.shape[0] - 0.5
    image = axes.imshow(
        cells,
        cmap=colours,
        vmin=low,
        vmax=high if high > low else low + (abs(low) or 1),  # The scale must not be empty.
        aspect="auto",
        interpolation="nearest",
        extent=(left, right, bottom, top),
    )
    axes.spines[:].set_visible(False)
    grids.draw_borders(axes, height, width)

    for axis, (label, names), length in ((axes.yaxis, rows, height), (axes.xaxis, columns, width)):
        name_axis(axis, list(map(str, range(length))) if names is None else names, label)
    key_label, unit = amount
    grids.write_values(axes, matrix, unit, low, high)

    if key:
        block_size = block_height * block_width
        if block_size > 1:
            key_label += f",\nhighest of {block_size:,} merged cells"
        colour_key([axes] if key is True else key, image, (key_label, unit))


def colour_key(panels: Sequence[Axes], colours: ScalarMappable, amount: Scale) -> None:
    """Draw a colour scale beside the panels, with a line at 100 % if it shows shares."""
    bar = panels[0].figure.colorbar(colours, ax=list(panels), pad=0.02, aspect=24)
    bar.ax.spines[:].set_visible(False)

    label, unit = amount
    low, high = colours.get_clim()
    if unit == SHARE and low < 1 < high:
        bar.ax.axhline(1.0, color=INK, linewidth=1.5)
    measure_axis(bar.ax.yaxis, label, unit, np.array([low, high], float))
