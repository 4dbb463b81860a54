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
DENSE_GRAPH_FACTOR = 4
"""Factor on the node limits of the dense inverse, for graphs where sparse factors save little."""
BLOCK_ENTRIES = 4_000_000
"""Entries of L^+ that are computed at a time, to limit memory."""
COMPLEX_STEP = 1e-30
"""The step h of the complex-step method (Squire and Trapp 1998). It is so small that terms in h^2
vanish, so the inverse of L + i h M is Z - i h Z M Z. Its imaginary part gives Z M Z."""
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
WIDENING_FACTOR = 16
"""A widened margin is multiplied by this, and by the largest rate over the smallest."""


def resistances(nodes: int, ends: IntArray, rate: FloatArray) -> FloatArray:
    """Return the effective resistance b_e^T L^+ b_e of every edge, shape (m,).

    Edges may have a rate of zero. Raises `ValueError` if the others do not connect the network.
    """
    if components(nodes, ends[rate > 0]).max() > 0:
        raise ValueError("the network is disconnected")

    max_dense_nodes = DENSE_SOLVE_NODES
    if len(ends) > DENSE_DEGREE * nodes:
        max_dense_nodes *= DENSE_GRAPH_FACTOR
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
    factors = factorise(_grounded_laplacian(nodes, ends, rate))
    if factors is None:
        return None
    resistance, _ = _selected_resistances(factors, ends)
    return resistance


def _grounded_laplacian(nodes: int, ends: IntArray, rate: Any) -> Any:
    """Return the sparse Laplacian of real or complex rates, without its last row and column."""
    return laplacian(nodes, ends, rate).tocsc()[:-1, :-1]


def _selected_resistances(factors: Factors, ends: IntArray) -> tuple[FloatArray, FloatArray]:
    """Return each edge's resistance Z_ii + Z_jj - 2 Z_ij, and its diagonal sum Z_ii + Z_jj."""
    # Z has no row for the grounded last node, whose entries count as zero.
    ground = len(factors.permutation)
    ungrounded = (ends < ground).all(axis=1)
    diagonal, off_diagonal = selected_inverse(factors, ends[ungrounded, 0], ends[ungrounded, 1])
    diagonal_sum = np.append(diagonal, 0.0)[ends].sum(axis=1)

    resistance = diagonal_sum.copy()
    resistance[ungrounded] -= 2 * off_diagonal
    return resistance, diagonal_sum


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
        factors = factorise(_grounded_laplacian(nodes, ends, rate / scale))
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

    max_dense_nodes = MAX_DENSE_SENSITIVITY_NODES
    if fills_in:
        max_dense_nodes *= DENSE_GRAPH_FACTOR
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
    matrix = _grounded_laplacian(nodes, ends, rate / scale)
    factors = factorise(matrix + 1j * COMPLEX_STEP * sparse.eye_array(nodes - 1, format="csc"))
    if factors is None:
        raise ArithmeticError("the rates span too wide a range to factorise the Laplacian")

    # The real parts give tr L^+ = tr Z - 1^T Z 1 / n.
    ungrounded = (ends < nodes - 1).all(axis=1)
    diagonal, off_diagonal = selected_inverse(factors, ends[ungrounded, 0], ends[ungrounded, 1])
    row_sums = np.append(factors.solve(np.ones(nodes - 1, dtype=complex)).real, 0.0)
    trace = float(diagonal.real.sum()) - float(row_sums.sum()) / nodes

    # The imaginary parts are -h Z^2, and b^T Z^2 b = (Z^2)_ii + (Z^2)_jj - 2 (Z^2)_ij.
    square_diagonal = np.append(-diagonal.imag / COMPLEX_STEP, 0.0)  # It is 0 at the ground.
    square_off_diagonal = -off_diagonal.imag / COMPLEX_STEP
    diagonal_sum = square_diagonal[ends].sum(axis=1)
    potential_sum = row_sums[ends[:, 0]] - row_sums[ends[:, 1]]  # 1^T Z b of each edge.
    sensitivity = diagonal_sum - potential_sum**2 / nodes
    sensitivity[ungrounded] -= 2 * square_off_diagonal

    # In exact arithmetic, sum_e rate_e sensitivity_e = tr L^+. A deviation reveals large rounding
    # errors. The margin for cancellation is then widened, in proportion to the spread of the rates.
    deviation = abs(float(sensitivity @ rate) / scale - trace)
    safety_factor = 1.0
    if deviation > TRACE_IDENTITY_TOLERANCE * trace:
        safety_factor = WIDENING_FACTOR * float(rate.max() / rate.min())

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
            factors = factorise(_grounded_laplacian(nodes, ends, rate + 1j * COMPLEX_STEP * weight))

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
    resistance, diagonal_sum = _selected_resistances(factors, ends)

    # There are two kinds of rounding error. The first is leaks: rounding changes a diagonal entry
    # L_ii by up to `ROUNDING` L_ii, as if that conductance joined node i to the ground.
    leak_error = _relative_leak_error(rate, diagonal_sum)

    # The second is cancellation: Z_ii + Z_jj - 2 Z_ij may be far smaller than its operands, but its
    # error is this share of them.
    nodes = len(factors.permutation) + 1
    cancellation = ROUNDING * np.sqrt(nodes)

    # The real part gives an interval for each resistance.
    resistance_error = cancellation * diagonal_sum.real
    min_resistance = (1 - leak_error) * resistance.real - resistance_error
    max_resistance = (1 + 2 * leak_error) * resistance.real + resistance_error

    # The imaginary part gives the coupling. It is affected by leaks in both weights and rates.
    imaginary_error = cancellation * _imaginary_operands(factors, diagonal_sum)
    coupling = (imaginary_error - resistance.imag) / COMPLEX_STEP
    coupling = _with_weight_leaks(coupling, factors, max_resistance)
    coupling = _with_rate_leaks(coupling, rate, diagonal_sum, max_resistance)
    return coupling, min_resistance


def _imaginary_operands(factors: Factors, diagonal_sum: FloatArray) -> FloatArray:
    """Return the size (m,) of the terms from which each resistance's imaginary part is computed.

    These terms are the imaginary part of Z_ii + Z_jj, and real entries of Z times imaginary parts
    of the factors.
    """
    # The size of the imaginary parts in each column of the factors, (n - 1,).
    of_pivot = abs(factors.pivot.imag) / factors.pivot.real
    column_starts = factors.lower.indptr[:-1]
    of_lower_triangle = np.add.reduceat(abs(factors.lower.data.imag), column_starts)
    largest_column = (of_pivot + of_lower_triangle).max()

    operands: FloatArray = abs(diagonal_sum.imag) + largest_column * diagonal_sum.real
    return operands


def _relative_leak_error(rate: FloatArray, diagonal_sum: FloatArray) -> float:
    """Return the relative error of Z from leaks; raise `ArithmeticError` if it is too large.

    1. All leaks together change Z by the relative amount `ROUNDING` sum_i L_ii Z_ii.
    2. L_ii is the sum of the rates at node i, so that sum equals sum_e rate_e (Z_ii + Z_jj).
    """
    leak_error = ROUNDING * float(rate @ diagonal_sum.real)
    if not 0 < leak_error < MAX_INVERSE_ERROR:
        raise ArithmeticError("the rates span too wide a range to compute resistances")
    return leak_error


def _with_weight_leaks(
    coupling: FloatArray, factors: Factors, max_resistance: FloatArray
) -> FloatArray:
    """Return the couplings, raised by the error that leaks in the weights w can cause.

    1. The coupling of edge k is x^T L(w) x, where x holds the potentials of a unit current across
       that edge. A leak at node i therefore changes it by the leak's conductance times x_i^2.
    2. No potential exceeds the resistance of edge k.
    3. So the error is at most the total conductance of the leaks times that resistance squared.
    """
    # The conductance comes from rounding the diagonal of L(w), and the pivots' imaginary parts.
    diagonal_total = 2  # The weights sum to 1, and each counts at both ends of its edge.
    pivot_total = float(abs(factors.pivot.imag).sum()) / COMPLEX_STEP
    total_conductance = ROUNDING * (diagonal_total + pivot_total)
    return coupling + total_conductance * max_resistance**2


def _with_rate_leaks(
    coupling: FloatArray, rate: FloatArray, diagonal_sum: FloatArray, max_resistance: FloatArray
) -> FloatArray:
    """Return the couplings, raised by the error that leaks in the rates can cause.

    Call sqrt(x^T L(w) x) the length of a vector x. The root of edge k's coupling is then the length
    of the potentials of a unit current across k.

    1. The leak at node i draws a current of at most `ROUNDING` L_ii times the resistance of k.
    2. That shifts the potentials by this current times column i of Z.
    3. Column i has the length sqrt(|Im Z_ii| / h).
    4. L_ii is the sum of the rates at i, so the shifts can be summed over the edges instead. The
       columns of an edge's two ends are together at most twice its `column_length` long.
    5. By the triangle inequality, the root of the coupling grows by at most the sum of the shifts.
    """
    column_length = np.sqrt(abs(diagonal_sum.imag) / COMPLEX_STEP)
    shift_per_resistance = 2 * ROUNDING * float(rate @ column_length)
    root = np.sqrt(np.maximum(coupling, 0.0))
    raised: FloatArray = (root + shift_per_resistance * max_resistance) ** 2
    return raised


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
