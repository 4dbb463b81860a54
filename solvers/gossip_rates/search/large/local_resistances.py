"""Local estimates of effective resistances, which need no factorisation of the Laplacian.

The rates of the m edges act as conductances between the n nodes, and R_e is the effective
resistance of edge e. Given weights theta, an edge's sensitivity is the fall of sum_e theta_e R_e
per unit of its rate. The estimates guide the first steps of a search, and prove no bound.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.view import NetworkView

FOSTER_ITERATIONS = 8
"""Iterations that calibrate estimated resistances to Foster's theorem."""


def local_estimates(
    view: NetworkView, rate: FloatArray, theta: FloatArray
) -> tuple[FloatArray, FloatArray]:
    """Estimate the sensitivities of sum_e theta_e R_e, and the R_e, from adjacent edges alone.

    Each edge is modelled in parallel with a bypass: the other edges at its first end, in series
    with the other edges at its second end. If these have the total rates 2 and 6, the bypass
    conducts 1 / (1/2 + 1/6) = 1.5, before a calibration that is common to all edges.
    """
    rate_at_node = np.bincount(view.ends.ravel(), np.repeat(rate, 2))
    other_rate = rate_at_node[view.ends] - rate[:, None]  # At each end of each edge, (m, 2).
    other_rate = np.maximum(other_rate, 1e-9 * rate[:, None])
    bypass = 1 / (1 / other_rate).sum(axis=1)

    calibration = _foster_calibration(rate, bypass, view.nodes)
    resistance = 1 / (rate + calibration * bypass)

    # How much an edge's term theta_e R_e falls per unit of its rate, its bypass and `other_rate`.
    fall_per_rate = theta * resistance**2
    fall_per_bypass = calibration * fall_per_rate
    bypass_per_other_rate = (bypass[:, None] / other_rate) ** 2
    fall_per_other_rate = fall_per_bypass[:, None] * bypass_per_other_rate  # (m, 2)

    # An edge's rate is part of `other_rate` for all edges at its two nodes, except for itself.
    fall_at_node = np.bincount(view.ends.ravel(), fall_per_other_rate.ravel())
    fall_of_neighbours = (fall_at_node[view.ends] - fall_per_other_rate).sum(axis=1)
    return fall_per_rate + fall_of_neighbours, resistance


def _foster_calibration(rate: FloatArray, bypass: FloatArray, nodes: int) -> float:
    """Return the factor on all bypasses for Foster's theorem, sum_e rate_e R_e = n - 1, to hold."""
    # A larger factor lowers the sum, so the factor is raised while the sum is too high.
    factor = 1.0
    for _ in range(FOSTER_ITERATIONS):
        foster_sum = float(rate @ (1 / (rate + factor * bypass)))
        factor *= (foster_sum / (nodes - 1)) ** 2
    return factor
