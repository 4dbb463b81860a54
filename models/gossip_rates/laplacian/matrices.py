"""Incidence matrix, Laplacian L and pseudo-inverse L^+ of a weighted graph, sparse and dense.

`ends` (m, 2) holds the nodes i, j of each edge, and `rate` (m,) its weight. With the incidence
vectors b_e = e_i - e_j, the Laplacian is L = sum rate_e b_e b_e^T. A shape such as (..., m) allows
leading axes, for a stack of weightings of the same graph.

L is singular, because it maps constant vectors to zero. To ground a node is to delete its row and
column, which makes the Laplacian of a connected graph positive definite.
"""

import math
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.factorisation.factors import sparse_lu

# The modules that build on these matrices share the next two thresholds.
DENSE_SOLVE_NODES = 600
"""Number of nodes up to which dense linear algebra is used."""
DENSE_DEGREE = 6
"""Edges per node above which sparse factorisation is avoided."""
PYTHON_COMPONENTS_SIZE = 400
"""Nodes plus edges up to which union-find in Python is faster than building a sparse matrix."""
BLOCK_ENTRIES = 4_000_000
"""Entries of an (edges, nodes) array that are computed at a time, to limit memory."""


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
    """Return the sum of some values (..., m) over the edges of each node, shape (..., n)."""
    return sums_by_index(ends.ravel(), np.repeat(values, 2, axis=-1), nodes)


def sums_by_index(index: IntArray, values: FloatArray, size: int) -> FloatArray:
    """Return `np.bincount` along the last axis of `values`, shape (..., size)."""
    batch_shape = values.shape[:-1]
    batch_size = math.prod(batch_shape)
    if batch_shape:
        # Each member of the stack gets its own range of bins, so that one call sums them all.
        index = (size * np.arange(batch_size)[:, None] + index).ravel()

    sums = np.bincount(index, values.ravel(), size * batch_size)
    return np.asarray(sums, dtype=np.float64).reshape(*batch_shape, size)


def dense_laplacian(nodes: int, ends: IntArray, rate: FloatArray) -> FloatArray:
    """Return the Laplacian of rates (..., m) as an array, shape (..., n, n)."""
    # L_ij = L_ji = -rate_e, at position i n + j of the flattened matrix.
    i, j = ends.T
    flat_index = np.concatenate([i * nodes + j, j * nodes + i])
    off_diagonal = -1.0 * np.concatenate([rate, rate], axis=-1)
    flat = sums_by_index(flat_index, off_diagonal, nodes * nodes)

    # Every (n + 1)-th position lies on the diagonal, which holds the weighted degrees.
    flat[..., :: nodes + 1] += node_sums(nodes, ends, rate)
    return flat.reshape(*rate.shape[:-1], nodes, nodes)


def components(nodes: int, ends: IntArray) -> IntArray:
    """Return the connected component of each node, (n,); all are 0 if the graph is connected."""
    if nodes + len(ends) <= PYTHON_COMPONENTS_SIZE:
        # Union by size: all nodes of a component share one list of its members.
        members = [[node] for node in range(nodes)]
        for a, b in ends.tolist():
            if members[a] is not members[b]:
                small, large = sorted((members[a], members[b]), key=len)
                large += small
                for node in small:
                    members[node] = large

        # The first member identifies a component. Components are numbered as they first appear.
        number_of: dict[int, int] = {}
        numbers = [number_of.setdefault(component[0], len(number_of)) for component in members]
        return np.array(numbers, dtype=np.int64)

    from scipy import sparse
    from scipy.sparse import csgraph

    ones = np.ones(len(ends))
    graph = sparse.csr_array((ones, (ends[:, 0], ends[:, 1])), shape=(nodes, nodes))
    label: IntArray = csgraph.connected_components(graph, directed=False)[1].astype(np.int64)
    return label


def laplacian_solver(nodes: int, ends: IntArray, rate: FloatArray) -> Any:
    """Return a function that applies L^+ to a vector (n,) or to columns (n, k)."""
    grounded = laplacian(nodes, ends, rate).tocsc()[:-1, :-1]
    return grounded_solver(sparse_lu(grounded))


def grounded_solver(factors: Any) -> Any:
    """Return a function that applies L^+, given the factors of L with its last node grounded.

    `factors.solve` solves the grounded system. Its solution differs from L^+ rhs by a constant, so
    the mean is subtracted.
    """

    def apply(rhs: FloatArray) -> FloatArray:
        rhs = rhs - rhs.mean(axis=0)
        solution = np.zeros_like(rhs)
        # A caller may have added a tiny imaginary part to L, to differentiate by a complex step.
        solution[:-1] = factors.solve(np.ascontiguousarray(rhs[:-1])).real
        result: FloatArray = solution - solution.mean(axis=0)
        return result

    return apply


def pseudo_inverse(nodes: int, ends: IntArray, rate: FloatArray) -> FloatArray:
    """Return L^+ of rates (..., m) that connect the graph, shape (..., n, n).

    For any s > 0, L^+ = (L + s 11^T / n)^-1 - 11^T / (s n).
    """
    from scipy.linalg import cho_factor, cho_solve

    # `scale` is s, which becomes the eigenvalue of the constant vector. Taking the mean rate keeps
    # the matrix well scaled.
    scale = rate.mean(axis=-1)[..., None, None]
    matrix = dense_laplacian(nodes, ends, rate) + scale / nodes

    inverse: FloatArray
    if rate.ndim > 1:  # NumPy inverts a whole stack in one call.
        inverse = np.linalg.inv(matrix)
    else:
        inverse = cho_solve(cho_factor(matrix), np.eye(nodes))

    inverse -= 1 / (scale * nodes)
    return inverse


def edge_forms(matrix: FloatArray, ends: IntArray) -> FloatArray:
    """Return b_e^T A b_e of every edge, shape (..., m): its effective resistance if A is L^+."""
    i, j = ends.T
    forms: FloatArray = matrix[..., i, i] + matrix[..., j, j] - 2 * matrix[..., i, j]
    return forms


def edge_gram(matrix: FloatArray, ends: IntArray) -> FloatArray:
    """Return b_e^T A b_k for all pairs of edges, shape (m, m), where A is `matrix`."""
    i, j = ends.T
    by_edge = matrix[i] - matrix[j]  # b_e^T A, shape (m, n)
    gram: FloatArray = by_edge[:, i] - by_edge[:, j]
    return gram


def coupling(
    matrix: FloatArray, ends: IntArray, weights: FloatArray
) -> tuple[FloatArray, FloatArray]:
    """Return how strongly each edge is coupled to all edges, and to itself, (m,) each.

    Let A be the symmetric `matrix` (n, n), and w the `weights` (m,). For edge k, the results are

        sum_e w_e (b_e^T A b_k)^2, rounded up,   and   b_k^T A b_k.

    With the potentials x = A b_k and the Laplacian L(w) of the weights, the sum equals x^T L(w) x.
    So the (m, m) array of all pairs of edges is not needed.
    """
    i, j = ends.T
    weight_laplacian = dense_laplacian(len(matrix), ends, weights)
    max_degree = float(weight_laplacian.diagonal().max())
    # The rounding error allowed for in x^T L(w) x, per unit of the largest x_i^2.
    unit_error = 4 * len(matrix) * np.finfo(np.float64).eps * max_degree

    sums = np.empty(len(ends))
    block_size = max(1, BLOCK_ENTRIES // len(matrix))
    for first in range(0, len(ends), block_size):
        block = slice(first, first + block_size)
        potentials = matrix[i[block]] - matrix[j[block]]  # (edges of the block, n)
        energy = np.einsum("ek,ek->e", potentials @ weight_laplacian, potentials)  # x^T L(w) x
        sums[block] = energy + unit_error * (potentials * potentials).max(axis=1)

    return sums, edge_forms(matrix, ends)
