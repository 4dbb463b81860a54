"""Complete overlay network, by lexicographic all-pairs shortest paths over the physical links.

A pair of workers uses the path of lowest latency; ties go to the lowest cost, the fewest hops and
the highest bandwidth. The pair gets the sum of the latencies, and the bottleneck bandwidth divided
by the hop count (as in Marfoq, Xu, Neglia and Vidal 2020, arXiv 2010.12229).
"""

import itertools
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray

TIE_TOLERANCE = 1e-12
"""Relative difference up to which two path lengths count as equal."""
BLOCK_ENTRIES = 4_000_000
"""Pairs of a source and an arc that are processed at a time."""


def overlay_edges(nodes: int, ends: IntArray, columns: dict[str, FloatArray]) -> dict[str, Any]:
    """Return all connected pairs, with `ends`, `cost`, `latency` and `bandwidth`.

    `columns` has these attributes for the links `ends` (k, 2) of a simple graph. Costs add up along
    a path, unless all are 1: an exchange then counts as one message.
    """
    cost, latency, bandwidth = (columns[name] for name in ("cost", "latency", "bandwidth"))
    a, b = np.triu_indices(nodes, 1)
    path_latency, path_cost, hops, bottleneck, _ = (
        table[a, b] for table in _best_paths(nodes, ends, latency, cost, bandwidth)
    )
    joined = np.isfinite(hops)
    return {
        "ends": np.stack([a, b], axis=1)[joined],
        "cost": np.ones(int(joined.sum())) if (cost == 1).all() else path_cost[joined],
        "latency": path_latency[joined],
        "bandwidth": (bottleneck / hops)[joined],
    }


def link_rates(
    nodes: int, ends: IntArray, columns: dict[str, FloatArray], pairs: IntArray, rate: FloatArray
) -> FloatArray:
    """Return, for each link (k,), the sum of `rate` (m,) over the `pairs` (m, 2) routed over it.

    The other parameters are those of `overlay_edges`.
    """
    attributes = (columns[name] for name in ("latency", "cost", "bandwidth"))
    _, _, hops, _, last_link = _best_paths(nodes, ends, *attributes)
    arriving = np.zeros((nodes, nodes))  # [source, node]: what ends at the node or passes it
    arriving[pairs[:, 0], pairs[:, 1]] = rate
    total = np.zeros(len(ends))
    # The paths of each source form a tree. Its farthest nodes pass their traffic inwards first.
    for farthest in np.argsort(-hops, axis=1).T:
        source = np.flatnonzero(last_link[np.arange(nodes), farthest] >= 0)
        node = farthest[source]
        link = last_link[source, node].astype(np.int64)
        parent = ends[link].sum(axis=1) - node
        arriving[source, parent] += arriving[source, node]
        np.add.at(total, link, arriving[source, node])
    return total


def _best_paths(
    nodes: int, ends: IntArray, latency: FloatArray, cost: FloatArray, bandwidth: FloatArray
) -> tuple[FloatArray, ...]:
    """Return latency, cost, hops, bottleneck and last link of the best paths, (n, n) each."""
    arcs = np.concatenate([ends, ends[:, ::-1]])
    attributes = [np.concatenate([column, column]) for column in (latency, cost, bandwidth)]
    path_latency = _shortest(nodes, arcs, np.tile(latency, 2))
    step = max(1, BLOCK_ENTRIES // len(arcs))
    blocks = [
        _break_ties(np.arange(first, min(first + step, nodes)), arcs, attributes, path_latency)
        for first in range(0, nodes, step)
    ]
    return path_latency, *(np.vstack(tables) for tables in zip(*blocks, strict=True))


def _break_ties(
    source: IntArray, arcs: IntArray, attributes: list[FloatArray], path_latency: FloatArray
) -> tuple[FloatArray, ...]:
    """Return cost, hops, bottleneck and last link (or -1) of paths from `source`, (k, n).

    The shortest-path subgraph by latency is narrowed by cost, and then by hops. Each source has its
    own copy of the graph, so that one run of Dijkstra's algorithm serves all.
    """
    latency, cost, bandwidth = attributes
    count, nodes = len(source), len(path_latency)
    start = np.arange(count) * nodes + source
    row, arc = np.nonzero(_is_tight(path_latency[source], arcs, latency))
    tight_arcs, tables = row[:, None] * nodes + arcs[arc], []
    for weight in (cost, np.ones(len(arcs))):
        distance = _shortest(count * nodes, tight_arcs, weight[arc], start)
        kept = _is_tight(distance[None], tight_arcs, weight[arc])[0]
        tight_arcs, arc = tight_arcs[kept], arc[kept]
        tables.append(distance.reshape(count, nodes))
    path_cost, path_hops = tables
    # Widest paths by dynamic programming, in order of hop count.
    hops, bottleneck = path_hops.ravel(), np.zeros(count * nodes)
    bottleneck[start] = np.inf
    by_hops = np.argsort(hops[tight_arcs[:, 1]], kind="stable")
    first = np.searchsorted(
        hops[tight_arcs[by_hops, 1]], np.arange(1, hops[tight_arcs[:, 1]].max(initial=0) + 2)
    )
    for a, b in itertools.pairwise(first.tolist()):
        (tail, head), capacity = tight_arcs[by_hops[a:b]].T, bandwidth[arc[by_hops[a:b]]]
        np.maximum.at(bottleneck, head, np.minimum(bottleneck[tail], capacity))
    tail, head = tight_arcs.T
    is_widest = np.minimum(bottleneck[tail], bandwidth[arc]) == bottleneck[head]
    last_link = np.full(count * nodes, -1.0)
    last_link[head[is_widest]] = arc[is_widest] % (len(arcs) // 2)
    return path_cost, path_hops, bottleneck.reshape(count, nodes), last_link.reshape(count, nodes)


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
    """Return which arcs lie on a shortest path from each source, shape (k, arcs)."""
    tail, head = distance[:, arcs[:, 0]], distance[:, arcs[:, 1]]
    with np.errstate(invalid="ignore"):
        is_tight: np.ndarray = np.abs(tail + weight - head) <= TIE_TOLERANCE * head
    return is_tight
