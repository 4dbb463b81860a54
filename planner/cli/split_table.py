"""Writes a table that is too wide for the terminal as several, which repeat its key columns."""

import re
from collections.abc import Sequence

from planner.cli import show
from planner.cli.table_layout import (
    Column,
    is_within_width,
)

MIN_WRAP_WIDTH_BEFORE_SPLIT = 12
"""Longer cells may wrap to this width, since narrow cells are better than a further table."""
_NUMERIC = re.compile(r"[-+]?\d\S*( \S+)?( \(.*)?")
"""A cell with a number, and at most a unit and brackets after it, such as `-1.5 ms (2 %)`."""


def split_table(
    headings: Sequence[str],
    rows: Sequence[Sequence[str]],
    roles: Sequence[str],
    units: Sequence[str],
) -> list[str]:
    """Write a table, split into several if it is too wide; return the headings of hidden columns.

    `units` has the unit of each column, and `roles` has one of these for each:

    - `key`: identifies a row, and is repeated in every table;
    - `value`: is never hidden, and starts a further table if it does not fit;
    - `detail`: is shown in the last table if there is space, and hidden otherwise.
    """
    columns = [
        Column.measure(headings, [units, *rows], index, MIN_WRAP_WIDTH_BEFORE_SPLIT)
        for index in range(len(headings))
    ]
    keys = [index for index, role in enumerate(roles) if role == "key"]
    values = [index for index, role in enumerate(roles) if role == "value"]
    details = [index for index, role in enumerate(roles) if role == "detail"]

    # Each table is a list of column indices. Fill one table after another with values.
    tables = [keys + values[:1]]
    for value in values[1:]:
        if is_within_width([columns[index] for index in (*tables[-1], value)]):
            tables[-1].append(value)
        else:
            tables.append([*keys, value])

    # A detail must fit on about two lines without making any other column wrap.
    hidden = []
    for detail in details:
        unwrapped = [columns[index].on_lines(1) for index in tables[-1]]
        if is_within_width([*unwrapped, columns[detail].on_lines(2)]):
            tables[-1].append(detail)
        else:
            hidden.append(headings[detail])

    for number, indices in enumerate(tables):
        if number > 0:
            show.line()
        _write_columns(sorted(indices), headings, rows, units)
    return hidden


def _write_columns(
    indices: Sequence[int],
    headings: Sequence[str],
    rows: Sequence[Sequence[str]],
    units: Sequence[str],
) -> None:
    """Write a table of the columns with these indices; those with numbers are aligned right."""
    head = [headings[index] for index in indices]
    body = [[row[index] for index in indices] for row in rows]
    numeric = [
        position
        for position in range(len(indices))
        if any(_NUMERIC.fullmatch(row[position]) for row in body)
    ]
    show.table(head, body, numeric, drop=(), units=[units[index] for index in indices])
