"""Conversion of tables and arrays into the list, mapping or matrix that a field expects.

A *table* is a DataFrame in pandas' "split" layout. One from a CSV file also has the `lines` of its
rows. An *array with one unit* wraps a list, a mapping or a table.

    {"index": [0, 1], "columns": ["name", "size [MB]"], "data": [["a", 4], ["b", 8]]}
    {"values": [4, 8], "unit": "MB"}

Each reader gets the `Form` of its field, which tells what keys the field's type has, and a
`Reading`, in which it records what it leaves out or renames. Readers raise `ShapeError`.
"""

import re
from typing import Any

from planner.loading.validation.forms import UNIT_IN_BRACKETS, Form, Reading, ShapeError, with_unit
from planner.loading.validation.precedences import add_precedences, predecessor_column
from planner.loading.validation.schema import ANY_KEY
from planner.loading.words import choices, in_lines, same_word
from planner.models.base.quantities import RATE, SIZE, dimension_of
from planner.models.base.record import node_name

_NUMBERED = re.compile(r"(?i)^(e|expert|layer)[ _-]?(?=\d+$)")
"""The word in labels such as `expert_3`."""
_TABLE_KEYS = {"index", "columns", "data"}
_NAME_COLUMNS = ("name", "node", "layer")
"""Columns that can hold the name of a row, in order of preference."""
_LIST_OF_FILE = {"flow_table": ("flows",), "edge_table": ("edges",), "table": ("pairs", "ranges")}
"""Fields that name a data file, and the fields that hold the same rows inline."""


def is_table(data: Any) -> bool:
    """Return whether a value has the layout of a table."""
    return (
        isinstance(data, dict)
        and data.keys() - {"index_names", "column_names", "lines"} == _TABLE_KEYS
        and all(isinstance(part, list) for part in data.values())
        and len(data["data"]) == len(data["index"])
        and all(isinstance(row, list) and len(row) == len(data["columns"]) for row in data["data"])
    )


def has_unit(data: Any) -> bool:
    """Return whether a value is an array with one unit."""
    return (
        isinstance(data, dict)
        and data.keys() == {"values", "unit"}
        and isinstance(data["values"], list | dict)
        and isinstance(data["unit"], str)
    )


def _values_with_unit(array: dict[str, Any]) -> Any:
    """Return the values of an array with one unit, each with that unit."""
    values, unit = array["values"], array["unit"]
    if is_table(values):
        return {**values, "data": with_unit(values["data"], unit)}
    return with_unit(values, unit)


def read_array(data: dict[str, Any], form: Form) -> Any:
    """Return an array with one unit as quantities; a table of records cannot have one unit."""
    values = data["values"]
    if is_table(values) and form.entry.fields:
        fix = f"Put the unit in the column's name, as in `size [{data['unit']}]`."
        raise ShapeError("one unit cannot apply to all columns of this table", fix)
    return _values_with_unit(data)


def read_table(table: dict[str, Any], form: Form, reading: Reading) -> Any:
    """Return a table as a list of records, a matrix or a mapping of records, as `form` expects."""
    if form.entry.fields:  # The field is a list of records.
        return _records(table, form.entry, reading)
    if form.entries:  # It is any other list.
        return _matrix(table, reading)

    if form.takes_any_key and form.at(ANY_KEY).fields:  # It maps names to records.
        names = list(map(str, table["index"]))
        if len(set(names)) < len(names):
            raise ShapeError("the table's index repeats a name", "Give one row per name.")
        records = _records(table, form.at(ANY_KEY), reading, reads_index=False)
        return dict(zip(names, records, strict=True))

    if "file" in form.fields:
        fix = 'Save it with `to_csv("table.csv", index=False)` and give `{"file": "table.csv"}`.'
        raise ShapeError("this field needs a data file, not an in-memory table", fix)
    raise ShapeError("this field does not accept a table", "Give the value as in `planner new`.")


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


def inline_tables(data: dict[str, Any], form: Form) -> dict[str, Any]:
    """Move a table that was given in place of a data file, as from `flow_table` to `flows`."""
    for file_field, list_fields in _LIST_OF_FILE.items():
        inline = next((name for name in list_fields if name in form.fields), None)
        if inline is not None and inline not in data and is_table(data.get(file_field)):
            data = {inline if key == file_field else key: value for key, value in data.items()}
    return data


def read_demands(data: Any, form: Form, reading: Reading) -> Any:
    """Return traffic demands as `{pairs: ...}` or `{matrix: ...}`; other mappings stay as they are.

    The user may leave out these keys, and give just a list, a table, a graph or a matrix. A matrix
    becomes pairs if it has labels, so that its order does not matter, or a rate as its unit.
    """
    has_matrix_key = isinstance(data, dict) and data.keys() == {"matrix"}
    given = data["matrix"] if has_matrix_key else data
    values = _values_with_unit(given) if has_unit(given) else given

    is_matrix_table = is_table(values) and not _lists_pairs(values, form.at("pairs").entry)
    if is_matrix_table and _labels_name_nodes(values, reading.nodes):
        return {"pairs": _pairs(values, reading)}

    # A matrix without labels whose unit is a rate gets the topology's nodes as its labels.
    rows = values["data"] if is_matrix_table else values
    has_rates = has_unit(given) and dimension_of(f"1 {given['unit']}") is RATE
    if has_rates and _is_matrix(rows) and len(rows) == len(reading.nodes):
        table = {"index": reading.nodes, "columns": reading.nodes, "data": rows}
        reading.unused[f"Rates follow the order of the nodes: {choices(reading.nodes, 3)}."] = None
        return {"pairs": _pairs(table, reading)}

    # In the remaining cases the value stays as it is, and at most needs its key.
    if is_matrix_table:
        return {"matrix": given}
    if has_matrix_key:
        return data
    if isinstance(values, list):
        return {"matrix": given} if _is_matrix(values) else {"pairs": given}
    is_networkx_graph = isinstance(values, dict) and "directed" in values
    return {"pairs": given} if is_table(values) or is_networkx_graph else data


def _is_matrix(rows: Any) -> bool:
    """Return whether rows form a square matrix, which three pairs `[a, b, {...}]` do not."""
    return bool(rows) and all(
        isinstance(row, list) and len(row) == len(rows) and not isinstance(row[-1], dict)
        for row in rows
    )


def _lists_pairs(table: dict[str, Any], pair: Form) -> bool:
    """Return whether a table has one row per pair of nodes, rather than being a matrix."""
    columns = [str(name) for name in (*table["columns"], *table.get("index_names", []))]
    fields = {field.name for field in map(pair.field_for, columns) if field}
    if not fields >= set(pair.ends):
        return False

    # The columns of a matrix may also look like ends, if its nodes are called `a` and `b`. But then
    # its rows have names too, and no column is an amount such as `size`.
    has_amount = bool(fields - {*pair.ends, "name"})
    has_named_rows = any(isinstance(label, str) for label in table["index"])
    return has_amount or not has_named_rows


def _labels_name_nodes(table: dict[str, Any], nodes: list[str]) -> bool:
    """Return whether the labels of a matrix are names of nodes, rather than positions."""
    if any(table[axis] != list(range(len(table[axis]))) for axis in ("index", "columns")):
        return True

    # pandas' default labels 0, 1, ... are names too if the nodes have these in another order.
    labels = list(map(str, table["index"]))
    return labels != nodes and set(labels) == set(nodes)


def _pairs(table: dict[str, Any], reading: Reading) -> list[dict[str, Any]]:
    """Return a demand for each cell of a labelled matrix that is off the diagonal and not zero."""
    pairs = []
    targets = list(map(node_name, table["columns"]))
    for source, row in zip(map(node_name, table["index"]), table["data"], strict=True):
        for target, cell in zip(targets, row, strict=True):
            if source == target:
                continue
            if cell is None:
                reading.unused[f"the empty cells of row `{source}` (read as no demand)"] = None
                continue

            number, _, _unit = str(cell).partition(" ")
            if number not in ("0", "0.0"):
                dimension = dimension_of(cell) if isinstance(cell, str) else SIZE
                field = "rate" if dimension is RATE else "size"
                pairs.append({"from": source, "to": target, field: cell})
    return pairs


def _matrix(table: dict[str, Any], reading: Reading) -> list[Any]:
    """Return a table as a list of rows.

    An axis whose labels are 0, 1, ... in any order is sorted by them. Other labels are ignored,
    except that columns with the same labels as the rows are put into the order of the rows.
    """
    row_labels = list(map(str, table["index"]))
    column_labels = list(map(str, table["columns"]))
    row_order = _order_by_number(row_labels)
    column_order = _order_by_number(column_labels)
    if row_order is None or column_order is None:
        ignored = choices(row_labels if row_order is None else column_labels, 3)
        reading.unused[f"the labels of a matrix ({ignored}); its order counts"] = None

    has_distinct_rows = len(set(row_labels)) == len(row_labels)
    if column_order is None and has_distinct_rows and sorted(row_labels) == sorted(column_labels):
        column_of = {label: column for column, label in enumerate(column_labels)}
        column_order = [column_of[label] for label in row_labels]

    rows = list(table["data"])
    if row_order:
        rows = [rows[position] for position in row_order]
    if column_order:
        rows = [[row[column] for column in column_order] for row in rows]
    return rows


def _order_by_number(labels: list[str]) -> list[int] | None:
    """Return the positions of the labels 0, 1, ...; `None` unless these are all the labels.

    For example, `["expert_1", "expert_2", "expert_0"]` gives `[2, 0, 1]`.
    """
    position_of = {_NUMBERED.sub("", label): position for position, label in enumerate(labels)}
    numbers = [str(number) for number in range(len(labels))]
    if position_of.keys() != set(numbers):
        return None
    return [position_of[number] for number in numbers]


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


def _records(
    table: dict[str, Any], form: Form, reading: Reading, *, reads_index: bool = True
) -> list[dict[str, Any]]:
    """Return a mapping per row, with the columns that are fields of `form`."""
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
        empty_rows = [number for number, row in enumerate(rows) if row[position] is None]
        if empty_rows and _outer_key(name) in used:
            where = _rows_named(table, empty_rows)
            reading.unused[f"Empty cells of `{name}` in {where} take the default."] = None

    if precedence_column is not None:
        cells = [row[columns.index(precedence_column)] for row in rows]
        add_precedences(records, precedence_column, cells, form, reading)
    return records


def _rows_named(table: dict[str, Any], rows: list[int]) -> str:
    """Return some rows in prose: by their lines if the table is from a file."""
    lines = table.get("lines", ())
    if len(lines) == len(table["data"]):
        return in_lines([lines[row] for row in rows])
    return f"{in_lines(rows).replace('line', 'row')} (counted from 0)"


def _demand_column(name: str, columns: list[str], form: Form, reading: Reading) -> str:
    """Return `demand.crew` for a column that is named after the resource `crew`, else `name`.

    This is for the activities of a project, whose field `demand` maps resources to amounts.
    """
    if "demand" not in form.fields or form.field_for(name):
        return name

    resource = name if name in reading.resources else same_word(name, reading.resources)
    if resource is None or f"demand.{resource}" in columns:
        return name
    reading.renamed[name, f"demand.{resource}"] = None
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
        elif in_brackets := UNIT_IN_BRACKETS.fullmatch(inner_key):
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


def _index_columns(table: dict[str, Any], columns: list[str], form: Form) -> list[str]:
    """Return the names of the columns that the table's index adds; empty if it adds none."""
    level_names = table.get("index_names", [None])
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
