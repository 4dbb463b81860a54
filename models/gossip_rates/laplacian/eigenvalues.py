"""The lowest eigenvalues of Laplacians above zero, and their vectors.

Small networks are decomposed whole; large ones are solved by Lanczos iteration on the inverse.
Where factors fill up, the iteration runs on a polynomial that is large on the lowest eigenvalues
alone, as such networks mix fast (Chebyshev filters; Zhou, Saad 2007). Where eigenvalues lie too
close for any iteration, factors of L - s I count how many lie below s (Sylvester's law of inertia):
one, that of the constant vector, as long as s is below the second. So the second is enclosed, and
inverse iteration with a shift close to it separates it from the others.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.fill_in import is_wide
from planner.models.gossip_rates.laplacian.matrices import (
    DENSE,
    DENSE_DEGREE,
    components,
    dense_laplacian,
    laplacian,
    solver,
)
from planner.models.gossip_rates.laplacian.selected_inverse import decompose

RESTARTS = 25
"""Beyond so many the lowest eigenvalues are too close to each other for an iteration."""
PROBES = (36, 144, 576)
"""Multiplications to find where the filter ends, each tried where the one before was too few."""
SHORTEST_FILTER, LIFT = 4, 3.0
"""Degree of the shortest filter; the logarithm of how much a filter lifts the lowest eigenvalue."""
FILTER_END = 1.5
"""How far above the lowest eigenvalue, at least, the filter ends."""
FILTER_ROUNDING = 1e-10
"""Relative error of a filter; an iteration cannot ask for less."""
FILTER_ROOM = 60
"""Vectors that an iteration holds, more than the eigenvalues it looks for."""
FILTER_RESTARTS = 12
"""Beyond so many a sharper filter is quicker."""

ENCLOSED = 1e-10
"""Relative width of the enclosure at which it ends."""
MOST_SHIFTS, SHIFT_STEPS = 60, 12
"""Shifts at most, and steps of inverse iteration with each."""


def fiedler(nodes: int, ends: IntArray, rate: FloatArray) -> tuple[float, FloatArray]:
    """Return the second smallest eigenvalue of the Laplacian and its unit eigenvector.

    Zero for rates that leave the network in pieces. Networks above `DENSE` nodes are solved by
    Lanczos iteration, constants projected out: on the inverse of the Laplacian without one node, or
    on a polynomial of the Laplacian itself where factors of it would fill up.
    """
    used = rate > 0
    if components(nodes, ends[used]).max() > 0:
        return 0.0, np.zeros(nodes)
    if nodes <= DENSE:
        from scipy.linalg import eigh

        values, vectors = eigh(dense_laplacian(nodes, ends, rate), subset_by_index=[0, 1])
        return float(values[1]), vectors[:, 1]
    ends, rate = ends[rate != 0], rate[rate != 0]
    vector = lowest_vectors(nodes, ends, rate, 1, 1e-12)[1][:, 0]
    difference = vector[ends[:, 0]] - vector[ends[:, 1]]
    return float(rate @ difference**2), vector


def lowest_vectors(
    nodes: int, ends: IntArray, rate: FloatArray, count: int, tolerance: float
) -> tuple[FloatArray, FloatArray]:
    """Return the smallest positive eigenvalues, ascending, and unit eigenvectors (n, count).

    The network is connected and large; `tolerance` is relative, and one of the iteration. Only one
    vector comes back where the eigenvalues are too close to each other.
    """
    from scipy.sparse.linalg import ArpackNoConvergence, LinearOperator, eigsh

    scale = float(rate.max())
    wide = is_wide(nodes, ends[rate > 0])
    if wide or len(ends) > DENSE_DEGREE * nodes:
        probes = PROBES if wide else PROBES[:1]
        matrix = laplacian(nodes, ends, rate / scale).tocsr()
        found = lowest_pairs(matrix, count, tolerance, probes)
        if found is not None:
            return found[0] * scale, found[1]
    start = np.random.default_rng(0).standard_normal(nodes)
    start -= start.mean()
    apply = solver(nodes, ends, rate / scale)
    operator = LinearOperator((nodes, nodes), matvec=apply, dtype=np.float64)
    try:
        values, vectors = eigsh(
            operator, k=count, which="LA", v0=start, tol=tolerance, maxiter=RESTARTS
        )
    except ArpackNoConvergence:
        values, vectors = _crowded(laplacian(nodes, ends, rate / scale), apply(apply(start)))
    order = np.argsort(-values)
    vectors = vectors[:, order] - vectors[:, order].mean(axis=0)
    return scale / values[order], vectors / np.linalg.norm(vectors, axis=0)


def _crowded(matrix: Any, vector: FloatArray) -> tuple[FloatArray, FloatArray]:
    """Return the largest eigenvalue of the inverse alone, (1,), and its vector (n, 1)."""
    found = enclosed(matrix.tocsc(), vector)
    if found is None:
        raise ArithmeticError("the second eigenvalue cannot be separated from its neighbours")
    return 1 / np.array([found[0]]), found[1][:, None]


def lowest_pairs(
    matrix: Any, count: int, tolerance: float, probes: tuple[int, ...] = PROBES
) -> tuple[FloatArray, FloatArray] | None:
    """Return the smallest positive eigenvalues, ascending, and their vectors (n, count).

    `matrix` is the sparse Laplacian of a connected network. Its constant vector is left out; `None`
    where no filter is sharp enough for the iteration to converge.
    """
    for probe in probes:
        found = _filtered(matrix, count, tolerance, probe)
        if found is not None:
            return found
    return None


def _filtered(
    matrix: Any, count: int, tolerance: float, probe: int
) -> tuple[FloatArray, FloatArray] | None:
    from scipy.sparse.linalg import ArpackNoConvergence, LinearOperator, eigsh

    nodes = matrix.shape[0]
    start = np.random.default_rng(0).standard_normal(nodes)
    start -= start.mean()
    most = 2 * float(matrix.diagonal().max())
    cut = _cut(matrix, start, count, probe)
    if not 0 < cut < most:
        return None
    degree = int(np.clip(LIFT / np.arccosh((most + cut) / (most - cut)), SHORTEST_FILTER, probe))

    def apply(right: FloatArray) -> FloatArray:
        # The Chebyshev polynomial of (most + cut - 2 L) / (most - cut), by its recurrence.
        right = right - right.mean()
        old, now = right, _turned(matrix, right, cut, most)
        for _ in range(degree - 1):
            old, now = now, 2 * _turned(matrix, now, cut, most) - old
        result: FloatArray = now - now.mean()
        return result

    operator = LinearOperator((nodes, nodes), matvec=apply, dtype=np.float64)
    room = min(nodes - 1, FILTER_ROOM + 2 * count)
    try:
        _, vectors = eigsh(
            operator,
            k=count,
            which="LA",
            v0=start,
            tol=max(tolerance, FILTER_ROUNDING),
            ncv=room,
            maxiter=FILTER_RESTARTS,
        )
    except ArpackNoConvergence:
        return None
    vectors = np.linalg.qr(vectors - vectors.mean(axis=0))[0]
    values, turn = np.linalg.eigh(vectors.T @ (matrix @ vectors))
    return values, vectors @ turn


def _turned(matrix: Any, right: FloatArray, cut: float, most: float) -> FloatArray:
    result: FloatArray = ((most + cut) * right - 2 * (matrix @ right)) / (most - cut)
    return result


def _cut(matrix: Any, start: FloatArray, count: int, steps: int) -> float:
    """Return what lies above the `count` smallest eigenvalues, from some steps of Lanczos.

    Values that have converged return as copies of themselves, so that their order is not enough.
    """
    from scipy.linalg import eigh_tridiagonal

    now, old, beta = start / np.linalg.norm(start), np.zeros_like(start), 0.0
    diagonal, beside = list[float](), list[float]()
    for _ in range(steps):
        following = matrix @ now - beta * old
        alpha = float(now @ following)
        following -= alpha * now
        following -= following.mean()
        diagonal.append(alpha)
        beta = float(np.linalg.norm(following))
        if beta <= 1e-12 * abs(alpha):
            break
        beside.append(beta)
        old, now = now, following / beta
    values = eigh_tridiagonal(diagonal, beside[: len(diagonal) - 1], eigvals_only=True)
    return max(float(values[min(count, len(values) - 1)]), FILTER_END * float(values[0]))


def enclosed(matrix: Any, vector: FloatArray) -> tuple[float, FloatArray] | None:
    """Return the second eigenvalue of a sparse Laplacian and a vector close to its eigenvectors.

    The network is connected. `vector`, shape (n,), is where inverse iteration begins. `None` where
    a factorisation swaps rows, so that it counts nothing.
    """
    from scipy import sparse

    identity = sparse.eye_array(matrix.shape[0], format="csc")
    vector = _centred(vector)
    low, high = 0.0, float(vector @ (matrix @ vector))
    share = 0.5
    for _ in range(MOST_SHIFTS):
        if high - low <= ENCLOSED * high:
            break
        shift = high - share * (high - low)
        factors = decompose(matrix - shift * identity)
        if not np.array_equal(factors.perm_r, factors.perm_c):
            return None
        if int((factors.U.diagonal() < 0).sum()) > 1:
            high, share = shift, 0.5
            continue
        # Shifts close to the quotient enclose more, as long as they stay below.
        low, share = shift, max(share / 8, 1e-3)
        for _ in range(SHIFT_STEPS):
            vector = _centred(factors.solve(vector))
        high = min(high, float(vector @ (matrix @ vector)))
    return high, vector


def _centred(vector: FloatArray) -> FloatArray:
    vector = vector - vector.mean()
    result: FloatArray = vector / np.linalg.norm(vector)
    return result
