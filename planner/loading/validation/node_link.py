"""Conversion of a networkx graph into a list of links, or of nodes with precedences.

The graph, called `network` here, arrives in networkx's node-link layout:

    {"directed": false, "nodes": [{"id": "A"}, {"id": "B"}],
     "edges": [{"source": "A", "target": "B", "rate": "100 Gbit/s"}]}

`entry` is the `Form` of one entry of the list. `entry.fields` are its fields, and `entry.ends` are
the two that name the ends of a link, if it is one. Readers raise `ShapeError`.
"""

import graphlib
from collections import Counter
from typing import Any

from planner.loading.validation.forms import Form, Reading, ShapeError
from planner.loading.words import quote

ENDS = ("source", "target")
"""The keys of an edge's two ends in the node-link layout."""


def edges_of(graph: dict[str, Any]) -> Any:
    """Return the edges of a networkx graph, which are under `edges` or `links`."""
    return graph.get("edges", graph.get("links"))


def read_links(network: dict[str, Any], entry: Form, reading: Reading) -> list[dict[str, Any]]:
    """Return the edges of a networkx graph as records of the form `entry`."""
    # Our records call their ends `a` and `b` only if they have no direction.
    is_two_way = entry.ends == ("a", "b")
    if network["directed"] and is_two_way:
        fix = "Give an undirected graph, for example `graph.to_undirected()`."
        raise ShapeError("the graph is directed, but these links are bidirectional", fix)
    if not network["directed"] and not is_two_way:
        fix = "Give a `networkx.DiGraph`; `graph.to_directed()` has both directions."
        raise ShapeError("the graph is undirected, but these entries have a direction", fix)

    edges = edges_of(network)
    rows = field_attributes(edges, entry, reading, what="edge attribute", skipped=ENDS)
    first, second = entry.ends
    return [
        {**row, first: edge["source"], second: edge["target"]}
        for row, edge in zip(rows, edges, strict=True)
    ]


def field_attributes(
    rows: list[dict[str, Any]], form: Form, reading: Reading, what: str, skipped: tuple[str, ...]
) -> list[dict[str, Any]]:
    """Return the attributes of each node or edge that are fields of `form`.

    The others, apart from the keys in `skipped`, are recorded as unused under the name `what`.
    """
    keys = dict.fromkeys(key for row in rows for key in row if key not in skipped)
    used = reading.used_keys(keys, form, what)
    return [{key: value for key, value in row.items() if key in used} for row in rows]


def precedence_nodes(
    network: dict[str, Any], field: str, entry: Form, reading: Reading
) -> list[dict[str, Any]]:
    """Return a record per node of a directed graph, with its neighbours in `field`.

    That field is `successors`, `after` (a list of predecessors), or `inputs` (a mapping from each
    predecessor to the size of the data that it sends).
    """
    rows = field_attributes(
        network["nodes"], entry, reading, what="node attribute", skipped=("id",)
    )
    names = [str(node["id"]) for node in network["nodes"]]
    if len(set(names)) < len(names):
        [(repeated, _)] = Counter(names).most_common(1)
        fix = "Rename one with `networkx.relabel_nodes`."
        raise ShapeError(f"two nodes of the graph have the name {quote(repeated)}", fix)

    # The graph's structure supplies the name and the neighbours, whatever the attributes say.
    # A record that has no field `name` is named by its field `layer`.
    name_field = "name" if "name" in entry.fields else "layer"
    for attribute in (name_field, field):
        if any(attribute in row for row in rows):
            reading.note_unused(f"node attribute `{attribute}`")

    predecessors, successors = _neighbours(network, names, reading, uses_sizes=field == "inputs")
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
    return [records[name] for name in order]


def _neighbours(
    network: dict[str, Any], names: list[str], reading: Reading, *, uses_sizes: bool
) -> tuple[dict[str, dict[str, Any]], dict[str, list[str]]]:
    """Return each node's predecessors, each with its edge's `size`, and the node's successors.

    `uses_sizes` says that the records store these sizes, so that parallel edges are an error.
    """
    predecessors: dict[str, dict[str, Any]] = {name: {} for name in names}
    successors: dict[str, list[str]] = {name: [] for name in names}
    used_attributes = {*ENDS, "size"} if uses_sizes else set(ENDS)

    for edge in edges_of(network):
        source, target = (str(edge[end]) for end in ENDS)
        for name in (source, target):
            if name not in predecessors:
                message = f"an edge names {quote(name)}, which is not a node of the graph"
                raise ShapeError(message, "Add it to `nodes`, or remove the edge.")
        if uses_sizes and source in predecessors[target]:
            message = f"two edges lead from {quote(source)} to {quote(target)}"
            raise ShapeError(message, "Give one edge with the sum of their sizes.")

        predecessors[target][source] = edge.get("size")
        successors[source].append(target)
        for unused in sorted(edge.keys() - used_attributes, key=str):
            reading.note_unused(f"edge attribute `{unused}`")
    return predecessors, successors


def _predecessors_first(predecessors: dict[str, dict[str, Any]]) -> list[str]:
    """Return the nodes in their own order if that is topological, and else in one that is."""
    position = {name: index for index, name in enumerate(predecessors)}
    is_topological = all(
        position[earlier] < position[name]
        for name in predecessors
        for earlier in predecessors[name]
    )
    if is_topological:
        return list(predecessors)

    try:
        return list(graphlib.TopologicalSorter(predecessors).static_order())
    except graphlib.CycleError:
        return list(predecessors)  # The problem's own check names the cycle.
