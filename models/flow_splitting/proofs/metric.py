"""Metric lower bound on congestion, by weak duality of the multi-commodity flow LP.

Give each link e of rate c_e a length l_e >= 0. A demand D_ij consumes a volume of at least D_ij
dist(i, j), and in time theta the links supply theta sum c_e l_e. Hence theta is at least sum D_ij
dist(i, j) / sum c_e l_e (the metric inequalities of Iri 1971, and Onaga and Kakusho 1971). The
distance of a pinned flow is that of the shortest path that its pin allows.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.base.rounding import lower
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Flows, Traffic, leaf_demand
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric

SLACK = 1e-12
"""Relative excess over a capacity that still counts as fitting."""
MAX_ROUNDS = 1_000
"""Limit on successive increases of a bound; stopping early only weakens it."""
MAX_EXACT_INTEGER = 2.0**53
"""Integers below this are summed without rounding."""
BLOCK_SIZE = 4_000_000
"""Distances computed at a time, which bounds the memory."""
MAX_THRESHOLDS = 64
"""Rate thresholds that `widest_time` tries; skipping others only weakens the bound."""


def fabric_metric(
    fabric: Fabric,
    traffic: Traffic,
    lengths: tuple[FloatArray, FloatArray],
    classes: tuple[IntArray, IntArray],
) -> float | None:
    """Return the metric bound on theta of a leaf-spine fabric, rounded down.

    Parameters
    ----------
    lengths
        Length[leaf class, spine class] of uplinks and of downlinks, not negative.
    classes
        Class[leaf] and class[spine]. Distances treat a failed link as working if another link of
        its class works, which can only weaken the bound.

    Returns `None` where no link that is up has a length, which proves nothing.
    """
    leaf_class, spine_class = classes
    leaf_classes, spine_classes = lengths[0].shape
    link_class = leaf_class[:, None] * spine_classes + spine_class
    class_rates = [
        sum_by(link_class.ravel(), rate.ravel(), leaf_classes, spine_classes)
        for rate in (fabric.up_total, fabric.down_total)
    ]
    present = [
        np.where(rate > 0, length, 0.0) for rate, length in zip(class_rates, lengths, strict=True)
    ]
    # Scaled lengths cannot overflow, and lengths of links that are down cannot drown the others.
    scale = max(float(length.max(initial=0.0)) for length in present)
    if scale <= 0:
        return None
    up, down = (length / scale for length in present)
    up_rate, down_rate = class_rates
    volume = float((up_rate * up).sum() + (down_rate * down).sum())
    demand = _class_demand(leaf_demand(traffic, fabric.leaves), leaf_class, leaf_classes)
    up, down = np.where(up_rate > 0, up, np.inf), np.where(down_rate > 0, down, np.inf)
    consumed = 0.0
    rows = max(1, BLOCK_SIZE // leaf_classes)
    for row in range(0, leaf_classes, rows):
        distance = _shortest(up[row : row + rows], down)
        consumed += float((demand[row : row + rows] * distance).sum())
    listed = len(traffic) if isinstance(traffic, Flows) else 0
    terms = fabric.leaves**2 + 2 * fabric.leaves * fabric.spines + listed
    return lower(consumed / volume, terms + 8)


def _shortest(up: FloatArray, down: FloatArray) -> FloatArray:
    """Return distance[source class, target class] over the best spine, 0 where there is none."""
    best = np.full((len(up), len(down)), np.inf)
    for spine in range(up.shape[1]):
        np.minimum(best, up[:, spine, None] + down[None, :, spine], out=best)
    best[np.isinf(best)] = 0.0
    return best


def _class_demand(demand: FloatArray, leaf_class: IntArray, classes: int) -> FloatArray:
    pair = leaf_class[:, None] * classes + leaf_class
    return sum_by(pair.ravel(), demand.ravel(), classes, classes)


def arc_metric(
    network: ArcNetwork, traffic: Flows, length: FloatArray, *, whole: bool = False
) -> float | None:
    """Return the metric bound on the utilisation of a graph, rounded down; see `fabric_metric`.

    Parameters
    ----------
    length
        One per arc, not negative.
    whole
        Whether every flow takes one path. Loads are then multiples of the common unit g of the
        sizes, so that an arc supplies g floor(T c_e / g) instead of T c_e. The least T at which
        this supplies enough volume is a bound that is at least as strong.
    """
    scale = float(length.max(initial=0.0))
    if scale <= 0:
        return None
    length = length / scale
    volume = float((length * network.rate).sum())
    sources, row = np.unique(traffic.source, return_inverse=True)
    distance = distances(network, sources, length)[row, traffic.target]
    if traffic.pins is not None:
        for flow in traffic.pins.hops:
            distance[flow] = length[traffic.pins.shortest(flow, length)].sum()
    consumed = float((traffic.size * np.where(np.isinf(distance), 0.0, distance)).sum())
    terms = len(traffic) + len(length) + network.nodes + 8
    bound = lower(consumed / volume, terms)
    unit = _common_unit(traffic) if whole else None
    if unit is None:
        return bound
    return _integral_time(bound, lower(consumed, 2 * terms) / unit, network.rate / unit, length)


def route_metric(routes: Routes, length: FloatArray, *, whole: bool = False) -> float:
    """Return the metric bound for a length per link of `routes`; `ValueError` if there is none."""
    # The first two links are the placeholders `NO_LINK` and `NO_PATH`, which have no length.
    rate, size = routes.rate[2:], routes.flows.size[routes.routed]
    if len(length) != len(rate) or not length[rate > 0].any():
        raise ValueError(f"{len(rate)} links need a length each, some that is up above zero")
    length = np.where(rate > 0, length, 0.0) / length[rate > 0].max()
    first, of_flow = routes.commodities()
    distance = routes.distances(first, np.append([0.0, 0.0], length))[of_flow[routes.routed]]
    consumed, terms = (
        float(size @ np.where(np.isinf(distance), 0.0, distance)),
        len(size) + len(rate),
    )
    bound = lower(consumed / float(length @ rate), terms + 16)
    if not whole or len(np.unique(size)) != 1:
        return bound
    return _integral_time(bound, lower(consumed, 2 * terms + 32) / size[0], rate / size[0], length)


def _common_unit(traffic: Flows) -> float | None:
    """Return the common size of the routed flows, or the GCD of integer sizes, else `None`."""
    sizes = traffic.size[traffic.crosses]
    if traffic.equal_size is not None:
        return traffic.equal_size
    if (
        not len(sizes)
        or float(sizes.sum()) >= MAX_EXACT_INTEGER
        or not (sizes == np.floor(sizes)).all()
    ):
        return None
    return float(np.gcd.reduce(sizes.astype(np.int64)))


def _integral_time(start: float, consumed: float, rate: FloatArray, length: FloatArray) -> float:
    """Return the least T from `start` on with sum of length floor(T rate) >= consumed."""
    rates, kind = np.unique(rate[length > 0], return_inverse=True)
    weight = sum_by(kind, length[length > 0], len(rates))
    time = start
    for _ in range(MAX_ROUNDS):
        capacity = np.floor(time * rates * (1 + SLACK))
        if float(capacity @ weight) * (1 + SLACK) >= consumed:
            break
        time = max(time, lower(float(((capacity + 1) / rates).min()), 4))
    return time


def distances(network: ArcNetwork, sources: IntArray, length: FloatArray) -> FloatArray:
    """Return distance[source, node] by arc lengths, infinite where there is no path."""
    return shortest_arcs(network, sources, length)[0]


def shortest_arcs(
    network: ArcNetwork, sources: IntArray, length: FloatArray
) -> tuple[FloatArray, IntArray]:
    """Return distance[row, node] and the arc[row, node] by which a shortest path enters a node.

    The arc is -1 at the source and where there is no path (Dijkstra 1959). Lengths are not
    negative; paths along arcs without length may use more arcs than needed.
    """
    from scipy.sparse import csr_array
    from scipy.sparse.csgraph import dijkstra

    nodes = network.nodes
    if not len(sources):
        return np.zeros((0, nodes)), np.zeros((0, nodes), dtype=np.int64)
    pair = network.tail * nodes + network.head
    # Of parallel arcs only the shortest counts.
    order = np.lexsort((length, pair))
    pairs, first = np.unique(pair[order], return_index=True)
    arc = order[first]
    shape = (nodes, nodes)
    adjacency = csr_array((length[arc], (network.tail[arc], network.head[arc])), shape=shape)
    distance, predecessor = dijkstra(adjacency, indices=sources, return_predecessors=True)
    entered = predecessor.astype(np.int64) * nodes + np.arange(nodes)
    into = np.full(predecessor.shape, -1, dtype=np.int64)
    into[predecessor >= 0] = arc[np.searchsorted(pairs, entered[predecessor >= 0])]
    return distance, into


def widest_time(network: ArcNetwork, traffic: Flows) -> float:
    """Return the widest-path bound: the largest size / bottleneck rate of an unsplittable flow.

    If the arcs of at least some rate do not connect a flow's ends, it must use a slower arc.
    """
    rates = np.unique(network.rate)
    chosen = np.unique(np.linspace(1, len(rates) - 1, MAX_THRESHOLDS).astype(np.int64))
    if len(rates) < 2:
        return 0.0
    crossing = traffic.crosses
    sources, row = np.unique(traffic.source[crossing], return_inverse=True)
    target, size = traffic.target[crossing], traffic.size[crossing]
    time = 0.0
    for level in chosen.tolist():
        fast = network.rate >= rates[level]
        wide = ArcNetwork(
            network.nodes,
            network.tail[fast],
            network.head[fast],
            network.rate[fast],
            network.latency[fast],
        )
        reached = distances(wide, sources, np.ones(int(fast.sum())))[row, target]
        cut_off = size[np.isinf(reached)]
        time = max(time, float(cut_off.max(initial=0.0)) / float(rates[level - 1]))
    return lower(time, 2)
