"""Relax-and-round heuristic for matching schedules on large graphs.

Rates are optimised without the odd-set constraints, peeled into matchings, and scaled to fit. The
dual bound of this relaxation is valid for every schedule.
"""

from dataclasses import replace

from planner.models.gossip_rates.evaluation.objectives import matching_rates
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import MatchingPlan, RatesPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.gossip_rates.common.initial_plan import distance_certificate
from planner.solvers.gossip_rates.common.matchings.decomposition import decompose_rates
from planner.solvers.gossip_rates.common.matchings.edge_colouring import equal_rounds
from planner.solvers.gossip_rates.common.matchings.peeling import peel_coarsely
from planner.solvers.gossip_rates.common.matchings.repair import (
    first_rounds,
    is_feasible,
    quick_rounds,
    repair_rounds,
    topped_up,
)
from planner.solvers.gossip_rates.common.refusals import unevaluated_note
from planner.solvers.gossip_rates.common.time_estimates import verification_seconds
from planner.solvers.gossip_rates.common.with_view import with_view
from planner.solvers.gossip_rates.search.exact import newton
from planner.solvers.gossip_rates.search.large import unfolding

RATES_SHARE, RATES_GAP = 0.5, 0.01
"""Share of the time and gap for the rates; the decomposition loses more than that gap."""
FINE_LEVELS = 32
"""Levels of the decompositions after the quick one."""
EXACT_EDGES, EXACT_SHARE, EXACT_SECONDS = 2_000, 0.7, 20.0
"""Edges up to which matchings of the largest weight are affordable, and the time that they get."""
NOTE = "The bound ignores odd sets of workers."


def solve(instance: GossipRates, run: Run, *, is_final: bool = True) -> Answer:
    """Return the best of equal rounds and of ever finer decompositions of good rates.

    Unless it `is_final`, it leaves the search for matchings of the largest weight to the caller.
    """
    view = instance.view
    deadline = run.part(recheck=2 * verification_seconds(view))
    best = Answer(certificate=distance_certificate(view), notes=unevaluated_note(view))
    best = keep_better(view, best, equal_rounds(view), run)
    minimum = None
    if view.min_rate.any():
        minimum = quick_rounds(view, view.min_rate, deadline)
        if minimum.share.sum() > 1 and (view.min_rate > 0).sum() <= EXACT_EDGES:
            minimum = decompose_rates(
                view, view.min_rate * view.duration, deadline.part(RATES_SHARE), enough=1.0
            )
        if best.plan is None:
            best = keep_better(view, best, first_rounds(view, minimum), run)
    rates = _solve_relaxation(instance, deadline)
    if isinstance(rates.plan, RatesPlan):
        best = replace(best, certificate=rates.certificate or best.certificate)
        plan = quick_rounds(view, rates.plan.rate, deadline)
        if deadline.stopping() is not None and isinstance(best.plan, MatchingPlan):
            # An interrupted peeling may have omitted low-rate edges that connectivity needs.
            best = keep_better(view, best, topped_up(view, plan, best.plan), run)
        best = keep_better(view, best, repair_rounds(view, plan, minimum), run)
        for is_exact in (False, True) if is_final and view.edges <= EXACT_EDGES else (False,):
            if deadline.stopping() is None:
                exact = deadline.part(EXACT_SHARE, EXACT_SECONDS) if is_exact else None
                plan = peel_coarsely(
                    view, rates.plan.rate * view.duration, FINE_LEVELS, deadline, exact
                ).plan()
                best = keep_better(view, best, repair_rounds(view, plan, minimum), run)
    note = NOTE if best.plan else "No rounds were found that give every edge its minimum rate."
    stopped = deadline.ended_by
    return replace(
        best, notes=(*best.notes, note), stopped_by=stopped, deterministic=stopped is None
    )


def _solve_relaxation(instance: GossipRates, run: Run) -> Answer:
    """Return rates within all limits but the odd sets; no plan where no method takes them."""
    relaxed = with_view(instance, replace(instance.view, is_matching=False))
    cutoff = run.budget.cutoff
    part = run.part(RATES_SHARE, None if cutoff is None else RATES_SHARE * cutoff)
    if unfolding.refuses(relaxed) is None:
        return unfolding.solve(relaxed, part, RATES_GAP)
    return newton.solve(relaxed, part) if newton.refuses(relaxed) is None else Answer()


def keep_better(view: NetworkView, best: Answer, plan: MatchingPlan | None, run: Run) -> Answer:
    """Return and report `best`, with the plan instead of its own if feasible and better."""
    if plan is not None and is_feasible(view, plan):
        objective = newton.objective_of(view, matching_rates(view, plan))
        sign = 1 if view.objective in newton.MAXIMISED else -1
        old = best.objective
        if best.plan is None or (
            objective is not None and (old is None or sign * (objective - old) > 0)
        ):
            best = replace(best, plan=plan, objective=objective)
    bound = getattr(best.certificate, "value", None)
    run.report("peeling", answer=best, bound=bound)
    return best
