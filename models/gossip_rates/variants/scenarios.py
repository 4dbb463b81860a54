"""Single-failure (N-1) scenarios: a label and a topology override per lost link or worker.

A study solves the instance once per scenario, with the override in place of its `topology`. Every
override lists its nodes and edges explicitly, even if the original is a generated graph.
"""

from collections.abc import Iterator
from typing import Any

from planner.models.gossip_rates.input.columns import NO_LIMIT, edge_columns
from planner.models.gossip_rates.instance import GossipRates

MAX_EDGES = 2_000
"""Every case lists all edges, so that a study grows with their square."""


def link_losses(instance: GossipRates) -> Iterator[tuple[str, dict[str, Any]]]:
    """Each link is lost in turn, parallel ones together; up to 2,000 edges."""
    topology = _explicit_topology(instance)
    edges = topology["edges"]
    pairs = [frozenset((edge["a"], edge["b"])) for edge in edges]

    # Parallel edges have the same pair of workers, and so give one scenario.
    edge_of_pair = dict(zip(pairs, edges, strict=True))
    for lost, edge in edge_of_pair.items():
        if len(lost) == 1:  # A self-loop is no link.
            continue
        remaining = [other for pair, other in zip(pairs, edges, strict=True) if pair != lost]
        yield f"{edge['a']} - {edge['b']}", _override(topology, edges=remaining)


def node_losses(instance: GossipRates) -> Iterator[tuple[str, dict[str, Any]]]:
    """Each worker is lost in turn, with its links; up to 2,000 edges."""
    topology = _explicit_topology(instance)
    for lost in topology["nodes"]:
        nodes = [name for name in topology["nodes"] if name != lost]
        edges = [edge for edge in topology["edges"] if lost not in (edge["a"], edge["b"])]
        workers = [worker for worker in topology.get("workers", ()) if worker["node"] != lost]
        yield lost, _override(topology, nodes=nodes, edges=edges, workers=workers)


def _override(topology: dict[str, Any], **fields: Any) -> dict[str, Any]:
    """Return the override that replaces some fields of the topology."""
    changed = topology | fields
    if not changed["edges"]:
        # An empty edge list is invalid input. One forbidden edge makes the case infeasible instead.
        a, b = changed["nodes"][0], changed["nodes"][-1]
        changed["edges"] = [topology["edges"][0] | {"a": a, "b": b, "min_rate": 0, "max_rate": 0}]
    return {"topology": changed}


def _explicit_topology(instance: GossipRates) -> dict[str, Any]:
    """Return the topology with its nodes and edges written out."""
    ends, columns = edge_columns(instance)
    if len(ends) > MAX_EDGES:
        raise ValueError(f"there are {len(ends):,} edges, and the limit is {MAX_EDGES:,}")

    written = instance.data()["topology"]
    names = list(instance.topology.names())
    edges = written.get("edges")
    if not edges:
        # List the edges of a family or a table, with the columns that differ from their defaults.
        edges = [{"a": names[a], "b": names[b]} for a, b in ends.tolist()]
        for key, default in (("cost", 1.0), ("max_rate", NO_LIMIT)):
            if (columns[key] != default).any():
                for edge, value in zip(edges, columns[key].tolist(), strict=True):
                    edge[key] = value

    settings = {key: written[key] for key in ("bandwidth", "latency", "workers") if key in written}
    return {"kind": "graph", "nodes": names, "edges": edges, **settings}
