"""Single-failure (N-1) scenarios: a label and a topology override per lost link or worker."""

from collections.abc import Iterator
from typing import Any

from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.view import NO_LIMIT, edge_columns

MAX_EDGES = 2_000
"""Every case lists all edges, so that a study grows with their square."""


def link_losses(instance: GossipRates) -> Iterator[tuple[str, dict[str, Any]]]:
    """Each link is lost in turn, parallel ones together; up to 2,000 edges."""
    topology = _explicit_topology(instance)
    pairs = [frozenset((edge["a"], edge["b"])) for edge in topology["edges"]]
    for lost, edge in dict(zip(pairs, topology["edges"], strict=True)).items():
        remaining = [
            other for pair, other in zip(pairs, topology["edges"], strict=True) if pair != lost
        ]
        if len(lost) == 2:
            yield f"{edge['a']} - {edge['b']}", _override(topology, edges=remaining)


def node_losses(instance: GossipRates) -> Iterator[tuple[str, dict[str, Any]]]:
    """Each worker is lost in turn, with its links; up to 2,000 edges."""
    topology = _explicit_topology(instance)
    for lost in topology["nodes"]:
        yield (
            lost,
            _override(
                topology,
                nodes=[name for name in topology["nodes"] if name != lost],
                edges=[edge for edge in topology["edges"] if lost not in (edge["a"], edge["b"])],
                workers=[other for other in topology.get("workers", ()) if other["node"] != lost],
            ),
        )


def _override(topology: dict[str, Any], **fields: Any) -> dict[str, Any]:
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
    written, names = instance.data()["topology"], list(instance.topology.names())
    defaults = (("cost", columns["cost"], 1.0), ("max_rate", columns["max_rate"], NO_LIMIT))
    given = {key: column.tolist() for key, column, default in defaults if (column != default).any()}
    edges = written.get("edges") or [
        {"a": names[a], "b": names[b], **{key: column[edge] for key, column in given.items()}}
        for edge, (a, b) in enumerate(ends.tolist())
    ]
    kept = {key: written[key] for key in ("bandwidth", "latency", "workers") if key in written}
    return {"kind": "graph", "nodes": names, "edges": edges, **kept}
