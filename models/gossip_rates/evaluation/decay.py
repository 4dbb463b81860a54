"""How fast the mean squared distance to consensus falls: guaranteed, and exactly.

Between two events the covariance C of the states does not change; when edge e fires, which happens
at rate lambda_e, C becomes J_e C J_e^T. Hence dC/dt = sum_e lambda_e (J_e C J_e^T - C) plus drift,
a linear map of C whose leading eigenvalue is minus the rate. Everything is dense: on the small
networks whose covariance can be held, making a sparse matrix takes longer than a dense product.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler
from planner.models.gossip_rates.laplacian.matrices import components, dense_laplacian
from planner.models.gossip_rates.laplacian.resistances import resistances

MOST_NODES = 200
"""Above so many nodes the covariance is too large for a metric."""
DENSE = 400
"""Entries of a covariance up to which all eigenvalues of the map take well below a second."""
RESTARTS, FEW_RESTARTS = 1_000, 30
"""Of the iteration, and where all eigenvalues can be computed instead."""


@dataclass(frozen=True, slots=True)
class Constants:
    """The constants of A2CiD2 (Nabli, Belilovsky, Oyallon 2023, arXiv 2306.08289)."""

    chi1: float
    """1 / lambda_2, in units of time."""
    chi2: float
    """Half the largest effective resistance of an edge, in units of time."""

    @property
    def eta(self) -> float:
        """Rate of the drift between the two states, 1 / (2 sqrt(chi1 chi2))."""
        return 1 / (2 * math.sqrt(self.chi1 * self.chi2))

    @property
    def alpha(self) -> float:
        """What the state gives up of a difference at an average."""
        return 0.5

    @property
    def alpha_tilde(self) -> float:
        """What the second state gives up, sqrt(chi1 / chi2) / 2."""
        return math.sqrt(self.chi1 / self.chi2) / 2

    @property
    def guaranteed_rate(self) -> float:
        """Rate at which the energy falls at least, 1 / (2 sqrt(chi1 chi2))."""
        return self.eta


def constants(nodes: int, ends: IntArray, rate: FloatArray) -> Constants:
    """Return the constants for rates, shape (m,), that connect the network.

    Raises `ValueError` for a network in pieces.
    """
    mixing, _ = fiedler(nodes, ends, rate)
    resistance = float(resistances(nodes, ends, rate).max())
    return Constants(1 / mixing, resistance / 2)


@dataclass(frozen=True, slots=True)
class Decay:
    """How fast the mean squared distance falls in the end, and from which states."""

    rate: float
    """E|x - mean|^2 falls as exp(-rate t), per unit of time."""
    covariance: FloatArray
    """Positive semidefinite, shape (n, n) or (2n, 2n): started with it, the mean squared distance
    falls at exactly `rate` from the beginning."""


def plain_decay(nodes: int, ends: IntArray, rate: FloatArray) -> Decay:
    """Return the decay of plain gossip, where both ends of a firing edge take their mean.

    With q_e = b_e^T C b_e the map is -(L C + C L) / 2 + L(rate q) / 4; it is self-adjoint. Raises
    `ValueError` for rates that leave the network in pieces, and `ArithmeticError` where the
    eigenvalue is not found.
    """
    _connected(nodes, ends, rate)
    matrix, scale = dense_laplacian(nodes, ends, rate), float(rate.sum())
    recoil, centring = _recoil(nodes, ends, rate), np.eye(nodes) - 1 / nodes

    def apply(flat: FloatArray) -> FloatArray:
        whole = flat.reshape(nodes, nodes)
        inner = centring @ whole @ centring
        moved = recoil(inner) / 4 - (matrix @ inner + inner @ matrix) / 2
        # What concerns the mean of all states is moved to the far end of the spectrum.
        found: FloatArray = (centring @ moved @ centring - 4 * scale * (whole - inner)).ravel()
        return found

    value, vector = _leading(apply, centring.ravel(), 1e-13, symmetric=True)
    return Decay(-value, _positive(vector.reshape(nodes, nodes)))


def accelerated_decay(nodes: int, ends: IntArray, rate: FloatArray, constants: Constants) -> Decay:
    """Return the decay of accelerated gossip on pairs of states (x, xt), stacked.

    Between events dx = eta (xt - x) dt and dxt = eta (x - xt) dt; at an event x loses
    alpha b_e b_e^T x and xt loses alpha_tilde b_e b_e^T x (A2CiD2, arXiv 2306.08289, without
    gradients). Raises as `plain_decay` does.
    """
    _connected(nodes, ends, rate)
    matrix, scale = dense_laplacian(nodes, ends, rate), float(rate.sum())
    recoil, centring = _recoil(nodes, ends, rate), np.eye(nodes) - 1 / nodes
    loss = np.array([constants.alpha, constants.alpha_tilde])
    # The expected states follow d(x, xt) = drift (x, xt) dt.
    drift = constants.eta * np.kron([[-1, 1], [1, -1]], np.eye(nodes))
    drift -= np.kron(np.outer(loss, [1, 0]), matrix)
    both, shares = np.kron(np.eye(2), centring), np.outer(loss, loss).reshape(2, 1, 2, 1)

    def apply(flat: FloatArray) -> FloatArray:
        whole = flat.reshape(both.shape)
        inner = both @ whole @ both
        moved = drift @ inner + inner @ drift.T - 4 * scale * (whole - inner)
        jumps = shares * recoil(inner[:nodes, :nodes])[:, None]
        found: FloatArray = moved.ravel() + jumps.ravel()
        return found

    start = np.tile(centring, (2, 2)).ravel()
    value, vector = _leading(apply, start, 1e-11, symmetric=False)
    return Decay(-value, _positive(vector.reshape(2 * nodes, 2 * nodes)))


def _leading(
    apply: Callable[[FloatArray], FloatArray],
    start: FloatArray,
    tolerance: float,
    *,
    symmetric: bool,
) -> tuple[float, FloatArray]:
    """Return the rightmost eigenvalue of a map of covariances, and its vector.

    The map keeps covariances covariances, so that it is real. Where rates lie so far apart that
    the iteration does not come to an end, all eigenvalues of a small map are computed.
    """
    from scipy.linalg import eig, eigh
    from scipy.sparse.linalg import ArpackError, LinearOperator, eigs, eigsh

    size = len(start)
    operator = LinearOperator((size, size), matvec=apply, dtype=np.float64)
    iteration, which = (eigsh, "LA") if symmetric else (eigs, "LR")
    try:
        value, vector = iteration(
            operator,
            k=1,
            which=which,
            v0=start,
            tol=tolerance,
            ncv=min(20 if symmetric else 40, size),
            maxiter=RESTARTS if size > DENSE else FEW_RESTARTS,
        )
    except ArpackError as error:
        if size > DENSE:
            raise ArithmeticError("the leading eigenvalue is too close to others") from error
        table = np.array([apply(unit) for unit in np.eye(size)]).T
        value, vector = eigh((table + table.T) / 2) if symmetric else eig(table)
    first = int(value.real.argmax())
    return float(value[first].real), vector[:, first].real


def _recoil(nodes: int, ends: IntArray, rate: FloatArray) -> Callable[[FloatArray], FloatArray]:
    """Return the map from C to the sum of rate_e (b_e^T C b_e) b_e b_e^T, both of shape (n, n)."""
    i, j = ends.T
    place = np.array([i, j, i, j]) * nodes + np.array([i, j, j, i])
    sign = np.array([1.0, 1.0, -1.0, -1.0])
    weight = np.outer(sign, rate)

    def apply(inner: FloatArray) -> FloatArray:
        terms = weight * (sign @ inner.take(place))
        sums = np.bincount(place.ravel(), terms.ravel(), nodes * nodes)
        return np.asarray(sums, dtype=np.float64).reshape(nodes, nodes)

    return apply


def _positive(matrix: FloatArray) -> FloatArray:
    matrix = (matrix + matrix.T) / 2
    return matrix / float(np.trace(matrix))


def _connected(nodes: int, ends: IntArray, rate: FloatArray) -> Any:
    if components(nodes, ends[rate > 0]).max() > 0:
        raise ValueError("the network is disconnected")
