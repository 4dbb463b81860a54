"""MATCHA's mixing weight for independently activated matchings (arXiv 1905.09435).

A round applies W = I - alpha L, where L sums the Laplacians L_j of the active matchings. Matching j
is active with probability p_j. With A = sum p_j L_j and B = sum p_j (1 - p_j) L_j,

    E[W^2] = I - 2 alpha A + alpha^2 (A^2 + 2 B).

Its largest eigenvalue on vectors of mean zero, the *contraction*, bounds the factor by which a
round multiplies the expected squared error. It is convex in alpha.
"""

from scipy.linalg import eigvalsh
from scipy.optimize import minimize_scalar

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler
from planner.models.gossip_rates.laplacian.matrices import (
    DENSE_SOLVE_NODES,
    dense_laplacian,
    node_sums,
)


def mixing_weight(
    nodes: int, ends: IntArray, mean: FloatArray, variance: FloatArray
) -> tuple[float, float]:
    """Return the best alpha and its contraction; on large graphs, those of an upper bound.

    `mean` and `variance` are those of each edge's exchanges per round, shape (m,).
    """
    if nodes > DENSE_SOLVE_NODES:
        return _minimise_upper_bound(nodes, ends, mean)

    linear = dense_laplacian(nodes, ends, mean)  # A
    quadratic = linear @ linear + 2 * dense_laplacian(nodes, ends, variance)  # A^2 + 2 B

    def contraction(alpha: float) -> float:
        # This is E[W^2] - I - 11^T / n. The last term takes the constant vector out of the maximum.
        shifted = alpha**2 * quadratic - 2 * alpha * linear - 1 / nodes
        return 1 + float(eigvalsh(shifted)[-1])

    best = minimize_scalar(contraction, bounds=(0, 1), method="bounded", options={"xatol": 1e-9})
    return float(best.x), float(best.fun)


def _minimise_upper_bound(nodes: int, ends: IntArray, mean: FloatArray) -> tuple[float, float]:
    """Return the alpha that minimises an upper bound on the contraction, and that bound.

    Since B <= A, the contraction is at most the largest q(x) = (1 - alpha x)^2 + 2 alpha^2 x over
    the non-zero eigenvalues x of A. As q is convex, only the lowest and the highest x matter.
    """
    lowest, _ = fiedler(nodes, ends, mean)
    # No eigenvalue of a Laplacian exceeds the largest sum of the degrees at an edge's two ends.
    degree = node_sums(nodes, ends, mean)
    highest = float(degree[ends].sum(axis=1).max())

    # Minimise q(lowest), but stop where q(highest) would overtake it.
    best_for_lowest = 1 / (lowest + 2)
    crossing = 2 / (lowest + highest + 2)
    alpha = min(best_for_lowest, crossing)
    return alpha, (1 - alpha * lowest) ** 2 + 2 * alpha**2 * lowest
