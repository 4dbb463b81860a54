"""Resumable ADMM for the semidefinite relaxation of balanced graph partitioning.

The graph's vertices are the n experts of each of m consecutive layers, and its weights C are the
tokens between experts. Each layer is divided equally among P *parts*, which are GPUs or nodes. Let
Y[i, j] be 1 if two experts are in the same part, so that <C, Y> tokens stay in their part. With J
for the all-ones matrix, the relaxation is

    maximise    <C, Y>
    subject to  Y >= 0 and diag Y = 1                                       (the entry constraints)
                Y - J / P has eigenvalues from 0 to m n / P that sum to (P - 1) m n / P,
                and is orthogonal to each layer's indicator vector          (the spectral set)

The spectral set is a scaled Fantope (Vu, Cho, Lei and Rohe, NeurIPS 2013). The alternating
direction method of multipliers (ADMM) projects onto the two sets in turn. Its multipliers for the
entry constraints are the certificate of an upper bound on the tokens that stay.
Any multipliers give a valid bound, so single precision and approximate eigenvectors will do.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.proofs.certificate import Window
from planner.models.expert_placement.proofs.locality.relaxations import (
    Level,
    chain_matrix,
    deflated,
)
from planner.solvers.contract import Run

OVER_RELAXATION = 1.7
"""Over-relaxation factor of each step."""
SPARE_VECTORS = 12
"""Eigenvectors that are tracked from step to step, beyond those in use."""
LOW_RANK_PENALTY_FACTOR = 1.5
"""Factor on the penalty if eigenvectors are tracked, since shorter steps change them less."""
MAX_STORED_MULTIPLIER = 2**15
"""The certificate stores the multipliers as integers up to this size, with a common scale."""


def has_low_rank(level: Level) -> bool:
    """Return whether there are few, large parts, so that tracking Y's eigenvectors saves time."""
    return level.size >= 32 and level.size >= 4 * level.parts


class SdpRelaxation:
    """The state of ADMM for one window of m layers.

    Parameters
    ----------
    counts
        [m - 1, n, n] tokens from each expert to each expert of the next layer.
    level
        The number of `parts`, and the `size` of a part in experts per layer.
    """

    def __init__(self, counts: FloatArray, level: Level) -> None:
        self.counts = counts
        self.level = level
        self.iterate: FloatArray | None = None
        """[m n, m n] the last iterate before its projection onto the entry constraints."""
        self.tracked_vectors: FloatArray | None = None
        """[m n, k] the leading eigenvectors of the last step, if they are tracked."""

    def advance(self, iterations: int, run: Run) -> Window:
        """Run some more iterations, and return the multipliers as the window's certificate."""
        weights = chain_matrix(self.counts)  # C, a symmetric matrix.
        order = len(weights)  # m n.
        parts = self.level.parts

        # ADMM's penalty parameter is |C| / |Y|, where a partition has |Y| = m n / sqrt(P).
        penalty = float(np.linalg.norm(weights)) * parts**0.5 / order
        if penalty == 0:  # There are no tokens, and any positive penalty will do.
            penalty = 1.0
        if has_low_rank(self.level):
            penalty *= LOW_RANK_PENALTY_FACTOR
        gradient: FloatArray = (weights / penalty).astype("float32")

        # `primal` is Y, and `dual` holds the multipliers divided by the penalty.
        if self.iterate is None:
            primal = np.full_like(gradient, 1 / parts)
            dual = np.zeros_like(gradient)
        else:
            primal = _project_entries(self.iterate)
            dual = primal - self.iterate

        # A step projects onto the spectral set, extrapolates from Y beyond that point, and projects
        # onto the entry constraints. The correction made by this last projection is the new `dual`.
        for _ in range(iterations):
            if run.stopping():
                break
            spectral = self._project_spectrum(primal + dual + gradient)
            self.iterate = OVER_RELAXATION * spectral - (OVER_RELAXATION - 1) * primal - dual
            primal = _project_entries(self.iterate)
            dual = primal - self.iterate

        # With two parts, Y - J / 2 is semidefinite with the diagonal 1/2, so no entry is below
        # -1/2. Then Y >= 0 is redundant, and only the multipliers of the diagonal are stored.
        stored = dual.diagonal() if parts == 2 else dual[np.triu_indices(order)]
        # Round to integer multiples of `unit`, which is 1 if all multipliers are zero.
        unit = float(np.abs(stored).max()) / MAX_STORED_MULTIPLIER or 1.0
        multipliers = np.rint(stored / unit).astype(np.int64)
        return Window(layers=len(self.counts) + 1, multipliers=multipliers, scale=unit * penalty)

    def _project_spectrum(self, matrix: FloatArray) -> FloatArray:
        """Project a matrix onto the spectral set, by projecting its eigenvalues."""
        # Unlike NumPy's, these routines compute in single precision.
        from scipy.linalg import eigh, qr

        # `deflated` makes the layers' indicator vectors the eigenvectors with the lowest values.
        # The projection below sets those values to zero, so the result is orthogonal to them.
        matrix = deflated(matrix, self.counts.shape[1])
        if self.tracked_vectors is None:
            values, vectors = eigh(matrix, driver="evd", check_finite=False)
        else:
            # Rayleigh-Ritz on one block Krylov step from the previous eigenvectors.
            krylov = np.hstack([self.tracked_vectors, matrix @ self.tracked_vectors])
            basis, _ = qr(krylov, mode="economic", check_finite=False)
            values, vectors = eigh(basis.T @ matrix @ basis, driver="evd", check_finite=False)
            vectors = basis @ vectors

        order = len(matrix)
        parts = self.level.parts
        # The eigenvalues must lie from 0 to m n / P, and sum to P - 1 times that limit.
        values = _project_capped_simplex(values, order / parts, parts - 1).astype("float32")
        is_used = values > 0

        # Tracking pays only while it needs at most a quarter of all eigenvectors.
        tracked_count = int(is_used.sum()) + SPARE_VECTORS
        self.tracked_vectors = None
        if has_low_rank(self.level) and 4 * tracked_count <= order:
            self.tracked_vectors = vectors[:, -tracked_count:].copy()

        # Rebuild Y - J / P from its eigenpairs, and add J / P.
        used_vectors = vectors[:, is_used]
        return np.asarray((used_vectors * values[is_used]) @ used_vectors.T + 1 / parts)


def _project_entries(matrix: FloatArray) -> FloatArray:
    """Return the projection onto Y >= 0 and diag Y = 1."""
    projected: FloatArray = np.maximum(matrix, 0)
    np.fill_diagonal(projected, 1)
    return projected


def _project_capped_simplex(values: FloatArray, cap: float, count: int) -> FloatArray:
    """Return the nearest vector with entries from 0 to `cap` that sum to `count` x `cap`."""
    # The result is clip(values - shift, 0, cap). Its sum is piecewise linear in the shift, so
    # interpolating between the breakpoints finds the shift exactly.
    breakpoints = np.sort(np.append(values, values - cap))[::-1]
    sums = np.clip(values - breakpoints[:, None], 0, cap).sum(axis=1)
    shift = float(np.interp(count * cap, sums, breakpoints))
    return np.asarray(np.clip(values - shift, 0, cap))
