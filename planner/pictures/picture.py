"""A figure with its title, caption and table, and its output as SVG, PNG or PDF.

Output is reproducible: the same figure gives the same bytes. Lengths are in inches. A plot that
fails is replaced by a sentence, so that the rest of a report survives. Inside `styled()`,
matplotlib uses the project's style instead of the user's settings.
"""

import functools
import io
import logging
import math
import textwrap
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from matplotlib.artist import Artist
from matplotlib.figure import Figure
from matplotlib.transforms import Bbox

from planner.models.base.errors import CapabilityError, PlannerError
from planner.pictures.style import GROUND, INK, MOST_MARKS, WIDTH, short, styled
from planner.pictures.svg import plain_svg

KINDS = ("svg", "png", "pdf")
MOST_ROWS = 20
DPI = 192

_UNDATED = {"svg": {"Date": None}, "png": {}, "pdf": {"CreationDate": None}}
"""By kind of file, the metadata that keeps matplotlib from writing the current date."""
_LINE = 0.2
"""The height of a line in the title or the legend."""
_CAPTION_LINE = 0.16
_TITLE_LETTERS_PER_INCH = 9.5
_CAPTION_LETTERS_PER_INCH = 13.5
_RESERVED_MARKS = 400
"""A picture may have `MOST_MARKS` vector shapes, since browsers are slow with more. This many of
them are set aside for ticks, grid lines and the legend."""

log = logging.getLogger(__name__)


@dataclass(eq=False)
class Picture:
    """A figure that reads without hovering, in print and by screen reader.

    Whatever has a `label` in the figure gets into its legend. The same figure gives the same bytes.
    """

    name: str
    """What `planner plot` calls it: small letters and hyphens."""
    title: str
    caption: str
    """What to see, in a few sentences."""
    figure: Figure
    table: Sequence[Mapping[str, str]] = ()
    """The elements that matter, each as heading -> text; the first `MOST_ROWS` are kept."""

    def __post_init__(self) -> None:
        self.table = self.table[:MOST_ROWS]
        with styled():
            _add_legend(self.figure)
        _limit_marks(self.figure)

    def cells(self) -> tuple[list[str], list[list[str]]]:
        """Return the headings and the rows of `table`."""
        head = list(dict.fromkeys(name for row in self.table for name in row))
        return head, [[str(row.get(name, "")) for name in head] for row in self.table]

    def svg(self) -> str:
        """Return the figure alone, to stand inside a page, whose colours it takes.

        It has neither `<style>` nor `style=`, which a content security policy would refuse.
        """
        saved = self._saved("svg", facecolor="none")
        plain = plain_svg(saved, self.name, self.title, self.caption)

        # `GROUND` is the colour behind labels, and `Canvas` is CSS's name for the page's colour.
        return plain.replace(f'="{GROUND}"', '="Canvas"')

    def file(self, kind: str) -> bytes:
        """Return a file of one of the `KINDS`: title, figure and caption on white."""
        width, height = self.figure.get_size_inches()
        title = textwrap.wrap(short(self.title, 200), int(width * _TITLE_LETTERS_PER_INCH))
        unbroken_caption = self.caption.replace(" %", "\N{NO-BREAK SPACE}%")
        caption = textwrap.wrap(unbroken_caption, int(width * _CAPTION_LETTERS_PER_INCH))

        # Both texts stand outside the figure, on a larger sheet, and are removed after saving.
        above = _LINE * len(title) + 0.15
        below = _CAPTION_LINE * len(caption) + 0.12
        sheet = Bbox.from_extents(-0.08, -below, width + 0.08, height + above)
        gap = 0.05 / height  # As a share of the figure's height.
        with styled():
            texts = [
                self.figure.text(
                    0.01, 1 + gap, "\n".join(title), va="bottom", weight="bold", size=11
                ),
                self.figure.text(0.01, -gap, "\n".join(caption), va="top", size=9),
            ]
            try:
                saved = self._saved(kind, bbox_inches=sheet)
            finally:
                for text in texts:
                    text.remove()

        if kind == "svg":
            return plain_svg(saved, self.name, self.title, self.caption, color=INK).encode()
        return saved

    def _saved(self, kind: str, **settings: Any) -> bytes:
        file = io.BytesIO()
        with styled():
            _freeze_layout(self.figure)
            self.figure.savefig(file, format=kind, dpi=DPI, metadata=_UNDATED[kind], **settings)
        return file.getvalue()


class Undrawn(Picture):
    """A sentence in the place of a picture that failed."""

    def __init__(self, name: str, error: Exception) -> None:
        cause = str(error) if isinstance(error, PlannerError) else repr(error)
        caption = f"`{name}` could not be drawn: {cause.rstrip('.')}."
        super().__init__(name, "A plot is missing", caption, Figure((WIDTH, 0.01)))
        log.warning("%s", caption)
        log.debug("where it failed", exc_info=error)

    def file(self, kind: str) -> bytes:
        """Raise `CapabilityError`."""
        raise CapabilityError(self.caption)


def guarded[**Given, Drawn](draw: Callable[Given, Drawn]) -> Callable[Given, Drawn | Picture]:
    """Make a function that draws a picture return `Undrawn`, named after it, if it fails."""

    @functools.wraps(draw)
    def attempt(*given: Given.args, **named: Given.kwargs) -> Drawn | Picture:
        try:
            return draw(*given, **named)
        except Exception as error:
            return Undrawn(draw.__name__.strip("_").replace("_", "-"), error)

    return attempt


def _freeze_layout(figure: Figure) -> None:
    """Compute the layout once and fix it; otherwise each save would redo it, and shift panels."""
    engine = figure.get_layout_engine()
    if engine is None:
        return
    engine.execute(figure)
    figure.set_layout_engine(None)

    # Without an anchor, a legend would move up with the edge of a larger sheet, onto the title.
    for legend in figure.legends:
        legend.set_bbox_to_anchor((0, 0, 1, 1), figure.transFigure)

    # Round the positions: their last digits vary between runs, and would change the SVG's ids.
    for axes in figure.axes:
        corners = axes.get_position(original=True).get_points()
        axes.set_position(Bbox(corners.round(5)))


def _add_legend(figure: Figure) -> None:
    """Put one legend above the panels, in as many columns as fit, and make space for it."""
    handles: dict[str, Artist] = {}
    for axes in figure.axes:
        if axes.get_legend() is None:
            for handle, label in zip(*axes.get_legend_handles_labels(), strict=True):
                handles.setdefault(label, handle)
    if not handles or figure.legends:
        return

    # Find the fewest rows with which the legend fits. An entry is as wide as its letters, at most
    # 56, plus its symbol, and a column is as wide as its widest entry.
    labels = [short(label, 56) for label in handles]
    entry_widths = np.array([0.08 * len(label) + 0.45 for label in labels])
    for rows in range(1, len(labels) + 1):
        columns = math.ceil(len(labels) / rows)
        legend_width = sum(column.max() for column in np.array_split(entry_widths, columns))
        if legend_width <= figure.get_figwidth():
            break

    figure.legend(list(handles.values()), labels, loc="outside upper left", ncols=columns)
    figure.set_figheight(figure.get_figheight() + _LINE * rows + 0.15)


def _limit_marks(figure: Figure) -> None:
    """Rasterise the largest groups of shapes, until few enough vector shapes are left."""
    groups: list[tuple[int, Sequence[Artist]]] = []  # The number of shapes, and their artists.
    for axes in figure.axes:
        groups.append((len(axes.patches), list(axes.patches)))
        for collection in axes.collections:
            if not collection.get_rasterized():
                # A collection has many paths or, as in a scatter plot, one at many positions.
                positions = np.shape(collection.get_offsets())[0]
                groups.append((max(len(collection.get_paths()), positions), [collection]))
        for line in axes.lines:
            if line.get_marker() not in ("None", "", None):
                groups.append((np.size(line.get_xdata()), [line]))

    marks_left = MOST_MARKS - _RESERVED_MARKS
    for count, artists in sorted(groups, key=lambda group: group[0]):
        marks_left -= count
        if marks_left < 0:
            for artist in artists:
                artist.set_rasterized(True)
