"""Laplacians of weighted networks and their inverses, sparse and dense."""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.selected_inverse import decompose

DENSE = 600
"""Up to so many nodes all eigenvalues are computed at once."""
DENSE_DEGREE = 6
"""Edges per node above which a large Laplacian is multiplied with rather than factorised."""
FEW = 400
"""Nodes and edges that plain Python joins in less time than a sparse matrix takes to make."""
SLICE = 4_000_000
"""Entries of a table of edges by nodes that are held at a time."""


def incidence(nodes: int, ends: IntArray) -> Any:
    """Return the sparse matrix whose column e is b_e = e_i - e_j, shape (n, m)."""
    from scipy import sparse

    count = len(ends)
    value = np.concatenate([np.ones(count), -np.ones(count)])
    column = np.concatenate([np.arange(count), np.arange(count)])
    shape = (nodes, count)
    return sparse.csc_array((value, (ends.T.ravel(), column)), shape=shape)


def laplacian(nodes: int, ends: IntArray, rate: FloatArray) -> Any:
    """Return the sparse Laplacian sum of rate_e b_e b_e^T, shape (n, n)."""
    matrix = incidence(nodes, ends)
    return (matrix * rate) @ matrix.T


def node_sums(nodes: int, ends: IntArray, values: FloatArray) -> FloatArray:
    """Return the sum of some values (m,) over the edges of each node, shape (n,)."""
    return np.asarray(np.bincount(ends.ravel(), np.repeat(values, 2), nodes), dtype=np.float64)


def dense_laplacian(nodes: int, ends: IntArray, rate: FloatArray) -> FloatArray:
    """Return the Laplacian as an array, shape (n, n)."""
    i, j = ends.T
    place = np.concatenate([i * nodes + j, j * nodes + i])
    found: FloatArray = np.zeros(nodes * nodes)
    found -= np.bincount(place, np.concatenate([rate, rate]), nodes * nodes)
    found[:: nodes + 1] += node_sums(nodes, ends, rate)
    result: FloatArray = found.reshape(nodes, nodes)
    return result


def components(nodes: int, ends: IntArray) -> IntArray:
    """Return the number of the connected component of each node, shape (n,)."""
    if nodes + len(ends) <= FEW:
        members = [[node] for node in range(nodes)]
        for a, b in ends.tolist():
            if members[a] is not members[b]:
                small, large = sorted((members[a], members[b]), key=len)
                large += small
                for node in small:
                    members[node] = large
        number: dict[int, int] = {}
        return np.array([number.setdefault(x[0], len(number)) for x in members], dtype=np.int64)

    from scipy import sparse
    from scipy.sparse import csgraph

    ones = np.ones(len(ends))
    graph = sparse.csr_array((ones, (ends[:, 0], ends[:, 1])), shape=(nodes, nodes))
    label: IntArray = csgraph.connected_components(graph, directed=False)[1].astype(np.int64)
    return label


def solver(nodes: int, ends: IntArray, rate: FloatArray) -> Any:
    """Return a function that applies L^+ to a vector (n,) or to columns (n, k)."""
    return applying(decompose(laplacian(nodes, ends, rate).tocsc()[:-1, :-1]))


def applying(factors: Any) -> Any:
    """Return `solver` of factors without the last node; of complex ones, the real part.

    Holding a node at zero adds a constant, which is projected out.
    """

    def apply(right: FloatArray) -> FloatArray:
        right = right - right.mean(axis=0)
        found = np.zeros_like(right)
        found[:-1] = factors.solve(np.ascontiguousarray(right[:-1])).real
        result: FloatArray = found - found.mean(axis=0)
        return result

    return apply


def pseudo_inverse(nodes: int, ends: IntArray, rate: FloatArray) -> FloatArray:
    """Return L^+ as an array, shape (n, n); the network is connected."""
    from scipy.linalg import cho_factor, cho_solve

    # The constant vector gets the mean rate as its eigenvalue, so that nothing is badly scaled.
    scale = float(rate.mean())
    matrix = dense_laplacian(nodes, ends, rate) + scale / nodes
    inverse: FloatArray = cho_solve(cho_factor(matrix), np.eye(nodes))
    inverse -= 1 / (scale * nodes)
    return inverse


def gather(matrix: FloatArray, ends: IntArray) -> FloatArray:
    """Return b_e^T A b_k for all pairs of edges, shape (m, m)."""
    i, j = ends.T
    rows = matrix[i] - matrix[j]
    table: FloatArray = rows[:, i] - rows[:, j]
    return table


def coupling(
    matrix: FloatArray, ends: IntArray, weights: FloatArray
) -> tuple[FloatArray, FloatArray]:
    """Return sum_e w_e (b_e^T A b_k)^2, rounded upwards, and b_k^T A b_k of every edge k, (m,).

    The sum is x^T L(w) x with x = A b_k, so that no table of all pairs of edges is needed.
    """
    i, j = ends.T
    own: FloatArray = matrix[i, i] + matrix[j, j] - 2 * matrix[i, j]
    middle, total = dense_laplacian(len(matrix), ends, weights), np.empty(len(ends))
    error = 4 * len(matrix) * np.finfo(np.float64).eps * float(middle.diagonal().max())
    size = max(1, SLICE // len(matrix))
    for first in range(0, len(ends), size):
        part = slice(first, first + size)
        rows = matrix[i[part]] - matrix[j[part]]
        total[part] = np.einsum("ek,ek->e", rows @ middle, rows) + error * (rows * rows).max(axis=1)
    return total, own
