"""Resumable ADMM for the semidefinite relaxation of balanced graph partitioning.

The graph has the n experts of each of m consecutive layers as vertices, and token counts C as
weights. Y[i, j] = 1 if two experts are in the same part (GPU or node), so maximising <C, Y> bounds
the tokens that stay in their part.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.proofs.certificate import Window
from planner.models.expert_placement.proofs.locality import Level, chain_matrix, deflated
from planner.solvers.contract import Run

OVER_RELAXATION = 1.7
"""Over-relaxation factor of each step."""
SPARE_VECTORS = 12
"""Eigenvectors that are tracked beyond those in use."""


def has_low_rank(level: Level) -> bool:
    """Return whether the solution has so low a rank that tracking its eigenvectors pays."""
    return level.size >= 32 and level.size >= 4 * level.parts


class SdpRelaxation:
    """Multipliers of Y >= 0 and diag Y = 1 for the padded `counts` [m - 1, n, n] of a window.

    ADMM alternates between these constraints and the convex hull of the scaled projections (the
    Fantope; Vu, Cho, Lei and Rohe, NeurIPS 2013). Single precision and approximate eigenvectors
    will do, as any multipliers give a bound.
    """

    def __init__(self, counts: FloatArray, level: Level) -> None:
        self.counts = counts
        self.level = level
        self.point: FloatArray | None = None
        """The last iterate; its projection is Y, and the difference the scaled multipliers."""
        self.basis: FloatArray | None = None
        """The leading eigenvectors of the last step, if they are tracked."""

    def advance(self, iterations: int, run: Run) -> Window:
        """Return the multipliers after some more iterations."""
        gains = chain_matrix(self.counts)
        order = len(gains)
        parts = self.level.parts
        penalty = float(np.linalg.norm(gains)) * parts**0.5 / order or 1.0
        if has_low_rank(self.level):
            penalty *= 1.5  # Shorter steps change the eigenvectors less.
        gradient: FloatArray = (gains / penalty).astype("float32")
        if self.point is None:
            primal = np.full_like(gradient, 1 / parts)
            dual = np.zeros_like(gradient)
        else:
            primal = _project_entries(self.point)
            dual = primal - self.point
        for _ in range(iterations):
            if run.stopping():
                break
            in_fantope = self._nearest_in_fantope(primal + dual + gradient)
            self.point = OVER_RELAXATION * in_fantope - (OVER_RELAXATION - 1) * primal - dual
            primal = _project_entries(self.point)
            dual = primal - self.point
        # With two parts, Y >= 0 follows from the other constraints.
        kept = dual.diagonal() if parts == 2 else dual[np.triu_indices(order)]
        # The certificate stores the multipliers as small integers with a common scale.
        unit = float(np.abs(kept).max()) / 2**15 or 1.0
        multipliers = np.rint(kept / unit).astype(np.int64)
        return Window(layers=len(self.counts) + 1, multipliers=multipliers, scale=unit * penalty)

    def _nearest_in_fantope(self, matrix: FloatArray) -> FloatArray:
        """Project a matrix onto the Fantope, by projecting its eigenvalues."""
        # Unlike NumPy's, these routines compute in single precision.
        from scipy.linalg import eigh, qr

        parts = self.level.parts
        matrix = deflated(matrix, self.counts.shape[1])
        if self.basis is None:
            values, vectors = eigh(matrix, driver="evd", check_finite=False)
        else:
            # Rayleigh-Ritz on one block Krylov step from the previous eigenvectors.
            krylov = np.hstack([self.basis, matrix @ self.basis])
            space = qr(krylov, mode="economic", check_finite=False)[0]
            values, vectors = eigh(space.T @ matrix @ space, driver="evd", check_finite=False)
            vectors = space @ vectors
        values = _project_capped_simplex(values, len(matrix) / parts, parts - 1).astype("float32")
        is_used = values > 0
        tracked = int(is_used.sum()) + SPARE_VECTORS
        tracks = has_low_rank(self.level) and 4 * tracked <= len(matrix)
        self.basis = vectors[:, -tracked:].copy() if tracks else None
        used = vectors[:, is_used]
        return np.asarray((used * values[is_used]) @ used.T + 1 / parts)


def _project_entries(point: FloatArray) -> FloatArray:
    """Return the projection onto Y >= 0 and diag Y = 1."""
    primal: FloatArray = np.maximum(point, 0)
    np.fill_diagonal(primal, 1)
    return primal


def _project_capped_simplex(values: FloatArray, cap: float, count: int) -> FloatArray:
    """Project onto the capped simplex: values from 0 to `cap` that sum to `count` x `cap`."""
    shifts = np.sort(np.append(values, values - cap))[::-1]
    sums = np.clip(values - shifts[:, None], 0, cap).sum(axis=1)
    return np.asarray(np.clip(values - float(np.interp(count * cap, sums, shifts)), 0, cap))
