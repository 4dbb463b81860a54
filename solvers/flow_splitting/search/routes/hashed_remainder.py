"""Plans whose pinned routes fill each link up to a level, while ECMP hashes the other flows.

A pinned target has one fixed next hop in a switch's table. Any other flow is divided among several
connections (queue pairs), each of which ECMP hashes to a path. The time of such a plan is a mean
over sampled hashes. `hash_remainder` tries plain ECMP, and one plan for each of a few *levels*. A
level is the time for which pinned flows may occupy a link.

One level is the lower bound on the time for splittable flows. With equal flows, it pins as many as
divide evenly among the spines (seven of eight on seven spines), as Ethereal does (arXiv
2407.00550). The samples serve only to choose among these few plans, so no plan is fitted to them.
"""

import math
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import LEFT_TO_ECMP, ExplicitPlan, uses_ecmp
from planner.models.flow_splitting.plans.ecmp_step import Forwarding
from planner.models.flow_splitting.plans.hashing import (
    all_hashed,
    forwarding,
    link_times,
    sample_count,
)
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import completion_time, simple_proofs
from planner.solvers.flow_splitting.common.ecmp_times import hashed_answer, statistics
from planner.solvers.flow_splitting.common.queue_pairs import usable_counts
from planner.solvers.flow_splitting.search.routes.link_packing import LinkPacking
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

NOISE_FACTOR = 1.005
"""Ratio by which two sampled times must differ for one to be *measurably* faster."""

LEVELS = (1.0, 0.9, 0.75, 0.5)
"""The levels, as shares of the bound for splittable flows."""
BELOW_PINNED = 0.95
"""A further level, as a share of the fully pinned time. It helps if the bound is far below that."""


def time_of(answer: Answer) -> float:
    """Return the completion time of an answer that has a plan."""
    assert answer.objective is not None
    return answer.objective


def hash_remainder(
    instance: FlowSplitting, search: DestinationRoutingSearch, best: Answer
) -> Answer:
    """Return the fastest plan with hashed flows, or `best` if none is measurably faster.

    `search` holds the best fully pinned routes.
    """
    view = instance.view
    run = search.run
    # For each step, a lower bound on its time that holds however its flows are split.
    step_bound = np.array([proof.value for proof in simple_proofs(view)])
    splittable_bound = search.repeat @ step_bound
    good_enough = NOISE_FACTOR * splittable_bound  # No plan is measurably faster than this.
    if time_of(best) <= good_enough or search.must_pin.all():
        return best

    queue_pair_counts, _ = usable_counts(instance)  # The numbers of queue pairs worth trying.
    best_steps: list[Forwarding] = []

    def try_plan(plan: ExplicitPlan, cutoff: float) -> float:
        """Return the time of a plan, and keep it if it is the best; infinite if above `cutoff`."""
        nonlocal best, best_steps
        sampled_plan = _with_most_queue_pairs(view, plan, queue_pair_counts)
        if sampled_plan is None:
            return math.inf

        # The busiest link takes no less on average than the largest mean load does.
        steps = list(forwarding(view, sampled_plan))
        mean_load_times = [step.routes.times(step.mean_loads()).max() for step in steps]
        if completion_time(view, mean_load_times) > cutoff:
            return math.inf

        answer = hashed_answer(instance, sampled_plan, steps)
        if time_of(answer) * NOISE_FACTOR < time_of(best):
            best, best_steps = answer, steps
            run.report("hashing the remainder", answer=best)
        return time_of(answer)

    plain_ecmp = all_hashed(view, queue_pairs=1)
    if not view.has_bars:
        try_plan(plain_ecmp, cutoff=time_of(best))
    else:
        fewest_pins = np.where(search.must_pin, search.best_route, LEFT_TO_ECMP)
        route = fewest_pins[search.group_of_flow[search.routes.flows_to_route]]
        try_plan(with_routes(plain_ecmp, search.routes, route), cutoff=time_of(best))

    # As the level is lowered, the time first falls, and then rises towards that of plain ECMP.
    plans = _plans_by_level(search, step_bound, plain_ecmp)
    previous_time = math.inf
    while time_of(best) > good_enough:
        plan = next(plans, None)
        if plan is None:
            break
        time = try_plan(plan, cutoff=NOISE_FACTOR * previous_time)
        if time > NOISE_FACTOR * previous_time:
            break
        previous_time = time

    # With several jobs, fewer queue pairs could slow a shorter one without changing the objective.
    if len(instance.workload.jobs) > 1:
        return best
    return _with_fewer_queue_pairs(instance, best, best_steps, run)


def _with_most_queue_pairs(
    view: View, plan: ExplicitPlan, counts: tuple[int, ...]
) -> ExplicitPlan | None:
    """Return the plan with the largest of the rising `counts` that is small enough to sample.

    More queue pairs never slow a plan. `None` means that the plan hashes too many flows.
    """
    for count in reversed(counts):
        candidate = plan.model_copy(update={"queue_pairs": count})
        can_be_sampled = sample_count(view, candidate) != 0
        if can_be_sampled:
            return candidate
    return None


def _with_fewer_queue_pairs(
    instance: FlowSplitting, best: Answer, steps: list[Forwarding], run: Run
) -> Answer:
    """Halve the queue pairs of a plan for as long as it is not measurably slower than at first.

    `steps` is its `forwarding`; empty if that is not known.
    """
    plan = best.plan
    if not uses_ecmp(plan):
        return best

    max_time = NOISE_FACTOR * time_of(best)
    while plan.queue_pairs > 1 and run.stopping() is None:
        halved = plan.model_copy(update={"queue_pairs": plan.queue_pairs // 2})
        link_time = link_times(instance.view, halved, steps)
        if statistics(instance, link_time, seed=0)["completion_time"].mean > max_time:
            break
        plan = halved
    return best if plan is best.plan else hashed_answer(instance, plan, steps)


def _plans_by_level(
    search: DestinationRoutingSearch, step_bound: FloatArray, plain_ecmp: ExplicitPlan
) -> Iterator[ExplicitPlan]:
    """Yield the distinct plans that pin some flows and hash others, from the highest level down."""
    # Each level is an array with one time per step.
    fully_pinned_times = search.times
    levels = [np.maximum(BELOW_PINNED * fully_pinned_times, step_bound)]
    levels += [share * step_bound for share in LEVELS]

    seen_starts = set()
    for level in levels:
        if search.run.stopping():
            return

        # The packing starts with the routes of the fully pinned plan that fit within the level.
        packing = LinkPacking(search, level)
        start = packing.route.tobytes()
        if start in seen_starts:
            continue
        seen_starts.add(start)

        # It then pins further groups of flows. A group has one source leaf and one target.
        route_of_group = packing.improve()
        route = route_of_group[search.group_of_flow[search.routes.flows_to_route]]
        is_hashed = route == LEFT_TO_ECMP
        if is_hashed.any() and not is_hashed.all():
            yield with_routes(plain_ecmp, search.routes, route)


def with_routes(plan: ExplicitPlan, routes: Routes, route: IntArray) -> ExplicitPlan:
    """Return the plan in which each flow takes route[flow], which may be `LEFT_TO_ECMP`."""
    # `LEFT_TO_ECMP` is negative and cannot be decoded, so route 0 stands in for it.
    up_lane, spine, core, down_lane = routes.choices(route.clip(0))
    columns = {"spine": np.where(route == LEFT_TO_ECMP, LEFT_TO_ECMP, spine)}
    if routes.fabric.lanes > 1:
        columns |= {"up_lane": up_lane, "down_lane": down_lane}
    if routes.fabric.core is not None:
        columns["core"] = core
    return plan.model_copy(update=columns)
