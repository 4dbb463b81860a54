"""Partial pinning: pinned routes fill each link up to a level, and ECMP hashes the other flows.

To pin a target is to give it one fixed next hop in a switch's table. Pinning every target cannot
spread, say, eight flows evenly over seven spines. A flow whose target is not pinned is divided
among several connections (queue pairs), each of which ECMP hashes to a path, so it can fill the
gaps. The time of such a plan is a mean over sampled hashes. `solve` keeps the fastest of:

- the plan that pins every target;
- plain ECMP;
- one plan for each of a few levels, where the level is the time for which pinned flows may occupy
  a link.

One level is the lower bound on the time for splittable flows. With equal flows, it pins as many as
divide evenly among the spines (seven of the eight above), as Ethereal does (arXiv 2407.00550). The
sampled hashes serve only to choose among these few plans, so no plan is fitted to the samples.
"""

import math
from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import PlanWarning
from planner.models.flow_splitting.evaluation import fluid
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import HASHED, ExplicitPlan, uses_ecmp
from planner.models.flow_splitting.plans.hashing import all_hashed, sample_count
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.models.flow_splitting.proofs.bounds import degree_bound
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import completion_time, simple_proofs
from planner.solvers.flow_splitting.common.ecmp_times import hashed_answer
from planner.solvers.flow_splitting.common.heuristics.construction import FIT_FACTOR
from planner.solvers.flow_splitting.common.queue_pairs import job_startups, usable_counts
from planner.solvers.flow_splitting.search.routes.job_balance import balance_jobs
from planner.solvers.flow_splitting.search.routes.link_packing import LinkPacking
from planner.solvers.flow_splitting.search.routes.per_target import (
    DestinationRoutingSearch,
    prefer_routes,
)

NOISE_FACTOR = 1.005
"""Ratio by which two sampled times must differ for one to be *measurably* faster."""

# The constants below are tuning values.
LEVELS = (1.0, 0.9, 0.75, 0.5)
"""The levels, as shares of the bound for splittable flows."""
BELOW_PINNED = 0.95
"""A further level, as a share of the fully pinned time. It helps if the bound is far below that."""
WARNED_GAIN = 1.02
"""Gain from hashing, as a ratio of times, above which a fully pinned plan gets a warning."""
PINNING_SHARE = 0.5
"""Share of a time limit for the local search of a fully pinned plan."""


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the fastest of the plans that pin all, some and none of the targets."""
    search = DestinationRoutingSearch(instance.view, run.part(PINNING_SHARE))
    best = search.improve()
    pinning_stopped_by = search.run.stopping()
    search.run = run  # The later phases may take all the time that remains.
    run.report("routes per target", answer=best)

    best = _hash_remainder(instance, search, best)
    best = _with_exact_pinning(search, best)
    best = with_balanced_jobs(instance, search, best)

    # A deployed plan stays unless the new one is measurably faster.
    if uses_ecmp(run.previous):
        deployed = hashed_answer(instance, run.previous)
        if _time(deployed) < NOISE_FACTOR * _time(best):
            best = deployed

    return replace(best, stopped_by=run.stopping() or pinning_stopped_by or best.stopped_by)


def _with_exact_pinning(search: DestinationRoutingSearch, best: Answer) -> Answer:
    """Return the faster of `best` and the fully pinned plan, which CP-SAT solves if it is small."""
    fully_pinned_bound = search.total_bound
    pinning_may_win = fully_pinned_bound * FIT_FACTOR < _time(best)
    if not pinning_may_win or search.run.stopping() is not None:
        return best

    # CP-SAT's bound is dropped, as it holds only for plans that pin everything.
    fully_pinned = replace(search.finish(), solver_bound=None, solver=None)
    return min(fully_pinned, best, key=_time)


def with_balanced_jobs(
    instance: FlowSplitting, search: DestinationRoutingSearch, best: Answer
) -> Answer:
    """Return the answer with routes that are fairer to concurrent jobs, if they are as fast.

    The objective depends only on the busiest link, so other routes may speed up the shorter jobs.
    """
    assert isinstance(best.plan, ExplicitPlan)
    plan = balance_jobs(search, best.plan)
    if plan is best.plan or not _jobs_gain(instance, best.plan, plan, search.run):
        return best

    # Balancing never lengthens the busiest pinned link, but it may hinder the hashed flows.
    if uses_ecmp(plan):
        balanced = hashed_answer(instance, plan)
        return balanced if _time(balanced) <= NOISE_FACTOR * _time(best) else best

    # Balancing changes only plans of a single step.
    (subflows,) = list_subflows(instance.view, plan)
    link_time = search.routes.time(subflows.routed(search.routes))
    return replace(best, plan=plan, objective=completion_time(instance.view, [link_time]))


def _jobs_gain(instance: FlowSplitting, old: ExplicitPlan, new: ExplicitPlan, run: Run) -> bool:
    """Return whether the simulated jobs gain in the geometric mean, and the last is no later.

    Balancing judges each link by itself, so its result is checked by the simulation whose job times
    the answer reports. Returns `False` if the flows are too many to simulate, or the time runs out.
    """
    clock = run.part()
    if len(instance.view.steps[0].traffic) > fluid.MAX_SIMULATED_FLOWS or clock.is_late():
        return False

    startups = job_startups(instance)  # NCCL's start-up time of each job.
    old_times = fluid.job_times(instance, old) + startups
    if clock.is_late():  # A second simulation, as long as the first, would not finish in time.
        return False
    new_times = fluid.job_times(instance, new) + startups

    takes_time = old_times > 0
    gains_on_average = np.log(new_times[takes_time] / old_times[takes_time]).sum() < 0
    return bool(gains_on_average and new_times.max() <= NOISE_FACTOR * old_times.max())


def review_routes(instance: FlowSplitting, answer: Answer, run: Run) -> Answer:
    """Review the final answer of any method, with regard to routes per target."""
    if not instance.view.per_target:
        # Switches can load such routes, so they replace another plan if they are equally fast.
        return prefer_routes(instance, answer, run)
    return _with_hashing_warning(instance, answer, run)


def _with_hashing_warning(instance: FlowSplitting, answer: Answer, run: Run) -> Answer:
    """Add a warning if the instance pins every target, and partial pinning would be faster."""
    view = instance.view
    if view.may_hash or not answer.objective:
        return answer
    if instance.why_not_hashed(view):  # ECMP cannot be planned, as on InfiniBand.
        return answer

    # Hashing cannot beat the degree bound, the busiest node's traffic over its total link rate.
    splittable_bound = sum(step.repeat * degree_bound(view, step) for step in view.steps)
    if _time(answer) <= WARNED_GAIN * splittable_bound:
        return answer

    time_with_hashing = _estimate_with_hashing(instance, answer, run)
    if _time(answer) <= WARNED_GAIN * time_with_hashing:
        return answer

    saving = 1 - time_with_hashing / _time(answer)
    message = (
        f"Leaving some targets to ECMP saves about {100 * saving:.0f} % of the time. "
        "To plan that, write `workload.routes: per_target_or_ecmp`."
    )
    warning = PlanWarning(code="ecmp-excluded", field="workload.routes", message=message)
    return replace(answer, warnings=(warning,))


def _estimate_with_hashing(instance: FlowSplitting, answer: Answer, run: Run) -> float:
    """Return the time that partial pinning reaches from the initial routes of a new search."""
    workload = instance.workload.model_copy(update={"routes": "per_target_or_ecmp"})
    relaxed = instance.model_copy(update={"workload": workload})

    search = DestinationRoutingSearch(relaxed.view, run)
    search.rounds_left = 0  # No local search.
    search.improve()
    return _time(_hash_remainder(relaxed, search, answer))


def _time(answer: Answer) -> float:
    assert answer.objective is not None
    return answer.objective


def _hash_remainder(
    instance: FlowSplitting, search: DestinationRoutingSearch, best: Answer
) -> Answer:
    """Return the fastest plan with hashed flows, or `best` if none is measurably faster."""
    view = instance.view
    run = search.run
    step_bound = np.array([proof.value for proof in simple_proofs(view)])
    splittable_bound = search.repeat @ step_bound
    good_enough = NOISE_FACTOR * splittable_bound  # No plan is measurably faster than this.
    if _time(best) <= good_enough:
        return best

    queue_pair_counts, _ = usable_counts(instance)  # The numbers of queue pairs worth trying.

    def try_plan(plan: ExplicitPlan) -> float:
        """Return the time of a plan, and keep it if it is the best."""
        nonlocal best
        sampled_plan = _with_most_queue_pairs(view, plan, queue_pair_counts)
        if sampled_plan is None:
            return math.inf

        answer = hashed_answer(instance, sampled_plan)
        if _time(answer) * NOISE_FACTOR < _time(best):
            best = answer
            run.report("hashing the remainder", answer=best)
        return _time(answer)

    plain_ecmp = all_hashed(view, queue_pairs=1)
    try_plan(plain_ecmp)

    # As the level is lowered, the time first falls, and then rises towards that of plain ECMP.
    plans = _plans_by_level(search, step_bound, plain_ecmp)
    previous_time = math.inf
    while _time(best) > good_enough:
        plan = next(plans, None)
        if plan is None:
            break
        time = try_plan(plan)
        if time > NOISE_FACTOR * previous_time:
            break
        previous_time = time

    # With several jobs, fewer queue pairs could slow a shorter one without changing the objective.
    if len(instance.workload.jobs) > 1:
        return best
    return _with_fewer_queue_pairs(instance, best, run)


def _with_most_queue_pairs(
    view: View, plan: ExplicitPlan, counts: tuple[int, ...]
) -> ExplicitPlan | None:
    """Return the plan with the largest of the rising `counts` that is small enough to sample.

    More queue pairs never slow a plan. `None` means that the plan hashes too many flows.
    """
    for count in reversed(counts):
        candidate = plan.model_copy(update={"queue_pairs": count})
        if sample_count(view, candidate):
            return candidate
    return None


def _with_fewer_queue_pairs(instance: FlowSplitting, best: Answer, run: Run) -> Answer:
    """Halve the queue pairs of a plan for as long as it is not measurably slower than at first."""
    max_time = NOISE_FACTOR * _time(best)
    while uses_ecmp(best.plan) and best.plan.queue_pairs > 1 and run.stopping() is None:
        halved = best.plan.model_copy(update={"queue_pairs": best.plan.queue_pairs // 2})
        answer = hashed_answer(instance, halved)
        if _time(answer) > max_time:
            break
        best = answer
    return best


def _plans_by_level(
    search: DestinationRoutingSearch, step_bound: FloatArray, plain_ecmp: ExplicitPlan
) -> Iterator[ExplicitPlan]:
    """Yield the distinct plans that pin some flows and hash others, from the highest level down."""
    # Each level is a time[step].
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
        route = route_of_group[search.group_of_flow[search.routes.routed]]
        is_hashed = route == HASHED
        if is_hashed.any() and not is_hashed.all():
            yield _with_routes(plain_ecmp, search.routes, route)


def _with_routes(plain_ecmp: ExplicitPlan, routes: Routes, route: IntArray) -> ExplicitPlan:
    """Return the plan in which each flow takes route[flow], or is left to ECMP if `HASHED`."""
    # `HASHED` is negative and cannot be decoded, so route 0 stands in for it.
    up_lane, spine, _, down_lane = routes.choices(route.clip(0))
    columns = {"spine": np.where(route == HASHED, HASHED, spine)}
    if routes.fabric.lanes > 1:
        columns |= {"up_lane": up_lane, "down_lane": down_lane}
    return plain_ecmp.model_copy(update=columns)
