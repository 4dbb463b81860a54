"""Effective resistances b_e^T L^+ b_e of a weighted graph, tr L^+, and their derivatives.

The graph has n nodes and m edges. L is its Laplacian with the edge weights `rate` (m,), and b_e the
incidence vector of edge e, whose nodes are in `ends` (m, 2). The sensitivity of an edge is
-d tr L^+ / d rate_e = |L^+ b_e|^2.

The method depends on the graph:

- Small graphs use the dense pseudo-inverse L^+. Trees have closed forms for the trace.
- Symmetric graphs whose sparse factors would fill in use one solve per orbit of equivalent edges.
- Other graphs ground their last node, that is, delete its row and column from L. The inverse Z of
  that matrix gives the resistance Z_ii + Z_jj - 2 Z_ij of edge (i, j). Selected inversion computes
  just these entries from the sparse factors.

Derivatives of Z come from the complex-step method (Squire and Trapp 1998): for a tiny h, the
inverse of L + i h M is Z - i h Z M Z, so its imaginary part holds the derivative along M.
"""

import contextlib
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian import symmetries
from planner.models.gossip_rates.laplacian.fill_in import has_heavy_fill
from planner.models.gossip_rates.laplacian.matrices import (
    DENSE_DEGREE,
    DENSE_SOLVE_NODES,
    components,
    edge_forms,
    laplacian,
    laplacian_solver,
    pseudo_inverse,
)
from planner.models.gossip_rates.laplacian.selected_inverse import (
    Factors,
    factorise,
    selected_inverse,
)

MAX_DENSE_SENSITIVITY_NODES = 2_000
"""Nodes up to which the sensitivities come from the whole inverse."""
MAX_COLUMN_SOLVE_NODES = 4_000
"""Nodes up to which one solve per node takes about a second. It beats complex steps in accuracy."""
BLOCK_ENTRIES = 4_000_000
"""Entries of L^+ that are computed at a time, to limit memory."""
COMPLEX_STEP = 1e-30
"""The step h, so small that terms in h^2 vanish in double precision."""
SOLVE_BATCH = 256
"""Right-hand sides per sparse solve."""
SENSITIVITY_MARGIN = 1e-8
"""Relative margin by which sensitivities are rounded up."""
ROUNDING = 16 * float(np.finfo(np.float64).eps)
"""Rounding error of a difference, relative to its operands."""
MAX_INVERSE_ERROR = 1e-2
"""Relative error of an inverse beyond which the first-order error analysis is invalid."""
TRACE_IDENTITY_TOLERANCE = 1e-11
"""Relative error in sum_e rate_e sensitivity_e = tr L^+ beyond which the margin is widened, as on
long, narrow graphs."""


def resistances(nodes: int, ends: IntArray, rate: FloatArray) -> FloatArray:
    """Return the effective resistance b_e^T L^+ b_e of every edge, shape (m,).

    Edges may have a rate of zero. Raises `ValueError` if the others do not connect the network.
    """
    if components(nodes, ends[rate > 0]).max() > 0:
        raise ValueError("the network is disconnected")

    # Sparse factors save little if nodes have many edges, so the dense inverse is used for longer.
    is_dense_graph = len(ends) > DENSE_DEGREE * nodes
    max_dense_nodes = 4 * DENSE_SOLVE_NODES if is_dense_graph else DENSE_SOLVE_NODES
    if nodes <= max_dense_nodes:
        return edge_forms(pseudo_inverse(nodes, ends, rate), ends)

    if has_heavy_fill(nodes, ends):
        by_orbit = symmetries.resistances(laplacian(nodes, ends, rate), ends, rate)
        if by_orbit is not None:
            return by_orbit

    # Selected inversion covers only the non-zeros of L, which are the edges of positive rate. Each
    # other edge takes a solve of its own, and so do all edges if the factorisation fails.
    resistance = np.empty(len(ends))
    is_done = rate > 0
    selected = _by_selected_inversion(nodes, ends[is_done], rate[is_done])
    if selected is None:
        is_done = np.zeros(len(ends), dtype=bool)
    else:
        resistance[is_done] = selected

    if not is_done.all():
        solve = laplacian_solver(nodes, ends, rate)
        resistance[~is_done] = _by_solving(nodes, ends[~is_done], solve)
    return resistance


def _by_selected_inversion(nodes: int, ends: IntArray, rate: FloatArray) -> FloatArray | None:
    """Return the resistances (m,) of edges of positive rate; `None` if the factorisation fails."""
    factors = factorise(laplacian(nodes, ends, rate).tocsc()[:-1, :-1])
    if factors is None:
        return None

    # Z_ii and Z_ij count as zero at the grounded node.
    ungrounded = (ends < nodes - 1).all(axis=1)
    diagonal, off_diagonal = selected_inverse(factors, ends[ungrounded, 0], ends[ungrounded, 1])
    diagonal = np.append(diagonal, 0.0)
    resistance: FloatArray = diagonal[ends].sum(axis=1)
    resistance[ungrounded] -= 2 * off_diagonal
    return resistance


def _by_solving(nodes: int, ends: IntArray, solve: Any) -> FloatArray:
    """Return the resistances (k,) between any pairs of nodes; `solve` applies L^+ to columns."""
    i, j = ends.T
    resistance = np.empty(len(ends))
    for first in range(0, len(ends), SOLVE_BATCH):
        block = np.arange(first, min(first + SOLVE_BATCH, len(ends)))
        column = np.arange(len(block))
        current = np.zeros((nodes, len(block)))
        current[i[block], column] = 1
        current[j[block], column] = -1

        potential = solve(current)
        resistance[block] = potential[i[block], column] - potential[j[block], column]
    return resistance


def inverse_trace(nodes: int, ends: IntArray, rate: FloatArray) -> float:
    """Return tr L^+ of rates that connect the network: the sum of all pairs' resistances over n."""
    ends, rate = ends[rate > 0], rate[rate > 0]
    is_tree = len(ends) == nodes - 1
    if is_tree:
        return float((_separated_pairs(nodes, ends) / rate).sum()) / nodes

    if has_heavy_fill(nodes, ends):
        by_orbit = symmetries.trace(laplacian(nodes, ends, rate), ends, rate)
        if by_orbit is not None:
            return by_orbit

    if nodes > DENSE_SOLVE_NODES:
        scale = float(rate.mean())
        factors = factorise(laplacian(nodes, ends, rate / scale).tocsc()[:-1, :-1])
        if factors is not None:
            # tr L^+ = tr Z - 1^T Z 1 / n.
            no_pairs = np.zeros(0, dtype=np.int64)
            diagonal, _ = selected_inverse(factors, no_pairs, no_pairs)
            entry_sum = float((factors.solve(np.ones(nodes - 1))).sum())
            return (float(diagonal.sum()) - entry_sum / nodes) / scale

    trace, _ = trace_sensitivities(nodes, ends, rate)
    return trace


def trace_sensitivities(nodes: int, ends: IntArray, rate: FloatArray) -> tuple[float, FloatArray]:
    """Return tr L^+ and the sensitivity |L^+ b_e|^2 of every edge, shape (m,).

    All rates are positive, and they connect the network. In large networks the sensitivities are
    rounded upwards.
    """
    is_tree = len(ends) == nodes - 1
    if is_tree:
        # A unit current across an edge raises the potentials of the s nodes on one side by
        # 1 / rate. Once centred, they have the squared norm s (n - s) / (n rate^2).
        pairs = _separated_pairs(nodes, ends)
        return float((pairs / rate).sum()) / nodes, pairs / nodes / rate**2

    fills_in = has_heavy_fill(nodes, ends)
    if fills_in:
        matrix = laplacian(nodes, ends, rate)
        orbit_trace = symmetries.trace(matrix, ends, rate)
        sensitivity = symmetries.sensitivities(matrix, ends, rate)
        if orbit_trace is not None and sensitivity is not None:
            return orbit_trace, sensitivity

    # Sparse factors that fill in save little, so the dense inverse then serves larger graphs too.
    max_dense_nodes = 4 * MAX_DENSE_SENSITIVITY_NODES if fills_in else MAX_DENSE_SENSITIVITY_NODES
    if nodes <= max_dense_nodes:
        inverse = pseudo_inverse(nodes, ends, rate)
        return float(np.trace(inverse)), _squared_differences(inverse.T, ends)

    if nodes > MAX_COLUMN_SOLVE_NODES:
        return complex_step_sensitivities(nodes, ends, rate)
    return _column_sensitivities(nodes, ends, rate)


def _column_sensitivities(nodes: int, ends: IntArray, rate: FloatArray) -> tuple[float, FloatArray]:
    """Return tr L^+ and the sensitivities, by solving for the columns of L^+ in blocks."""
    solve = laplacian_solver(nodes, ends, rate)
    trace = 0.0
    sensitivity = np.zeros(len(ends))

    block_size = max(1, BLOCK_ENTRIES // nodes)
    for first in range(0, nodes, block_size):
        block = np.arange(first, min(first + block_size, nodes))
        unit_vectors = np.zeros((nodes, len(block)))
        unit_vectors[block, block - first] = 1.0

        columns = solve(unit_vectors)
        trace += float(columns[block, block - first].sum())
        sensitivity += _squared_differences(columns.T, ends)
    return trace, sensitivity


def complex_step_sensitivities(
    nodes: int, ends: IntArray, rate: FloatArray
) -> tuple[float, FloatArray]:
    """Return tr L^+ and the sensitivities, rounded up, from one selected inversion.

    The grounded L + i h I has the inverse Z - i h Z^2, and the sensitivity of an edge is
    |L^+ b|^2 = b^T Z^2 b - (1^T Z b)^2 / n.
    """
    from scipy import sparse

    scale = float(rate.mean())
    matrix = laplacian(nodes, ends, rate / scale).tocsc()[:-1, :-1]
    factors = factorise(matrix + 1j * COMPLEX_STEP * sparse.eye_array(nodes - 1, format="csc"))
    if factors is None:
        raise ArithmeticError("the rates span too wide a range to factorise the Laplacian")

    # The real parts give tr L^+ = tr Z - 1^T Z 1 / n.
    ungrounded = (ends < nodes - 1).all(axis=1)
    diagonal, off_diagonal = selected_inverse(factors, ends[ungrounded, 0], ends[ungrounded, 1])
    row_sums = np.append(factors.solve(np.ones(nodes - 1, dtype=complex)).real, 0.0)
    trace = float(diagonal.real.sum()) - float(row_sums.sum()) / nodes

    # The imaginary parts give b^T Z^2 b = (Z^2)_ii + (Z^2)_jj - 2 (Z^2)_ij. They hold -h Z^2, so
    # the last term is added, not subtracted.
    square_diagonal = np.append(-diagonal.imag / COMPLEX_STEP, 0.0)  # (Z^2)_ii, 0 at the ground.
    diagonal_sum = square_diagonal[ends].sum(axis=1)
    potential_sum = row_sums[ends[:, 0]] - row_sums[ends[:, 1]]  # 1^T Z b of each edge.
    sensitivity = diagonal_sum - potential_sum**2 / nodes
    sensitivity[ungrounded] += 2 * off_diagonal.imag / COMPLEX_STEP

    # In exact arithmetic, sum_e rate_e sensitivity_e = tr L^+. A deviation reveals large rounding
    # errors. The margin for cancellation is then widened, in proportion to the spread of the rates.
    deviation = abs(float(sensitivity @ rate) / scale - trace)
    safety_factor = 1.0
    if deviation > TRACE_IDENTITY_TOLERANCE * trace:
        safety_factor = 16 * float(rate.max() / rate.min())

    # The margin has a relative part, and a part for cancellation in the subtractions above.
    rounded_up = (1 + SENSITIVITY_MARGIN) * sensitivity + safety_factor * ROUNDING * diagonal_sum
    return trace / scale, rounded_up / scale**2


def complex_step_factors(
    nodes: int, ends: IntArray, rate: FloatArray, weight: FloatArray
) -> Factors:
    """Return the factors of the grounded Laplacian with the edge weights rate + i h weight.

    The caller scales the largest rate to 1, and the sum of `weight` (m,) to 1. Raises
    `ArithmeticError` if the rates are too far apart.
    """
    factors = None
    if rate.min() > ROUNDING:  # A smaller rate is lost in the rounding error of the largest, 1.
        # SuperLU raises this error for a zero pivot.
        with contextlib.suppress(RuntimeError):
            matrix = laplacian(nodes, ends, rate + 1j * COMPLEX_STEP * weight)
            factors = factorise(matrix.tocsc()[:-1, :-1])

    if factors is None or not (factors.pivot.real > 0).all():
        raise ArithmeticError("the rates span too wide a range to factorise the Laplacian")
    return factors


def selected_coupling(
    factors: Factors, ends: IntArray, rate: FloatArray
) -> tuple[FloatArray, FloatArray]:
    """Return each edge k's coupling sum_e w_e G_ek^2, rounded up, and resistance, rounded down.

    G_ek = b_e^T L^+ b_k, so G_kk is the resistance. `factors` come from `complex_step_factors` with
    the weights w. Their inverse is Z - i h Z L(w) Z, so the complex resistance of edge k is
    G_kk - i h sum_e w_e G_ek^2. Raises `ArithmeticError` if rounding errors cannot be bounded.
    """
    nodes = len(factors.permutation) + 1
    ungrounded = (ends < nodes - 1).all(axis=1)
    diagonal, off_diagonal = selected_inverse(factors, ends[ungrounded, 0], ends[ungrounded, 1])
    diagonal_sum = np.append(diagonal, 0.0)[ends].sum(axis=1)  # Z_ii + Z_jj
    resistance = diagonal_sum.copy()
    resistance[ungrounded] -= 2 * off_diagonal

    # The real part of `resistance` is G_kk, and its imaginary part is -h times the coupling. The
    # rest of this function widens both by their rounding errors, which are of two kinds.
    #
    # - Leaks. The rows of an exact Laplacian sum to zero. Rounding the pivot of node i changes L_ii
    #   by up to eps L_ii, with eps = `ROUNDING`, as if that conductance joined i to the ground.
    # - Cancellation. Z_ii + Z_jj - 2 Z_ij may be far smaller than its operands, but its error is
    #   proportional to them.

    # 1. Leaks in the resistance. Together they change Z by a relative eps sum_i L_ii Z_ii. Since
    # L_ii is the sum of the rates at i, that sum equals sum_e rate_e (Z_ii + Z_jj) over the edges.
    leak_error = ROUNDING * float(rate @ diagonal_sum.real)
    if not 0 < leak_error < MAX_INVERSE_ERROR:
        raise ArithmeticError("the rates span too wide a range to compute resistances")

    # 2. Cancellation in the resistance. With the leaks, it gives an interval for each G_kk.
    cancellation = ROUNDING * np.sqrt(nodes)
    cancellation_error = cancellation * diagonal_sum.real
    min_resistance = (1 - leak_error) * resistance.real - cancellation_error
    max_resistance = (1 + 2 * leak_error) * resistance.real + cancellation_error

    # 3. Cancellation in the coupling. Its operands are the imaginary part of Z_ii + Z_jj, and real
    # entries of Z times imaginary parts of the factors. `imaginary_scale`, shape (n - 1,), sums the
    # magnitudes of those imaginary parts in each column; the pivot's is taken relative to its real
    # part.
    imaginary_scale = abs(factors.pivot.imag) / factors.pivot.real
    imaginary_scale += np.add.reduceat(abs(factors.lower.data.imag), factors.lower.indptr[:-1])
    imaginary_operands = abs(diagonal_sum.imag) + imaginary_scale.max() * diagonal_sum.real
    coupling = (cancellation * imaginary_operands - resistance.imag) / COMPLEX_STEP

    # 4. Leaks in the weights w, from rounding the imaginary parts of the diagonal. The coupling of
    # edge k is x^T L(w) x, where x holds the potentials of a unit current across k. No potential
    # exceeds the edge's resistance, so a leak adds at most its conductance times that resistance
    # squared. The weights sum to 1, so the diagonal of L(w) sums to the 2 below.
    weight_leak = ROUNDING * (2 + float(abs(factors.pivot.imag).sum()) / COMPLEX_STEP)
    coupling += weight_leak * max_resistance**2

    # 5. Leaks in the rates, which shift the potentials x. The leak at node i draws a current of at
    # most eps L_ii times the resistance of k, and shifts x by that current times column i of Z.
    # The root of the coupling is a seminorm of x, in which that column has the length
    # sqrt(|Im Z_ii| / h). By the triangle inequality, the lengths of all shifts are added to the
    # root. As in step 1, their sum over the nodes is bounded by a sum over the edges.
    rate_leak = 2 * ROUNDING * float(rate @ np.sqrt(abs(diagonal_sum.imag) / COMPLEX_STEP))
    coupling = (np.sqrt(np.maximum(coupling, 0.0)) + rate_leak * max_resistance) ** 2
    return coupling, min_resistance


def _squared_differences(vectors: FloatArray, ends: IntArray) -> FloatArray:
    """Return the sum of (x_i - x_j)^2 over the `vectors` x (k, n), for each edge (i, j), (m,)."""
    total = np.zeros(len(ends))
    for vector in vectors:
        difference = vector[ends[:, 0]] - vector[ends[:, 1]]
        total += difference * difference
    return total


def _separated_pairs(nodes: int, ends: IntArray) -> FloatArray:
    """Return how many pairs of nodes each edge of a tree lies between, shape (m,)."""
    from scipy import sparse
    from scipy.sparse import csgraph

    i, j = ends.T
    graph = sparse.csr_array((np.ones(len(ends)), (i, j)), shape=(nodes, nodes))
    order, parent = csgraph.breadth_first_order(graph, 0, directed=False)

    # In reverse breadth-first order, without the root, children come before their parents.
    parent_of: list[int] = parent.tolist()
    subtree_size = [1.0] * nodes
    for node in order[:0:-1].tolist():
        subtree_size[parent_of[node]] += subtree_size[node]

    # Removing an edge cuts off the subtree of its end that is further from the root.
    child = np.where(parent[j] == i, j, i)
    side = np.array(subtree_size)[child]
    pairs: FloatArray = side * (nodes - side)
    return pairs
