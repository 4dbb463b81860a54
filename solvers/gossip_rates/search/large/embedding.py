"""Low-rank spectral embedding that tracks a changing Laplacian by block inverse iteration.

The embedding X places each of the n nodes at a point in r dimensions. While the edge rates are
being optimised, each step applies the pseudo-inverse of their Laplacian L: X <- L^+ X. The columns
are not orthogonalised, so a direction gains weight while its eigenvalue is lower than the others.

At a joint fixed point with the rates, X X^T is the dual solution of maximising the algebraic
connectivity: the maximum variance unfolding (Sun, Boyd, Xiao and Diaconis 2006).
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.factorisation.factors import sparse_lu
from planner.models.gossip_rates.laplacian.fill_in import has_heavy_fill
from planner.models.gossip_rates.laplacian.matrices import (
    DENSE_SOLVE_NODES,
    grounded_solver,
    incidence,
    laplacian,
)
from planner.models.gossip_rates.view import NetworkView

INITIAL_RANK = 8
"""Dimensions at the start, and the number that is added at a time."""
MAX_RANK = 64
MAX_COORDINATES = 2_000_000
"""Limit on nodes times dimensions."""
FULL_RANK_RATIO = 0.2
"""Ratio of the shortest to the longest principal axis above which dimensions are added."""
MIN_AXIS_NORM = 0.02
"""Lower limit on the norm of an axis, so that it can grow quickly once its eigenvalue is lowest."""
AXIS_DECAY_STEP = 32
"""Step from which `MIN_AXIS_NORM` decays as 1 / steps."""
WARM_UP_STEPS = 2
"""Steps at the initial rates, which turn the random start into a rough embedding."""

MAX_FILL_PER_EDGE = 80
"""Non-zeros of the sparse factors per edge above which conjugate gradients replace them."""
MAX_CG_STEPS = 100

Inverse = Callable[[FloatArray], FloatArray]
"""A function that applies L^+ to the columns of a matrix."""


class Embedding:
    """Block inverse iteration, which keeps two centred (n, r) matrices of Frobenius norm 1.

    `_state` is the iterate X. `points` is the embedding that callers read: L^+ X, normalised.
    """

    def __init__(self, view: NetworkView, rate: FloatArray) -> None:
        self._view = view
        self._uses_cg = has_heavy_fill(view.nodes, view.ends)
        """Whether conjugate gradients (CG) replace a sparse factorisation that is too costly."""
        self._incidence = incidence(view.nodes, view.ends).tocsr()  # (n, m), for m edges.
        self._incidence_transpose = self._incidence.T.tocsr()
        self._rng = np.random.default_rng(0)
        self._steps = 0

        self.points = self._state = self._random_points(min(INITIAL_RANK, view.nodes - 1))
        inverse = self._inverse(rate)
        for _ in range(WARM_UP_STEPS):
            self.iterate(rate, inverse)
            self._state = self.points  # The points have had L^+ applied once more than the iterate.

    def iterate(self, rate: FloatArray, inverse: Inverse | None = None) -> FloatArray:
        """Take a step at these rates, and return the squared length of each edge, shape (m,).

        A caller that has already factorised the Laplacian can pass its `inverse`.
        """
        self._steps += 1
        inverse = inverse or self._inverse(rate)
        state = inverse(self._adapt_rank())
        self._state = state / np.linalg.norm(state)

        # The points are one step ahead of the iterate. Without this look-ahead, the rates would
        # oscillate indefinitely.
        points = inverse(self._state)
        self.points = points / np.linalg.norm(points)

        edge_vectors = self._incidence_transpose @ self.points  # (m, r)
        return np.asarray(np.einsum("er,er->e", edge_vectors, edge_vectors))

    def _adapt_rank(self) -> FloatArray:
        """Return the iterate on its principal axes, with short axes boosted or new ones added."""
        squared_norms, axes = np.linalg.eigh(self._state.T @ self._state)
        axis_norms = np.sqrt(np.maximum(squared_norms, 1e-16))  # In ascending order.
        min_norm = MIN_AXIS_NORM * min(1.0, AXIS_DECAY_STEP / self._steps)
        boost = np.maximum(1.0, min_norm / axis_norms)  # Lengthens each short axis to `min_norm`.
        points: FloatArray = self._state @ (axes * boost)

        # If even the shortest axis is in use, the optimum may need more dimensions.
        nodes = self._view.nodes
        max_rank = min(MAX_RANK, MAX_COORDINATES // nodes, nodes - 1)
        new_dimensions = min(INITIAL_RANK, max_rank - len(axis_norms))
        uses_all_axes = axis_norms[0] > FULL_RANK_RATIO * axis_norms[-1]
        if new_dimensions > 0 and self._steps > WARM_UP_STEPS and uses_all_axes:
            return np.hstack([points, self._random_points(new_dimensions)])
        return points

    def _random_points(self, dimensions: int) -> FloatArray:
        points = self._rng.standard_normal((self._view.nodes, dimensions))
        points -= points.mean(axis=0)
        return points / np.linalg.norm(points)

    def _inverse(self, rate: FloatArray) -> Inverse:
        """Return a function that applies L^+; approximately if factorising would be slower."""
        view = self._view
        if not self._uses_cg:
            # Without its last row and column, the Laplacian is invertible. `grounded_solver` fixes
            # the last node at 0, solves for the others, and centres the result.
            factors = sparse_lu(laplacian(view.nodes, view.ends, rate).tocsc()[:-1, :-1])
            # Factors that turn out large still serve this call, but later calls use CG. Small
            # graphs are always factorised.
            has_large_factors = factors.nnz > MAX_FILL_PER_EDGE * view.edges
            self._uses_cg = view.nodes > DENSE_SOLVE_NODES and has_large_factors
            inverse: Inverse = grounded_solver(factors)
            return inverse

        # Conjugate gradients need about sqrt(condition number) steps. With D the diagonal of L, the
        # eigenvalues of the preconditioned matrix D^-1 L are at most 2. The lowest positive one is
        # about tr(X^T L X) / tr(X^T D X), whose inverse thus estimates the condition number.
        matrix = (self._incidence * rate).tocsr() @ self._incidence_transpose
        degree = matrix.diagonal()[:, None]
        state = self._state
        condition = float(np.vdot(state, degree * state) / np.vdot(state, matrix @ state))
        steps = min(2 + int(condition**0.5), MAX_CG_STEPS)
        return partial(_conjugate_gradients, matrix, steps=steps)


def _conjugate_gradients(matrix: Any, rhs: FloatArray, steps: int) -> FloatArray:
    """Approximate L^+ rhs, column by column, by Jacobi-preconditioned conjugate gradients."""

    def column_dots(a: FloatArray, b: FloatArray) -> FloatArray:
        """Return the dot products of corresponding columns, kept positive for use as divisors."""
        dots = np.einsum("nr,nr->r", a, b)
        return np.asarray(np.maximum(dots, 1e-300))

    # Start from each column divided by its Rayleigh quotient. That would be exact if the columns
    # were eigenvectors, which they nearly are.
    image = matrix @ rhs
    inverse_eigenvalue = column_dots(rhs, rhs) / column_dots(rhs, image)
    solution = rhs * inverse_eigenvalue
    residual = rhs - image * inverse_eigenvalue

    degree = matrix.diagonal()[:, None]
    tolerance = 1e-20 * column_dots(rhs, rhs / degree)
    direction = np.zeros_like(rhs)
    previous_rho = np.ones(rhs.shape[1])
    for _ in range(steps):
        preconditioned = residual / degree
        rho = column_dots(residual, preconditioned)  # The squared residual in the D^-1 norm.
        direction *= rho / previous_rho
        direction += preconditioned
        previous_rho = rho

        # A column that has converged takes no further step.
        image = matrix @ direction
        step_length = np.where(rho > tolerance, rho, 0.0) / column_dots(direction, image)
        solution += step_length * direction
        residual -= step_length * image
    return np.asarray(solution - solution.mean(axis=0))
