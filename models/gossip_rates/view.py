"""An instance compiled to arrays."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.families import edges_of
from planner.models.gossip_rates.fields import EdgeList, Family, Fields
from planner.models.gossip_rates.overlay import routed

NO_LIMIT = float(np.finfo(np.float64).max)


@dataclass(frozen=True, slots=True)
class View:
    """The network as arrays; m merged edges between n nodes."""

    nodes: int
    ends: IntArray
    """The two nodes of each edge, smaller first, shape (m, 2)."""
    cost: FloatArray
    """Cost of one average, shape (m,)."""
    duration: FloatArray
    """Seconds (or units of time) that an exchange takes, shape (m,)."""
    latency: FloatArray
    bandwidth: FloatArray
    """Bytes per second of each edge, regardless of NICs."""
    least: FloatArray
    """Least rate of each edge."""
    most: FloatArray
    """Most rate of each edge; the largest float where there is no limit."""
    total: float | None
    """Most cost per unit of time."""
    concurrency: FloatArray | None
    """Exchanges that each node does at a time, shape (n,)."""
    is_matching: bool
    count: int | None
    """Most edges that may be chosen besides those with a least rate."""
    objective: str
    unit: str
    """Unit of a rate: `1/s`, or `1` where exchanges last one unit of time."""
    clock: FloatArray | None = None
    """Calls that each node makes per unit of time at most, shape (n,)."""
    min_eigenvalue: float | None = None

    @property
    def edges(self) -> int:
        """Number of edges."""
        return len(self.ends)

    @property
    def usable(self) -> np.ndarray[Any, np.dtype[np.bool_]]:
        """Which edges may have a rate at all."""
        return self.most > 0


def compile_view(instance: Fields) -> View:
    """Return the view of a checked instance; of parallel edges one is kept, see `merged`."""
    topology, budget = instance.topology, instance.budget
    ends, columns = edge_columns(instance)
    kept = merged(ends, columns, by_rate=instance.objective == "edge_selection")
    ends, columns = np.sort(ends[kept], axis=1), {name: col[kept] for name, col in columns.items()}
    if instance.overlay == "complete":
        pairs = routed(len(topology.names()), ends, columns)
        pairs |= {"duration": _duration(instance, pairs), **_unlimited(len(pairs["ends"]))}
        ends, columns = pairs.pop("ends"), pairs
    duration, most = columns["duration"], columns["most"]
    if budget.matching:
        # A round lasts as long as its longest exchange may.
        duration = np.full(len(ends), float(duration.max()) if len(ends) else 1.0)
    if budget.link:
        most = np.minimum(most, 1 / duration)
    # An exchange occupies both its ends, so a node budget of matchings holds as well.
    node = 1.0 if budget.matching and budget.node is None else budget.node
    limited = instance.has_capacity_limits or budget.edges is not None
    physical = instance.message_size is not None
    return View(
        nodes=len(topology.names()),
        ends=ends,
        cost=columns["cost"],
        duration=duration,
        latency=columns["latency"],
        bandwidth=columns["bandwidth"],
        least=columns["least"],
        most=most,
        total=budget.total if budget.total is not None or limited else 1.0,
        concurrency=None if node is None else _concurrency(topology, node, budget.matching),
        clock=None if budget.clock is None else by_worker(topology, "clock", budget.clock),
        is_matching=budget.matching,
        count=budget.edges,
        objective=instance.objective,
        unit="1/s" if physical else "1",
        min_eigenvalue=instance.min_eigenvalue,
    )


def edge_columns(instance: Fields) -> tuple[IntArray, dict[str, FloatArray]]:
    """Return the ends of all edges as they are given, (k, 2), and their figures, (k,) each."""
    topology = instance.topology
    table = _listed(topology) if isinstance(topology, EdgeList) else _generated(topology)
    table["duration"] = _duration(instance, table)
    return table.pop("ends"), table


def _listed(topology: EdgeList) -> dict[str, Any]:
    names = topology.names()
    if topology.edge_table is not None:
        arrays = topology.edge_table.content.arrays
        ends = topology.table_ends(topology.edge_table)
        count = len(ends)
        cost = np.asarray(arrays.get("cost", np.ones(count)), dtype=np.float64)
        latency = np.full(count, topology.latency)
        rate = np.full(count, topology.bandwidth or NO_LIMIT)
        limits = _unlimited(count)
        limits["most"] = np.asarray(arrays.get("max_rate", limits["most"]), dtype=np.float64)
    else:
        edges = topology.edges
        places = [[names.find(e.a), names.find(e.b)] for e in edges]
        ends = np.array(places, dtype=np.int64).reshape(-1, 2)
        cost = np.array([1.0 if e.cost is None else e.cost for e in edges])
        latency = np.array([topology.latency if e.latency is None else e.latency for e in edges])
        rate = np.array([e.bandwidth or topology.bandwidth or NO_LIMIT for e in edges])
        most = [NO_LIMIT if e.max_rate is None else e.max_rate for e in edges]
        limits = {"least": np.array([e.min_rate for e in edges]), "most": np.array(most)}
    return {"ends": ends, "cost": cost, "latency": latency, "bandwidth": rate, **limits}


def _generated(topology: Family) -> dict[str, Any]:
    ends = edges_of(topology.family, topology.size, topology.seed)
    count = len(ends)
    return {
        "ends": ends,
        "cost": np.ones(count),
        "latency": np.full(count, topology.latency),
        "bandwidth": np.full(count, topology.bandwidth or NO_LIMIT),
        **_unlimited(count),
    }


def _unlimited(count: int) -> dict[str, FloatArray]:
    """Return least and most rates of edges that have none of their own."""
    return {"least": np.zeros(count), "most": np.full(count, NO_LIMIT)}


def _duration(instance: Fields, table: dict[str, Any]) -> FloatArray:
    """Return latency plus transfer, at the least rate of link and network cards.

    Twice the transfer where one direction waits for the other.
    """
    if instance.message_size is None:
        return np.ones(len(table["latency"]))
    card = by_worker(instance.topology, "nic_rate", NO_LIMIT)
    rate = np.minimum(table["bandwidth"], card[table["ends"]].min(axis=1, initial=NO_LIMIT))
    ways = 2 if instance.duplex == "half" else 1
    result: FloatArray = table["latency"] + ways * instance.message_size / rate
    return result


def _concurrency(topology: EdgeList | Family, node: float, is_matching: bool) -> FloatArray:
    found = by_worker(topology, "concurrency", node)
    return np.minimum(found, 1.0) if is_matching else found


def by_worker(topology: EdgeList | Family, field: str, usual: float) -> FloatArray:
    """Return a figure of every node: that of its worker, or the usual one."""
    names = topology.names()
    found = np.full(len(names), usual)
    for worker in topology.workers if isinstance(topology, EdgeList) else ():
        if (value := getattr(worker, field)) is not None:
            found[names.find(worker.node)] = value
    return found


def merged(ends: IntArray, columns: Mapping[str, FloatArray], *, by_rate: bool) -> IntArray:
    """Return the number of the edge that is kept between every two nodes, in order of its ends.

    Loops are dropped. An edge that may not be used gives way to one that may; of the others the
    cheapest is kept, then the quickest, then that with the largest most rate, which comes first
    if asked for.
    """
    ends = np.sort(ends, axis=1)
    proper = np.flatnonzero(ends[:, 0] != ends[:, 1])
    pairs, at = np.unique(ends[proper] @ [ends.max(initial=0) + 1, 1], return_index=True)
    if len(pairs) == len(proper):
        return proper[at]
    cost, duration, most = (columns[name][proper] for name in ("cost", "duration", "most"))
    keys = [-most, duration, cost]
    if by_rate:
        keys = [duration, cost, -most]
    order = proper[np.lexsort((*keys, most <= 0, *ends[proper].T[::-1]))]
    ends = ends[order]
    first = np.concatenate(([True], (ends[1:] != ends[:-1]).any(axis=1)))[: len(ends)]
    kept: IntArray = order[first]
    return kept
