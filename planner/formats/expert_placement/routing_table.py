"""Reads recorded routing from a text table, with or without a header.

For example, the loads of three experts in two layers:

    layer,e0,e1,e2
    0,120,35,80
    1,60,95,80

The *kind* of a recording is `trace` (the experts of each token), `loads` (the tokens of each
expert) or `transitions` (the tokens between experts of consecutive layers). This module finds the
separator, the header and the columns. `from_table` then builds the array of that kind.
"""

import re
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.formats.accounting import note_unused
from planner.formats.expert_placement.recorded import named_model, only_kind
from planner.formats.options import Options
from planner.loading.data_files.columns import Columns
from planner.loading.data_files.decimal_signs import ambiguous_points, write_points
from planner.loading.data_files.rows import find_separator, read_rows, trimmed
from planner.loading.data_files.tables import Row, TableError
from planner.loading.limits import CELL
from planner.loading.words import fold
from planner.models.base.sidecar import SidecarContent
from planner.models.expert_placement.input.fields import MAX_SIZE
from planner.models.expert_placement.input.tables import labels
from planner.models.expert_placement.input.tables.layouts import from_table

_NUMBER = re.compile(r"[-+.\d][-+.,\deE\s'\u2019]*")
"""A cell that looks like a number, with any decimal sign and thousands separator: `1'200,5`."""
_HEADINGS_OF_KIND = {"trace": {"token", "tokenid"}, "loads": {"count", "load", "tokens"}}
"""The column names, as `fold` normalises them, that indicate a kind of recording."""


def read_table(text: str, kind: str | None, options: Options) -> tuple[str, NDArray[Any]]:
    """Return the kind of the recording and its array; without `kind`, the header must show it."""
    text = _with_separators(text)
    separator = find_separator(text)

    header, rows = _header_and_rows(text, separator, options)
    width = len(header or rows[0].cells)
    _check_width(rows, width)
    write_points(rows, range(width), separator)  # Turns decimal commas into points, in place.
    kind = kind or _kind_of_header(header, options)

    # pandas writes its index as a first column without a name, so that one may be empty.
    names = header or [f"column {index + 1}" for index in range(width)]
    if len(set(names)) < width or "" in names[1:]:
        raise ValueError("two columns share a name, or one has none")
    columns = Columns({name: _column(rows, index) for index, name in enumerate(names)})

    # The number of experts comes from its option, else from the option `model`; 0 means unknown.
    experts = options.whole("experts", named_model(options).experts or 0, least=1, most=MAX_SIZE)

    content = SidecarContent(sha256="", arrays=columns, lines=[row.line for row in rows])
    array = from_table(content, kind, experts or None)

    # Between semicolons or tabs, `6.100` may mean either 6.1 or 6100.
    if separator != ",":
        ambiguity = ambiguous_points(text)
        if ambiguity and ambiguity.may_affect(array):
            raise TableError(ambiguity.message, ambiguity.fix, ambiguity.line)

    # `columns` has recorded which of them were read. Tell the user about the others.
    note_unused(names, rows, {name for name in columns.unused() if name})
    return kind, array


def _with_separators(text: str) -> str:
    """Turn `0  120 35` into `0,120,35`, unless the table has commas, semicolons or tabs."""
    if re.search(r"^[^#\n]*[,;\t]", text, re.MULTILINE):
        return text
    return re.sub(r"(?<=[^\s#]) +(?=\S)", ",", text)


def _header_and_rows(text: str, separator: str, options: Options) -> tuple[list[str], list[Row]]:
    """Return the names of the columns, none without a header, and the rows of numbers."""
    rows = trimmed(read_rows(text, separator))
    if not rows:
        raise ValueError("the table is empty")
    first, *others = rows

    if "header" in options:
        return (first.cells, others) if options.flag("header") else ([], rows)
    if not all(map(_NUMBER.fullmatch, first.cells)):
        return first.cells, others
    if header := _header_in_comment(text, separator, first):
        return header, rows

    # A first line that counts from 0 may be a header of column numbers. These may be in numerical
    # order, or sorted as text: 0, 1, 10, 11, 2.
    column_numbers = list(map(str, range(len(first.cells))))
    if first.cells in (column_numbers, sorted(column_numbers)):
        message = "the first line counts from 0, and may be a header or numbers"
        raise options.refuse("header", message, "Give the option `header=true` or `false`.")
    return [], rows


def _header_in_comment(text: str, separator: str, first_row: Row) -> list[str] | None:
    """Return the header from the last comment above the rows, where `numpy.savetxt` puts it.

    The comment must have a cell for each column, and numbered names such as `e0`, `e1`.
    """
    lines_above = text.split("\n", first_row.line)[: first_row.line - 1]
    comments = read_rows("\n".join(lines_above), separator, is_headed_by_comment=True)
    if not comments:
        return None

    cells = comments[-1].cells
    if len(cells) != len(first_row.cells):
        return None

    # Columns that are not part of the array, such as a total, need no number.
    array_headings = labels.array_columns(cells, None)
    return cells if labels.numbers_of(array_headings) else None


def _check_width(rows: list[Row], width: int) -> None:
    """Raise `TableError` unless each row has `width` cells; further empty cells are allowed."""
    for row in rows:
        if len(row.cells) < width or any(row.cells[width:]):
            message = f"this line has {len(row.cells)} cells, and the first has {width}"
            raise TableError(message, "Give every line the same number of cells.", row.line)


def _kind_of_header(header: list[str], options: Options) -> str:
    headings = set(map(fold, header))
    indicated = [kind for kind, names in _HEADINGS_OF_KIND.items() if names & headings]
    return only_kind(indicated, options)


def _column(rows: list[Row], index: int) -> NDArray[Any]:
    """Return a column as numbers, or else as text of at most `CELL` characters per cell."""
    cells = [row.cells[index] for row in rows]
    try:
        return np.array(cells, dtype=float)
    except ValueError:
        return np.array([cell[:CELL] for cell in cells])
