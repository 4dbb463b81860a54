"""Convergence metrics beyond the spectral gap: exact decay rates and effective neighbours.

The decay rates are those of the mean squared error under plain and accelerated gossip. A network
has k effective neighbours if gossip reduces the noise of a worker as much as exact averaging among
k workers would. All three metrics are informative only, and need dense linear algebra, so large
graphs go without them.

The m edges have the nodes `ends` (m, 2) and the rates `rate` (m,).
"""

import math
from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Metric
from planner.models.gossip_rates.evaluation.decay import (
    A2cid2Constants,
    accelerated_decay,
    plain_decay,
)
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian
from planner.models.gossip_rates.view import NetworkView

MAX_PLAIN_NODES, MAX_ACCELERATED_NODES, MAX_NEIGHBOURS_NODES = 50, 16, 200
"""Sizes up to which each metric takes well below a second."""

NOISE_DECAY = 0.9
"""Default share of a worker's noise that remains from one step to the next."""


def convergence_metrics(
    view: NetworkView, rate: FloatArray, connectivity: float, resistance: float | None
) -> dict[str, Metric]:
    """Return `mean_square_rate`, `accelerated_rate` and `effective_neighbours`.

    `connectivity` is lambda_2 and `resistance` the largest effective resistance of an edge. A
    metric is `None` if the graph is too large or disconnected, or if its computation fails.
    """
    metrics: dict[str, Metric] = dict.fromkeys(
        ("mean_square_rate", "accelerated_rate", "effective_neighbours")
    )

    used = np.flatnonzero(rate > 0)
    ends, used_rate = view.ends[used], rate[used]
    if not len(used) or view.nodes > MAX_NEIGHBOURS_NODES or connectivity <= 0:
        return metrics

    nodes = view.nodes
    metrics["effective_neighbours"] = _optional_metric(
        lambda: effective_neighbours(mixing_matrix(nodes, ends, used_rate))
    )
    if nodes <= MAX_PLAIN_NODES:
        metrics["mean_square_rate"] = _optional_metric(
            lambda: plain_decay(nodes, ends, used_rate).rate
        )
    if nodes <= MAX_ACCELERATED_NODES and resistance is not None:
        # These two constants set the momentum of the accelerated algorithm, A2CiD2.
        constants = A2cid2Constants(chi1=1 / connectivity, chi2=resistance / 2)
        metrics["accelerated_rate"] = _optional_metric(
            lambda: accelerated_decay(nodes, ends, used_rate, constants).rate
        )
    return metrics


def _optional_metric(compute: Callable[[], float]) -> float | None:
    """Return a metric, or `None` on numerical failure, which must not invalidate the plan."""
    try:
        value = compute()
    except (ArithmeticError, ValueError, MemoryError):
        # `LinAlgError` is a `ValueError`.
        return None
    return value if 0 < value < math.inf else None


def mixing_step(nodes: int, ends: IntArray, rate: FloatArray) -> float:
    """Return the largest h for which no row of W = I - h L has a negative diagonal."""
    # The diagonal of L: the sum of the rates of the edges at each node.
    load = np.bincount(ends.ravel(), np.repeat(rate, 2), nodes)
    return 1 / float(load.max())


def mixing_matrix(
    nodes: int, ends: IntArray, rate: FloatArray, step: float | None = None
) -> FloatArray:
    """Return W = I - h L, symmetric with rows that sum to 1, shape (n, n).

    `step` is h, in units of time. It defaults to half of `mixing_step`, so that every worker keeps
    at least half of its own state.
    """
    h = mixing_step(nodes, ends, rate) / 2 if step is None else step
    return np.eye(nodes) - h * dense_laplacian(nodes, ends, rate)


def effective_neighbours(matrix: FloatArray, decay: float = NOISE_DECAY) -> float:
    """Return the factor by which averaging with the mixing `matrix` W reduces the noise variance.

    Let a share g = `decay` of the noise remain after each step, and let W have the eigenvalues w_i.
    The result is V_alone / V_gossip (Vogels, Hendrikx, Jaggi 2023, arXiv 2301.02151), where

        V_alone = 1 / (1 - g),    V_gossip = (1 / n) sum_i w_i^2 / (1 - g w_i^2).

    It is 1 without communication, and n for exact averaging.
    """
    square = np.linalg.eigvalsh(matrix) ** 2
    return float(1 / ((1 - decay) * np.mean(square / (1 - decay * square))))
