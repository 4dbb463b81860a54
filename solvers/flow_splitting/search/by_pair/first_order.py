"""Iterative scaling (damped Bregman projections) for the min-max-load flow LP on two tiers.

Among the routings within a time T, it seeks the one closest in relative entropy to splitting by
link rates (Bregman 1967). Each link has a multiplicative weight, which falls while the link needs
longer than T and otherwise recovers towards 1. If T is infeasible, the negated log-weights diverge
in the direction of link lengths that prove this, and T is raised to their bound.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.two_tier.load_problem import LoadProblem
from planner.solvers.flow_splitting.search.by_pair.items import SpineAmounts
from planner.solvers.flow_splitting.search.by_pair.load_lp import LoadSolution, highest_load

DAMPING = 0.7
"""Share of a link's excess that one round takes off; both ends of a path act at once."""
BOUND_INTERVAL = 10
"""Rounds between two evaluations of the bound."""
_MIN_RELATIVE_LOAD = 1e-6
"""Lower limit on relative loads, which keeps their logarithms finite."""


def share_by_rate(problem: LoadProblem) -> FloatArray:
    """Return share[pair, spine] in proportion to the scarcer of the two links of each path."""
    up, down = (
        rate / np.maximum(rate.sum(axis=1, keepdims=True), np.finfo(float).tiny)
        for rate in (problem.up, problem.down)
    )
    width = np.minimum(up[problem.source], down[problem.target])
    return np.asarray(width / width.sum(axis=1, keepdims=True))


def solve_by_scaling(
    problem: LoadProblem, run: Run, *, lower_bound: float, tolerance: float, rounds: int
) -> LoadSolution:
    """Return an approximate optimum of the LP, with link lengths that bound the true one.

    Parameters
    ----------
    lower_bound
        A time that is proven to be needed, or below which nothing is gained.
    tolerance
        Relative gap to the proven time at which to stop.
    rounds
        Most rounds; each costs a few operations per pair and spine.

    The duals of the result are lengths that prove its bound, or zero where the degree bound or
    `lower_bound` is better.
    """
    state = _IterativeScaling(problem, lower_bound)
    for count in range(rounds + 1):
        link_times = state.route()
        if count % BOUND_INTERVAL == BOUND_INTERVAL - 1:
            state.raise_time()
        is_close = state.best_value <= state.time * (1 + tolerance)
        if is_close or run.stopping() is not None:
            break
        state.update_weights(link_times)
    pair, spine = np.nonzero(state.best)
    amounts = SpineAmounts(
        problem.source[pair], problem.target[pair], spine, state.best[pair, spine]
    )
    up_length, down_length = state.lengths
    return LoadSolution(highest_load(problem, amounts), amounts, up_length, down_length)


class _IterativeScaling:
    """The link weights, the target time, and the best amounts so far."""

    def __init__(self, problem: LoadProblem, lower_bound: float) -> None:
        from scipy.sparse import csr_matrix

        leaves, pairs = len(problem.up), len(problem.amount)
        self._problem = problem
        self._base = share_by_rate(problem) * problem.amount[:, None]
        self._ends = [
            csr_matrix((np.ones(pairs), (end, np.arange(pairs))), shape=(leaves, pairs))
            for end in (problem.source, problem.target)
        ]
        self.time = max(lower_bound, problem.degree())
        """The target, which is a proven lower bound."""
        self._log_weights = np.zeros(problem.up.shape), np.zeros(problem.up.shape)
        """Logarithm of the weight of each uplink and downlink; never positive."""
        self.lengths = np.zeros(problem.up.shape), np.zeros(problem.up.shape)
        """The link lengths that prove `time`."""
        self.best, self.best_value = self._base, np.inf

    def route(self) -> list[FloatArray]:
        """Split every pair by the weights; return the times of the uplinks and downlinks."""
        problem, (up, down) = self._problem, self._log_weights
        amount = self._base * np.exp(up)[problem.source] * np.exp(down)[problem.target]
        amount *= (problem.amount / amount.sum(axis=1))[:, None]
        link_times = [
            _link_times(end @ amount, rate)
            for end, rate in zip(self._ends, (problem.up, problem.down), strict=True)
        ]
        value = float(max(side.max() for side in link_times))
        if value < self.best_value:
            self.best, self.best_value = amount, value
        return link_times

    def raise_time(self) -> None:
        """Raise the target to the bound that the weights prove."""
        bound, lengths = bound_from_weights(self._problem, *self._log_weights)
        if bound > self.time:
            self.time, self.lengths = bound, lengths

    def update_weights(self, link_times: list[FloatArray]) -> None:
        """Lower the weights of overloaded links, and raise the others."""
        for log_weight, side in zip(self._log_weights, link_times, strict=True):
            log_weight -= DAMPING * np.log(np.maximum(side / self.time, _MIN_RELATIVE_LOAD))
            np.minimum(log_weight, 0.0, out=log_weight)


def bound_from_weights(
    problem: LoadProblem, up: FloatArray, down: FloatArray
) -> tuple[float, tuple[FloatArray, FloatArray]]:
    """Return the metric bound that log-weights give, and its lengths [leaf, spine]."""
    up_length, down_length = (
        np.divide(-log_weight, rate, out=np.zeros_like(log_weight), where=rate > 0)
        for log_weight, rate in ((up, problem.up), (down, problem.down))
    )
    # Shortest paths must avoid the links that are down.
    usable_up = np.where(problem.up > 0, up_length, np.inf)
    usable_down = np.where(problem.down > 0, down_length, np.inf)
    distance = (usable_up[problem.source] + usable_down[problem.target]).min(axis=1)
    volume = float(-(up.sum() + down.sum()))
    bound = float(problem.amount @ distance) / volume if volume > 0 else 0.0
    return bound, (up_length, down_length)


def _link_times(load: FloatArray, rate: FloatArray) -> FloatArray:
    """Return load over rate, 0 where there is no link (and so no load)."""
    return np.divide(load, rate, out=np.zeros_like(load), where=rate > 0)
