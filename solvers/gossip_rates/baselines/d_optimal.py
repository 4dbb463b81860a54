"""D-optimal edge rates by the multiplicative algorithm, with SQUAREM acceleration.

At a total cost of 1, the largest ratio of effective resistance R_e to cost c_e is at least n - 1
(Foster's theorem). The rates p that maximise log det L attain this (Kiefer and Wolfowitz 1960). The
update p_e <- p_e R_e / (c_e (n - 1)) keeps the cost and raises the determinant (Titterington 1976).
Pairs of updates are extrapolated (Varadhan and Roland 2008).
"""

from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.resistances import resistances
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.threads import blas_threads
from planner.solvers.gossip_rates.baselines.mixing_bound import mixing_certificate
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.initial_plan import distance_certificate
from planner.solvers.gossip_rates.common.limits import forbidden, scale_to_limits
from planner.solvers.gossip_rates.common.refusals import refuses_clocks, refuses_fill_in
from planner.solvers.gossip_rates.common.time_estimates import verification_seconds

ACCURACY = 1e-6
"""Relative excess of the largest resistance at which the design counts as found."""
MIN_ROUNDS, MAX_ROUNDS = 12, 1_000
MAX_WORK = 1e11
"""Nodes cubed times rounds, at most."""
MAX_EXTRAPOLATION = 50.0
MIN_RELATIVE_RATE = 1e-9
"""Lower limit relative to the largest rate; a multiplicative update cannot leave zero."""


def refuses(instance: GossipRates) -> str | None:
    """Return why the design does not apply to an instance, or `None`."""
    view = instance.view
    if view.objective in SYNCHRONOUS:
        return "weights of synchronous averaging have no resistances"
    if view.is_matching:
        return "rounds of matchings have no D-optimal rates"
    return refuses_clocks(view) or refuses_fill_in(view)


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the D-optimal rates, scaled to the budgets."""
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    view = instance.view
    shape, deadline = np.zeros(view.edges), run.part(recheck=verification_seconds(view))
    with blas_threads(run.budget.workers):
        shape[view.usable] = design(view, deadline.is_late)
    plan = RatesPlan(rate=scale_to_limits(view, shape), dropped=forbidden(view))
    proof = mixing_certificate(instance, run) or distance_certificate(view)
    return Answer(plan=plan, certificate=proof, stopped_by=deadline.ended_by)


def design(view: NetworkView, stop: Callable[[], bool] = lambda: False) -> FloatArray:
    """Return the D-optimal rates of the usable edges for a total cost of 1.

    `stop` is polled after each round.
    """
    ends, cost = view.ends[view.usable], view.cost[view.usable]
    rounds = int(min(max(MIN_ROUNDS, MAX_WORK / view.nodes**3), MAX_ROUNDS))

    def update(rate: FloatArray) -> tuple[FloatArray, float]:
        share = resistances(view.nodes, ends, rate) / (cost * (view.nodes - 1))
        updated = np.maximum(rate * share, MIN_RELATIVE_RATE * float(rate.max()))
        return updated / float(cost @ updated), float(share.max())

    rate: FloatArray = 1 / (cost * len(cost))
    best, best_excess = rate, np.inf
    for _ in range(rounds):
        first, excess = update(rate)
        if excess < best_excess:
            best, best_excess = rate, excess
        if best_excess <= 1 + ACCURACY or stop():
            break
        second, _ = update(first)
        rate = _squarem_step(rate, first, second)
        rate = np.maximum(rate, MIN_RELATIVE_RATE * float(rate.max()))
        rate /= float(cost @ rate)
    return best


def _squarem_step(start: FloatArray, first: FloatArray, second: FloatArray) -> FloatArray:
    """Return the squared extrapolation of two updates, in the logarithms of the rates."""
    origin, one, two = np.log(start), np.log(first), np.log(second)
    step, curvature = one - origin, two - 2 * one + origin
    curvature_norm = float(np.linalg.norm(curvature))
    if curvature_norm == 0:
        return second
    length = min(max(float(np.linalg.norm(step)) / curvature_norm, 1.0), MAX_EXTRAPOLATION)
    updated: FloatArray = np.exp(origin + 2 * length * step + length * length * curvature)
    return updated
