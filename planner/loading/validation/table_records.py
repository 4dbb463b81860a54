"""Conversion of a table into records, one mapping for each row.

A *table* is a DataFrame in pandas' "split" layout. It may also have `index_names`, the names of the
index's levels, and `lines`, the line of each row in a CSV file. An empty cell is `None`.

    {"index": [0, 1], "columns": ["name", "size [MB]"], "data": [["a", 4], ["b", 8]]}

`form` describes one record: `form.fields` are its fields, and `form.field_for(heading)` is the one
that a heading means, or `None`.
"""

from typing import Any

from planner.loading.validation.forms import UNIT_IN_BRACKETS, Form, Reading, ShapeError, with_unit
from planner.loading.validation.precedences import add_precedences, predecessor_column
from planner.loading.words import choices, in_lines, match_spelling

_NAME_COLUMNS = ("name", "node", "layer")
"""Columns that can hold the name of a row, in order of preference."""


def read_records(
    table: dict[str, Any], form: Form, reading: Reading, *, reads_index: bool = True
) -> list[dict[str, Any]]:
    """Return a mapping per row, with the columns that are fields of `form`.

    `reads_index` is false if the caller uses the table's index itself.
    """
    columns = _headings(table)
    rows = table["data"]

    # An index that holds data, such as the rows' names, becomes the leading columns.
    index_columns = _index_columns(table, columns, form) if reads_index else []
    if index_columns:
        rows = [[*_levels(label), *row] for label, row in zip(table["index"], rows, strict=True)]
        columns = [*index_columns, *columns]
    columns = [_demand_column(name, columns, form, reading) for name in columns]

    if len(set(columns)) < len(columns) or any(len(row) != len(columns) for row in rows):
        raise ShapeError("the table's columns have no distinct names", "Name each column once.")
    if rows and not any(form.field_for(_outer_key(name)) for name in columns):
        fix = f"Name the columns after the fields {choices(form.fields)}."
        raise ShapeError(f"none of the columns {choices(columns, 6)} is a field here", fix)

    # A column such as `depends_on` is no field, and is added to the records last.
    precedence_column = predecessor_column(columns, form)
    keys = [_outer_key(name) for name in columns if name != precedence_column]
    used = reading.used_keys(keys, form, "column")
    records = [_record(columns, row, used) for row in rows]

    for position, name in enumerate(columns):
        if _outer_key(name) in used:
            _note_empty_cells(name, [row[position] for row in rows], table, reading)

    if precedence_column is not None:
        cells = [row[columns.index(precedence_column)] for row in rows]
        add_precedences(records, precedence_column, cells, form, reading)
    return records


def read_nodes(table: dict[str, Any], form: Form, reading: Reading) -> list[dict[str, Any]]:
    """Return a table of nodes, named by a column or else by the index, as mappings."""
    columns = _headings(table)
    name_column = next((column for column in _NAME_COLUMNS if column in columns), None)
    names = table["index"]
    if name_column:
        names = [row[columns.index(name_column)] for row in table["data"]]

    attributes = [column for column in columns if column != name_column]
    used = reading.used_keys(attributes, form, "column")
    return [
        {"name": name, **_record(columns, row, used)}
        for name, row in zip(names, table["data"], strict=True)
    ]


def _headings(table: dict[str, Any]) -> list[str]:
    """Return the names of the columns; the two levels `demand` and `crew` are `demand.crew`."""
    return [
        ".".join(str(level) for level in _levels(column) if level != "")
        for column in table["columns"]
    ]


def _levels(label: Any) -> list[Any]:
    """Return a row or column label as a list, as those of a pandas `MultiIndex` already are."""
    return label if isinstance(label, list) else [label]


def _outer_key(column: str) -> str:
    """Return `demand` for the column `demand.crew`, and any undotted name as it is."""
    return column.partition(".")[0]


def _index_columns(table: dict[str, Any], columns: list[str], form: Form) -> list[str]:
    """Return the names of the columns that the table's index adds; empty if it adds none."""
    level_names = table.get("index_names", [None])  # `None` is a level without a name.
    headings = [] if None in level_names else list(map(str, level_names))
    if headings and set(headings) <= set(columns):
        return []  # The index only repeats columns.
    if any(map(form.field_for, headings)):
        return headings

    # An index of texts gives the records their names, unless a column does.
    name_field = next((field for field in _NAME_COLUMNS if field in form.fields), None)
    column_fields = {field.name for field in map(form.field_for, columns) if field}
    is_text = all(isinstance(label, str) for label in table["index"])
    if name_field and name_field not in column_fields and is_text:
        return [name_field]
    return headings


def _demand_column(name: str, columns: list[str], form: Form, reading: Reading) -> str:
    """Return `demand.crew` for a column that is named after the resource `crew`, else `name`.

    This is for the activities of a project, whose field `demand` maps resources to amounts.
    """
    if "demand" not in form.fields or form.field_for(name):
        return name

    resource = name if name in reading.resources else match_spelling(name, reading.resources)
    if resource is None or f"demand.{resource}" in columns:
        return name
    reading.note_renamed(name, f"demand.{resource}")
    return f"demand.{resource}"


def _record(columns: list[str], row: list[Any], used: set[str]) -> dict[str, Any]:
    """Return the cells of a row that are not empty; `demand.crew` is a key inside `demand`."""
    record: dict[str, Any] = {}
    nested_cells = []
    for name, cell in zip(columns, row, strict=True):
        field, dot, inner_key = name.partition(".")
        if cell is None or field not in used:
            continue
        if not dot:
            record[name] = cell
        elif in_brackets := UNIT_IN_BRACKETS.fullmatch(inner_key):  # Such as `memory [GB]`.
            bare_key, unit = in_brackets.groups()
            nested_cells.append((name, field, bare_key, with_unit(cell, unit)))
        else:
            nested_cells.append((name, field, inner_key, cell))

    # These come second, so that `demand.crew` adds to a mapping in a column `demand`.
    for name, field, inner_key, cell in nested_cells:
        if isinstance(record.setdefault(field, {}), dict):
            record[field] = {**record[field], inner_key: cell}
        else:
            record[name] = cell  # Validation reports it as an unknown key.
    return record


def _note_empty_cells(
    column: str, cells: list[Any], table: dict[str, Any], reading: Reading
) -> None:
    empty_rows = [row for row, cell in enumerate(cells) if cell is None]
    if not empty_rows:
        return

    lines = table.get("lines", ())
    is_from_file = len(lines) == len(table["data"])
    if is_from_file:
        where = in_lines([lines[row] for row in empty_rows])
    else:
        where = f"{in_lines(empty_rows).replace('line', 'row')} (counted from 0)"
    reading.note_unused(f"Empty cells of `{column}` in {where} take the default.")
