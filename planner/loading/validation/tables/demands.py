"""Conversion of traffic demands into a list of pairs of nodes, or a matrix.

Demands may come as a *table*, which is a DataFrame in pandas' "split" layout, or with one unit:

    {"index": ["A", "B"], "columns": ["A", "B"], "data": [[0, 4], [8, 0]]}
    {"values": [[0, 4], [8, 0]], "unit": "MB"}

The rows of a matrix are sources, and its columns are targets. `form` tells what keys the field's
type has. `reading.nodes` are the names of the topology's nodes, in order. `reading.unused` collects
remarks for the user; it is an ordered set, stored as a dictionary whose values are `None`.
"""

from typing import Any

from planner.loading.validation.forms import Form, Reading
from planner.loading.validation.tables.readers import has_unit, is_table, values_with_unit
from planner.loading.words import choices
from planner.models.base.quantities import RATE, SIZE, dimension_of
from planner.models.base.record import node_name


def read_demands(data: Any, form: Form, reading: Reading) -> Any:
    """Return traffic demands as `{pairs: ...}` or `{matrix: ...}`; other mappings stay as they are.

    The user may leave out these keys, and give just a list, a table, a graph or a matrix. A matrix
    becomes pairs if it has labels, so that its order does not matter, or a rate as its unit.
    """
    has_matrix_key = isinstance(data, dict) and data.keys() == {"matrix"}
    given = data["matrix"] if has_matrix_key else data
    values = values_with_unit(given) if has_unit(given) else given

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

            # A cell is a bare number, which is a size, or a text such as `4 Gbit/s`.
            number, _, _unit = str(cell).partition(" ")
            if number not in ("0", "0.0"):
                dimension = dimension_of(cell) if isinstance(cell, str) else SIZE
                field = "rate" if dimension is RATE else "size"
                pairs.append({"from": source, "to": target, field: cell})
    return pairs
