"""Conversion of the usual ways to write a graph into the fields that a problem has for it.

Links may be called `links` or `edges`, and be mappings or pairs. Nodes may be names, mappings or a
number, or be implied by the links. A networkx graph, called `network` here, arrives in its
node-link layout:

    {"directed": false, "nodes": [{"id": "A"}, {"id": "B"}],
     "edges": [{"source": "A", "target": "B", "rate": "100 Gbit/s"}]}

Each reader gets the `Form` of its field, which tells what keys the field's type has, and a
`Reading`, in which it records the attributes that it leaves out. Readers raise `ShapeError`.
"""

import graphlib
from collections import Counter
from typing import Any

import numpy as np

from planner.loading.data_files.edge_columns import same_end
from planner.loading.validation.forms import Form, Reading, ShapeError
from planner.loading.validation.tables import is_table, read_nodes, read_table
from planner.loading.words import LINKS, quote, same_word
from planner.models.base.record import is_coordinates, node_name

_MAX_GENERATED_NODES = 100_000
"""The largest `nodes: N` that is turned into a list of N named nodes."""
_MAX_NAME_DIGITS = 19
"""The longest name of a node that is sorted as a number."""
_ENDS = ("source", "target")
_NEIGHBOUR_FIELDS = ("successors", "after", "inputs")
"""Fields in which a node of a precedence graph lists its successors, lists its predecessors, or
maps each predecessor to the size of the data that it sends."""


def is_node_link(data: Any) -> bool:
    """Return whether a value has networkx's node-link layout."""
    if not isinstance(data, dict) or not isinstance(data.get("directed"), bool):
        return False
    known = {"directed", "multigraph", "graph", "nodes", *LINKS}
    return (
        data.keys() <= known
        and isinstance(data.get("graph", {}), dict)
        and _all_have(data.get("nodes"), ("id",))
        and _all_have(_edges(data), _ENDS)
    )


def _all_have(rows: Any, keys: tuple[str, ...]) -> bool:
    return isinstance(rows, list) and all(
        isinstance(row, dict) and all(isinstance(row.get(key), str | int) for key in keys)
        for row in rows
    )


def _edges(graph: dict[str, Any]) -> Any:
    return graph.get("edges", graph.get("links"))


def read_pair(pair: list[Any], form: Form) -> Any:
    """Return `[a, b]` or `[a, b, {...}]` as a mapping; any other list unchanged."""
    has_attributes = len(pair) == 3 and isinstance(pair[2], dict)
    if len(pair) != 2 and not has_attributes:
        return pair

    attributes = pair[2] if has_attributes else {}
    ends = dict(zip(form.ends, pair[:2], strict=True))
    return read_capability(attributes | ends, form)


def read_capability(link: dict[str, Any], form: Form) -> dict[str, Any]:
    """Return a quantum link with its `fidelity` and `rate` moved into the list `capabilities`.

    Any other link is returned unchanged.
    """
    capability = {key: link[key] for key in link if form.capability.field_for(key)}
    if not capability:
        return link
    if link.get("capabilities"):
        message = f"the link has both `capabilities` and {quote(next(iter(capability)))}"
        raise ShapeError(message, "Keep one of them, or change `capabilities[0]`.")

    other_fields = {key: link[key] for key in link if key not in capability}
    return other_fields | {"capabilities": [capability]}


def read_adjacency(data: Any, reading: Reading) -> Any:
    """Return a square matrix of numbers, or such a table, as a graph; other data unchanged."""
    rows = data["data"] if is_table(data) else data
    is_square = all(isinstance(row, list) and len(row) == len(rows) for row in rows)
    if not rows or not is_square:
        return data
    if not all(isinstance(cell, int | float) for row in rows for cell in row):
        return data

    matrix = np.array(rows)
    names = [str(number) for number in range(len(rows))]
    if is_table(data):
        # The labels name the nodes. The columns are put into the order of the rows.
        names = list(map(node_name, data["index"]))
        columns = list(map(node_name, data["columns"]))
        if sorted(names) != sorted(columns):
            raise ShapeError("rows and columns name different nodes", "Give both the same labels.")
        matrix = matrix[:, [columns.index(name) for name in names]]

    is_edge = matrix != 0
    if (is_edge != is_edge.T).any():
        raise ShapeError("the adjacency matrix is not symmetric", "Give each edge in both halves.")
    has_weights = (matrix[is_edge] != 1).any()
    if has_weights:
        reading.unused["the values of the adjacency matrix (any but 0 is an edge)"] = None

    # Each edge appears once above the diagonal.
    edges = [[names[a], names[b]] for a, b in np.argwhere(np.triu(is_edge, 1))]
    return {"nodes": names, "edges": edges}


def read_topology(data: dict[str, Any], form: Form, reading: Reading) -> dict[str, Any]:
    """Return a topology that is a graph with the `kind`, `nodes` and links that `form` has.

    Topologies of another kind, such as a leaf-spine fabric, are returned unchanged.
    """
    if is_node_link(data):
        data = _as_topology(data, form, reading)

    link_keys = [key for key in data if same_word(key, (*LINKS, "arcs", "edge_table"))]
    if "kind" in data:
        is_graph = same_word(str(data["kind"]), ["graph"]) is not None
    else:
        is_graph = bool(link_keys)
    if not is_graph:
        return data

    graph = _with_link_lists({"kind": "graph", **data}, link_keys, form, reading)

    if "nodes" not in graph:
        ends_of_links = implied_nodes(graph)
        if ends_of_links:
            graph["nodes"] = ends_of_links
    if "nodes" in graph:
        graph |= _node_fields(graph, form, reading)
    if isinstance(graph.get("nodes"), list):
        graph = _with_node_values(graph, form)
        reading.nodes = [str(node) for node in graph["nodes"] if isinstance(node, str | int)]

    # The caller tests by identity whether anything has changed.
    return data if graph == data else graph


def _as_topology(network: dict[str, Any], form: Form, reading: Reading) -> dict[str, Any]:
    """Return a topology with a networkx graph as its links, and that graph's own attributes."""
    links_field = next(name for name in LINKS if name in form.fields)
    attributes = {key: value for key, value in network.get("graph", {}).items() if key != "name"}
    used = reading.used_keys(attributes, form, "graph attribute")
    return {**{key: attributes[key] for key in used}, links_field: network}


def _with_link_lists(
    graph: dict[str, Any], link_keys: list[str], form: Form, reading: Reading
) -> dict[str, Any]:
    """Return the topology with each networkx graph or table under `link_keys` as a list."""
    graph = dict(graph)
    for key in link_keys:
        field = form.field_for(key)
        if field is None or not form.at(field.name).entry.ends:
            continue  # The problem has no list of links under this key.

        if is_node_link(graph[key]):
            network = graph.pop(key)
            graph = _with_network(graph, network, field.name, form, reading)
        elif is_table(graph[key]):
            graph[key] = read_table(graph[key], form.at(field.name), reading)
    return graph


def _with_node_values(graph: dict[str, Any], form: Form) -> dict[str, Any]:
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


def _with_network(
    graph: dict[str, Any], network: dict[str, Any], field: str, form: Form, reading: Reading
) -> dict[str, Any]:
    """Return a topology with the links of a networkx graph, and its nodes if none are given."""
    target = "arcs" if network["directed"] and "arcs" in form.fields else field
    if target in graph:
        raise ShapeError(f"`{target}` is given twice", "Keep the graph or the list.")

    graph = {**graph, target: _links(network, form.at(target).entry, reading)}
    if network["nodes"]:  # If the user passed only `graph.edges`, there are no nodes.
        graph.setdefault("nodes", _network_nodes(network, form, reading))
    return graph


def read_list(network: dict[str, Any], entry: Form, reading: Reading) -> list[dict[str, Any]]:
    """Return a networkx graph as the list whose entries have the form `entry`.

    Entries with two ends are the graph's edges. Otherwise the graph is a precedence graph, and the
    entries are its nodes, each with a field that names its neighbours.
    """
    if entry.ends:
        return _links(network, entry, reading)

    field = next((name for name in _NEIGHBOUR_FIELDS if name in entry.fields), None)
    # `inputs` holds neighbours only if it is a mapping, whose keys are then their names.
    if field is None or (field == "inputs" and not entry.at(field).takes_any_key):
        raise ShapeError(
            "this field does not accept a graph", "Give a list of mappings or a DataFrame."
        )
    if not network["directed"]:
        raise ShapeError("precedences need a direction", "Give a `networkx.DiGraph`.")
    return _precedence_nodes(network, field, entry, reading)


def _precedence_nodes(
    network: dict[str, Any], field: str, entry: Form, reading: Reading
) -> list[dict[str, Any]]:
    """Return a record per node of a directed graph, with its neighbours in `field`."""
    rows = _used_attributes(network["nodes"], entry, reading, "node attribute", ("id",))
    names = [str(node["id"]) for node in network["nodes"]]
    if len(set(names)) < len(names):
        [(repeated, _)] = Counter(names).most_common(1)
        fix = "Rename one with `networkx.relabel_nodes`."
        raise ShapeError(f"two nodes of the graph have the name {quote(repeated)}", fix)

    # The graph's structure supplies the name and the neighbours, whatever the attributes say.
    name_field = "name" if "name" in entry.fields else "layer"
    for attribute in (name_field, field):
        if any(attribute in row for row in rows):
            reading.unused[f"node attribute `{attribute}`"] = None

    predecessors, successors = _neighbours(network, names, field == "inputs", reading)
    records = {}
    for name, row in zip(names, rows, strict=True):
        neighbours_by_field = {
            "successors": successors[name],
            "after": list(predecessors[name]),
            "inputs": predecessors[name],
        }
        records[name] = {**row, name_field: name, field: neighbours_by_field[field]}

    # Records that name their predecessors are listed after them.
    order = names if field == "successors" else _predecessors_first(predecessors)
    return [records[name] for name in order if name in records]


def _neighbours(
    network: dict[str, Any], names: list[str], uses_sizes: bool, reading: Reading
) -> tuple[dict[str, dict[str, Any]], dict[str, list[str]]]:
    """Return each node's predecessors, each with its edge's `size`, and the node's successors."""
    predecessors: dict[str, dict[str, Any]] = {name: {} for name in names}
    successors: dict[str, list[str]] = {name: [] for name in names}
    used_attributes = {*_ENDS, "size"} if uses_sizes else set(_ENDS)

    for edge in _edges(network):
        source, target = (str(edge[end]) for end in _ENDS)
        if uses_sizes and source in predecessors.get(target, ()):
            message = f"two edges lead from {quote(source)} to {quote(target)}"
            raise ShapeError(message, "Give one edge with the sum of their sizes.")

        predecessors.setdefault(target, {})[source] = edge.get("size")
        successors.setdefault(source, []).append(target)
        for unused in sorted(edge.keys() - used_attributes, key=str):
            reading.unused[f"edge attribute `{unused}`"] = None
    return predecessors, successors


def _predecessors_first(predecessors: dict[str, dict[str, Any]]) -> list[str]:
    """Return the nodes in their own order if that is topological, and else in one that is."""
    position = {name: index for index, name in enumerate(predecessors)}
    is_topological = all(
        earlier not in position or position[earlier] < position[name]
        for name in predecessors
        for earlier in predecessors[name]
    )
    if is_topological:
        return list(predecessors)

    try:
        return list(graphlib.TopologicalSorter(predecessors).static_order())
    except graphlib.CycleError:
        return list(predecessors)  # The problem's own check names the cycle.


def _links(network: dict[str, Any], entry: Form, reading: Reading) -> list[dict[str, Any]]:
    """Return the edges of a networkx graph as records of the form `entry`."""
    # Our records call their ends `a` and `b` only if they have no direction.
    is_two_way = entry.ends == ("a", "b")
    if network["directed"] and is_two_way:
        fix = "Give an undirected graph, for example `graph.to_undirected()`."
        raise ShapeError("the graph is directed, but these links are bidirectional", fix)
    if not network["directed"] and not is_two_way:
        fix = "Give a `networkx.DiGraph`; `graph.to_directed()` has both directions."
        raise ShapeError("the graph is undirected, but these entries have a direction", fix)

    edges = _edges(network)
    rows = _used_attributes(edges, entry, reading, "edge attribute", _ENDS)
    first, second = entry.ends
    return [
        {**row, first: edge["source"], second: edge["target"]}
        for row, edge in zip(rows, edges, strict=True)
    ]


def _used_attributes(
    rows: list[dict[str, Any]], form: Form, reading: Reading, what: str, skipped: tuple[str, ...]
) -> list[dict[str, Any]]:
    """Return the attributes of each node or edge that are fields of `form`.

    The others, apart from the keys in `skipped`, are recorded as unused under the name `what`.
    """
    keys = dict.fromkeys(key for row in rows for key in row if key not in skipped)
    used = reading.used_keys(keys, form, what)
    return [{key: value for key, value in row.items() if key in used} for row in rows]


def _node_form(form: Form) -> Form:
    """Return the form of one node's attributes; it may have no fields.

    In some problems `nodes` has only names, and a separate list `workers` has the attributes.
    """
    node = form.at("nodes").entry
    if not node.fields and "workers" in form.fields:
        return form.at("workers").entry
    return node


def _network_nodes(network: dict[str, Any], form: Form, reading: Reading) -> list[dict[str, Any]]:
    rows = _used_attributes(network["nodes"], _node_form(form), reading, "node attribute", ("id",))
    return [{**row, "name": node["id"]} for row, node in zip(rows, network["nodes"], strict=True)]


def implied_nodes(graph: dict[str, Any]) -> list[Any]:
    """Return the ends of all links: numbers in rising order, names in order of appearance."""
    ends = []
    for key, links in graph.items():
        if same_word(key, (*LINKS, "arcs")) and isinstance(links, list):
            for link in links:
                if isinstance(link, dict):
                    # `same_end` finds the link's own key for an end, such as `from` or `a`.
                    ends += [link.get(same_end(end, link)) for end in _ENDS]
                elif isinstance(link, list):
                    ends += link[:2]

    valid_ends = (end for end in ends if type(end) in (str, int) or is_coordinates(end))
    names = list(dict.fromkeys(map(node_name, valid_ends)))
    is_numbered = all(name.isdecimal() and len(name) <= _MAX_NAME_DIGITS for name in names)
    return sorted(names, key=int) if is_numbered else names


def _node_fields(graph: dict[str, Any], form: Form, reading: Reading) -> dict[str, Any]:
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
