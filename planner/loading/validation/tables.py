"""Conversion of tables and arrays into the list, mapping or matrix that a field expects.

A *table* is a DataFrame in pandas' "split" layout. One from a CSV file also has the `lines` of its
rows. An *array with one unit* wraps a list, a mapping or a table.

    {"index": [0, 1], "columns": ["name", "size [MB]"], "data": [["a", 4], ["b", 8]]}
    {"values": [4, 8], "unit": "MB"}

A `Form` tells what a field's type allows: `form.fields` are its keys, `form.at(key)` is the form of
one of them, and `form.entry` that of a list's entries. Readers raise `ShapeError`.
"""

import re
from typing import Any

from planner.loading.validation.forms import Form, Reading, ShapeError, with_unit
from planner.loading.validation.schema import ANY_KEY
from planner.loading.validation.table_records import read_records
from planner.loading.words import choices
from planner.models.base.quantities import RATE, SIZE, dimension_of
from planner.models.base.record import node_name

_NUMBERED = re.compile(r"(?i)^(e|expert|layer)[ _-]?(?=\d+$)")
"""The word in labels such as `expert_3`."""
_TABLE_KEYS = {"index", "columns", "data"}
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
        return read_records(table, form.entry, reading)
    if form.entries:  # It is any other list.
        return _ordered_rows(table, reading)

    if form.takes_any_key and form.at(ANY_KEY).fields:  # It maps names to records.
        names = list(map(str, table["index"]))
        if len(set(names)) < len(names):
            raise ShapeError("the table's index repeats a name", "Give one row per name.")
        records = read_records(table, form.at(ANY_KEY), reading, reads_index=False)
        return dict(zip(names, records, strict=True))

    if "file" in form.fields:
        fix = 'Save it with `to_csv("table.csv", index=False)` and give `{"file": "table.csv"}`.'
        raise ShapeError("this field needs a data file, not an in-memory table", fix)
    raise ShapeError("this field does not accept a table", "Give the value as in `planner new`.")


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
    `reading.nodes` are the names of the topology's nodes, in order.
    """
    has_matrix_key = isinstance(data, dict) and data.keys() == {"matrix"}
    given = data["matrix"] if has_matrix_key else data
    values = _values_with_unit(given) if has_unit(given) else given

    is_matrix_table = is_table(values) and not _lists_pairs(values, form.at("pairs").entry)
    if is_matrix_table and _labels_name_nodes(values, reading.nodes):
        return {"pairs": _pairs_of_matrix(values, reading)}

    # A matrix without labels whose unit is a rate gets the topology's nodes as its labels.
    rows = values["data"] if is_matrix_table else values
    has_rates = has_unit(given) and dimension_of(f"1 {given['unit']}") is RATE
    if has_rates and _is_matrix(rows) and len(rows) == len(reading.nodes):
        table = {"index": reading.nodes, "columns": reading.nodes, "data": rows}
        reading.note_unused(f"Rates follow the order of the nodes: {choices(reading.nodes, 3)}.")
        return {"pairs": _pairs_of_matrix(table, reading)}

    if has_matrix_key and not is_matrix_table:
        return data
    if is_matrix_table or (isinstance(values, list) and _is_matrix(values)):
        return {"matrix": given}
    is_networkx_graph = isinstance(values, dict) and "directed" in values
    lists_pairs = isinstance(values, list) or is_table(values) or is_networkx_graph
    return {"pairs": given} if lists_pairs else data


def _is_matrix(rows: Any) -> bool:
    """Return whether rows form a square matrix, which three pairs `[a, b, {...}]` do not."""
    return bool(rows) and all(
        isinstance(row, list) and len(row) == len(rows) and not isinstance(row[-1], dict)
        for row in rows
    )


def _lists_pairs(table: dict[str, Any], pair: Form) -> bool:
    """Return whether a table has one row per pair of nodes, rather than being a matrix.

    `pair` is the form of one demand, and `pair.ends` are its fields for source and target.
    """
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
    has_default_labels = all(
        table[axis] == list(range(len(table[axis]))) for axis in ("index", "columns")
    )
    if not has_default_labels:
        return True

    # pandas' default labels 0, 1, ... are names too if the nodes have these in another order.
    labels = list(map(str, table["index"]))
    return labels != nodes and set(labels) == set(nodes)


def _pairs_of_matrix(table: dict[str, Any], reading: Reading) -> list[dict[str, Any]]:
    """Return a demand for each cell of a labelled matrix that is off the diagonal and not zero."""
    pairs = []
    targets = list(map(node_name, table["columns"]))
    for source, row in zip(map(node_name, table["index"]), table["data"], strict=True):
        for target, cell in zip(targets, row, strict=True):
            if source == target:
                continue
            if cell is None:
                reading.note_unused(f"the empty cells of row `{source}` (read as no demand)")
                continue

            # A cell is a bare number, which is a size, or a text such as `4 Gbit/s`.
            number, _, _unit = str(cell).partition(" ")
            if number not in ("0", "0.0"):
                dimension = dimension_of(cell) if isinstance(cell, str) else SIZE
                field = "rate" if dimension is RATE else "size"
                pairs.append({"from": source, "to": target, field: cell})
    return pairs


def _ordered_rows(table: dict[str, Any], reading: Reading) -> list[Any]:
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
        reading.note_unused(f"the labels of a matrix ({ignored}); its order counts")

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
