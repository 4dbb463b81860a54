"""Fits the columns of a table to the `available` width.

1. `Column.measure` finds the full width of each column, and the least to which it may wrap.
2. `visible_columns` hides columns until the others fit at their least widths.
3. `column_widths` shares out the spare space.
4. `TableLayout` wraps and pads the cells to these widths.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from planner.results.writing.wrapping import text_width, unbreakable_pieces, wrap, wrap_heading

GAP = 3
"""Spaces between two columns of a table."""
TIGHT_GAP = GAP - 1
"""The gap in a table that does not fit at its full width."""
MIN_WRAP_WIDTH = 26
"""Cells up to this width stay on one line; longer texts wrap to no less than this."""
MIN_WRAP_WIDTH_BEFORE_SPLIT = 12
"""Longer cells may wrap to this width, since narrow cells are better than a further table."""
_NUMERIC = re.compile(r"[-+]?\d\S*( \S+)?( \(.*| lower| higher)?")
"""A cell with a number, and at most a unit and a remark after it, such as `-1.5 ms (2 %)`."""


class Column(NamedTuple):
    """The widths that a table column needs."""

    min_width: int
    """The narrowest width to which the column may be wrapped."""
    cell_width: int
    """The width of its longest cell."""
    heading_width: int

    @classmethod
    def measure(
        cls, headings: Sequence[str], rows: Sequence[Sequence[str]], index: int, min_wrap_width: int
    ) -> "Column":
        """Measure the column `index`, whose cells must not wrap to less than `min_wrap_width`."""
        cells = [row[index] for row in rows]
        cell_width = max(map(text_width, cells), default=0)

        # The heading and the long cells may wrap, but each of their words must fit.
        long_cells = [cell for cell in cells if text_width(cell) > min_wrap_width]
        words = [word for cell in long_cells for word in unbreakable_pieces(cell)]
        words += wrap_heading(headings[index], 1)
        min_width = max([1, min(cell_width, min_wrap_width), *map(text_width, words)])
        return cls(min_width, cell_width, text_width(headings[index]))

    def on_lines(self, count: int) -> "Column":
        """Return the column, made so wide that a cell takes at most about `count` lines."""
        return self._replace(min_width=max(self.min_width, self.cell_width // count))

    def with_unwrapped_heading(self) -> "Column":
        """Return the column, made so wide that its heading stays on one line."""
        return self._replace(min_width=max(self.min_width, self.heading_width))


def visible_columns(
    headings: Sequence[str], rows: Sequence[Sequence[str]], drop: Sequence[int], available: int
) -> dict[int, Column]:
    """Hide the columns in `drop`, in order, until the table fits; return the others by index."""
    visible = {
        index: Column.measure(headings, rows, index, MIN_WRAP_WIDTH)
        for index in range(len(headings))
    }
    for index in drop:
        if not is_within_width(list(visible.values()), available):
            del visible[index]
    if is_within_width(list(visible.values()), available):
        return visible

    # Nothing else may be hidden, so short texts have to wrap too.
    return {index: Column.measure(headings, rows, index, min_wrap_width=0) for index in visible}


def split_columns(
    headings: Sequence[str], rows: Sequence[Sequence[str]], roles: Sequence[str], available: int
) -> tuple[list[list[int]], list[str]]:
    """Return the columns of each part of a `Writer.split_table`, and the hidden headings."""
    columns = [
        Column.measure(headings, rows, index, MIN_WRAP_WIDTH_BEFORE_SPLIT)
        for index in range(len(headings))
    ]
    keys = [index for index, role in enumerate(roles) if role == "key"]
    values = [index for index, role in enumerate(roles) if role == "value"]
    details = [index for index, role in enumerate(roles) if role == "detail"]

    # Each table is a list of column indices. Fill one table after another with values.
    tables = [keys + values[:1]]
    for value in values[1:]:
        if is_within_width([columns[index] for index in (*tables[-1], value)], available):
            tables[-1].append(value)
        else:
            tables.append([*keys, value])

    # A detail is shown if every cell then fits on about two lines.
    hidden = []
    for detail in details:
        with_detail = [columns[index].on_lines(2) for index in (*tables[-1], detail)]
        if is_within_width(with_detail, available):
            tables[-1].append(detail)
        else:
            hidden.append(headings[detail])
    return [sorted(indices) for indices in tables], hidden


def numeric_columns(rows: Sequence[Sequence[str]]) -> list[int]:
    """Return the columns that hold a number, and so are aligned to the right."""
    columns = enumerate(zip(*rows, strict=True))
    return [index for index, cells in columns if any(map(_NUMERIC.fullmatch, cells))]


def is_within_width(columns: Sequence[Column], available: int) -> bool:
    """Return whether the columns fit when each is wrapped as far as it may be."""
    min_total = sum(column.min_width for column in columns)
    return min_total + TIGHT_GAP * (len(columns) - 1) <= available


def column_widths(columns: Sequence[Column], available: int) -> tuple[list[int], int]:
    """Return the width of each column, and the gap: spare space goes to cells, then to headings."""
    gap_count = len(columns) - 1
    full_widths = [
        max(column.min_width, column.cell_width, column.heading_width) for column in columns
    ]
    if sum(full_widths) + GAP * gap_count <= available:
        return full_widths, GAP

    # Start from the minimum widths, and keep widening the narrowest column whose cells wrap.
    widths = [column.min_width for column in columns]
    spare = available - sum(widths) - TIGHT_GAP * gap_count
    while spare > 0:
        wrapping = [
            index for index, column in enumerate(columns) if widths[index] < column.cell_width
        ]
        if not wrapping:
            break
        narrowest = min(wrapping, key=lambda index: widths[index])
        widths[narrowest] += 1
        spare -= 1

    # Use the remaining space to put headings on one line, from left to right.
    for index, full_width in enumerate(full_widths):
        missing = full_width - widths[index]
        if missing <= spare:
            spare -= missing
            widths[index] = full_width
    return widths, TIGHT_GAP


class TableLayout(NamedTuple):
    """The final widths and alignment of a table's visible columns."""

    widths: Mapping[int, int]
    """The width of each visible column, by its index."""
    gap: int
    right_aligned: Sequence[int]

    def heading_lines(self, headings: Sequence[str], units: Sequence[str]) -> Iterator[str]:
        """Yield the lines of the headings and their units, aligned at the bottom."""
        cells = []
        for index, width in self.widths.items():
            cell = wrap_heading(headings[index], width)
            if units and units[index]:
                cell += wrap(units[index], width)
            cells.append(cell)
        return self._side_by_side(cells, aligns_bottom=True)

    def row_lines(self, row: Sequence[str]) -> Iterator[str]:
        """Yield the lines of one row, whose cells are aligned at the top."""
        cells = [wrap(row[index], width) for index, width in self.widths.items()]
        return self._side_by_side(cells, aligns_bottom=False)

    def _side_by_side(self, cells: list[list[str]], *, aligns_bottom: bool) -> Iterator[str]:
        """Pad the cells, each a list of lines, to the same height, and join them line by line."""
        height = max([1, *map(len, cells)])
        padded_cells = []
        for index, cell in zip(self.widths, cells, strict=True):
            blank_lines = [""] * (height - len(cell))
            lines = blank_lines + cell if aligns_bottom else cell + blank_lines
            padded_cells.append([self._padded(text, index) for text in lines])

        for texts in zip(*padded_cells, strict=True):
            yield (" " * self.gap).join(texts).rstrip()

    def _padded(self, text: str, index: int) -> str:
        padding = " " * (self.widths[index] - text_width(text))
        return padding + text if index in self.right_aligned else text + padding
