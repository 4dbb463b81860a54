"""Reads tables and arrays as the list, mapping or matrix that a field expects.

A table is a DataFrame in pandas' "split" layout: `index`, `columns` and `data`; one from a CSV file
also has the `lines` of its rows. An array with one unit is `{values: [...], unit: GB}`.
"""

import re
from typing import Any

from planner.loading.validation import precedences
from planner.loading.validation.forms import UNIT_IN_BRACKETS, Form, Reading, ShapeError, with_unit
from planner.loading.words import choices, in_lines, same_word
from planner.models.base.quantities import RATE, SIZE, dimension_of
from planner.models.base.record import node_name

_NUMBERED = re.compile(r"(?i)^(e|expert|layer)[ _-]?(?=\d+$)")
"""The word in labels such as `expert_3`."""
_TABLE_KEYS = {"index", "columns", "data"}
_NAME_COLUMNS = ("name", "node", "layer")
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


def _values(array: dict[str, Any]) -> Any:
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
    return _values(data)


def read_table(table: dict[str, Any], form: Form, reading: Reading) -> Any:
    """Return a table as a list of records, a mapping of records, or a matrix."""
    if form.entry.fields:
        return _records(table, form.entry, reading)
    if form.entries:
        return _matrix(table, reading)
    if form.is_free and form.at("").fields:
        names = list(map(str, table["index"]))
        if len(set(names)) < len(names):
            raise ShapeError("the table's index repeats a name", "Give one row per name.")
        return dict(zip(names, _records(table, form.at(""), reading, has_index=False), strict=True))
    if "file" in form.fields:
        fix = 'Save it with `to_csv("table.csv", index=False)` and give `{"file": "table.csv"}`.'
        raise ShapeError("this field needs a data file, not an in-memory table", fix)
    raise ShapeError("this field does not accept a table", "Give the value as in `planner new`.")


def read_nodes(table: dict[str, Any], form: Form, reading: Reading) -> list[dict[str, Any]]:
    """Return a table of nodes, named by a column or else by the index, as mappings."""
    columns = _headings(table)
    key = next((each for each in _NAME_COLUMNS if each in columns), None)
    names = [row[columns.index(key)] for row in table["data"]] if key else table["index"]
    used = reading.used_keys([each for each in columns if each != key], form, "column")
    return [
        {"name": name, **_record(columns, row, used)}
        for name, row in zip(names, table["data"], strict=True)
    ]


def inline_tables(data: dict[str, Any], form: Form) -> dict[str, Any]:
    """Return a record with each table that stands for a data file in the field for inline rows."""
    for file_field, list_fields in _LIST_OF_FILE.items():
        inline = next((name for name in list_fields if name in form.fields), None)
        if inline is not None and inline not in data and is_table(data.get(file_field)):
            data = {inline if key == file_field else key: value for key, value in data.items()}
    return data


def read_demands(data: Any, form: Form, reading: Reading) -> Any:
    """Return demands that are given as a bare list, table, graph or matrix as `pairs` or `matrix`.

    A matrix with labelled rows and columns becomes pairs, so that its order does not matter.
    """
    given = data["matrix"] if isinstance(data, dict) and data.keys() == {"matrix"} else data
    values = _values(given) if has_unit(given) else given
    if is_table(values) and not _lists_pairs(values, form.at("pairs").entry):
        # The default labels 0, 1, ... are names too where the nodes have these in another order.
        labels = list(map(str, values["index"]))
        is_reordered = labels != reading.nodes and set(labels) == set(reading.nodes)
        if is_reordered or _has_labels(values):
            return {"pairs": _pairs(values, reading)}
        data, values = {"matrix": given}, values["data"]
    has_rates = has_unit(given) and dimension_of(f"1 {given['unit']}") is RATE
    if has_rates and _is_matrix(values) and len(values) == len(reading.nodes):
        table = {"index": reading.nodes, "columns": reading.nodes, "data": values}
        reading.unused[f"Rates follow the order of the nodes: {choices(reading.nodes, 3)}."] = None
        return {"pairs": _pairs(table, reading)}
    if given is not data:
        return data
    if isinstance(values, list):
        return {"matrix" if _is_matrix(values) else "pairs": given}
    is_graph = isinstance(values, dict) and "directed" in values
    return {"pairs": given} if is_table(values) or is_graph else data


def _is_matrix(rows: Any) -> bool:
    """Return whether rows form a square matrix; a pair would end in a mapping."""
    return bool(rows) and all(
        isinstance(row, list) and len(row) == len(rows) and not isinstance(row[-1], dict)
        for row in rows
    )


def _lists_pairs(table: dict[str, Any], pair: Form) -> bool:
    """Return whether a table lists pairs; a matrix may have the nodes `a` and `b` as columns."""
    columns = [str(name) for name in (*table["columns"], *table.get("index_names", []))]
    fields = {field.name for field in map(pair.field_for, columns) if field}
    has_amount = bool(fields - {*pair.ends, "name"})
    has_named_rows = any(isinstance(label, str) for label in table["index"])
    return fields >= set(pair.ends) and (has_amount or not has_named_rows)


def _has_labels(table: dict[str, Any]) -> bool:
    return any(table[axis] != list(range(len(table[axis]))) for axis in ("index", "columns"))


def _pairs(table: dict[str, Any], reading: Reading) -> list[dict[str, Any]]:
    """Return the cells of a labelled matrix that hold a demand; the diagonal holds none."""
    pairs = []
    targets = list(map(node_name, table["columns"]))
    for source, row in zip(map(node_name, table["index"]), table["data"], strict=True):
        for target, cell in zip(targets, row, strict=True):
            if cell is None and source != target:
                reading.unused[f"the empty cells of row `{source}` (read as no demand)"] = None
            is_zero = cell is None or str(cell).partition(" ")[0] in ("0", "0.0")
            if source != target and not is_zero:
                dimension = dimension_of(cell) if isinstance(cell, str) else SIZE
                field = "rate" if dimension is RATE else "size"
                pairs.append({"from": source, "to": target, field: cell})
    return pairs


def _matrix(table: dict[str, Any], reading: Reading) -> list[Any]:
    """Return the rows. The labels 0, 1, ... in any order are positions; other labels are not read.

    Where both axes have the same labels, the columns follow the order of the rows.
    """
    index, columns = (list(map(str, table[axis])) for axis in ("index", "columns"))
    row_order, column_order = _order_by_number(index), _order_by_number(columns)
    if row_order is None or column_order is None:
        labels = choices(index if row_order is None else columns, 3)
        reading.unused[f"the labels of a matrix ({labels}); its order counts"] = None
    if column_order is None and len(set(index)) == len(index) and sorted(index) == sorted(columns):
        position = {label: at for at, label in enumerate(columns)}
        column_order = [position[label] for label in index]
    rows = [table["data"][at] for at in row_order or range(len(index))]
    return [[row[at] for at in column_order] for row in rows] if column_order else rows


def _order_by_number(labels: list[str]) -> list[int] | None:
    """Return where the labels 0, 1, ... stand; `None` unless these are all the labels."""
    position = {_NUMBERED.sub("", label): at for at, label in enumerate(labels)}
    numbers = [str(number) for number in range(len(labels))]
    return [position[number] for number in numbers] if position.keys() == set(numbers) else None


def _headings(table: dict[str, Any]) -> list[str]:
    """Return the names of the columns; the two levels `demand` and `crew` are `demand.crew`."""
    levels = (name if isinstance(name, list) else [name] for name in table["columns"])
    return [".".join(str(level) for level in each if level != "") for each in levels]


def _records(
    table: dict[str, Any], form: Form, reading: Reading, *, has_index: bool = True
) -> list[dict[str, Any]]:
    """Return a mapping per row, with the columns that are fields of `form`."""
    columns = _headings(table)
    rows = table["data"]
    index_names = _index_names(table, columns, form) if has_index else []
    if index_names:
        labels = [each if isinstance(each, list) else [each] for each in table["index"]]
        rows = [[*label, *row] for label, row in zip(labels, rows, strict=True)]
        columns = [*index_names, *columns]
    columns = [_demand_column(name, columns, form, reading) for name in columns]
    if len(set(columns)) < len(columns) or any(len(row) != len(columns) for row in rows):
        raise ShapeError("the table's columns have no distinct names", "Name each column once.")
    if rows and not any(form.field_for(name.partition(".")[0]) for name in columns):
        fix = f"Name the columns after the fields {choices(form.fields)}."
        raise ShapeError(f"none of the columns {choices(columns, 6)} is a field here", fix)
    before = precedences.column_of(columns, form)
    keys = [name.partition(".")[0] for name in columns if name != before]
    used = reading.used_keys(keys, form, "column")
    records = [_record(columns, row, used) for row in rows]
    for at, name in enumerate(columns):
        empty = [number for number, row in enumerate(rows) if row[at] is None]
        if empty and name.partition(".")[0] in used:
            where = _rows_named(table, empty)
            reading.unused[f"Empty cells of `{name}` in {where} take the default."] = None
    if before is not None:
        cells = [row[columns.index(before)] for row in rows]
        precedences.add(records, before, cells, form, reading)
    return records


def _rows_named(table: dict[str, Any], rows: list[int]) -> str:
    """Return some rows in prose: by their lines if the table is from a file."""
    lines = table.get("lines", ())
    if len(lines) == len(table["data"]):
        return in_lines([lines[row] for row in rows])
    return f"{in_lines(rows).replace('line', 'row')} (counted from 0)"


def _demand_column(name: str, columns: list[str], form: Form, reading: Reading) -> str:
    """Return `demand.crew` for a column that is named after the resource `crew`, else `name`."""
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
    inner = []
    for name, cell in zip(columns, row, strict=True):
        field, is_nested, key = name.partition(".")
        if cell is None or field not in used:
            continue
        if not is_nested:
            record[name] = cell
        elif in_brackets := UNIT_IN_BRACKETS.fullmatch(key):
            inner.append((name, field, in_brackets[1], with_unit(cell, in_brackets[2])))
        else:
            inner.append((name, field, key, cell))
    for name, field, key, cell in inner:
        if isinstance(record.setdefault(field, {}), dict):
            record[field] = {**record[field], key: cell}
        else:
            record[name] = cell  # Validation reports it as an unknown key.
    return record


def _index_names(table: dict[str, Any], columns: list[str], form: Form) -> list[str]:
    """Return the columns that the index stands for: its own names, or else the rows' `name`."""
    names = table.get("index_names", [None])
    headings = [] if None in names else list(map(str, names))
    if headings and set(headings) <= set(columns):
        return []
    key = next((each for each in _NAME_COLUMNS if each in form.fields), None)
    given = {field.name for field in map(form.field_for, [*headings, *columns]) if field}
    is_text = all(isinstance(label, str) for label in table["index"])
    is_field = any(map(form.field_for, headings))
    return [key] if key and key not in given and is_text and not is_field else headings
