"""D-optimal edge rates by the multiplicative algorithm, with SQUAREM acceleration.

This baseline minimises the largest ratio of an edge's effective resistance R_e to its cost c_e. On
n nodes and at a total cost of 1, that ratio is at least n - 1 (Foster's theorem). The rates p that
maximise the log-determinant of the Laplacian attain this bound (Kiefer and Wolfowitz 1960).

The update p_e <- p_e R_e / (c_e (n - 1)) keeps the total cost and raises the determinant
(Titterington 1976). Each round makes two updates and extrapolates them (Varadhan and Roland 2008).
"""

from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.resistances.per_edge import resistances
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
"""Relative excess of the largest ratio over n - 1 at which the iteration stops."""
MAX_WORK = 1e11
"""Limit on nodes cubed times rounds."""
MIN_ROUNDS, MAX_ROUNDS = 12, 1_000
"""Range of the number of rounds, whatever `MAX_WORK` allows."""
MAX_EXTRAPOLATION = 50.0
"""Limit on the step length of SQUAREM, at which 1 means no extrapolation."""
MIN_RELATIVE_RATE = 1e-9
"""Lower limit relative to the largest rate; a multiplicative update cannot leave zero."""


def refuses(instance: GossipRates) -> str | None:
    """Return why the design does not apply to an instance, or `None`."""
    view = instance.view
    if view.objective in SYNCHRONOUS:  # These objectives choose mixing weights, not rates.
        return "weights of synchronous averaging have no resistances"
    if view.is_matching:
        return "rounds of matchings have no D-optimal rates"
    # Also unsupported are limits on how often a worker calls its peers (clocks), and graphs whose
    # Laplacian is too costly to factorise.
    return refuses_clocks(view) or refuses_fill_in(view)


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the D-optimal rates, scaled to the budgets."""
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible

    view = instance.view
    deadline = run.part(recheck=verification_seconds(view))  # Leaves time to verify the plan.
    proportions = np.zeros(view.edges)
    with blas_threads(run.budget.workers):
        proportions[view.usable] = design(view, deadline.is_late)

    plan = RatesPlan(rate=scale_to_limits(view, proportions), dropped=forbidden(view))

    # The design itself gives no bound on the instance's objective. That comes from the dual of
    # maximising the algebraic connectivity, or else from an embedding by graph distances.
    proof = mixing_certificate(instance, run) or distance_certificate(view)
    return Answer(plan=plan, certificate=proof, stopped_by=deadline.ended_by)


def design(view: NetworkView, stop: Callable[[], bool] = lambda: False) -> FloatArray:
    """Return the D-optimal rates of the usable edges for a total cost of 1.

    `stop` is polled after each round.
    """
    ends, cost = view.ends[view.usable], view.positive_cost[view.usable]
    rounds = int(min(max(MIN_ROUNDS, MAX_WORK / view.nodes**3), MAX_ROUNDS))

    def update(rate: FloatArray) -> tuple[FloatArray, float]:
        """Return the updated rates, and the largest R_e / (c_e (n - 1)) before the update."""
        edge_ratio = resistances(view.nodes, ends, rate) / (cost * (view.nodes - 1))
        updated = np.maximum(rate * edge_ratio, MIN_RELATIVE_RATE * float(rate.max()))
        return updated / float(cost @ updated), float(edge_ratio.max())

    rate: FloatArray = 1 / (cost * len(cost))  # The start spends equally on all edges.
    best = rate
    best_ratio = np.inf
    for _ in range(rounds):
        once, ratio = update(rate)
        if ratio < best_ratio:
            best = rate
            best_ratio = ratio
        if best_ratio <= 1 + ACCURACY or stop():
            break

        twice, _ = update(once)
        rate = _squarem_step(rate, once, twice)
        rate = np.maximum(rate, MIN_RELATIVE_RATE * float(rate.max()))
        rate /= float(cost @ rate)
    return best


def _squarem_step(start: FloatArray, once: FloatArray, twice: FloatArray) -> FloatArray:
    """Extrapolate from rates that were updated once and twice, in their logarithms.

    With r the first difference of the three logarithms and v their second difference, the step
    length is a = |r| / |v|, within limits. The result is exp(log(start) + 2 a r + a^2 v), which is
    `twice` for a = 1.
    """
    log_start, log_once, log_twice = np.log(start), np.log(once), np.log(twice)
    step = log_once - log_start
    curvature = log_twice - 2 * log_once + log_start
    curvature_norm = float(np.linalg.norm(curvature))
    if curvature_norm == 0:
        return twice

    length = min(max(float(np.linalg.norm(step)) / curvature_norm, 1.0), MAX_EXTRAPOLATION)
    updated: FloatArray = np.exp(log_start + 2 * length * step + length * length * curvature)
    return updated
