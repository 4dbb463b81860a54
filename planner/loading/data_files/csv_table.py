"""Reads a `.csv` data file into numpy arrays. It may be a list of records or a square matrix.

    from,to,rate            Gbit/s,paris,rome
    paris,rome,10           paris,-,10
    rome,paris,40           rome,40,-

A list gives one array per column. A matrix is recognised by having the same names in its header and
in its first column. The *ends* of a list are its columns `from` and `to`, or their synonyms, which
name the nodes of an edge or a flow.
"""

import itertools
import logging
import operator
import re
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.loading.data_files.decimal_signs import Row, TableError, ambiguous_points, write_points
from planner.loading.data_files.tables import (
    FIRST_END,
    SECOND_END,
    Table,
    find_separator,
    may_be_entry,
    no_header,
    read_rows,
    read_table,
    trimmed,
)
from planner.loading.documents.text import TextError, decode, tidy
from planner.loading.limits import ARRAY_BYTES, CELL, COLUMNS
from planner.loading.words import fold, in_lines, quote, same_word, shorten
from planner.models.base.field_errors import field_error
from planner.models.base.quantities import dimension_of
from planner.models.base.sidecar import AmbiguousPoints

INPUT_ERRORS = {
    "sidecar-too-large": (
        "The data file is too large, also after decompression, or has too many rows for a list.",
        "a zip bomb",
        "Reduce the data.",
    ),
    "sidecar-not-finite": (
        "An array or column contains NaN or infinity.",
        "`nan` in a table",
        "Write finite numbers.",
    ),
    "sidecar-table": (
        "A CSV file has rows of different lengths, no header, bad quoting or an ambiguous number.",
        "a line with a missing cell; `1,234` between tabs",
        "Correct the line that the message names.",
    ),
}

# `\d` is a digit of any script: some keyboards type full-width ones.
_INTEGER = re.compile(r"[+-]?\d{1,18}")
_FLOAT = re.compile(r"[+-]?(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d{1,5})?")
_NUMERIC = re.compile(r"[+-]?\d[\d.,\s'\u2019]*(?:[eE][+-]?\d+)?|[+-]?[.,]\d+")
"""A number in any locale, such as `1 234,5`."""
_QUANTITY = re.compile(rf"(?:{_NUMERIC.pattern})(?:\s*[^\W\d_]\S{{0,29}})?")
"""Such a number with an optional unit."""
_NOT_FINITE = re.compile(r"[+-]?(?:\.?nan|\.?inf|infinity)", re.IGNORECASE)

_NO_VALUE = ("", "-", "x", "X")
"""Cells of a matrix that are read as 0, such as those on its diagonal."""
_MAX_EXTRA_LINES = 20
"""Lines of titles, comments and blanks that a small matrix may have around it."""
_NAME_LIKE_NUMBER = re.compile(r"0[0-9]|[0-9]+\.0*[1-9][0-9]*$")
"""A leading zero or a non-zero fraction, as in `007` and `1.10`, which no node index has."""
_TWO_POINTS = re.compile(r"\.[0-9]+\.[0-9]")
"""The points of a number such as `1.234.567`."""
_TYPOGRAPHIC = re.compile(r"[\u00a0\u2000-\u202f\u3000]")
"""Blanks and apostrophes that stand between thousands or around cells."""
_MAX_EXACT_INTEGER = 2**53
"""Up to this size, a float64 holds every integer exactly."""
_BYTES_PER_CHARACTER = 4
"""numpy stores text as UTF-32."""

log = logging.getLogger(__name__)


class _Cells(NamedTuple):
    """A list of records, still as text."""

    names: Sequence[str]
    columns: Sequence[Sequence[str]]
    lines: Sequence[int]
    """The line of each row in the file, from 1."""


def read_csv(raw: bytes, file: str) -> tuple[dict[str, NDArray[Any]], Sequence[int]]:
    """Return the columns of a table by their names in the header, read-only, and each row's line.

    A column of integers becomes int64, one of numbers float64, any other text of fixed width.
    A matrix gives the arrays `matrix` [from, to], `from` (the names) and `corner` (the top left
    cell, which may state the unit). `file` is the name for messages.

    Raises errors (`sidecar-table`, `sidecar-not-finite`, `sidecar-too-large`).
    """
    try:
        text = tidy(decode(raw))
        matrix = _read_matrix(text, file)
        if matrix is not None:
            return matrix
        cells = _split_simple_list(text) or _parse_list(text)
    except (TextError, TableError) as error:
        message = f"line {error.line} of {quote(file)}: {error.message}"
        raise field_error("sidecar-table", message, error.fix) from None

    arrays = {
        name: _array(name, column, cells.lines, file)
        for name, column in zip(cells.names, cells.columns, strict=True)
    }
    return arrays, cells.lines


def note_ambiguous_points(raw: bytes, file: str) -> AmbiguousPoints | None:
    """Return the ambiguous numbers of a table that `read_csv` has accepted.

    They are logged where semicolons suggest a locale that writes 6100 as `6.100`.
    """
    if b";" not in raw and b"\t" not in raw:
        return None
    text = tidy(decode(raw))
    separator = find_separator(text)
    ambiguous = None if separator == "," else ambiguous_points(text)
    if ambiguous and separator == ";":
        log.warning("%s", ambiguous.note(file))
    return ambiguous


def read_cells(raw: bytes, name: str) -> Sequence[str]:
    """Return a column as it is written, of a table that `read_csv` has accepted."""
    text = tidy(decode(raw))
    simple = _split_simple_list(text)
    if simple is not None:
        names, columns, _ = simple
    else:
        table = read_table(text)
        names = table.columns
        columns = _columns(table)

    heading = name if name in names else same_word(name, names)
    return columns[names.index(heading)]


def _read_matrix(text: str, file: str) -> tuple[dict[str, NDArray[Any]], list[int]] | None:
    """Return the result of `read_csv` for a matrix, or `None` for any other table.

    The array `matrix` holds text if a cell has a unit. Raises `TableError` for a cell that is no
    number.
    """
    # A matrix with n rows has about n^2 separators, so a long list is ruled out without parsing.
    # The factor 4 is a margin.
    separator = find_separator(text)
    min_rows = max(text.count("\n") - _MAX_EXTRA_LINES, 0)
    if min_rows**2 > 4 * text.count(separator):
        return None

    header, *rows = trimmed(read_rows(text, separator)) or [Row(1, [])]
    if not _is_matrix(header, rows):
        return None
    names = [row.cells[0] for row in rows]
    width = len(names) + 1

    write_points(rows, range(1, width), separator)
    _warn_of_empty_cells(rows, file)
    has_units = False
    for row in rows:
        for column in range(1, width):
            cell = row.cells[column]
            if cell in _NO_VALUE:
                row.cells[column] = "0"
            elif not _FLOAT.fullmatch(cell):
                if dimension_of(cell) is None:
                    message = f"{quote(cell)} is not a number"
                    raise TableError(message, "Write a number, with or without a unit.", row.line)
                has_units = True

    cells = [cell for row in rows for cell in row.cells[1:width]]
    matrix = _texts(cells, quote(file)) if has_units else np.array(cells).astype(np.float64)
    matrix = matrix.reshape(len(names), len(names))
    matrix.setflags(write=False)

    lines = [row.line for row in rows]
    nodes = _array("from", names, lines, file)
    return {"matrix": matrix, "from": nodes, "corner": np.array([header.cells[0]])}, lines


def _is_matrix(header: Row, rows: list[Row]) -> bool:
    """Return whether a table is square, with the same distinct names on its rows and columns."""
    names = [row.cells[0] for row in rows]
    width = len(names) + 1
    if len(names) < 2 or header.cells[1:width] != names or len(set(names)) < len(names):
        return False
    return all(len(row.cells) >= width and not any(row.cells[width:]) for row in (header, *rows))


def _warn_of_empty_cells(rows: list[Row], file: str) -> None:
    """Log the lines of a matrix that have an empty cell off the diagonal."""
    width = len(rows) + 1
    lines = []
    for diagonal, row in enumerate(rows, start=1):
        off_diagonal = row.cells[1:diagonal] + row.cells[diagonal + 1 : width]
        if "" in off_diagonal:
            lines.append(row.line)
    if lines:
        log.warning("Empty cells in %s of %s are read as 0.", in_lines(lines), quote(file))


def _split_simple_list(text: str) -> _Cells | None:
    """Split a list with `str.split`, as a fast path; return `None` if it needs `_parse_list`."""
    # There must be no quoting, comments, padding or numbers in a local format.
    separator = find_separator(text)
    special_characters = "\"'# \0" + "".join({",", "\t"} - {separator})
    if any(character in text for character in special_characters) or _TWO_POINTS.search(text):
        return None
    if not text.isascii() and _TYPOGRAPHIC.search(text):
        return None

    # Every row must be as wide as the header.
    header, _, body = text.rstrip("\n").partition("\n")
    names = header.split(separator)
    width = len(names)
    separator_counts = set(map(operator.methodcaller("count", separator), body.split("\n")))
    if separator_counts != {width - 1}:
        return None
    cells = body.replace("\n", separator).split(separator)
    columns = [cells[column::width] for column in range(width)]

    # Possible errors are left to the full parser, which reports them.
    has_valid_names = len(set(names)) == width and not any(map(_FLOAT.fullmatch, names))
    if not has_valid_names or any("" in column for column in (names, *columns)):
        return None
    if width > COLUMNS or max(map(len, cells)) > CELL:
        return None
    ends = _ends(names)
    if ends and may_be_entry(names, ends, columns):  # The first line may be an edge, not a header.
        return None

    row_count = len(columns[0])
    return _Cells(names, columns, lines=range(2, row_count + 2))


def _parse_list(text: str) -> _Cells:
    """Parse any list, and give its numbers decimal points; raises `TableError`."""
    table = read_table(text)
    _check(table)

    ends = _ends(table.columns)
    numeric_columns = []
    for position, cells in enumerate(_columns(table)):
        # Among the names of nodes, `1,5a` is not a number with a unit.
        pattern = _NUMERIC if position in ends else _QUANTITY
        if all(map(pattern.fullmatch, cells)):
            numeric_columns.append(position)
    write_points(table.rows, numeric_columns, table.separator)

    return _Cells(table.columns, _columns(table), lines=[row.line for row in table.rows])


def _ends(names: Sequence[str]) -> list[int]:
    """Return the positions of the `from` and `to` columns; empty unless there are both."""
    sources = [position for position, name in enumerate(names) if fold(name) in FIRST_END]
    targets = [position for position, name in enumerate(names) if fold(name) in SECOND_END]
    return [*sources, *targets] if sources and targets else []


def _columns(table: Table) -> list[tuple[str, ...]]:
    """Return the cells of each column."""
    columns = list(zip(*(row.cells for row in table.rows), strict=True))
    return columns or [()] * len(table.columns)


def _check(table: Table) -> None:
    """Raise `TableError` for a table that lacks a header or exceeds a limit."""
    names = table.columns
    line = table.header.line
    if len(names) > COLUMNS:
        raise TableError(f"there are more than {COLUMNS} columns", "Use an `.npz` file.", line)

    # Behind an unnamed index column, numbers are accepted as headings, as pandas writes them.
    if not table.has_index and all(_FLOAT.fullmatch(name) for name in names):
        fix = "Give each column a unique name in the first line."
        raise TableError("the first line contains numbers instead of column names", fix, line)
    ends = _ends(names)
    if ends and may_be_entry(names, ends, _columns(table)):
        raise no_header(table.header, ("from", "to"), ("from", "to"))

    for column in _columns(table):
        if max(map(len, column), default=0) > CELL or "\0" in "".join(column):
            row = next(row for row, cell in enumerate(column) if len(cell) > CELL or "\0" in cell)
            message = f"a cell is longer than {CELL} characters, or not text"
            raise TableError(message, "Shorten it.", table.rows[row].line)


def _array(name: str, cells: Sequence[str], lines: Sequence[int], file: str) -> NDArray[Any]:
    """Return a column as integers, else as numbers, else as text."""
    where = f"`{shorten(name)}` of {quote(file)}"
    array: NDArray[Any]
    # As names of nodes, `007` and `1.10` differ from `7` and `1.1`, so they must stay text.
    is_end = fold(name) in (*FIRST_END, *SECOND_END)
    if is_end and any(map(_NAME_LIKE_NUMBER.match, set(cells))):
        array = _texts(cells, where)
    elif all(map(_INTEGER.fullmatch, cells)):
        array = np.array(list(map(int, cells)), dtype=np.int64)
    elif _are_floats(cells):
        array = _numbers(cells, lines, where)
    else:
        array = _texts(cells, where)
    array.setflags(write=False)
    return array


def _are_floats(cells: Sequence[str]) -> bool:
    """Return whether every cell is a decimal number, NaN or infinity."""
    other_cells = itertools.filterfalse(_FLOAT.fullmatch, cells)
    return all(map(_NOT_FINITE.fullmatch, other_cells))


def _numbers(cells: Sequence[str], lines: Sequence[int], where: str) -> NDArray[Any]:
    """Return a column of floats, as integers if all are integral; refuse NaN and infinity."""
    # Only the words for NaN and infinity end in a letter, and `float` cannot read `.nan`.
    array = np.array([np.nan if cell[-1].isalpha() else float(cell) for cell in cells])
    bad_rows = np.flatnonzero(~np.isfinite(array))
    if bad_rows.size:
        row = bad_rows[0]
        message = f"line {lines[row]}: the column {where} contains `{shorten(cells[row])}`"
        raise field_error("sidecar-not-finite", message, "Write a finite number.")

    if (array == np.floor(array)).all() and (np.abs(array) < _MAX_EXACT_INTEGER).all():
        return array.astype(np.int64)  # A spreadsheet writes 12 as `12.0` or `1.2E1`.
    return array


def _texts(cells: Sequence[str], where: str) -> NDArray[Any]:
    """Return a column as text, in which numpy pads every cell to the length of the longest."""
    if _BYTES_PER_CHARACTER * max(map(len, cells)) * len(cells) > ARRAY_BYTES:
        message = f"the column {where} is too wide for its length"
        raise field_error("sidecar-too-large", message, "Shorten the texts.")
    return np.array(cells)
