"""Reads `.csv` tables: one header line, then one entry per line in every column."""

import itertools
import logging
import operator
import re
from collections.abc import Sequence
from typing import Any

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
_QUANTITY = re.compile(rf"(?:{_NUMERIC.pattern})(?:\s*[^\W\d_]\S{{0,29}})?")
_NOT_FINITE = re.compile(r"[+-]?(?:\.?nan|\.?inf|infinity)", re.IGNORECASE)

_NOTHING = ("", "-", "x", "X")
"""What stands in a square table where nothing is sent, as on its diagonal."""
_AROUND = 20
"""Lines of titles, comments and blanks that a small square table may have around it."""
_NO_POSITION = re.compile(r"0[0-9]|[0-9]+\.0*[1-9][0-9]*$")
_POINTS = re.compile(r"\.[0-9]+\.[0-9]")
_TYPOGRAPHIC = re.compile(r"[\u00a0\u2000-\u202f\u3000]")
"""Blanks and apostrophes that stand between thousands or around cells."""

_Found = tuple[Sequence[str], Sequence[Sequence[str]], Sequence[int]]
"""Names of the columns, their cells, and the line of each row."""

log = logging.getLogger(__name__)


def read_csv(raw: bytes, file: str) -> tuple[dict[str, NDArray[Any]], Sequence[int]]:
    """Return the columns of a table by their names in the header, read-only, and each row's line.

    A column of integers becomes int64, one of numbers float64, any other text of fixed width.
    A square table, the same names above and before its numbers, is one array `matrix`, row from,
    column to, with the names as `from` and the first cell as `corner`.
    Raises errors (`sidecar-table`, `sidecar-not-finite`, `sidecar-too-large`).
    """
    try:
        text = tidy(decode(raw))
        if (square := _square(text, file)) is not None:
            return square
        found = _plain(text) or _any(text)
    except (TextError, TableError) as error:
        message = f"line {error.line} of {quote(file)}: {error.message}"
        raise field_error("sidecar-table", message, error.fix) from None
    names, columns, lines = found
    named = zip(names, columns, strict=True)
    return {name: _array(name, column, lines, file) for name, column in named}, lines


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
    if (plain := _plain(text)) is not None:
        names, columns, _ = plain
    else:
        table = read_table(text)
        names, columns = table.columns, _columns(table)
    return columns[names.index(name if name in names else same_word(name, names))]


def _square(text: str, file: str) -> tuple[dict[str, NDArray[Any]], list[int]] | None:
    """Return what `read_csv` does for a table with the same names above and before its numbers.

    Cells without a number (`-`, nothing) are 0, and `matrix` is text if a cell has a unit. Returns
    `None` for any other table, and raises `TableError` for a cell that is no number.
    """
    separator = find_separator(text)
    if max(text.count("\n") - _AROUND, 0) ** 2 > 4 * text.count(separator):
        return None  # Longer than wide, whatever stands around the table.
    header, *rows = trimmed(read_rows(text, separator)) or [Row(1, [])]
    names = [row.cells[0] for row in rows]
    width = len(names) + 1
    if len(names) < 2 or header.cells[1:width] != names or len(set(names)) < len(names):
        return None
    if any(len(row.cells) < width or any(row.cells[width:]) for row in (header, *rows)):
        return None
    write_points(rows, range(1, width), separator)
    if lines := [line for at, (line, x) in enumerate(rows, 1) if "" in x[1:at] + x[at + 1 : width]]:
        log.warning("Empty cells in %s of %s are read as 0.", in_lines(lines), quote(file))
    has_units = False
    for row in rows:
        for at in range(1, width):
            if row.cells[at] in _NOTHING:
                row.cells[at] = "0"
            elif not _FLOAT.fullmatch(row.cells[at]):
                if dimension_of(row.cells[at]) is None:
                    message = f"{quote(row.cells[at])} is not a number"
                    raise TableError(message, "Write a number, with or without a unit.", row.line)
                has_units = True

    cells = [cell for row in rows for cell in row.cells[1:width]]
    matrix = _texts(cells, quote(file)) if has_units else np.array(cells).astype(np.float64)
    matrix = matrix.reshape(len(names), len(names))
    matrix.setflags(write=False)
    lines = [row.line for row in rows]
    ends = _array("from", names, lines, file)
    return {"matrix": matrix, "from": ends, "corner": np.array([header.cells[0]])}, lines


def _plain(text: str) -> _Found | None:
    """Return what a table holds that has nothing but a header and full rows of bare cells."""
    separator = find_separator(text)
    strange = "\"'# \0" + "".join({",", "\t"} - {separator})
    if any(sign in text for sign in strange) or _POINTS.search(text):
        return None
    if not text.isascii() and _TYPOGRAPHIC.search(text):
        return None
    header, _, body = text.rstrip("\n").partition("\n")
    names = header.split(separator)
    width = len(names)
    if set(map(operator.methodcaller("count", separator), body.split("\n"))) != {width - 1}:
        return None
    cells = body.replace("\n", separator).split(separator)
    columns = [cells[at::width] for at in range(width)]
    is_named = len(set(names)) == width <= COLUMNS and not any(map(_FLOAT.fullmatch, names))
    if not is_named or any("" in column for column in (names, *columns)):
        return None
    if max(map(len, cells)) > CELL:
        return None
    if (ends := _ends(names)) and may_be_entry(names, ends, columns):
        return None
    return names, columns, range(2, len(columns[0]) + 2)


def _any(text: str) -> _Found:
    """Return names, columns and lines of any table; raises `TableError`."""
    table = read_table(text)
    _check(table)
    ends = _ends(table.columns)
    looks = [
        all(map((_NUMERIC if at in ends else _QUANTITY).fullmatch, column))
        for at, column in enumerate(_columns(table))
    ]
    write_points(table.rows, np.flatnonzero(looks).tolist(), table.separator)
    return table.columns, _columns(table), [row.line for row in table.rows]


def _ends(names: Sequence[str]) -> list[int]:
    """Return the places of the columns that name both ends of edges or flows, if there are both."""
    ends = [
        [at for at, name in enumerate(names) if fold(name) in known]
        for known in (FIRST_END, SECOND_END)
    ]
    return [*ends[0], *ends[1]] if all(ends) else []


def _columns(table: Table) -> list[tuple[str, ...]]:
    """Return the cells of each column."""
    return list(zip(*(row.cells for row in table.rows), strict=True)) or [()] * len(table.columns)


def _check(table: Table) -> None:
    """Refuse what no side-car holds; raises `TableError`."""
    names, line = table.columns, table.header.line
    if len(names) > COLUMNS:
        raise TableError(f"there are more than {COLUMNS} columns", "Use an `.npz` file.", line)
    if not table.has_index and all(_FLOAT.fullmatch(name) for name in names):
        fix = "Give each column a unique name in the first line."
        raise TableError("the first line contains numbers instead of column names", fix, line)
    ends = _ends(names)
    if ends and may_be_entry(names, ends, _columns(table)):
        raise no_header(table.header, ("from", "to"), ("from", "to"))
    for column in _columns(table):
        if max(map(len, column), default=0) > CELL or "\0" in "".join(column):
            at = next(at for at, cell in enumerate(column) if len(cell) > CELL or "\0" in cell)
            message = f"a cell is longer than {CELL} characters, or not text"
            raise TableError(message, "Shorten it.", table.rows[at].line)


def _array(name: str, cells: Sequence[str], lines: Sequence[int], file: str) -> NDArray[Any]:
    """Return a column as integers, else as numbers, else as text."""
    where = f"`{shorten(name)}` of {quote(file)}"
    array: NDArray[Any]
    # `007` and `1.10` are names of nodes, and other ones than `7` and `1.1`.
    is_name = fold(name) in (*FIRST_END, *SECOND_END) and any(map(_NO_POSITION.match, {*cells}))
    if is_name:
        array = _texts(cells, where)
    elif all(map(_INTEGER.fullmatch, cells)):
        array = np.array(list(map(int, cells)), dtype=np.int64)
    elif all(map(_NOT_FINITE.fullmatch, itertools.filterfalse(_FLOAT.fullmatch, cells))):
        array = np.array([np.nan if cell[-1].isalpha() else float(cell) for cell in cells])
        bad = np.flatnonzero(~np.isfinite(array))
        if bad.size:
            message = (
                f"line {lines[bad[0]]}: the column {where} contains `{shorten(cells[bad[0]])}`"
            )
            raise field_error("sidecar-not-finite", message, "Write a finite number.")
        if (array == np.floor(array)).all() and (np.abs(array) < 2**53).all():
            array = array.astype(np.int64)  # A spreadsheet writes 12 as `12.0` or `1.2E1`.
    else:
        array = _texts(cells, where)
    array.setflags(write=False)
    return array


def _texts(cells: Sequence[str], where: str) -> NDArray[Any]:
    if 4 * max(map(len, cells)) * len(cells) > ARRAY_BYTES:
        message = f"the column {where} is too wide for its length"
        raise field_error("sidecar-too-large", message, "Shorten the texts.")
    return np.array(cells)
