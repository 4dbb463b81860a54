"""Conversion of the nodes of a topology into the names or records that a problem has for them.

Users may give names, mappings, a table or a number of nodes, or leave the nodes to be implied by
the links. `graph` is the topology as plain data, such as `{"nodes": 3, "links": [...]}`.

`form` tells what the topology's type allows. `form.fields` are its fields, and
`form.at("nodes").entry.fields` are those of one node, which are empty if a node is only a name.
`reading` collects the attributes that are left out. Readers raise `ShapeError`.
"""

from typing import Any

from planner.loading.data_files.edge_columns import key_for_end
from planner.loading.validation.forms import Form, Reading, ShapeError
from planner.loading.validation.node_link import ENDS, field_attributes
from planner.loading.validation.table_records import read_nodes
from planner.loading.validation.tables import is_table
from planner.loading.words import LINKS, match_spelling
from planner.models.base.record import is_coordinates, node_name

_MAX_GENERATED_NODES = 100_000
"""The largest `nodes: N` that is turned into a list of N named nodes."""
_MAX_NAME_DIGITS = 19
"""The longest name of a node that is sorted as a number."""


def implied_nodes(graph: dict[str, Any]) -> list[Any]:
    """Return the ends of all links: numbers in rising order, names in order of appearance."""
    ends = []
    for key, links in graph.items():
        if match_spelling(key, (*LINKS, "arcs")) and isinstance(links, list):
            for link in links:
                if isinstance(link, dict):
                    ends += [link.get(key_for_end(end, link)) for end in ENDS]
                elif isinstance(link, list):
                    ends += link[:2]

    valid_ends = (end for end in ends if type(end) in (str, int) or is_coordinates(end))
    names = list(dict.fromkeys(map(node_name, valid_ends)))
    is_numbered = all(name.isdecimal() and len(name) <= _MAX_NAME_DIGITS for name in names)
    return sorted(names, key=int) if is_numbered else names


def network_nodes(network: dict[str, Any], form: Form, reading: Reading) -> list[dict[str, Any]]:
    """Return a record for each node of a networkx graph in the node-link layout."""
    rows = field_attributes(
        network["nodes"], _node_form(form), reading, what="node attribute", skipped=("id",)
    )
    return [{**row, "name": node["id"]} for row, node in zip(rows, network["nodes"], strict=True)]


def _node_form(form: Form) -> Form:
    """Return the form of one node's attributes; it may have no fields.

    In some problems `nodes` has only names, and a separate list `workers` has the attributes.
    """
    node = form.at("nodes").entry
    if not node.fields and "workers" in form.fields:
        return form.at("workers").entry
    return node


def node_fields(graph: dict[str, Any], form: Form, reading: Reading) -> dict[str, Any]:
    """Return the graph's nodes as records or as names, whichever `form` has.

    The result holds the fields to replace, and is empty if `nodes` is to stay as it is.
    """
    nodes = graph["nodes"]
    takes_records = bool(form.at("nodes").entry.fields)
    if takes_records:
        return _nodes_as_records(nodes)

    if is_table(nodes):
        nodes = read_nodes(nodes, _node_form(form), reading)
    if not isinstance(nodes, list):
        return {}

    names, workers = _names_and_workers(nodes, takes_workers="workers" in form.fields)
    if not workers:
        return {"nodes": names}
    if graph.get("workers"):
        raise ShapeError("nodes have attributes, and `workers` is given too", "Keep one of them.")
    return {"nodes": names, "workers": workers}


def _nodes_as_records(nodes: Any) -> dict[str, Any]:
    """Return the field `nodes` with a record for each name, or for each of a number of nodes."""
    if type(nodes) is int and 0 < nodes <= _MAX_GENERATED_NODES:
        nodes = [f"node{number}" for number in range(nodes)]
    if not isinstance(nodes, list):
        return {}
    return {"nodes": [{"name": node} if type(node) in (str, int) else node for node in nodes]}


def _names_and_workers(
    nodes: list[Any], *, takes_workers: bool
) -> tuple[list[Any], list[dict[str, Any]]]:
    """Split nodes that are mappings into their names, and entries of `workers` with the rest."""
    names = []
    workers = []
    for node in nodes:
        if not isinstance(node, dict) or "name" not in node:
            names.append(node)
            continue

        attributes = {key: value for key, value in node.items() if key != "name"}
        if not attributes:
            names.append(node["name"])
        elif takes_workers:
            names.append(node["name"])
            workers.append({"node": node["name"], **attributes})
        else:
            names.append(node)  # The attributes have no place, which validation reports.
    return names, workers


def with_node_values(graph: dict[str, Any], form: Form) -> dict[str, Any]:
    """Move values that the graph gives by node name into the nodes.

    For a field F that both a graph and a node have, `F: {A: 4}` becomes `F: 4` in the node A.
    """
    graph = dict(graph)
    common_fields = form.fields.keys() & form.at("nodes").entry.fields
    for field in sorted(common_fields):
        if not isinstance(graph.get(field), dict):
            continue

        value_by_name = graph.pop(field)
        nodes = graph["nodes"]
        names = [node_name(node.get("name")) if isinstance(node, dict) else None for node in nodes]
        if unknown := sorted(value_by_name.keys() - names):
            raise ShapeError(f"`{field}` names `{unknown[0]}`, which is no node", "Correct it.")
        graph["nodes"] = [
            node | {field: value_by_name[name]} if name in value_by_name else node
            for node, name in zip(nodes, names, strict=True)
        ]
    return graph
