"""Charts on a grid of cells: marks of an assignment, and the parts of a heat map.

The cell in row i and column j is centred on (x, y) = (j, i), and row 0 is at the top.
`charts.heat_map` puts the parts together. Lengths are in inches.
"""

import math
from collections.abc import Mapping, Sequence

import numpy as np
from matplotlib.axes import Axes

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.measures import Unit
from planner.pictures.style import GREY, colour, text
from planner.pictures.ticks import LETTER_WIDTH, name_axis

MAX_CELLS = 200
"""The most rows or columns of a heat map, so that each has a pixel even in half a picture."""
MAX_BORDERED = 32
"""The most rows or columns that are separated by lines."""
MIN_LABELLED_CELL = 0.16
"""The height and width above which a cell can hold its value."""
DARK_FROM = 0.65
"""The position on the colour scale above which a cell is dark, and needs white text."""
_MARKERS = "soD"


def assignment(
    axes: Axes,
    rows: tuple[str, Sequence[str]],
    columns: tuple[str, Sequence[str]],
    series: Mapping[str, tuple[IntArray, IntArray]],
) -> None:
    """Mark the chosen cells of a grid.

    `rows` and `columns` are (axis label, names). `series` maps a label in the legend to the rows
    and the columns of its cells.
    """
    row_label, row_names = rows
    column_label, column_names = columns
    height = len(row_names)
    width = len(column_names)

    marker_points = np.clip(50 * _cell_size(axes, height, width).min(), 2.5, 10)
    for index, (label, (row, column)) in enumerate(series.items()):
        if len(row):
            marker = _MARKERS[index % len(_MARKERS)]
            axes.plot(
                column, row, marker, color=colour(index), markersize=marker_points, label=label
            )

    # A margin of 1 % keeps the first marks off the edges, even where the cells are tiny.
    axes.set(xlim=(-0.5 - width / 100, width - 0.5), ylim=(height - 0.4, -0.6 - height / 100))
    axes.grid(visible=True)
    name_axis(axes.yaxis, row_names, row_label)
    name_axis(axes.xaxis, column_names, column_label)


def binned(values: FloatArray, max_cells: int = MAX_CELLS) -> tuple[FloatArray, list[int]]:
    """Return a matrix of at most `max_cells` rows and columns, and the shape of a merged block.

    A cell holds the maximum of its block, since a mean would hide a single overloaded link.
    """
    block_shape = [math.ceil(length / max_cells) for length in values.shape]
    for axis, block_length in enumerate(block_shape):
        block_starts = np.arange(0, values.shape[axis], block_length)
        values = np.fmax.reduceat(values, block_starts, axis=axis)
    return values, block_shape


def draw_borders(axes: Axes, height: int, width: int) -> None:
    """Draw lines between the rows and between the columns, where these are few."""
    if height <= MAX_BORDERED:
        axes.hlines(np.arange(1, height) - 0.5, -0.5, width - 0.5, colors=GREY, lw=0.5, alpha=0.6)
    if width <= MAX_BORDERED:
        axes.vlines(np.arange(1, width) - 0.5, -0.5, height - 0.5, colors=GREY, lw=0.5, alpha=0.6)


def write_values(axes: Axes, matrix: FloatArray, unit: Unit, low: float, high: float) -> None:
    """Write the values into the cells, if all fit. The colour scale runs from `low` to `high`."""
    height, width = matrix.shape
    cell_width, cell_height = _cell_size(axes, height, width)

    # The figure is not laid out yet. Row names of over 12 letters will then narrow the cells.
    longest_name = max((len(label.get_text()) for label in axes.get_yticklabels()), default=0)
    cell_width -= 0.07 * max(longest_name - 12, 0) / width
    if min(cell_width, cell_height) <= MIN_LABELLED_CELL:
        return

    filled = np.argwhere(np.isfinite(matrix)).tolist()
    labels = {(row, column): text(matrix[row, column], unit) for row, column in filled}
    if any(LETTER_WIDTH * len(label) >= cell_width for label in labels.values()):
        return

    for (row, column), label in labels.items():
        is_dark = matrix[row, column] > low + DARK_FROM * (high - low)
        ink = "white" if is_dark else "black"
        axes.text(column, row, label, color=ink, ha="center", va="center", size=9)


def _cell_size(axes: Axes, height: int, width: int) -> FloatArray:
    """Return the width and the height of a cell, in a grid of `height` rows and `width` columns."""
    return np.asarray(np.divide(axes.bbox.size, axes.figure.dpi) / (width, height))
