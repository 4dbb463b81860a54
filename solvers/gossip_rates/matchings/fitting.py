"""Brings rounds within the limits without falling below the minimum rates."""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.evaluation.figures import matching_rates
from planner.models.gossip_rates.evaluation.violations import busy_times, limit_faults, pieces_left
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import View
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.matchings.decomposition import blended
from planner.solvers.gossip_rates.matchings.edge_colouring import equal_rounds
from planner.solvers.gossip_rates.matchings.peeling import peel_coarsely

ROUNDING = 1e-10
"""Excess over a limit that is left alone."""
LEVELS = 16
"""Of a quick decomposition; fewer give much longer schedules."""


def quick_rounds(view: View, rate: FloatArray, run: Run) -> MatchingPlan:
    """Return greedy rounds for rates, (m,); their total share may exceed 1."""
    return peel_coarsely(view, rate * view.duration, LEVELS, run).plan()


def first_rounds(view: View, least: MatchingPlan) -> MatchingPlan | None:
    """Return the rounds `least` of the minimum rates, and equal rounds in the time left.

    `None` where the minimum rates leave no time, or none for an edge that the network needs.
    """
    spare = replace(view, most=view.most - view.least)
    return topped_up(view, least, equal_rounds(spare) if spare.usable.any() else least)


def topped_up(view: View, plan: MatchingPlan, other: MatchingPlan) -> MatchingPlan | None:
    """Return all of a plan and as much of the other as fits; `None` if that is not feasible."""
    taken, added = loads(view, plan), loads(view, other)
    part = max(0.0, float(((1 - taken) / np.maximum(added, ROUNDING))[added > 0].min()))
    share = np.append(plan.share, part * other.share)
    both = blended(plan, other, 0.0).model_copy(update={"share": share})
    return both if is_feasible(view, both) else None


def is_feasible(view: View, plan: MatchingPlan) -> bool:
    """Return whether rounds keep all limits and minimum rates, and connect the network."""
    rate = matching_rates(view, plan)
    violations = [*limit_faults(view, rate), *pieces_left(view, rate, view.usable)]
    return not violations and bool(plan.share.sum() <= 1 + ROUNDING)


def within(view: View, plan: MatchingPlan, least: MatchingPlan | None) -> MatchingPlan:
    """Return the plan within the limits, which a long schedule or rounding may exceed.

    The rounds `least`, which do no more than the least rates, take as large a part as that needs;
    what they cannot mend is scaled down.
    """
    load = loads(view, plan)
    over = load > 1 + ROUNDING
    if over.any() and least is not None:
        room = load - loads(view, least)
        mends = over & (room >= load - 1)
        part = np.where(mends, (load - 1) / np.where(mends, room, 1.0), 0.0)
        plan = blended(plan, least, float(part.max()))
    most = float(loads(view, plan).max())
    return plan if most <= 1 + ROUNDING else plan.model_copy(update={"share": plan.share / most})


def loads(view: View, plan: MatchingPlan) -> FloatArray:
    """Return how much of each limit a plan uses, 1 being all: of the rounds first."""
    assert view.concurrency is not None, "rounds limit every worker"
    rate = matching_rates(view, plan)
    workers = busy_times(view, rate) / view.concurrency
    total = [] if view.total is None else [float(view.cost @ rate) / view.total]
    held = np.minimum(view.most, np.finfo(np.float64).max / 4)
    return np.concatenate([[plan.share.sum()], total, workers, rate[held > 0] / held[held > 0]])
