"""Formatted text and tables that the terminal, reports, notebooks and the web page all render.

An `Outline` is a whole summary, made of `Section`s. Simple sections have rows of a label and a
text; a row with an empty label continues the one above. A text of the class `Aside` is a detail,
which `explain` shows and a short answer leaves out.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from planner.models.base.readable import Aside

TEXT_BYTES = 100_000
"""The size limit for the text of one table or listing."""
_MARKUP_BYTES = 10
"""An allowance for the HTML tags around one cell."""
_PROSE_LENGTH = 36
"""A column with a cell of more characters than this is set as prose."""

Row = tuple[str, str]
"""A label and a text."""


def under(label: str, texts: Iterable[str]) -> list[Row]:
    """Return texts as rows, with the label beside the first alone."""
    return [("" if position else label, text) for position, text in enumerate(texts)]


def without_asides(rows: Iterable[Sequence[str]]) -> list[Row]:
    """Return the rows of a short answer."""
    return _selected(rows, is_aside=False)


def asides(rows: Iterable[Sequence[str]]) -> list[Row]:
    """Return the rows that a short answer leaves to `explain`."""
    return _selected(rows, is_aside=True)


def _selected(rows: Iterable[Sequence[str]], *, is_aside: bool) -> list[Row]:
    """Return the asides or the other rows.

    If a labelled row is dropped, its label moves to the first remaining row that continues it.
    """
    selected = []
    unused_label = ""
    for label, text in rows:
        if label:
            unused_label = label
        if isinstance(text, Aside) == is_aside:
            selected.append((unused_label, text))
            unused_label = ""
    return selected


@dataclass(frozen=True, slots=True)
class Section:
    """A heading with a table, a listing, or both; without either it is left out."""

    title: str
    head: Sequence[str] = ()
    """The headings of the columns."""
    rows: Sequence[Sequence[str]] = ()
    note: str = ""
    """A remark below the table and the listing."""
    listing: str = ""
    """Preformatted text, such as an instance file."""
    is_folded: bool = False
    """Whether a report shows only the title until the reader opens the section."""
    chosen: int | None = None
    """The position of a row to highlight."""
    details: Sequence[str] = ()
    """If given: for each row, a line to show below it."""
    commands: Sequence[str | None] = ()
    """With `details`: for each row, its shell command if it has one."""

    @property
    def is_table(self) -> bool:
        """Whether it has column headings; otherwise each row is a label and a text."""
        return bool(self.head)

    def fitting(self) -> Sequence[Sequence[str]]:
        """Return the first rows, as many as fit in `TEXT_BYTES`."""
        size = 0
        for count, row in enumerate(self.rows):
            size += sum(len(cell.encode()) + _MARKUP_BYTES for cell in row)
            if size > TEXT_BYTES:
                return self.rows[:count]
        return self.rows

    def classes(self) -> list[str]:
        """Return the style of each column: `n` for numbers, `p` for prose, `w` for a few words."""
        if not self.rows:
            return []
        return [self._class_of(column) for column in range(len(self.rows[0]))]

    def _class_of(self, column: int) -> str:
        cells = [row[column] for row in self.rows if row[column]]
        if max(map(len, cells), default=0) > _PROSE_LENGTH:
            return "p"

        has_heading = bool(self.head and self.head[column])
        # A number may have a sign, or be an upper limit such as `< 0.0001 %`.
        numbers = [cell for cell in cells if cell[0] in "0123456789+-<"]
        is_mostly_numbers = 2 * len(numbers) > len(cells)
        return "n" if has_heading and is_mostly_numbers else "w"


@dataclass(frozen=True, slots=True)
class KeyMetric:
    """A value to show prominently."""

    label: str
    value: str
    details: Sequence[str]
    """At least one line; the first continues the value."""


@dataclass(frozen=True, slots=True)
class Outline:
    """A summary in reading order."""

    headline: str
    warnings: Sequence[str]
    question: Sequence[str]
    """Lines that restate what was asked."""
    metrics: Sequence[KeyMetric]
    answer: Sequence[Section]
    """The plan and its alternatives."""
    basis: Sequence[Section]
    """Assumptions and proof."""
    comparison: Section = Section("")
    """The table below the headline: the plan, the best possible and current practice."""
