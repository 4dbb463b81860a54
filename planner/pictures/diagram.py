"""Block diagrams of hardware, laid out in inches from the top left corner."""

from typing import Any

from matplotlib.patches import FancyBboxPatch

from planner.pictures.style import GREY, WIDTH, StyledFigure, short

LINE = 0.19
"""Inches for a line of text."""
LETTER = 0.078
"""Inches for an average letter."""
PAD = 0.08
"""Inches between a frame and what it holds."""


class Diagram:
    """A figure whose height follows from what is drawn on it."""

    def __init__(self, width: float = WIDTH) -> None:
        self.width = width
        self._figure = StyledFigure()
        self.axes = self._figure.add_axes((0, 0, 1, 1))
        self.axes.set_axis_off()

    def frame(self, left: float, top: float, right: float, bottom: float) -> None:
        """Draw the outline of a unit of hardware."""
        box = FancyBboxPatch(
            (left, top), right - left, bottom - top, "round,pad=0,rounding_size=0.06"
        )
        box.set(facecolor=(GREY, 0.05), edgecolor=GREY, linewidth=0.8, zorder=0)
        self.axes.add_patch(box)

    def write(self, x: float, top: float, words: str, space: float = WIDTH, **look: Any) -> None:
        """Write one line below `top`, shortened to about `space` inches; `look` sets its style."""
        is_bold = "weight" in look
        letter_width = 1.15 * LETTER if is_bold else LETTER
        line = short(words, int(space / letter_width))
        self.axes.text(x, top + 0.75 * LINE, line, size=9.5, **look)

    def finished(self, height: float) -> StyledFigure:
        """Return the figure, cut off at a height."""
        self._figure.set_size_inches(self.width, height)
        self.axes.set(xlim=(0, self.width), ylim=(height, 0))
        return self._figure
