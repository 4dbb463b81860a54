"""Low-rank spectral embedding that tracks a changing Laplacian by block inverse iteration.

The iteration X <- L^+ X does not orthogonalise its columns, so a direction gains weight while its
eigenvalue is lower than the others. At a joint fixed point with the rates, X X^T is the dual
solution of fastest mixing: the maximum variance unfolding (Sun, Boyd, Xiao and Diaconis 2006).
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.fill_in import has_heavy_fill
from planner.models.gossip_rates.laplacian.matrices import (
    DENSE_SOLVE_NODES,
    grounded_solver,
    incidence,
    laplacian,
)
from planner.models.gossip_rates.laplacian.selected_inverse import sparse_lu
from planner.models.gossip_rates.view import NetworkView

INITIAL_RANK, MAX_RANK, MAX_COORDINATES = 8, 64, 2_000_000
"""Limits on the embedding, which grows by `INITIAL_RANK` dimensions at a time."""
MIN_AXIS_NORM = 0.02
"""Lower limit on the norm of an axis, so that it can grow quickly once its eigenvalue is lowest."""
FULL_RANK_RATIO = 0.2
"""Ratio of the smallest to the largest axis above which dimensions are added."""
AXIS_DECAY_STEP = 32
"""Step from which `MIN_AXIS_NORM` decays as 1 / t."""
MAX_FILL_PER_EDGE, MAX_CG_STEPS = 80, 100
"""Fill-in above which conjugate gradients replace the factorisation, and their iteration limit."""
WARM_UP_STEPS = 2

Inverse = Callable[[FloatArray], FloatArray]


class Embedding:
    """Centred points, (n, r), whose squares sum to 1."""

    def __init__(self, view: NetworkView, rate: FloatArray) -> None:
        self._view, self._uses_cg = view, has_heavy_fill(view.nodes, view.ends)
        self._columns = incidence(view.nodes, view.ends).tocsr()
        self._rows = self._columns.T.tocsr()
        self._rng, self._steps = np.random.default_rng(0), 0
        self.points = self._source = self._random(min(INITIAL_RANK, view.nodes - 1))
        inverse = self._inverse(rate)
        for _ in range(WARM_UP_STEPS):
            self.iterate(rate, inverse)
            self._source = self.points

    def iterate(self, rate: FloatArray, inverse: Inverse | None = None) -> FloatArray:
        """Take a step and return the squared lengths of the edges, (m,); `inverse` applies L^+.

        The points are one step ahead of the iterate: they are the potentials that it induces as
        injected currents. Without this look-ahead, the rates would oscillate indefinitely.
        """
        self._steps += 1
        inverse = inverse or self._inverse(rate)
        source = inverse(self._adapt_rank())
        self._source = source / np.linalg.norm(source)
        points = inverse(self._source)
        self.points = points / np.linalg.norm(points)
        difference = self._rows @ self.points
        return np.asarray(np.einsum("er,er->e", difference, difference))

    def _adapt_rank(self) -> FloatArray:
        """Rotate to principal axes, boost vanishing ones, and add dimensions if all are in use."""
        squares, axes = np.linalg.eigh(self._source.T @ self._source)
        size = np.sqrt(np.maximum(squares, 1e-16))
        min_norm, nodes = MIN_AXIS_NORM * min(1.0, AXIS_DECAY_STEP / self._steps), self._view.nodes
        points: FloatArray = self._source @ (axes * np.maximum(1.0, min_norm / size))
        added = min(INITIAL_RANK, min(MAX_RANK, MAX_COORDINATES // nodes, nodes - 1) - len(size))
        if added > 0 and self._steps > WARM_UP_STEPS and size[0] > FULL_RANK_RATIO * size[-1]:
            return np.hstack([points, self._random(added)])
        return points

    def _random(self, count: int) -> FloatArray:
        points = self._rng.standard_normal((self._view.nodes, count))
        points -= points.mean(axis=0)
        return points / np.linalg.norm(points)

    def _inverse(self, rate: FloatArray) -> Inverse:
        """Return a function that applies L^+; approximately if factorising would be slower."""
        view, points = self._view, self._source
        if not self._uses_cg:
            factors = sparse_lu(laplacian(view.nodes, view.ends, rate).tocsc()[:-1, :-1])
            self._uses_cg = (
                view.nodes > DENSE_SOLVE_NODES and factors.nnz > MAX_FILL_PER_EDGE * view.edges
            )
            inverse: Inverse = grounded_solver(factors)
            return inverse
        matrix = (self._columns * rate).tocsr() @ self._rows
        degree = matrix.diagonal()[:, None]
        condition = float(np.vdot(points, degree * points) / np.vdot(points, matrix @ points))
        return partial(
            _conjugate_gradients, matrix, steps=min(2 + int(condition**0.5), MAX_CG_STEPS)
        )


def _conjugate_gradients(matrix: Any, rhs: FloatArray, steps: int) -> FloatArray:
    """Approximate L^+ X by Jacobi-preconditioned CG, starting as if X held eigenvectors."""

    def dots(a: FloatArray, b: FloatArray) -> FloatArray:
        return np.asarray(np.maximum(np.einsum("nr,nr->r", a, b), 1e-300))

    image = matrix @ rhs
    scale, degree = dots(rhs, rhs) / dots(rhs, image), matrix.diagonal()[:, None]
    solution, residual = rhs * scale, rhs - image * scale
    direction, previous_rho = np.zeros_like(rhs), np.ones(rhs.shape[1])
    tolerance = 1e-20 * dots(rhs, rhs / degree)
    for _ in range(steps):
        preconditioned = residual / degree
        rho = dots(residual, preconditioned)
        direction *= rho / previous_rho
        direction += preconditioned
        image, previous_rho = matrix @ direction, rho
        length = np.where(rho > tolerance, rho, 0.0) / dots(direction, image)
        solution += length * direction
        residual -= length * image
    return np.asarray(solution - solution.mean(axis=0))
