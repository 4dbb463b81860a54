"""Dispatch of a table, an array, a graph or a pair to the reader that converts it for its field.

Users may give a DataFrame, a networkx graph or a shorthand where the instance's types expect plain
lists and mappings. The type of the field (`form`) and the layout of the value select the reader.
"""

from typing import Any

from planner.loading.validation import graphs, tables
from planner.loading.validation.forms import Form, Reading


def reshaped(data: list[Any] | dict[str, Any], form: Form, reading: Reading) -> Any:
    """Return a value as the list or mapping that `form` expects; raises `ShapeError`.

    Values inside it are left to the caller. `reading` collects what a reader leaves out or renames.
    """
    # Two kinds of field take a bare matrix: traffic, and the graph of a gossip problem's workers.
    if form.is_demands:
        data = tables.read_demands(data, form, reading)
    if "workers" in form.fields and form.graph is not None:
        data = graphs.read_adjacency(data, reading)

    # A list needs converting only if it is a link or a flow, written as `[a, b]`.
    if isinstance(data, list):
        return graphs.read_pair(data, form) if form.ends else data

    # `{values: ..., unit: GB}` is unwrapped. If its values are a table, that is read next.
    expects_list = bool(form.entries)
    if tables.has_unit(data) and (expects_list or form.takes_any_key):
        values = tables.read_array(data, form)
        if not isinstance(values, dict):
            return values
        data = values

    if tables.is_table(data):
        return tables.read_table(data, form, reading)
    if expects_list:
        return graphs.read_list(data, form.entry, reading) if graphs.is_node_link(data) else data

    # What remains is a record, whose fields may be given in a shorthand.
    is_quantum_link = bool(form.capability.fields)
    if is_quantum_link:
        data = graphs.read_capability(data, form)
    data = tables.inline_tables(data, form)
    if form.graph is not None:
        return graphs.read_topology(data, form.graph, reading)
    return data
