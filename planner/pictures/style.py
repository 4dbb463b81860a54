"""The style of all plots: colours, sizes, empty figures, and the text of values and names."""

import io
import math
import threading
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import matplotlib as mpl
import matplotlib.style
import numpy as np
from matplotlib.axes import Axes
from matplotlib.colors import ListedColormap
from matplotlib.figure import Figure

from planner.models.base.measures import Unit
from planner.results import shown

INK = "#1b1f24"
"""Text and axes. In SVG it becomes `currentColor`, so that a dark page turns it light."""
GROUND = "#fffffe"
"""The background of text that is drawn over lines. In HTML it becomes the page's own background."""
GREY = "#8c929a"
COLOURS = ("#0072b2", "#d55e00", "#009e73", "#e69f00", "#56b4e9", "#cc79a7", "#f0e442")
"""For categories, after Okabe and Ito (2008): distinct with every kind of colour vision."""
BLUE, RED, GREEN, ORANGE, SKY, PURPLE, YELLOW = COLOURS
AMOUNTS = ListedColormap(mpl.colormaps["YlOrRd"](np.linspace(0.2, 0.95, 256)))
"""The colour scale for magnitudes, from yellow to dark red. Its ends are trimmed, since they would
vanish on a white or a dark page."""
SHARE = "%"
"""The unit of values from 0 to 1 that are shown in per cent."""

WIDTH = 5.8
"""A figure's width in inches; shrunk to a telephone's screen, its text is still 9 pixels high."""
ROW = 0.19
"""The height in inches of a row with a name on the axis, such as a bar."""
AXIS_MARGIN = 0.55
"""The inches of a figure's height that are set aside for the horizontal axis and its label."""
MOST_MARKS = 2_000
"""The most vector shapes in a picture; browsers take seconds for ten thousand."""

_SETTINGS: dict[Any, Any] = {
    **dict.fromkeys(("text.color", "axes.labelcolor", "xtick.labelcolor", "ytick.labelcolor"), INK),
    **dict.fromkeys(("axes.edgecolor", "xtick.color", "ytick.color", "grid.color"), GREY),
    "axes.axisbelow": True,
    "axes.facecolor": "none",
    "axes.spines.right": False,
    "axes.spines.top": False,
    "axes.titlelocation": "left",
    "axes.titlesize": 10,
    "axes.titley": 1.0,
    "font.sans-serif": ["DejaVu Sans"],
    "grid.alpha": 0.25,
    "legend.columnspacing": 1.2,
    "legend.frameon": False,
    "legend.handlelength": 1.6,
    "legend.handletextpad": 0.5,
    "pdf.fonttype": 42,  # Embed TrueType fonts.
    "svg.fonttype": "none",  # Write text as text, not as paths.
    "svg.hashsalt": "planner",  # Give elements the same ids in every run.
    "text.parse_math": False,  # A `$` in a label is no formula.
}
_LOCK = threading.RLock()


@contextmanager
def styled() -> Iterator[None]:
    """Apply our style in place of the user's. Matplotlib's settings are global, hence the lock."""
    with _LOCK, matplotlib.style.context(["default", _SETTINGS]), warnings.catch_warnings():
        # Silence warnings such as `Glyph 20013 (...) missing from font(s)`. In SVG the browser
        # finds a font for the characters that matplotlib's font lacks.
        warnings.filterwarnings("ignore", "Glyph .* missing|Matplotlib currently does not support")
        yield


class StyledFigure(Figure):
    """A figure that keeps our style when the user draws it; notebooks show it without pyplot."""

    def draw(self, renderer: Any) -> None:
        """Draw the figure in our style, since matplotlib creates the ticks only now."""
        with styled():
            super().draw(renderer)

    def _repr_png_(self) -> bytes:
        file = io.BytesIO()
        self.savefig(file, format="png", dpi=120)
        return file.getvalue()


def canvas(
    *heights: float, rows: int | None = None, columns: int = 1, width: float = WIDTH, **shared: Any
) -> tuple[Figure, list[Axes]]:
    """Return a figure and its panels, row by row: `figure, (axes,) = canvas()`.

    `heights` has the height in inches of each row of panels. Without it there is one row of panels.
    For a chart with a name per line, such as a bar chart, `rows` then gives the number of names,
    from which the height follows. `shared` goes to `Figure.subplots`, such as `sharex`.
    """
    if not heights:
        if rows is None:
            heights = (2.7,)
        else:
            # The first six rows get extra space, so that a chart with few rows is not too flat.
            heights = (ROW * rows + 0.12 * min(rows, 6) + 0.15,)

    figure = StyledFigure(figsize=(width, sum(heights) + AXIS_MARGIN), layout="constrained")
    panels = figure.subplots(len(heights), columns, squeeze=False, height_ratios=heights, **shared)
    return figure, list(panels.flat)


def colour(index: int) -> str:
    """Return the colour of a category; after seven they repeat."""
    return COLOURS[index % len(COLOURS)]


def text(value: float | None, unit: Unit = "1") -> str:
    """Format a value for captions and tables: `1.34 ms`, `87.5 %`, or a dash if there is none."""
    if value is None or not math.isfinite(value):
        return shown.NOTHING
    if unit == SHARE:
        return f"{shown.number(round(100 * float(value), 9), 3)} %"
    return shown.quantity(float(value), unit)


def sentences(*parts: str) -> str:
    """Return a caption of those sentences that are not empty."""
    return " ".join(filter(None, parts))


def short(name: str, max_length: int = 26) -> str:
    """Return a name on one line, shortened in the middle because names often differ at the end."""
    name = " ".join(str(name).split())
    if len(name) > max_length:
        head = max_length // 2
        tail = max_length - head - 1
        name = f"{name[:head]}…{name[-tail:]}"

    # Matplotlib's legends skip labels that begin with an underscore.
    return f" {name}" if name.startswith("_") else name
