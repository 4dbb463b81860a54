"""Recognises and parses a square table of positive numbers between named workers.

    Gbit/s  paris  oslo
    paris   -      9.4
    oslo    9.1    -

The rows have the names of the columns, in the same order. The *corner* is the optional first cell
of the header. Commas, semicolons, tabs or spaces separate the cells.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

from planner.formats.accounting import note
from planner.formats.gossip_rates.gossip.attributes import positive_number
from planner.formats.source import Source
from planner.loading.data_files.decimal_signs import Row, TableError, write_points
from planner.loading.data_files.rows import find_separator, read_rows, trimmed
from planner.loading.words import in_lines

_NO_LINK = re.compile(r"|-|x|none|null|nan|n/a|0*\.?0*|0[.0]*e[+-]?[0-9]+", re.IGNORECASE)
"""A cell that is empty, a placeholder such as `-` or `n/a`, or a zero such as `0.0` or `0e+00`."""
_HEADER_WITHIN = 8
"""Rows in which recognition looks for the header and two rows; titles may come first."""
_FORM = "Write the names in the first line, then one line per worker: its name and a number each."
"""The suggested fix for a table of the wrong shape."""


class SquareTable(NamedTuple):
    """A parsed table."""

    corner: str
    names: list[str]
    entries: list[list[float | None]]
    """By row and column; `None` for no link, and on the diagonal."""


def first_row_name(lines: Iterable[str]) -> str | None:
    """Return the first word of the first row if the lines begin a square table, else `None`."""
    # The line `"paris",-,9.4` has the words `paris`, `-` and `9.4`.
    words_by_line = (re.findall(r'[^\s,;"]+', line) for line in lines if not line.startswith("#"))
    rows = [words for words in words_by_line if words][:_HEADER_WITHIN]

    for index in range(len(rows) - 2):
        header, first, second = rows[index : index + 3]
        # Below a title, a row that ends in a number is data and not the header.
        if index > 0 and _is_entry(header[-1]):
            continue
        if _begins_table(header, first, second):
            return str(first[0])
    return None


def _begins_table(header: list[str], first: list[str], second: list[str]) -> bool:
    """Return whether two rows begin with names from the header, in order, and end in entries."""
    # Up to two words of the corner may precede the first name, and a name may have several words.
    if first[0] not in header[:3]:
        return False
    later_words = header[header.index(first[0]) + 1 :]
    return second[0] in later_words and _is_entry(first[-1]) and _is_entry(second[-1])


def _is_entry(cell: str) -> bool:
    return positive_number(cell) is not None or _NO_LINK.fullmatch(cell) is not None


def read_square_table(file: Source) -> SquareTable:
    """Return the table of a file; raises `InputError` (`import-syntax`, `import-count`)."""
    rows = _rows(file)
    if len(rows) < 2:
        file.stop("import-syntax", "this is not a table", _FORM)
    header, *body = rows

    # The first cell is a corner if the other cells of the header are the names of the rows.
    names = [cell for cell in header.cells if cell]
    corner = ""
    if len(names) == len(body) + 1 and names[1:] == [row.cells[0] for row in body]:
        corner = names.pop(0)
    if len(body) != len(names):
        message = f"{len(body)} lines for {len(names)} workers"
        file.stop("import-count", message, _FORM, line=header.line)

    entries: list[list[float | None]] = []
    # Cell 0 of a row is its name, so the first row has its diagonal in cell 1.
    for diagonal, (name, row) in enumerate(zip(names, body, strict=True), start=1):
        if len(row.cells) != len(names) + 1 or row.cells[0] != name:
            message = f"`{row.cells[0]}` and {len(row.cells) - 1} entries; expected `{name}`"
            file.add_error("import-count", message, _FORM, line=row.line)
            continue
        row.cells[diagonal] = "-"  # Whatever stands on the diagonal is ignored.
        entries.append([_entry(file, cell, row.line) for cell in row.cells[1:]])
    file.stop_if_faulty()

    if lines := [row.line for row in body if "" in row.cells]:
        note(f"Empty cells of `{file.name}` in {in_lines(lines)} are read as 0.")
    return SquareTable(corner, names, entries)


def _rows(file: Source) -> list[Row]:
    """Return the cells of each line, split at separators if there are any, and else at spaces."""
    # This matches `paris,-,9.4`, but not `# measured in May, 2024`.
    separator_outside_comment = re.search(r"^[^#\n]*[,;\t]", file.text, re.MULTILINE)
    if separator_outside_comment is None:
        return [Row(line, words) for line, words in file.lines()]

    try:
        separator = find_separator(file.text)
        rows = trimmed(read_rows(file.text, separator))
        width = max((len(row.cells) for row in rows), default=0)
        # Pad short rows with empty cells.
        rows = [Row(row.line, row.cells + [""] * (width - len(row.cells))) for row in rows]

        # Change `9,4` to `9.4` in all cells but the header and the names. Where commas separate the
        # cells, only a quoted cell can have a decimal comma.
        may_have_decimal_commas = separator != "," or '"' in file.text
        if may_have_decimal_commas:
            write_points(rows[1:], range(1, width), separator)
    except TableError as error:
        file.stop("import-syntax", error.message, error.fix, line=error.line)
    file.note_ambiguous_points(separator)  # Between semicolons, `6.100` may be meant as 6100.
    return rows


def _entry(file: Source, cell: str, line: int) -> float | None:
    """Return the number in a cell, or `None` for no link; any other text adds an error."""
    number = positive_number(cell)
    if number is None and _NO_LINK.fullmatch(cell) is None:
        message = f"`{cell[:40]}` is not a bandwidth or latency"
        fix = "Write a number above zero, or `-` for no link."
        file.add_error("import-syntax", message, fix, line=line)
    return number
