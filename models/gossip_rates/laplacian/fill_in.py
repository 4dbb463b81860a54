"""Predicts heavy fill-in of a Laplacian's sparse factors, as in graphs without small separators.

Eliminating a node connects all its neighbours, and these new non-zeros are the fill-in. Two tests
predict it from the n nodes and the edges `ends` (m, 2), without a factorisation:

1. Each level of a breadth-first search is a separator, so narrow levels rule out heavy fill-in.
2. Otherwise, the start of a minimum-degree elimination is run on the sparsity pattern alone, to see
   whether the number of non-zeros grows.
"""

import functools

import numpy as np

from planner.models.base.arrays import IntArray

ALWAYS_CHEAP_NODES = 5_000
"""Nodes up to which factors are quick, whatever the network."""
MAX_LEVEL_WIDTH = 6.0
"""Size of a breadth-first level, in units of sqrt(n), up to which it is a small separator."""
MAX_FILLED_NODES = 20_000
"""Nodes beyond which factors that fill in take minutes and gigabytes."""
TREELIKE_DENSITY = 1.2
"""Edges per node up to which there is hardly any fill-in."""
MAX_GROWTH = 2.5
"""Growth of the number of non-zeros that counts as heavy fill-in."""
MAX_WORK = 20
"""Multiplications per original non-zero after which the elimination stops."""
SATURATED_DENSITY = 0.3
"""Density of the remaining graph at which little more can fill in."""


def has_heavy_fill(nodes: int, ends: IntArray) -> bool:
    """Return whether factorising the Laplacian is likely to take much time or memory."""
    from scipy import sparse
    from scipy.sparse import csgraph

    if nodes <= ALWAYS_CHEAP_NODES or len(ends) <= TREELIKE_DENSITY * nodes:
        return False

    graph = sparse.csr_array((np.ones(len(ends)), (ends[:, 0], ends[:, 1])), shape=(nodes, nodes))

    # A level of the breadth-first search is the set of nodes at one distance from node 0.
    distance = csgraph.dijkstra(graph, directed=False, indices=0, unweighted=True)
    level_sizes = np.bincount(distance[np.isfinite(distance)].astype(np.int64))
    if level_sizes.max() <= MAX_LEVEL_WIDTH * np.sqrt(nodes):
        return False

    # Wide levels do not exclude a small separator, such as a few hubs.
    return _elimination_fills_in(nodes, np.asarray(ends, dtype=np.int64).tobytes())


@functools.lru_cache(maxsize=2)
def _elimination_fills_in(nodes: int, ends_bytes: bytes) -> bool:
    """Return whether minimum-degree elimination multiplies the non-zeros by `MAX_GROWTH`.

    The edge array is passed as bytes, so that it can be a cache key.
    """
    from scipy import sparse

    # The Boolean pattern, with its diagonal, of the nodes that are not eliminated yet.
    i, j = np.frombuffer(ends_bytes, dtype=np.int64).reshape(-1, 2).T
    graph = sparse.coo_array((np.ones(len(i), dtype=bool), (i, j)), shape=(nodes, nodes))
    remaining = (graph + graph.T + sparse.eye_array(nodes, dtype=bool)).tocsr()

    rng = np.random.default_rng(0)
    max_entries = MAX_GROWTH * remaining.nnz
    work_left = MAX_WORK * remaining.nnz
    while work_left > 0:
        saturated_entries = SATURATED_DENSITY * remaining.shape[0] ** 2
        if remaining.nnz >= min(max_entries, saturated_entries):
            break

        # The candidates for elimination have nearly the minimum degree, or one in the lowest tenth.
        degree = np.diff(remaining.indptr)  # The non-zeros of each row.
        is_candidate = degree <= max(1.1 * degree.min() + 1, np.quantile(degree, 0.1))

        # Rank the candidates by degree, with random ties. Those that rank before all their
        # neighbours form an independent set, which can be eliminated at once. `reduceat` takes the
        # minimum over each row of the pattern, that is, over a node and its neighbours.
        priority = np.where(is_candidate, degree + rng.random(len(degree)), np.inf)
        lowest_nearby = np.minimum.reduceat(priority[remaining.indices], remaining.indptr[:-1])
        eliminated = is_candidate & (priority <= lowest_nearby)

        # Any two neighbours of an eliminated node become adjacent, which takes degree^2 products.
        neighbours = remaining[eliminated][:, ~eliminated]  # Shape (eliminated, surviving).
        work_left -= int((degree[eliminated].astype(np.int64) ** 2).sum())
        remaining = (remaining[~eliminated][:, ~eliminated] + neighbours.T @ neighbours).tocsr()

    return bool(remaining.nnz >= max_entries)


def is_unfactorisable(nodes: int, ends: IntArray) -> bool:
    """Return whether factorising the Laplacian is prohibitively expensive."""
    return nodes > MAX_FILLED_NODES and has_heavy_fill(nodes, ends)
