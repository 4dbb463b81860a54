"""The spectrum of a mixing matrix W = I - L(w), and the Metropolis weights of a network."""

import math
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian, laplacian

DENSE_NODES = 3_000
"""Above this size, the extreme eigenvalues of non-negative weights come from Lanczos iteration."""
LANCZOS_TOLERANCE = 1e-4
"""Relative residual of the largest eigenvalue, which lies in a cluster on paths and grids."""


@dataclass(frozen=True, slots=True)
class Spectrum:
    """The extreme eigenvalues of a mixing matrix W."""

    smallest: float
    """The smallest eigenvalue."""
    radius: float
    """The convergence factor per round: the spectral radius of W - 11^T / n."""

    @property
    def rounds(self) -> int | None:
        """Rounds until any squared error has fallen to a millionth; `None` if it never does."""
        if self.radius >= 1:
            return None
        return math.ceil(math.log(1e-6) / math.log(self.radius**2)) if self.radius else 1


def spectrum(nodes: int, ends: IntArray, weight: FloatArray) -> Spectrum:
    """Return the spectrum of I - L(weight); a radius within rounding error of zero is zero."""
    from scipy.linalg import eigvalsh
    from scipy.sparse.linalg import eigsh

    if nodes <= DENSE_NODES or weight.min() < 0:
        values = eigvalsh(dense_laplacian(nodes, ends, weight))
        # Leave out the zero of the constant vector; negative weights can put others below it.
        values = np.delete(values, np.abs(values).argmin())
        lowest, highest = values[0], values[-1]
    else:
        start = np.random.default_rng(0).standard_normal(nodes)
        lowest = fiedler(nodes, ends, weight)[0]
        matrix = laplacian(nodes, ends, weight)
        highest = eigsh(matrix, k=1, which="LA", v0=start, tol=LANCZOS_TOLERANCE)[0][0]
    radius = float(max(1 - lowest, highest - 1))
    return Spectrum(float(1 - highest), radius if radius > 4 * nodes * math.ulp(1.0) else 0.0)


def metropolis(nodes: int, ends: IntArray) -> FloatArray:
    """Return the weights 1 / (1 + max(d_i, d_j)) that training libraries use, shape (m,)."""
    degree = np.bincount(ends.ravel(), minlength=nodes)
    weight: FloatArray = 1 / (1 + degree[ends].max(axis=1))
    return weight


def metropolis_spectrum(nodes: int, ends: IntArray) -> Spectrum:
    """Return the spectrum of the Metropolis matrix on some edges."""
    return spectrum(nodes, ends, metropolis(nodes, ends))
