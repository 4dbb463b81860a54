"""Repairs deployed routes per target, so that they are as fast as a plan from scratch.

That plan, `fresh`, guides the search in `repair_candidates`. Of the candidates that are fast
enough, the one that changes the fewest routes wins.
"""

from contextlib import suppress
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import StoppedError
from planner.models.flow_splitting.evaluate import evaluate
from planner.models.flow_splitting.evaluation.changes import listed
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import LEFT_TO_ECMP, uses_ecmp
from planner.models.flow_splitting.plans.hashing import all_hashed, sample_count
from planner.models.flow_splitting.plans.listing import FabricPlan
from planner.models.flow_splitting.plans.route_table import route_table, table_keys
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
    """Return a plan near `run.previous`, as fast as `fresh` or within `slowdown` of the bound."""
    # Hashed flows avoid a failed link by themselves, so such a plan may need no change.
    if uses_ecmp(run.previous) and not evaluate(instance, run.previous).violations:
        unchanged = hashed_answer(instance, run.previous)
        if time_of(unchanged) < NOISE_FACTOR * time_of(fresh):
            return replace(unchanged, stopped_by=fresh.stopped_by)

    search = DestinationRoutingSearch(instance.view, run)
    previous = _routes_of(instance, search, run.previous)
    guide = _routes_of(instance, search, fresh.plan)
    if previous is None or guide is None:
        note = "Planned from scratch: there are no previous routes for this fabric."
        return replace(fresh, notes=(*fresh.notes, note))

    queue_pairs = _queue_pairs(instance, fresh.plan, run.previous)
    may_hash = queue_pairs > 0
    repairs: list[IntArray] = []
    with suppress(StoppedError):  # At the time limit, the repairs found so far remain.
        for repair in candidate_repairs(search, previous, guide, slowdown, may_hash=may_hash):
            repairs.append(repair)

    def changes(route: IntArray) -> int:
        return int(np.count_nonzero(route != previous))

    best = fresh
    for route in sorted(repairs, key=changes):
        if changes(route) >= changes(guide):
            break
        answer = _answer_if_as_fast(instance, search, route, queue_pairs, fresh)
        if answer is not None:
            best = with_balanced_jobs(instance, search, answer, may_move=route != previous)
            break
    return replace(best, stopped_by=run.stopping() or fresh.stopped_by)


def _queue_pairs(instance: FlowSplitting, fresh: object, previous: object) -> int:
    """Return the queue pairs of a repair that hashes flows; 0 if neither plan chose to hash any."""
    counts = [
        plan.queue_pairs
        for plan in (fresh, previous)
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


def _answer_if_as_fast(
    instance: FlowSplitting,
    search: DestinationRoutingSearch,
    route: IntArray,
    queue_pairs: int,
    fresh: Answer,
) -> Answer | None:
    """Return the answer with route[group], unless hashing makes it measurably slower."""
    if (route != LEFT_TO_ECMP).all():
        # Nothing is hashed, and a candidate's pinned traffic always ends within the allowed time.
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
        if time_of(answer) > NOISE_FACTOR * time_of(fresh):
            return None

    return replace(
        fresh,
        plan=answer.plan,
        objective=answer.objective,
        certificate=answer.certificate,
        statistics=answer.statistics,
    )
