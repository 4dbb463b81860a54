"""Repair of deployed routes per target, guided by `fresh`, the answer planned from scratch.

Of the candidates that are *fast enough*, the one that changes the fewest routes wins:

- Pinned traffic may take as long as in `fresh`, or `slowdown` times the bound if that is longer.
  `candidate_repairs` ensures this.
- A plan that hashes flows must match the time of `fresh` up to sampling noise, whatever `slowdown`.
"""

from contextlib import suppress
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import StoppedError
from planner.models.flow_splitting.costs.constraints.ruled_view import crosses_bars
from planner.models.flow_splitting.evaluate import evaluate
from planner.models.flow_splitting.evaluation.changes import listed
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import LEFT_TO_ECMP, uses_ecmp
from planner.models.flow_splitting.plans.hashing import all_hashed, sample_count
from planner.models.flow_splitting.plans.listing import FabricPlan
from planner.models.flow_splitting.plans.next_hops import table_keys
from planner.models.flow_splitting.plans.route_table import route_table
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.ecmp_times import hashed_answer
from planner.solvers.flow_splitting.common.queue_pairs import usable_counts
from planner.solvers.flow_splitting.search.failures.repair_candidates import candidate_repairs
from planner.solvers.flow_splitting.search.routes.hashed_remainder import (
    NOISE_FACTOR,
    time_of,
    with_routes,
)
from planner.solvers.flow_splitting.search.routes.partial_pinning import with_balanced_jobs
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch


def repair_routes(instance: FlowSplitting, fresh: Answer, slowdown: float, run: Run) -> Answer:
    """Return the smallest repair found for `run.previous`, or `fresh` if that changes no more."""
    # Hashed flows avoid a failed link by themselves, so such a plan may need no change.
    if uses_ecmp(run.previous) and not evaluate(instance, run.previous).violations:
        unchanged = hashed_answer(instance, run.previous)
        if _is_fast_enough(unchanged, fresh) and not crosses_bars(instance.view, run.previous):
            return replace(unchanged, stopped_by=fresh.stopped_by)

    search = DestinationRoutingSearch(instance.view, run)
    deployed = _routes_of(instance, search, run.previous)
    guide = _routes_of(instance, search, fresh.plan)
    if deployed is None or guide is None:
        note = "Planned from scratch: there are no previous routes for this fabric."
        return replace(fresh, notes=(*fresh.notes, note))

    queue_pairs = _queue_pairs(instance, [fresh.plan, run.previous])
    may_hash = queue_pairs > 0
    repairs: list[IntArray] = []
    with suppress(StoppedError):  # At the time limit, the repairs found so far remain.
        for repair in candidate_repairs(search, deployed, guide, slowdown, may_hash=may_hash):
            if (repair[search.must_pin] != LEFT_TO_ECMP).all():
                repairs.append(repair)

    def changes(route: IntArray) -> int:
        return int(np.count_nonzero(route != deployed))

    best = fresh
    smaller_repairs = [route for route in repairs if changes(route) < changes(guide)]
    for route in sorted(smaller_repairs, key=changes):
        answer = _answer_if_fast_enough(instance, search, route, queue_pairs, fresh)
        if answer is not None:
            # Routes that change anyway can be chosen to speed up the shorter concurrent jobs.
            best = with_balanced_jobs(instance, search, answer, may_move=route != deployed)
            break
    return replace(best, stopped_by=run.stopping() or fresh.stopped_by)


def _is_fast_enough(hashed: Answer, fresh: Answer) -> bool:
    return time_of(hashed) <= NOISE_FACTOR * time_of(fresh)


def _queue_pairs(instance: FlowSplitting, plans: list[object]) -> int:
    """Return the queue pairs of a repair that hashes flows; 0 if no plan chose to hash any."""
    counts = [
        plan.queue_pairs
        for plan in plans
        if instance.view.may_hash and uses_ecmp(plan) and (plan.spine == LEFT_TO_ECMP).any()
    ]
    allowed, _ = usable_counts(instance)
    return min(max(counts, default=0), max(allowed))


def _routes_of(
    instance: FlowSplitting, search: DestinationRoutingSearch, plan: object
) -> IntArray | None:
    """Return the route[group] in a plan's table, or `None` if it has no table."""
    if not isinstance(plan, FabricPlan):
        return None
    table = route_table(instance.view, listed(instance, plan))
    if table is None:
        return None

    keys = table_keys(search.routes)[search.first_flow].tolist()
    return np.array([table.get(key, LEFT_TO_ECMP) for key in keys], dtype=np.int64)


def _answer_if_fast_enough(
    instance: FlowSplitting,
    search: DestinationRoutingSearch,
    route: IntArray,
    queue_pairs: int,
    fresh: Answer,
) -> Answer | None:
    """Return `fresh` with the plan of route[group], if that is known to be fast enough."""
    if (route != LEFT_TO_ECMP).all():
        search.restart_from(route)
        answer = search.answer()
    else:
        groups = search.group_of_flow[search.routes.flows_to_route]
        route_of_flow = route[groups]
        plain_ecmp = all_hashed(instance.view, queue_pairs)
        plan = with_routes(plain_ecmp, search.routes, route_of_flow)
        is_too_large_to_sample = not sample_count(instance.view, plan)
        if search.run.stopping() or is_too_large_to_sample:
            return None
        answer = hashed_answer(instance, plan)
        if not _is_fast_enough(answer, fresh):
            return None

    return replace(
        fresh,
        plan=answer.plan,
        objective=answer.objective,
        certificate=answer.certificate,
        statistics=answer.statistics,
    )
