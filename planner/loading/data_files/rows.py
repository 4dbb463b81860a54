"""Splits delimited text into rows of cells, and finds the character that separates them.

Cells are separated by commas, semicolons or tabs. Comments and empty rows are skipped. A `Row` has
its cells and the number of its line, for messages.
"""

import csv
import io
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from planner.loading.data_files.cells import NUMBER, NUMBER_START, from_text_cell
from planner.loading.data_files.decimal_signs import Row, TableError
from planner.loading.data_files.headings import names_all

SEPARATORS = (",", ";", "\t")
SAMPLE_LINES = 200
"""Lines from which the separator and the header are inferred."""
_SAMPLE_CHARACTERS = SAMPLE_LINES * 1000


def read_rows(
    text: str, separator: str | None = None, *, is_headed_by_comment: bool = False
) -> list[Row]:
    """Return the rows of a delimited text that hold anything, comment lines left out.

    The separator is found where none is given. With `is_headed_by_comment`, comments of several
    cells above the first row are kept, without their `#`: they may name the columns. Raises
    `TableError` for quotation marks that do not close.
    """
    if separator is None:
        separator = find_separator(text)
    reader = csv.reader(io.StringIO(text, newline="\n"), delimiter=separator, strict=True)
    rows: list[Row] = []
    line = 1
    keeps_comments = is_headed_by_comment
    may_have_escapes = "'" in text
    try:
        for raw_cells in reader:
            cells = list(map(str.strip, raw_cells))
            declares_separator = line == 1 and any(cells) and cells[0].lower().startswith("sep=")
            if _is_comment(cells):
                uncommented = [cells[0].lstrip("# "), *cells[1:]]
                if keeps_comments and len(cells) > 1 and any(uncommented):
                    rows.append(Row(line, uncommented))
            elif any(cells) and not declares_separator:
                keeps_comments = False
                if may_have_escapes:
                    cells = list(map(from_text_cell, cells))
                rows.append(Row(line, cells))
            line = reader.line_num + 1  # A quoted cell may span several lines.
    except csv.Error as error:
        fix = 'Fix the quoting; write `""` for a quotation mark inside a quoted cell.'
        raise TableError(f"the row that begins here is not valid CSV: {error}", fix, line) from None
    return rows


def trimmed(rows: list[Row]) -> list[Row]:
    """Return a grid of numbers without the titles above it and the empty columns after it."""
    if not rows:
        return []
    widths = [filled_width(row.cells) for row in rows]
    grid_width = max(widths)
    first_full = widths.index(grid_width)

    # A header has an empty corner cell, or no numbers.
    full_cells = rows[first_full].cells
    has_header = not full_cells[0] or not any(map(NUMBER_START.match, full_cells))

    # Without a header, the narrower rows may be part of a triangular grid. Then only a single cell
    # can be a title. No title begins with a number.
    start = 0
    while start < first_full:
        may_be_title = has_header or widths[start] == 1
        if not may_be_title or NUMBER.fullmatch(rows[start].cells[0]):
            break
        start += 1
    return [Row(row.line, row.cells[:grid_width]) for row in rows[start:]]


class _SeparatorFit(NamedTuple):
    """How well a separator splits a text, the most important criterion first."""

    reveals_header: bool
    equally_wide_rows: int
    width: int


def find_separator(
    text: str, columns: Mapping[str, Collection[str]] | None = None, needed: Collection[str] = ()
) -> str:
    """Return the character that separates the cells of a text.

    A first line such as `sep=;` decides, as in Excel. Otherwise the first best fit does.
    `columns` maps the name of each `needed` column to its other names.
    """
    if text[:4].lower() == "sep=" and text[4:5] in SEPARATORS:
        return text[4]

    first_lines = text[:_SAMPLE_CHARACTERS].split("\n", SAMPLE_LINES)[:SAMPLE_LINES]
    lines = [line for line in first_lines if line.strip()]

    def fit(separator: str) -> _SeparatorFit:
        try:
            sample = [list(map(str.strip, row)) for row in csv.reader(lines, delimiter=separator)]
        except csv.Error:
            return _SeparatorFit(reveals_header=False, equally_wide_rows=0, width=0)
        rows = [row for row in sample if any(row) and not _is_comment(row)]
        width, row_count = commonest_width(len(row) for row in rows if len(row) > 1)
        has_header = bool(needed) and any(names_all(row, columns or {}, needed) for row in rows)
        return _SeparatorFit(reveals_header=has_header, equally_wide_rows=row_count, width=width)

    return max(SEPARATORS, key=fit)


def commonest_width(widths: Iterable[int]) -> tuple[int, int]:
    """Return the most frequent width, the largest on a tie, and its count; zeros without widths."""
    counts = Counter(widths)
    commonest = max(counts, key=lambda width: (counts[width], width), default=0)
    return commonest, counts[commonest]


def _is_comment(cells: list[str]) -> bool:
    """Return whether a row begins with `#` as a word of its own, unlike the heading `#GPUs`."""
    return bool(cells) and cells[0][:1] == "#" and not cells[0][1:2].strip()


def filled_width(cells: list[str]) -> int:
    """Return the number of cells up to the last that holds anything."""
    return next((count for count in range(len(cells), 0, -1) if cells[count - 1]), 0)
