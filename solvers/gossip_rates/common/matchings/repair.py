"""Feasibility repair of matching schedules, by mixing them with a schedule of the minimum rates.

A schedule gives each matching a share of the rounds. Scaling it down meets the budgets but can
violate minimum rates; a convex combination of two schedules that satisfy them cannot.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.evaluation.constraints import node_loads
from planner.models.gossip_rates.evaluation.objectives import matching_rates
from planner.models.gossip_rates.evaluation.violations import (
    connectivity_violations,
    limit_violations,
)
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.common.matchings.decomposition import blended
from planner.solvers.gossip_rates.common.matchings.edge_colouring import equal_rounds
from planner.solvers.gossip_rates.common.matchings.peeling import peel_coarsely

ROUNDING = 1e-10
"""Excess over a limit that is left alone."""
QUICK_LEVELS = 16
"""Resolution of a quick decomposition; fewer levels give much longer schedules."""


def quick_rounds(view: NetworkView, rate: FloatArray, run: Run) -> MatchingPlan:
    """Return greedy rounds for rates, (m,); their total share may exceed 1."""
    return peel_coarsely(view, rate * view.duration, QUICK_LEVELS, run).plan()


def first_rounds(view: NetworkView, minimum: MatchingPlan) -> MatchingPlan | None:
    """Return the schedule of the `minimum` rates, with uniform rounds in the remaining time.

    `None` if the minimum rates leave no time, or none for an edge that the network needs.
    """
    spare = replace(view, max_rate=view.max_rate - view.min_rate)
    return topped_up(view, minimum, equal_rounds(spare) if spare.usable.any() else minimum)


def topped_up(view: NetworkView, plan: MatchingPlan, other: MatchingPlan) -> MatchingPlan | None:
    """Return all of a plan and as much of the other as fits; `None` if that is not feasible."""
    taken, added = utilisations(view, plan), utilisations(view, other)
    fraction = max(0.0, float(((1 - taken) / np.maximum(added, ROUNDING))[added > 0].min()))
    share = np.append(plan.share, fraction * other.share)
    combined = blended(plan, other, 0.0).model_copy(update={"share": share})
    return combined if is_feasible(view, combined) else None


def is_feasible(view: NetworkView, plan: MatchingPlan) -> bool:
    """Return whether rounds keep all limits and minimum rates, and connect the network."""
    rate = matching_rates(view, plan)
    violations = [*limit_violations(view, rate), *connectivity_violations(view, rate, view.usable)]
    return not violations and bool(plan.share.sum() <= 1 + ROUNDING)


def repair_rounds(
    view: NetworkView, plan: MatchingPlan, minimum: MatchingPlan | None
) -> MatchingPlan:
    """Return the plan within the limits, which a long schedule or rounding may exceed.

    It is mixed with as much of the `minimum` schedule as necessary. Any remaining excess is removed
    by scaling.
    """
    load = utilisations(view, plan)
    over = load > 1 + ROUNDING
    if over.any() and minimum is not None:
        relief = load - utilisations(view, minimum)
        repairable = over & (relief >= load - 1)
        fraction = np.where(repairable, (load - 1) / np.where(repairable, relief, 1.0), 0.0)
        plan = blended(plan, minimum, float(fraction.max()))
    peak = float(utilisations(view, plan).max())
    return plan if peak <= 1 + ROUNDING else plan.model_copy(update={"share": plan.share / peak})


def utilisations(view: NetworkView, plan: MatchingPlan) -> FloatArray:
    """Return the utilisation of every limit: rounds, total cost, workers and edges."""
    assert view.concurrency is not None, "rounds limit every worker"
    rate = matching_rates(view, plan)
    workers = node_loads(view, rate) / view.concurrency
    total = [] if view.total is None else [float(view.cost @ rate) / view.total]
    cap = np.minimum(view.max_rate, np.finfo(np.float64).max / 4)
    return np.concatenate([[plan.share.sum()], total, workers, rate[cap > 0] / cap[cap > 0]])
