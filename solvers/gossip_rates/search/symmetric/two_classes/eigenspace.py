"""The whole eigenspace of a sparse Laplacian's second eigenvalue, by block inverse iteration.

On a symmetric graph, this eigenvalue lambda_2 is often multiple. The Laplacian `matrix`, on n
nodes, is factorised with a shift just below lambda_2. Repeated solves with these factors then turn
a block of random vectors towards the eigenspace.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.eigenvalues import bracket_fiedler
from planner.models.gossip_rates.laplacian.factorisation.factors import sparse_lu

EQUALITY_TOLERANCE = 1e-9
"""Relative difference up to which two eigenvalues count as equal."""
CONVERGENCE_TOLERANCE = 1e-7
"""Change of the eigenspace at which the iteration has converged."""
BLOCK_WIDTHS = (6, 24, 96)
"""Numbers of vectors that are tried until they span more than the eigenspace of lambda_2."""
INVERSE_ITERATIONS = 12


def exceeds_lambda_2(matrix: Any, value: float) -> bool:
    """Return whether a value lies above the second eigenvalue, from one factorisation."""
    return _is_above_lambda_2(_shifted_factors(matrix, value))


def _shifted_factors(matrix: Any, shift: float) -> Any:
    """Return SuperLU's factors of matrix - shift I, for which it prefers diagonal pivots."""
    from scipy import sparse

    return sparse_lu(matrix - shift * sparse.eye_array(matrix.shape[0], format="csc"))


def _is_above_lambda_2(factors: Any) -> bool:
    """Return whether the shift of a factorised Laplacian exceeds its second eigenvalue.

    By Sylvester's law of inertia, the negative pivots count the eigenvalues below the shift.
    """
    return bool((factors.U.diagonal() < 0).sum() > 1)


def second_eigenspace(matrix: Any, start: FloatArray) -> FloatArray:
    """Return a basis of the eigenspace of lambda_2, shape (n, r), of Frobenius norm 1.

    r is the multiplicity of lambda_2. All of the eigenspace is needed, since only that is invariant
    under the graph's symmetries. `start` is an approximate unit eigenvector.
    """
    factors = _factors_just_below_lambda_2(matrix, start)

    nodes = len(start)
    rng = np.random.default_rng(0)
    for width in BLOCK_WIDTHS:
        block = rng.standard_normal((nodes, min(width, nodes - 1)))
        space = _inverse_iteration(matrix, factors, block)

        # If the eigenspace fills the block, it may have further dimensions.
        if space.shape[1] < width:
            return np.asarray(space / np.linalg.norm(space))
    raise ArithmeticError("the second eigenspace cannot be separated from the next")


def _factors_just_below_lambda_2(matrix: Any, start: FloatArray) -> Any:
    """Return the factors of matrix - shift I, for a shift just below lambda_2."""
    rayleigh_quotient = float(start @ (matrix @ start))
    factors = _shifted_factors(matrix, rayleigh_quotient * (1 - EQUALITY_TOLERANCE))
    if not _is_above_lambda_2(factors):
        return factors

    # The eigenvector `start` was too rough, so compute lambda_2 accurately by spectrum slicing.
    eigenpair = bracket_fiedler(matrix, start)
    if eigenpair is None:
        raise ArithmeticError("the second eigenvalue cannot be enclosed")
    lambda_2, _ = eigenpair
    return _shifted_factors(matrix, lambda_2 * (1 - EQUALITY_TOLERANCE))


def _inverse_iteration(matrix: Any, factors: Any, block: FloatArray) -> FloatArray:
    """Return orthonormal eigenvectors of lambda_2, by inverse iteration on a block of vectors."""
    space = block[:, :0]  # No vectors yet, shape (n, 0).
    for _ in range(INVERSE_ITERATIONS):
        block = factors.solve(block)
        block, _ = np.linalg.qr(block - block.mean(axis=0))

        # Keep the Ritz vectors that share the lowest Ritz value.
        values, rotation = np.linalg.eigh(block.T @ (matrix @ block))
        is_lowest = values < values[0] + EQUALITY_TOLERANCE * abs(values[0])
        previous = space
        space = block @ rotation[:, is_lowest]

        # Stop when the new vectors lie in the span of the previous ones.
        outside_previous = space - previous @ (previous.T @ space)
        if np.linalg.norm(outside_previous) < CONVERGENCE_TOLERANCE:
            break
    return space
