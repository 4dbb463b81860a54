"""Ticks and labels of an axis, for quantities with a unit and for names.

Data stay in base units, such as seconds or bytes. `measure_axis` chooses a display unit that suits
their size, such as ms or GiB, and puts the ticks at numbers that are round in that unit.
`name_axis` writes as many names as fit, judged by an estimate of their size in inches.
"""

import math
import textwrap
from collections.abc import Sequence
from typing import Any

import numpy as np
from matplotlib import ticker
from matplotlib.axis import Axis, XAxis
from matplotlib.figure import Figure
from numpy.typing import ArrayLike

from planner.models.base.arrays import FloatArray
from planner.models.base.measures import Unit
from planner.models.base.readable import natural_unit
from planner.pictures.style import AXIS_MARGIN, ROW, SHARE, short
from planner.results import shown

# Lengths are in inches.
NARROW_LOG_RANGE = 60
"""The ratio of largest to smallest value below which a log axis also has ticks at 2 and 5."""
SIDE_MARGIN = 1.8
"""The part of a figure's width that is set aside for what stands beside the panels."""
LETTER_WIDTH = 0.085
LABEL_GAP = 0.1
MAX_X_TITLE = 50
MAX_Y_TITLE = 40
"""The most letters in a line of an axis's title."""
MAX_WRAPPED_NAMES = 6
"""Up to this many names on a horizontal axis are broken into lines."""
MAX_SLANTED_NAMES = 24
"""Up to this many names are slanted if they do not fit side by side."""
SLANTED_LABEL_WIDTH = 0.25
SLANTED_LETTER_HEIGHT = 0.055
"""The height that each letter of a slanted name needs."""
_SLANTED = {"rotation": 40, "ha": "right", "rotation_mode": "anchor"}


class _UnitLocator(ticker.MaxNLocator):
    """Ticks that are round in a display unit, which is `factor` base units."""

    def __init__(self, factor: float, *, integer: bool) -> None:
        super().__init__("auto", steps=[1, 2, 5, 10], integer=integer)
        self._factor = factor

    def tick_values(self, vmin: float, vmax: float) -> Sequence[float]:
        # "auto" assumes labels of three or four digits, so longer ones need fewer ticks.
        if vmax >= 1e4 * self._factor and self.axis is not None:
            self.set_params(nbins=min(max(self.axis.get_tick_space() // 2, 1), 5))

        ticks = super().tick_values(vmin / self._factor, vmax / self._factor)
        return [tick * self._factor for tick in ticks]


def measure_axis(axis: Axis, label: str, unit: Unit, values: ArrayLike) -> None:
    """Label an axis of `values` in base units, with ticks in the unit that suits their size."""
    finite = np.ma.masked_invalid(np.asarray(values, float)).compressed()
    is_log = axis.get_scale() == "log"

    typical_size = float(np.abs(finite).max(initial=0))
    if is_log:  # The middle of such an axis is the geometric mean of its ends.
        typical_size = math.sqrt(typical_size * np.abs(finite).min(initial=typical_size))
    factor, unit_name = _display_unit(unit, typical_size)

    if is_log:
        axis.set_major_locator(_log_locator(finite, factor))
        axis.set_minor_locator(ticker.NullLocator())
    else:
        is_count = factor == 1 and np.asarray(values).dtype.kind in "iu"
        axis.set_major_locator(_UnitLocator(factor, integer=is_count))

    # Adding 0.0 turns a negative zero into 0.
    axis.set_major_formatter(lambda value, _: f"{value / factor + 0.0:,.7g}")

    # A plain number has the unit "1", which is not shown.
    title = label if unit_name == "1" else f"{label} ({unit_name})".strip()
    line_length = MAX_X_TITLE if isinstance(axis, XAxis) else MAX_Y_TITLE
    axis.set_label_text(textwrap.fill(title, line_length) if len(title) > line_length else title)


def _display_unit(unit: Unit, typical_size: float) -> tuple[float, str]:
    """Return the size in base units and the name of the display unit, such as (0.001, "ms")."""
    # A unit with a physical dimension gets a prefix. A `SHARE` from 0 to 1 is shown in per cent.
    if (dimension := shown.dimension_of(unit)) is not None:
        return natural_unit(typical_size, dimension)
    factor = 0.01 if unit == SHARE else 1.0
    return factor, str(unit)


def _log_locator(values: FloatArray, factor: float) -> ticker.LogLocator:
    """Return logarithmic ticks that are round in a display unit of `factor` base units."""
    is_narrow = values.max(initial=0) < NARROW_LOG_RANGE * values.min(initial=np.inf)
    round_steps = (1, 2, 5) if is_narrow else (1,)

    # The locator takes the positions of the ticks within a decade of base units, from 1 to 10. For
    # Gbit/s the factor is 1.25e8 B/s, so the round steps 1, 2 and 5 lie at 1.25, 2.5 and 6.25.
    mantissa = 10 ** (math.log10(factor) % 1)
    steps = [mantissa * step for step in round_steps]
    within_decade = sorted(step / 10 if step >= 10 else step for step in steps)
    return ticker.LogLocator(subs=within_decade, numticks=8)


def name_axis(axis: Axis, names: Sequence[str], label: str = "") -> None:
    """Put names at 0, 1, 2, ... of an axis; only every 2nd, 4th, ... if not all fit."""
    assert axis.axes is not None
    figure = axis.axes.figure
    panel = axis.axes.get_subplotspec()
    assert panel is not None
    grid = panel.get_gridspec()
    figure_width, figure_height = np.divide(figure.bbox.size, figure.dpi)

    labels = [short(name) for name in names]
    rotation: dict[str, Any] = {}
    if axis is axis.axes.yaxis:
        # The rows of panels share the figure's height, less `AXIS_MARGIN` for the horizontal axis.
        # Each name needs a height of `ROW`.
        ratios = np.asarray(grid.get_height_ratios())
        panel_height = (figure_height - AXIS_MARGIN) * ratios[panel.rowspan.start] / ratios.sum()
        labels_that_fit = panel_height / ROW
    else:
        panel_width = (figure_width - SIDE_MARGIN) / grid.ncols
        if len(labels) <= MAX_WRAPPED_NAMES:
            labels = _wrapped(labels, panel_width)
        longest = max((len(line) for name in labels for line in name.split("\n")), default=0)
        labels_that_fit = panel_width / (LETTER_WIDTH * longest + LABEL_GAP)

        # Slanting makes labels of more than four letters narrower, but needs a taller figure.
        if longest > 4 and labels_that_fit < len(labels) <= MAX_SLANTED_NAMES:
            labels_that_fit = panel_width / SLANTED_LABEL_WIDTH
            rotation = _SLANTED
            if isinstance(figure, Figure):  # A subfigure cannot be resized.
                figure.set_figheight(figure_height + SLANTED_LETTER_HEIGHT * longest / grid.ncols)

    step = next_power_of_two(math.ceil(len(labels) / max(labels_that_fit, 1)))
    axis.set_ticks(range(0, len(labels), step), labels[::step], minor=False, **rotation)
    axis.set_label_text(label)


def _wrapped(labels: list[str], panel_width: float) -> list[str]:
    """Break labels into lines, so that each fits its share of the width with two letters spare."""
    line_length = max(int(panel_width / max(len(labels), 1) / LETTER_WIDTH) - 2, 1)
    return [textwrap.fill(label, line_length, break_long_words=False) for label in labels]


def next_power_of_two(number: int) -> int:
    """Return the smallest power of two that is at least a positive `number`."""
    return 1 << (number - 1).bit_length()
