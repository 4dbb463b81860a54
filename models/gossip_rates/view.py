"""Compiles a gossip instance to arrays: a simple graph with costs, durations and rate limits.

Nodes are workers, and an edge's rate says how often its two workers exchange their states. The
`NetworkView` is built in three steps, and evaluators and solvers read only this form:

1. The listed or generated edges become columns, one array per attribute. Parallel edges are merged.
2. With a complete overlay, all pairs of workers replace these edges, and are routed over them.
3. The budgets become limits on the total cost, on each edge and on each node.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.input.families import edges_of
from planner.models.gossip_rates.input.fields import SYNCHRONOUS, Budget, EdgeList, Family, Fields
from planner.models.gossip_rates.input.overlay import overlay_edges

NO_LIMIT = float(np.finfo(np.float64).max)
"""Stands for an unlimited rate or bandwidth."""


@dataclass(frozen=True, slots=True)
class NetworkView:
    """The network as arrays; m merged edges between n nodes."""

    nodes: int
    ends: IntArray
    """The two nodes of each edge, smaller first, shape (m, 2)."""
    cost: FloatArray
    """Cost of one exchange, shape (m,)."""
    duration: FloatArray
    """Seconds (or units of time) that an exchange takes, shape (m,)."""
    latency: FloatArray
    """Latency of each edge, in seconds."""
    bandwidth: FloatArray
    """Bytes per second of each edge, regardless of NICs."""
    min_rate: FloatArray
    """Minimum rate of each edge."""
    max_rate: FloatArray
    """Maximum rate of each edge, or `NO_LIMIT`."""
    total: float | None
    """Budget on the total cost per unit of time."""
    concurrency: FloatArray | None
    """Limit on the concurrent exchanges of each node, shape (n,)."""
    is_matching: bool
    """Whether exchanges run in rounds, in each of which a node has at most one peer."""
    max_edges: int | None
    """Number of edges that may be selected, besides those with a minimum rate."""
    objective: str
    unit: str
    """Unit of a rate: `1/s`, or `1` where exchanges last one unit of time."""
    clock: FloatArray | None = None
    """Calls that each node makes per unit of time at most, shape (n,)."""
    min_eigenvalue: float | None = None
    """Lower limit on the eigenvalues of a synchronous mixing matrix."""
    nic_time: FloatArray | None = None
    """Seconds for which an exchange fills each node's NIC, shape (n,); 0 without a limit."""

    @property
    def edges(self) -> int:
        """Number of edges."""
        return len(self.ends)

    @property
    def usable(self) -> np.ndarray[Any, np.dtype[np.bool_]]:
        """Which edges may have a rate at all."""
        return self.max_rate > 0


def compile_view(instance: Fields) -> NetworkView:
    """Return the view of a validated instance, with parallel edges merged."""
    topology = instance.topology
    ends, columns = _merged_edges(instance)

    # The weights of synchronous averaging ignore the budget.
    has_budget = instance.objective not in SYNCHRONOUS
    budget = instance.budget if has_budget else Budget()

    duration = columns["duration"]
    max_rate = columns["max_rate"]
    if budget.matching:
        # Every exchange takes a whole round, which lasts as long as the slowest edge. With
        # `usable_rounds`, forbidden edges do not count.
        counted = duration[max_rate > 0] if budget.usable_rounds else duration
        round_time = float(counted.max()) if len(counted) else 1.0
        duration = np.full(len(ends), round_time)
    if budget.link:  # An edge carries one exchange at a time.
        max_rate = np.minimum(max_rate, 1 / duration)

    # Matchings imply a limit of one exchange at a time per node.
    node_limit = budget.node
    if budget.matching and node_limit is None:
        node_limit = 1.0
    concurrency = None
    if node_limit is not None:
        concurrency = _concurrency(topology, node_limit, budget.matching)

    # Without any limit the rates would be unbounded, so the total cost defaults to 1.
    has_other_limits = (has_budget and instance.has_capacity_limits) or budget.edges is not None
    total = budget.total
    if total is None and not has_other_limits:
        total = 1.0

    is_in_seconds = instance.message_size is not None
    view = NetworkView(
        nodes=len(topology.names()),
        ends=ends,
        cost=columns["cost"],
        duration=duration,
        latency=columns["latency"],
        bandwidth=columns["bandwidth"],
        min_rate=columns["min_rate"],
        max_rate=max_rate,
        total=total,
        concurrency=concurrency,
        clock=None if budget.clock is None else by_worker(topology, "clock", budget.clock),
        is_matching=budget.matching,
        max_edges=budget.edges,
        objective=instance.objective,
        unit="1/s" if is_in_seconds else "1",
        min_eigenvalue=instance.min_eigenvalue,
    )
    # `budget.bandwidth` asks that the traffic fit the links and NICs, which needs a message size.
    if budget.bandwidth and is_in_seconds:
        return _with_bandwidth_limits(instance, view)
    return view


def _merged_edges(instance: Fields) -> tuple[IntArray, dict[str, FloatArray]]:
    """Return the ends (m, 2) and the columns (m,) of the view's edges, before budgets apply."""
    ends, columns = edge_columns(instance)
    kept = merge_parallel(ends, columns, by_rate=instance.objective == "edge_selection")
    ends = np.sort(ends[kept], axis=1)
    columns = {name: column[kept] for name, column in columns.items()}
    if instance.overlay != "complete":
        return ends, columns

    pairs = overlay_edges(len(instance.topology.names()), ends, columns)
    pairs["duration"] = _duration(instance, pairs)
    pairs |= _unlimited(len(pairs["ends"]))
    return pairs.pop("ends"), pairs


def _with_bandwidth_limits(instance: Fields, view: NetworkView) -> NetworkView:
    """Return the view with the limits that the bandwidths of links and NICs impose.

    Limits that the budgets already imply are left out, since some methods do not support them.
    """
    size = exchange_size(instance)
    capacity = view.bandwidth / size
    may_overload = capacity < budgeted_rates(view)
    max_rate = np.where(may_overload, np.minimum(view.max_rate, capacity), view.max_rate)

    # One exchange at a time cannot overload a NIC.
    nic_rate = by_worker(instance.topology, "nic_rate", np.inf)
    if view.concurrency is not None:
        nic_rate[view.concurrency <= 1] = np.inf
    nic_time = size / nic_rate
    return replace(view, max_rate=max_rate, nic_time=nic_time if nic_time.any() else None)


def budgeted_rates(view: NetworkView) -> FloatArray:
    """Return the rate (m,) of each edge if it had the total budget and its workers to itself."""
    concurrency = np.inf if view.concurrency is None else view.concurrency[view.ends].min(axis=1)
    return np.minimum((view.total or np.inf) / view.cost, concurrency / view.duration)


def exchange_times(instance: Fields) -> FloatArray:
    """Return the duration (m,) of an exchange on each edge, not extended to a whole round."""
    return compile_view(instance.model_copy(update={"budget": Budget()})).duration


def exchange_size(instance: Fields) -> float:
    """Return the bytes of an exchange; with half duplex, both directions share one capacity."""
    return (instance.message_size or 0) * (2 if instance.duplex == "half" else 1)


def edge_columns(instance: Fields) -> tuple[IntArray, dict[str, FloatArray]]:
    """Return the ends (k, 2) and the columns (k,) of all k edges, before merging.

    The columns are `cost`, `latency`, `bandwidth`, `min_rate`, `max_rate` and `duration`.
    """
    topology = instance.topology
    if isinstance(topology, EdgeList):
        table = _listed_columns(topology)
    else:
        table = _family_columns(topology)

    table["duration"] = _duration(instance, table)
    return table.pop("ends"), table


def _listed_columns(topology: EdgeList) -> dict[str, Any]:
    """Return the columns of `edge_table` or of `edges`, with the defaults filled in."""
    names = topology.names()
    if topology.edge_table is not None:
        arrays = topology.edge_table.content.arrays
        ends = topology.table_ends(topology.edge_table)
        count = len(ends)
        cost = np.asarray(arrays.get("cost", np.ones(count)), dtype=np.float64)
        latency = np.full(count, topology.latency)
        bandwidth = np.full(count, topology.bandwidth or NO_LIMIT)
        limits = _unlimited(count)
        limits["max_rate"] = np.asarray(
            arrays.get("max_rate", limits["max_rate"]), dtype=np.float64
        )
    else:
        edges = topology.edges
        indices = [[names.find(e.a), names.find(e.b)] for e in edges]
        ends = np.array(indices, dtype=np.int64).reshape(-1, 2)
        cost = np.array([1.0 if e.cost is None else e.cost for e in edges])
        latency = np.array([topology.latency if e.latency is None else e.latency for e in edges])
        bandwidth = np.array([e.bandwidth or topology.bandwidth or NO_LIMIT for e in edges])
        max_rate = [NO_LIMIT if e.max_rate is None else e.max_rate for e in edges]
        limits = {"min_rate": np.array([e.min_rate for e in edges]), "max_rate": np.array(max_rate)}
    return {"ends": ends, "cost": cost, "latency": latency, "bandwidth": bandwidth, **limits}


def _family_columns(topology: Family) -> dict[str, Any]:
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
    """Return the rate limits of unconstrained edges."""
    return {"min_rate": np.zeros(count), "max_rate": np.full(count, NO_LIMIT)}


def _duration(instance: Fields, table: dict[str, Any]) -> FloatArray:
    """Return latency plus transfer time, at the lowest bandwidth of the link and both NICs."""
    if instance.message_size is None:
        return np.ones(len(table["latency"]))
    nic_rate = by_worker(instance.topology, "nic_rate", NO_LIMIT)
    bandwidth = np.minimum(
        table["bandwidth"], nic_rate[table["ends"]].min(axis=1, initial=NO_LIMIT)
    )
    result: FloatArray = table["latency"] + exchange_size(instance) / bandwidth
    return result


def _concurrency(topology: EdgeList | Family, node: float, is_matching: bool) -> FloatArray:
    """Return each node's limit on concurrent exchanges, (n,), with `node` as the default."""
    values = by_worker(topology, "concurrency", node)
    return np.minimum(values, 1.0) if is_matching else values


def by_worker(topology: EdgeList | Family, field: str, default: float) -> FloatArray:
    """Return a field of `Worker` for every node, with `default` where it is not given."""
    names = topology.names()
    values = np.full(len(names), default)
    if not isinstance(topology, EdgeList):
        return values

    for worker in topology.workers:
        value = getattr(worker, field)
        if value is not None:
            values[names.find(worker.node)] = value
    return values


def merge_parallel(ends: IntArray, columns: Mapping[str, FloatArray], *, by_rate: bool) -> IntArray:
    """Return the index of the edge that is kept for each pair of nodes, sorted by pair.

    Self-loops are dropped. A usable edge is preferred; then the lowest cost, the shortest duration
    and the highest maximum rate. With `by_rate`, the maximum rate comes before the cost.
    """
    ends = np.sort(ends, axis=1)
    non_loops = np.flatnonzero(ends[:, 0] != ends[:, 1])
    low, high = ends[non_loops].T

    # Without parallel edges, it suffices to sort by one integer key per pair.
    pair_key = low * (ends.max(initial=0) + 1) + high
    unique_keys, first_index = np.unique(pair_key, return_index=True)
    if len(unique_keys) == len(non_loops):
        return non_loops[first_index]

    # Sort by pair, and within a pair by preference. The last key of `lexsort` is the primary one.
    cost = columns["cost"][non_loops]
    duration = columns["duration"][non_loops]
    max_rate = columns["max_rate"][non_loops]
    preference = [duration, cost, -max_rate] if by_rate else [-max_rate, duration, cost]
    is_forbidden = max_rate <= 0
    order = non_loops[np.lexsort((*preference, is_forbidden, high, low))]

    sorted_ends = ends[order]
    is_first_of_pair = np.concatenate(([True], (sorted_ends[1:] != sorted_ends[:-1]).any(axis=1)))
    kept: IntArray = order[is_first_of_pair]
    return kept
