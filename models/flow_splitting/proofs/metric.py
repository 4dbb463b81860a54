"""Metric lower bound on congestion, by weak duality of the multi-commodity flow LP.

Give each link e of rate c_e a length l_e >= 0. A demand D_ij consumes a volume of at least
D_ij dist(i, j), and in time T the links supply the volume T sum c_e l_e. So the time T, which is
the largest load / rate of a link, obeys

    T >= sum D_ij dist(i, j) / sum c_e l_e = `consumed` / `supplied`

(the metric inequalities of Iri 1971, and Onaga and Kakusho 1971). A flow without any path is left
out. If the user has *pinned* a flow to a spine or path, its distance is the shortest that obeys it.

To stay valid in floating point, each bound is rounded down by `lower(value, n)`. Here n counts the
terms of all sums behind the value, plus a constant margin for the remaining operations.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.base.rounding import lower
from planner.models.flow_splitting.costs.counting import MAX_EXACT_INTEGER, MAX_ROUNDS, SLACK
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Flows, Traffic, leaf_demand
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric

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
    """Return the metric bound of a leaf-spine fabric, rounded down.

    The leaves and the spines are grouped into classes, and all uplinks (or downlinks) between two
    classes share one length.

    Parameters
    ----------
    lengths
        Length[leaf class, spine class] of uplinks and of downlinks, not negative.
    classes
        Class[leaf] and class[spine]. Distances treat a failed link as working if another link of
        its class works, which can only weaken the bound.

    Returns `None` if no working link has a positive length, which proves nothing.
    """
    up_length, down_length = lengths
    leaf_class, spine_class = classes
    leaf_classes, spine_classes = up_length.shape

    # Sum the rates into rate[leaf class, spine class].
    link_class = (leaf_class[:, None] * spine_classes + spine_class).ravel()
    up_rate = sum_by(link_class, fabric.up_bundle_rate.ravel(), leaf_classes, spine_classes)
    down_rate = sum_by(link_class, fabric.down_bundle_rate.ravel(), leaf_classes, spine_classes)

    # Scale the longest working link to 1, so that no product overflows.
    up_length = np.where(up_rate > 0, up_length, 0.0)
    down_length = np.where(down_rate > 0, down_length, 0.0)
    scale = max(float(up_length.max(initial=0.0)), float(down_length.max(initial=0.0)))
    if scale <= 0:
        return None
    up_length = up_length / scale
    down_length = down_length / scale
    supplied = float((up_rate * up_length).sum() + (down_rate * down_length).sum())

    # No path uses a failed link. The distances are computed for a block of sources at a time.
    up_length = np.where(up_rate > 0, up_length, np.inf)
    down_length = np.where(down_rate > 0, down_length, np.inf)
    demand = _class_demand(leaf_demand(traffic, fabric.leaves), leaf_class, leaf_classes)
    consumed = 0.0
    block_size = max(1, BLOCK_SIZE // leaf_classes)
    for start in range(0, leaf_classes, block_size):
        sources = slice(start, start + block_size)
        distance = _shortest(up_length[sources], down_length)
        consumed += float((demand[sources] * distance).sum())

    # The sums run over the pairs of leaves, the uplinks and downlinks, and the listed flows.
    listed_flows = len(traffic) if isinstance(traffic, Flows) else 0
    terms = fabric.leaves**2 + 2 * fabric.leaves * fabric.spines + listed_flows
    return lower(consumed / supplied, terms + 8)


def _shortest(up: FloatArray, down: FloatArray) -> FloatArray:
    """Return distance[source class, target class] over the best spine, 0 where there is none.

    `up` is length[source class, spine class], and `down` is length[target class, spine class].
    """
    best = np.full((len(up), len(down)), np.inf)
    for spine in range(up.shape[1]):
        over_spine = up[:, spine, None] + down[None, :, spine]
        np.minimum(best, over_spine, out=best)
    best[np.isinf(best)] = 0.0
    return best


def _class_demand(demand: FloatArray, leaf_class: IntArray, classes: int) -> FloatArray:
    """Sum demand[source leaf, target leaf] into demand[source class, target class]."""
    pair = leaf_class[:, None] * classes + leaf_class
    return sum_by(pair.ravel(), demand.ravel(), classes, classes)


def arc_metric(
    network: ArcNetwork, traffic: Flows, length: FloatArray, *, whole: bool = False
) -> float | None:
    """Return the metric bound of a graph, rounded down; `None` if every length is zero.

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
    supplied = float((length * network.rate).sum())

    sources, row = np.unique(traffic.source, return_inverse=True)
    distance_from_source = distances(network, sources, length)  # [distinct source, node]
    distance = distance_from_source[row, traffic.target]  # [flow]
    if traffic.pins is not None:
        for flow in traffic.pins.hops:  # The flows that are pinned to a path.
            pinned_arcs = traffic.pins.shortest(flow, length)
            distance[flow] = length[pinned_arcs].sum()
    consumed = float((traffic.size * np.where(np.isinf(distance), 0.0, distance)).sum())

    # The sums run over the flows, the arcs, and the nodes of a path.
    terms = len(traffic) + len(length) + network.nodes + 8
    bound = lower(consumed / supplied, terms)
    unit = _common_unit(traffic) if whole else None
    if unit is None:
        return bound

    # Twice the margin covers the rounding errors of both the consumed and the supplied volume.
    consumed_units = lower(consumed, 2 * terms) / unit
    return _integral_time(bound, consumed_units, network.rate / unit, length)


def route_metric(routes: Routes, length: FloatArray, *, whole: bool = False) -> float:
    """Return the metric bound of a Clos fabric with one length per link; see `arc_metric`.

    Raises `ValueError` if the number of lengths is wrong, or no working link has a positive one.
    """
    # `routes` numbers the links from 2. The numbers 0 and 1 are placeholders for a tier that a path
    # skips and for an impossible path, and `length` has no entries for them.
    rate = routes.rate[2:]
    works = rate > 0
    if len(length) != len(rate) or not length[works].any():
        raise ValueError(f"{len(rate)} links need a length each, some that is up above zero")
    length = np.where(works, length, 0.0) / length[works].max()
    supplied = float(length @ rate)

    # Flows with the same candidate paths form a commodity, whose distance is computed once.
    representative, commodity_of_flow = routes.commodities()
    length_with_placeholders = np.append([0.0, 0.0], length)
    commodity_distance = routes.distances(representative, length_with_placeholders)
    distance = commodity_distance[commodity_of_flow[routes.flows_to_route]]
    size = routes.flows.size[routes.flows_to_route]
    consumed = float(size @ np.where(np.isinf(distance), 0.0, distance))

    terms = len(size) + len(rate) + 16
    bound = lower(consumed / supplied, terms)
    if not whole or len(np.unique(size)) != 1:
        return bound

    # Unsplittable flows of one size load every link with a multiple of that size.
    unit = size[0]
    consumed_units = lower(consumed, 2 * terms) / unit
    return _integral_time(bound, consumed_units, rate / unit, length)


def _common_unit(traffic: Flows) -> float | None:
    """Return the common size of the routed flows, or the GCD of integer sizes, else `None`."""
    sizes = traffic.size[traffic.crossing_ids]
    if traffic.equal_size is not None:
        return traffic.equal_size

    are_exact_integers = float(sizes.sum()) < MAX_EXACT_INTEGER and (sizes == np.floor(sizes)).all()
    if not len(sizes) or not are_exact_integers:
        return None
    return float(np.gcd.reduce(sizes.astype(np.int64)))


def _integral_time(start: float, consumed: float, rate: FloatArray, length: FloatArray) -> float:
    """Return the least T from `start` on with sum of length * floor(T * rate) >= consumed.

    `consumed` and rate[link] are measured in the common unit of the flows' sizes. The sum only
    grows when some link fits one more unit, so T jumps from one such time to the next.
    """
    # Links of equal rate are merged by adding their lengths.
    rates, rate_of_link = np.unique(rate[length > 0], return_inverse=True)
    total_length = sum_by(rate_of_link, length[length > 0], len(rates))

    time = start
    for _ in range(MAX_ROUNDS):
        units_per_link = np.floor(time * rates * (1 + SLACK))
        if float(units_per_link @ total_length) * (1 + SLACK) >= consumed:
            break
        time_for_one_more = (units_per_link + 1) / rates
        time = max(time, lower(float(time_for_one_more.min()), 4))
    return time


def distances(network: ArcNetwork, sources: IntArray, length: FloatArray) -> FloatArray:
    """Return distance[source, node] by arc lengths, infinite where there is no path."""
    distance, _ = shortest_arcs(network, sources, length)
    return distance


def shortest_arcs(
    network: ArcNetwork, sources: IntArray, length: FloatArray
) -> tuple[FloatArray, IntArray]:
    """Return distance[source, node] and the last arc[source, node] of a shortest path.

    The arc is -1 at the source and where there is no path (Dijkstra 1959). Lengths are not
    negative; paths along arcs without length may use more arcs than needed.
    """
    from scipy.sparse import csr_array
    from scipy.sparse.csgraph import dijkstra

    nodes = network.nodes
    if not len(sources):
        return np.zeros((0, nodes)), np.zeros((0, nodes), dtype=np.int64)

    # Keep the shortest arc of each pair (tail, head), which is encoded as tail * nodes + head.
    pair = network.tail * nodes + network.head
    order = np.lexsort((length, pair))
    pairs, first = np.unique(pair[order], return_index=True)
    arc = order[first]  # [distinct pair]; `order` sorts by pair, and within a pair by length.

    shape = (nodes, nodes)
    adjacency = csr_array((length[arc], (network.tail[arc], network.head[arc])), shape=shape)
    distance, predecessor = dijkstra(adjacency, indices=sources, return_predecessors=True)

    # SciPy returns predecessor nodes. Look up the arc of each pair (predecessor, node).
    has_predecessor = predecessor >= 0
    last_pair = predecessor.astype(np.int64) * nodes + np.arange(nodes)
    last_arc = np.full(predecessor.shape, -1, dtype=np.int64)
    last_arc[has_predecessor] = arc[np.searchsorted(pairs, last_pair[has_predecessor])]
    return distance, last_arc


def widest_time(network: ArcNetwork, traffic: Flows) -> float:
    """Return the widest-path bound: the largest size / bottleneck rate of an unsplittable flow.

    If the arcs of at least some rate do not connect a flow's ends, it must use a slower arc. With
    the distinct rates in ascending order, a flow that the arcs of rates[level] and above do not
    connect therefore needs at least the time size / rates[level - 1].
    """
    rates = np.unique(network.rate)
    if len(rates) < 2:
        return 0.0

    source, target, size = traffic.crossing  # Only the flows whose two ends differ.
    sources, row = np.unique(source, return_inverse=True)
    levels = np.unique(np.linspace(1, len(rates) - 1, MAX_THRESHOLDS).astype(np.int64))

    time = 0.0
    for level in levels.tolist():
        fast = network.rate >= rates[level]
        fast_network = ArcNetwork(
            network.nodes,
            network.tail[fast],
            network.head[fast],
            network.rate[fast],
            network.latency[fast],
        )
        unit_length = np.ones(int(fast.sum()))
        hops_from_source = distances(fast_network, sources, unit_length)  # [distinct source, node]
        hops = hops_from_source[row, target]  # [flow], infinite if its ends are not connected.
        largest_cut_off = float(size[np.isinf(hops)].max(initial=0.0))
        time = max(time, largest_cut_off / float(rates[level - 1]))
    return lower(time, 2)
