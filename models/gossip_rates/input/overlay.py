"""Complete overlay network, by lexicographic all-pairs shortest paths over the physical links.

In a complete overlay, any two of the n workers may exchange, along a path of physical links. A pair
uses the path of lowest latency; ties go to the lowest cost, the fewest hops and the highest
bandwidth. The pair gets the sum of the latencies, and the bottleneck bandwidth divided by the hop
count (as in Marfoq, Xu, Neglia and Vidal 2020, arXiv 2010.12229).

Each of the k links gives two directed arcs. An arc is tight if it lies on a shortest path from the
source. Ties are broken by applying the next criterion to the tight arcs only.
"""

import itertools
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray

TIE_TOLERANCE = 1e-12
"""Relative difference up to which two path lengths count as equal."""
BLOCK_ENTRIES = 4_000_000
"""Pairs of a source and an arc that are processed at a time."""


class _Arcs(NamedTuple):
    """The links in their listed direction, followed by the same links reversed."""

    ends: IntArray
    """Tail and head, shape (2k, 2)."""
    latency: FloatArray
    cost: FloatArray
    bandwidth: FloatArray


class _Paths(NamedTuple):
    """The best paths, indexed [source, target]. Without a path, `hops` is infinite."""

    latency: FloatArray
    cost: FloatArray
    hops: FloatArray
    bottleneck: FloatArray
    """The lowest bandwidth along the path."""
    last_link: FloatArray
    """Index of the link by which the path enters the target; -1 at the source or without a path."""


def overlay_edges(nodes: int, ends: IntArray, columns: dict[str, FloatArray]) -> dict[str, Any]:
    """Return the `ends`, `cost`, `latency` and `bandwidth` of all connected pairs of workers.

    `ends` (k, 2) has the physical links of a simple graph, and `columns` their `cost`, `latency`
    and `bandwidth`, each (k,). Costs add up along a path. The exception is a cost of 1 on every
    link, which counts messages: an exchange is then one message, however long its path.
    """
    paths = _best_paths(nodes, ends, columns)

    a, b = np.triu_indices(nodes, 1)
    is_connected = np.isfinite(paths.hops[a, b])
    a, b = a[is_connected], b[is_connected]

    has_unit_costs = (columns["cost"] == 1).all()
    return {
        "ends": np.stack([a, b], axis=1),
        "cost": np.ones(len(a)) if has_unit_costs else paths.cost[a, b],
        "latency": paths.latency[a, b],
        "bandwidth": paths.bottleneck[a, b] / paths.hops[a, b],
    }


def link_rates(
    nodes: int, ends: IntArray, columns: dict[str, FloatArray], pairs: IntArray, rate: FloatArray
) -> FloatArray:
    """Return, for each link (k,), the sum of `rate` (m,) over the `pairs` (m, 2) routed over it.

    The other parameters are those of `overlay_edges`.
    """
    paths = _best_paths(nodes, ends, columns)

    # arriving[source, node] is the traffic from the source that ends at the node or passes it.
    arriving = np.zeros((nodes, nodes))
    arriving[pairs[:, 0], pairs[:, 1]] = rate

    # The paths of each source form a tree. In each step, every source takes its farthest remaining
    # node, and adds the traffic of that node to its parent and to the link between them.
    link_rate = np.zeros(len(ends))
    farthest_first = np.argsort(-paths.hops, axis=1)  # Indexed [source, step].
    for farthest in farthest_first.T:
        # A source skips the step if its node is unreachable, or is the source itself.
        has_parent = paths.last_link[np.arange(nodes), farthest] >= 0
        source = np.flatnonzero(has_parent)
        node = farthest[source]
        link = paths.last_link[source, node].astype(np.int64)
        parent = ends[link].sum(axis=1) - node  # The other end of the link.
        arriving[source, parent] += arriving[source, node]
        np.add.at(link_rate, link, arriving[source, node])
    return link_rate


def _best_paths(nodes: int, ends: IntArray, columns: dict[str, FloatArray]) -> _Paths:
    """Return the best paths between all pairs of nodes, as arrays of shape (n, n)."""
    arcs = _Arcs(
        ends=np.concatenate([ends, ends[:, ::-1]]),
        latency=np.tile(columns["latency"], 2),
        cost=np.tile(columns["cost"], 2),
        bandwidth=np.tile(columns["bandwidth"], 2),
    )
    path_latency = _shortest(nodes, arcs.ends, arcs.latency)

    blocks = []
    block_size = max(1, BLOCK_ENTRIES // len(arcs.ends))
    for first in range(0, nodes, block_size):
        sources = np.arange(first, min(first + block_size, nodes))
        blocks.append(_break_ties(sources, arcs, path_latency[sources]))

    return _Paths(*(np.vstack(field) for field in zip(*blocks, strict=True)))


def _break_ties(sources: IntArray, arcs: _Arcs, path_latency: FloatArray) -> _Paths:
    """Return the best paths from some sources, given their lowest latencies (sources, n).

    Each source has its own copy of the graph, so that one run of Dijkstra's algorithm serves all.
    Node v of copy c has the number c n + v.
    """
    copies, nodes = path_latency.shape
    roots = np.arange(copies) * nodes + sources  # Each source, in its own copy.

    # Each copy has the arcs on its paths of lowest latency; `arc` is their index in `arcs`.
    copy, arc = np.nonzero(_is_tight(path_latency, arcs.ends, arcs.latency))
    tight_ends = copy[:, None] * nodes + arcs.ends[arc]  # (tight arcs of all copies, 2)

    # Of these, keep the arcs on the cheapest paths, and then on the paths with the fewest hops.
    distances = []
    for weight in (arcs.cost, np.ones(len(arcs.ends))):
        distance = _shortest(copies * nodes, tight_ends, weight[arc], roots)
        # All copies together count as one graph here, with a single row of distances.
        is_tight = _is_tight(distance[None], tight_ends, weight[arc])[0]
        tight_ends, arc = tight_ends[is_tight], arc[is_tight]
        distances.append(distance)
    path_cost, hops = distances

    # The bandwidth breaks the remaining ties. A path enters a node by an arc of its widest path.
    bandwidth = arcs.bandwidth[arc]
    bottleneck = _widest_paths(tight_ends, bandwidth, hops, roots)
    tail, head = tight_ends.T
    is_widest = np.minimum(bottleneck[tail], bandwidth) == bottleneck[head]
    link_count = len(arcs.ends) // 2
    last_link = np.full(copies * nodes, -1.0)
    last_link[head[is_widest]] = arc[is_widest] % link_count  # Link i has the arcs i and k + i.

    return _Paths(
        latency=path_latency,
        cost=path_cost.reshape(copies, nodes),
        hops=hops.reshape(copies, nodes),
        bottleneck=bottleneck.reshape(copies, nodes),
        last_link=last_link.reshape(copies, nodes),
    )


def _widest_paths(
    arcs: IntArray, bandwidth: FloatArray, hops: FloatArray, roots: IntArray
) -> FloatArray:
    """Return the largest bottleneck bandwidth from a root to each node, by dynamic programming.

    `hops` is each node's distance from its root, and every arc leads one hop further.
    """
    bottleneck = np.zeros(len(hops))
    bottleneck[roots] = np.inf

    # A layer consists of the arcs whose heads have the same hop count, from 1 to the largest.
    # `layer_start` has one more entry, which marks the end of the last layer.
    head_hops = hops[arcs[:, 1]]
    by_hops = np.argsort(head_hops, kind="stable")
    layer_start = np.searchsorted(head_hops[by_hops], np.arange(1, head_hops.max(initial=0) + 2))

    for begin, end in itertools.pairwise(layer_start.tolist()):
        layer = by_hops[begin:end]
        tail, head = arcs[layer].T
        to_tail, arc_bandwidth = bottleneck[tail], bandwidth[layer]
        through_arc = np.minimum(to_tail, arc_bandwidth)
        np.maximum.at(bottleneck, head, through_arc)
    return bottleneck


def _shortest(
    nodes: int, arcs: IntArray, weight: FloatArray, start: IntArray | None = None
) -> FloatArray:
    """Return the distances of all pairs, (n, n), or of each node from the closest start, (n,)."""
    from scipy import sparse
    from scipy.sparse import csgraph

    graph = sparse.csr_array((weight, arcs.T), shape=(nodes, nodes))
    distance: FloatArray = csgraph.dijkstra(graph, indices=start, min_only=start is not None)
    return distance


def _is_tight(distance: FloatArray, arcs: IntArray, weight: FloatArray) -> np.ndarray:
    """Return which arcs are tight, (sources, arcs), given the distances (sources, nodes)."""
    tail, head = distance[:, arcs[:, 0]], distance[:, arcs[:, 1]]

    # Between unreachable nodes the difference is inf - inf, which is NaN and so is not tight.
    with np.errstate(invalid="ignore"):
        is_tight: np.ndarray = np.abs(tail + weight - head) <= TIE_TOLERANCE * head
    return is_tight
