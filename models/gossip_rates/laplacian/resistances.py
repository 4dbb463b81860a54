"""Effective resistances of edges, their sum over all pairs of nodes, and its slopes.

The whole inverse is avoided where possible: a tree has the sum and its slopes in closed form, and
symmetries leave few solves. Of other networks the sum needs the diagonal of the inverse alone. The
slopes are entries of its square where the network has edges: how fast those of the inverse change
with a shift.
"""

import contextlib
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian import symmetries
from planner.models.gossip_rates.laplacian.fill_in import is_wide
from planner.models.gossip_rates.laplacian.matrices import (
    DENSE,
    DENSE_DEGREE,
    components,
    laplacian,
    pseudo_inverse,
    solver,
)
from planner.models.gossip_rates.laplacian.selected_inverse import Factors, factorise, selected

SLOPES_DENSE = 2_000
"""Nodes up to which the slopes come from the whole inverse."""
SLOPES_SOLVED = 4_000
"""Nodes up to which one solve for each, which is more exact, takes about a second."""
BLOCK = 4_000_000
"""Entries of columns that are solved for at a time."""
STEP = 1e-30
DOUBT, ROUNDING = 1e-8, 16 * float(np.finfo(np.float64).eps)
"""Error allowed for in slopes, relative to them and to what they are the difference of."""
MOST_LEAK = 1e-2
"""Relative error of an inverse beyond which its first order does not cover it."""
SPOILT = 1e-11
"""Relative error of their sum from which rounding has done more, as in long, narrow networks."""


def resistances(nodes: int, ends: IntArray, rate: FloatArray) -> FloatArray:
    """Return the effective resistance b_e^T L^+ b_e of every edge, shape (m,).

    Raises `ValueError` for rates that leave the network in pieces.
    """
    if components(nodes, ends[rate > 0]).max() > 0:
        raise ValueError("the network is disconnected")
    i, j = ends.T
    if nodes <= DENSE or (nodes <= 4 * DENSE and len(ends) > DENSE_DEGREE * nodes):
        inverse = pseudo_inverse(nodes, ends, rate)
        found: FloatArray = inverse[i, i] + inverse[j, j] - 2 * inverse[i, j]
        return found
    if is_wide(nodes, ends):
        alike = symmetries.resistances(laplacian(nodes, ends, rate), ends, rate)
        if alike is not None:
            return alike
    used, found = rate > 0, np.empty(len(ends))
    near = _on_pattern(nodes, ends[used], rate[used])
    if near is None:
        used = np.zeros(len(ends), dtype=bool)
    else:
        found[used] = near
    if not used.all():
        found[~used] = _by_solving(nodes, ends[~used], solver(nodes, ends, rate))
    return found


def _on_pattern(nodes: int, ends: IntArray, rate: FloatArray) -> FloatArray | None:
    """Return the resistances of edges with a rate, from entries of the inverse alone, (m,)."""
    # The last node is held at zero, and with it the entries of its edges.
    factors = factorise(laplacian(nodes, ends, rate).tocsc()[:-1, :-1])
    if factors is None:
        return None
    inner = (ends < nodes - 1).all(axis=1)
    diagonal, entry = selected(factors, ends[inner, 0], ends[inner, 1])
    diagonal = np.append(diagonal, 0.0)
    found: FloatArray = diagonal[ends].sum(axis=1)
    found[inner] -= 2 * entry
    return found


def _by_solving(nodes: int, ends: IntArray, solve: Any) -> FloatArray:
    """Return b_e^T L^+ b_e of any pairs of nodes, one solve for each, (k,)."""
    (i, j), found = ends.T, np.empty(len(ends))
    for first in range(0, len(ends), 256):
        part = np.arange(first, min(first + 256, len(ends)))
        place = np.arange(len(part))
        columns = np.zeros((nodes, len(part)))
        columns[i[part], place], columns[j[part], place] = 1, -1
        potential = solve(columns)
        found[part] = potential[i[part], place] - potential[j[part], place]
    return found


def inverse_trace(nodes: int, ends: IntArray, rate: FloatArray) -> float:
    """Return tr L^+ of rates that join the network, the total resistance over n.

    With one node held at zero and Z the inverse of what is left, it is tr Z - 1^T Z 1 / n.
    """
    ends, rate = ends[rate > 0], rate[rate > 0]
    if len(ends) == nodes - 1:
        return float((_pairs(nodes, ends) / rate).sum()) / nodes
    if is_wide(nodes, ends):
        alike = symmetries.trace(laplacian(nodes, ends, rate), ends, rate)
        if alike is not None:
            return alike
    if nodes > DENSE:
        scale = float(rate.mean())
        factors = factorise(laplacian(nodes, ends, rate / scale).tocsc()[:-1, :-1])
        if factors is not None:
            none = np.zeros(0, dtype=np.int64)
            diagonal, _ = selected(factors, none, none)
            away = float((factors.solve(np.ones(nodes - 1))).sum())
            return (float(diagonal.sum()) - away / nodes) / scale
    return inverse_slopes(nodes, ends, rate)[0]


def inverse_slopes(nodes: int, ends: IntArray, rate: FloatArray) -> tuple[float, FloatArray]:
    """Return tr L^+ and |L^+ b_k|^2 of every edge, (m,), how fast the trace falls with its rate.

    All rates are positive, and they join the network. In large networks the slopes are rounded
    upwards.
    """
    if len(ends) == nodes - 1:
        # A current between the ends of an edge lifts one side of it above the other.
        pairs = _pairs(nodes, ends)
        return float((pairs / rate).sum()) / nodes, pairs / nodes / rate**2
    wide = is_wide(nodes, ends)
    if wide:
        matrix = laplacian(nodes, ends, rate)
        alike = symmetries.trace(matrix, ends, rate), symmetries.slopes(matrix, ends, rate)
        if alike[0] is not None and alike[1] is not None:
            return alike[0], alike[1]
    if nodes <= SLOPES_DENSE or (nodes <= 4 * SLOPES_DENSE and wide):
        inverse = pseudo_inverse(nodes, ends, rate)
        return float(np.trace(inverse)), _squares(inverse.T, ends)
    if nodes > SLOPES_SOLVED:
        return slopes_by_shift(nodes, ends, rate)
    solve, trace, square = solver(nodes, ends, rate), 0.0, np.zeros(len(ends))
    size = max(1, BLOCK // nodes)
    for first in range(0, nodes, size):
        node = np.arange(first, min(first + size, nodes))
        unit = np.zeros((nodes, len(node)))
        unit[node, node - first] = 1.0
        column = solve(unit)
        trace += float(column[node, node - first].sum())
        square += _squares(column.T, ends)
    return trace, square


def slopes_by_shift(nodes: int, ends: IntArray, rate: FloatArray) -> tuple[float, FloatArray]:
    """Return trace and slopes from one selected inversion, the slopes rounded upwards.

    With one node held at zero, (L + i h I)^-1 = Z - i h Z^2 but for terms in h^2, which are below
    all digits (Squire, Trapp 1998). |L^+ b|^2 is |z|^2 less (1^T z)^2 / n for z = Z b. That the
    slopes add up to the trace, weighted by their rates, shows what rounding has left of them.
    """
    from scipy import sparse

    scale = float(rate.mean())
    matrix = laplacian(nodes, ends, rate / scale).tocsc()[:-1, :-1]
    factors = factorise(matrix + 1j * STEP * sparse.eye_array(nodes - 1, format="csc"))
    if factors is None:
        raise ArithmeticError("the rates span too wide a range to factorise the Laplacian")
    inner = (ends < nodes - 1).all(axis=1)
    diagonal, entry = selected(factors, ends[inner, 0], ends[inner, 1])
    away = np.append(factors.solve(np.ones(nodes - 1, dtype=complex)).real, 0.0)
    trace = float(diagonal.real.sum()) - float(away.sum()) / nodes
    whole = np.append(-diagonal.imag / STEP, 0.0)[ends].sum(axis=1)
    slope = whole - (away[ends[:, 0]] - away[ends[:, 1]]) ** 2 / nodes
    slope[inner] += 2 * entry.imag / STEP
    spoilt = abs(float(slope @ rate) / scale - trace) > SPOILT * trace
    share = 16 * float(rate.max() / rate.min()) if spoilt else 1.0
    return trace / scale, ((1 + DOUBT) * slope + share * ROUNDING * whole) / scale**2


def perturbed(nodes: int, ends: IntArray, rate: FloatArray, weight: FloatArray) -> Factors:
    """Return the factors of L(rate + i h weight), the last node held at zero.

    The largest rate is 1, and the weights sum to 1. Raises `ArithmeticError` for rates too far
    apart.
    """
    factors = None
    if rate.min() > ROUNDING:
        # SuperLU's word for a pivot of zero.
        with contextlib.suppress(RuntimeError):
            factors = factorise(laplacian(nodes, ends, rate + 1j * STEP * weight).tocsc()[:-1, :-1])
    if factors is None or not (factors.pivot.real > 0).all():
        raise ArithmeticError("the rates span too wide a range to factorise the Laplacian")
    return factors


def selected_coupling(
    factors: Factors, ends: IntArray, rate: FloatArray
) -> tuple[FloatArray, FloatArray]:
    """Return sum_e w_e G_ek^2, rounded up, and G_kk, rounded down, for G = B^T L^+ B, (m,) each.

    `factors` are those of `perturbed`. Their inverse is Z - i h Z L(w) Z, so that one selected
    inversion gives both (Squire, Trapp 1998). Raises `ArithmeticError` where too few digits hold.
    """
    nodes = len(factors.place) + 1
    inner = (ends < nodes - 1).all(axis=1)
    diagonal, entry = selected(factors, ends[inner, 0], ends[inner, 1])
    whole = np.append(diagonal, 0.0)[ends].sum(axis=1)
    found = whole.copy()
    found[inner] -= 2 * entry
    # A rounded pivot is a leak from its node to the ground: all together change the inverse by a
    # share of eps sum_i L_ii Z_ii. Then digits cancel in the differences of its entries.
    leak, lost = ROUNDING * float(rate @ whole.real), ROUNDING * np.sqrt(nodes)
    if not 0 < leak < MOST_LEAK:
        raise ArithmeticError("the rates span too wide a range to compute resistances")
    # Imaginary parts are sums of those of the factors times real entries, which cancel as well.
    sway = abs(factors.pivot.imag) / factors.pivot.real
    sway += np.add.reduceat(abs(factors.lower.data.imag), factors.lower.indptr[:-1])
    square = (lost * (abs(whole.imag) + sway.max() * whole.real) - found.imag) / STEP
    # No potential of a unit current exceeds the resistance, which bounds what flows through the
    # leaks: through those of the weights, and those of the rates, whose currents move potentials.
    most = (1 + 2 * leak) * found.real + lost * whole.real
    square += ROUNDING * (2 + float(abs(factors.pivot.imag).sum()) / STEP) * most**2
    drift = 2 * ROUNDING * float(rate @ np.sqrt(abs(whole.imag) / STEP))
    square = (np.sqrt(np.maximum(square, 0.0)) + drift * most) ** 2
    return square, (1 - leak) * found.real - lost * whole.real


def _squares(rows: FloatArray, ends: IntArray) -> FloatArray:
    """Return the sum over rows of the squared difference between the ends of each edge, (m,)."""
    total = np.zeros(len(ends))
    for row in rows:
        difference = row[ends[:, 0]] - row[ends[:, 1]]
        total += difference * difference
    return total


def _pairs(nodes: int, ends: IntArray) -> FloatArray:
    """Return how many pairs of nodes each edge of a tree lies between, shape (m,)."""
    from scipy import sparse
    from scipy.sparse import csgraph

    i, j = ends.T
    graph = sparse.csr_array((np.ones(len(ends)), (i, j)), shape=(nodes, nodes))
    order, parent = csgraph.breadth_first_order(graph, 0, directed=False)
    up: list[int] = parent.tolist()
    count = [1.0] * nodes
    for node in order[:0:-1].tolist():
        count[up[node]] += count[node]
    side = np.array(count)[np.where(parent[j] == i, j, i)]
    found: FloatArray = side * (nodes - side)
    return found
