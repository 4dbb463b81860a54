"""Dispatch of a table, an array, a graph or a pair to the reader that converts it for its field.

Users may give a DataFrame, a networkx graph or a shorthand where the instance's types expect plain
lists and mappings. The type of the field (`form`) and the layout of the value select the reader.
"""

from typing import Any

from planner.loading.validation.forms import Form, Reading
from planner.loading.validation.graphs.node_link import is_node_link, read_list
from planner.loading.validation.graphs.topology import (
    read_adjacency,
    read_capability,
    read_pair,
    read_topology,
)
from planner.loading.validation.tables.demands import read_demands
from planner.loading.validation.tables.readers import (
    has_unit,
    inline_tables,
    is_table,
    read_array,
    read_table,
)


def reshaped(data: list[Any] | dict[str, Any], form: Form, reading: Reading) -> Any:
    """Return a value as the list or mapping that `form` expects; raises `ShapeError`.

    Values inside it are left to the caller. `reading` collects what a reader leaves out or renames.
    """
    # Two kinds of field take a bare matrix: traffic, and the graph of a gossip problem's workers.
    if form.is_demands:
        data = read_demands(data, form, reading)
    if "workers" in form.fields and form.graph is not None:
        data = read_adjacency(data, reading)

    # A list needs converting only if it is a link or a flow, written as `[a, b]`.
    if isinstance(data, list):
        return read_pair(data, form) if form.ends else data

    # `{values: ..., unit: GB}` is unwrapped. If its values are a table, that is read next.
    expects_list = bool(form.entries)
    if has_unit(data) and (expects_list or form.takes_any_key):
        values = read_array(data, form)
        if not isinstance(values, dict):
            return values
        data = values

    if is_table(data):
        return read_table(data, form, reading)
    if expects_list:
        return read_list(data, form.entry, reading) if is_node_link(data) else data

    # What remains is a record, whose fields may be given in a shorthand.
    is_quantum_link = bool(form.capability.fields)
    if is_quantum_link:
        data = read_capability(data, form)
    data = inline_tables(data, form)
    if form.graph is not None:
        return read_topology(data, form.graph, reading)
    return data
