"""The complete overlay: every pair of workers may exchange, routed over the links that there are.

A pair goes the way of least latency, of those the cheapest, then that of the fewest links, then the
widest. It gets the least bandwidth on the way over the number of its links, and the sum of their
latencies (Marfoq, Xu, Neglia and Vidal 2020, arXiv 2010.12229, take the networks between silos to
be so).
"""

import itertools
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray

ALIKE = 1e-12
"""Relative difference of two ways that is rounding."""
BLOCK = 4_000_000
"""Links, each once for every worker that ways begin at, that are looked at together."""


def routed(nodes: int, ends: IntArray, columns: dict[str, FloatArray]) -> dict[str, Any]:
    """Return all pairs that a way joins, with `ends`, `cost`, `latency` and `bandwidth`.

    `columns` has the same three figures for every link between `ends` (k, 2), loops and repeats
    dropped. Costs add up along the way unless all are 1: then a pair's average is one message.
    """
    cost, latency, rate = (columns[name] for name in ("cost", "latency", "bandwidth"))
    a, b = np.triu_indices(nodes, 1)
    slow, paid, links, wide, _ = (table[a, b] for table in _ways(nodes, ends, latency, cost, rate))
    joined = np.isfinite(links)
    return {
        "ends": np.stack([a, b], axis=1)[joined],
        "cost": np.ones(int(joined.sum())) if (cost == 1).all() else paid[joined],
        "latency": slow[joined],
        "bandwidth": (wide / links)[joined],
    }


def link_rates(
    nodes: int, ends: IntArray, columns: dict[str, FloatArray], pairs: IntArray, rate: FloatArray
) -> FloatArray:
    """Return, for each link (k,), the sum of `rate` (m,) over the `pairs` (m, 2) routed over it.

    The other parameters are those of `routed`.
    """
    figures = (columns[name] for name in ("latency", "cost", "bandwidth"))
    _, _, hops, _, last_link = _ways(nodes, ends, *figures)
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


def _ways(
    nodes: int, ends: IntArray, latency: FloatArray, cost: FloatArray, rate: FloatArray
) -> tuple[FloatArray, ...]:
    """Return latency, cost, hops, least bandwidth and last link of the best paths, (n, n) each."""
    arcs = np.concatenate([ends, ends[:, ::-1]])
    figures = [np.concatenate([column, column]) for column in (latency, cost, rate)]
    slow = _shortest(nodes, arcs, figures[0])
    step = max(1, BLOCK // len(arcs))
    found = [
        _best(np.arange(first, min(first + step, nodes)), arcs, figures, slow)
        for first in range(0, nodes, step)
    ]
    return slow, *(np.vstack(tables) for tables in zip(*found, strict=True))


def _best(
    source: IntArray, arcs: IntArray, figures: list[FloatArray], slow: FloatArray
) -> tuple[FloatArray, ...]:
    """Return cost, hops, least bandwidth and last link (or -1) of paths from `source`, (k, n).

    Of the links that lie on ways of least latency those on the cheapest are kept, of these those on
    ways of the fewest links. Every source has a copy of the nodes, so that all go in one search.
    """
    latency, cost, rate = figures
    count, nodes = len(source), len(slow)
    start = np.arange(count) * nodes + source
    row, arc = np.nonzero(_is_tight(slow[source], arcs, latency))
    both, tables = row[:, None] * nodes + arcs[arc], []
    for weight in (cost, np.ones(len(arcs))):
        found = _shortest(count * nodes, both, weight[arc], start)
        kept = _is_tight(found[None], both, weight[arc])[0]
        both, arc = both[kept], arc[kept]
        tables.append(found.reshape(count, nodes))
    links, wide = tables[1].ravel(), np.zeros(count * nodes)
    wide[start] = np.inf
    turn = np.argsort(links[both[:, 1]], kind="stable")
    first = np.searchsorted(
        links[both[turn, 1]], np.arange(1, links[both[:, 1]].max(initial=0) + 2)
    )
    for a, b in itertools.pairwise(first.tolist()):
        (before, after), over = both[turn[a:b]].T, rate[arc[turn[a:b]]]
        np.maximum.at(wide, after, np.minimum(wide[before], over))
    before, after = both.T
    is_widest = np.minimum(wide[before], rate[arc]) == wide[after]
    last_link = np.full(count * nodes, -1.0)
    last_link[after[is_widest]] = arc[is_widest] % (len(arcs) // 2)
    return tables[0], tables[1], wide.reshape(count, nodes), last_link.reshape(count, nodes)


def _shortest(
    nodes: int, arcs: IntArray, weight: FloatArray, start: IntArray | None = None
) -> FloatArray:
    """Return the distances of all pairs, (n, n), or of each node from the closest start, (n,)."""
    from scipy import sparse
    from scipy.sparse import csgraph

    graph = sparse.csr_array((weight, arcs.T), shape=(nodes, nodes))
    found: FloatArray = csgraph.dijkstra(graph, indices=start, min_only=start is not None)
    return found


def _is_tight(distance: FloatArray, arcs: IntArray, weight: FloatArray) -> np.ndarray:
    """Return which arcs lie on a shortest way from each source, (k, arcs), but for rounding."""
    before, after = distance[:, arcs[:, 0]], distance[:, arcs[:, 1]]
    with np.errstate(invalid="ignore"):
        found: np.ndarray = np.abs(before + weight - after) <= ALIKE * after
    return found
