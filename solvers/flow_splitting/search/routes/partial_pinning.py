"""Partial pinning: pinned targets fill each link up to a level, and ECMP takes the rest.

For equal flows, the level of the splittable bound pins those that divide evenly, as Ethereal does
(arXiv 2407.00550). The samples only choose among a few plans, so no plan is fitted to them.
"""

import math
from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import PlanWarning
from planner.models.flow_splitting.evaluation import fluid
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import HASHED, ExplicitPlan, uses_ecmp
from planner.models.flow_splitting.plans.hashing import all_hashed, sample_count
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.models.flow_splitting.proofs.bounds import degree_bound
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

LEVELS = (1.0, 0.9, 0.75, 0.5)
"""Pinned load of a link, as a share of the splittable bound."""
BELOW_PINNED = 0.95
"""A further level for where that bound is weak, as a share of the fully pinned time."""
LEAST_GAIN = 1.005
"""Ratio of times below which the simpler deployment is kept; samples are about this accurate."""
WARNED_GAIN = 1.02
"""Ratio of times from which a plan for `per_target` gets a warning."""
PINNING_SHARE = 0.5
"""Share of a time limit after which the search for a fully pinned plan makes way."""


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the fastest of the plans that pin all, some and none of the targets."""
    search = DestinationRoutingSearch(instance.view, run.part(PINNING_SHARE))
    best = search.improve()
    stopped_by, search.run = search.run.stopping(), run
    run.report("routes per target", answer=best)
    best = _hash_remainder(instance, search, best)
    if search.repeat @ search.bound * FIT_FACTOR < _time(best) and run.stopping() is None:
        # CP-SAT's bound holds only for plans that pin everything.
        exact = replace(search.finish(), solver_bound=None, solver=None)
        best = min(exact, best, key=_time)
    best = with_balanced_jobs(instance, search, best)
    if uses_ecmp(run.previous):
        running = hashed_answer(instance, run.previous)
        best = running if _time(running) < LEAST_GAIN * _time(best) else best
    return replace(best, stopped_by=run.stopping() or stopped_by or best.stopped_by)


def with_balanced_jobs(
    instance: FlowSplitting, search: DestinationRoutingSearch, best: Answer
) -> Answer:
    """Return the answer with routes that slow its shorter jobs less, if they are as fast."""
    assert isinstance(best.plan, ExplicitPlan)
    plan = balance_jobs(search, best.plan)
    if plan is best.plan or not _jobs_gain(instance, best.plan, plan, search.run):
        return best
    if not uses_ecmp(plan):
        (subflows,) = list_subflows(instance.view, plan)
        link_time = search.routes.time(subflows.routed(search.routes))
        return replace(best, plan=plan, objective=completion_time(instance.view, [link_time]))
    balanced = hashed_answer(instance, plan)
    return balanced if _time(balanced) <= LEAST_GAIN * _time(best) else best


def _jobs_gain(instance: FlowSplitting, old: ExplicitPlan, new: ExplicitPlan, run: Run) -> bool:
    """Return whether the simulated jobs gain in the geometric mean, and the last is no later.

    The search sees one link at a time, so the simulation that the answer reports decides.
    """
    deadline = run.part()
    if len(instance.view.steps[0].traffic) > fluid.MAX_SIMULATED_FLOWS or deadline.is_late():
        return False
    startups = job_startups(instance)
    before = fluid.job_times(instance, old) + startups
    if deadline.is_late():
        return False
    after = fluid.job_times(instance, new) + startups

    takes_time = before > 0
    is_gain = np.log(after[takes_time] / before[takes_time]).sum() < 0
    return bool(is_gain and after.max() <= LEAST_GAIN * before.max())


def review_routes(instance: FlowSplitting, answer: Answer, run: Run) -> Answer:
    """Prefer a plan that switches can load, and warn if `per_target` excludes a faster one."""
    view = instance.view
    if not view.per_target:
        return prefer_routes(instance, answer, run)
    if view.may_hash or not answer.objective or instance.why_not_hashed(view):
        return answer
    if _time(answer) <= WARNED_GAIN * sum(x.repeat * degree_bound(view, x) for x in view.steps):
        return answer
    workload = instance.workload.model_copy(update={"routes": "per_target_or_ecmp"})
    relaxed = instance.model_copy(update={"workload": workload})
    search = DestinationRoutingSearch(relaxed.view, run)
    search.rounds = 0
    search.improve()
    time = _time(_hash_remainder(relaxed, search, answer))
    if _time(answer) <= WARNED_GAIN * time:
        return answer
    saving = 1 - time / _time(answer)
    message = (
        f"Leaving some targets to ECMP saves about {100 * saving:.0f} % of the time. "
        "To plan that, write `workload.routes: per_target_or_ecmp`."
    )
    warning = PlanWarning(code="ecmp-excluded", field="workload.routes", message=message)
    return replace(answer, warnings=(warning,))


def _time(answer: Answer) -> float:
    assert answer.objective is not None
    return answer.objective


def _hash_remainder(
    instance: FlowSplitting, search: DestinationRoutingSearch, best: Answer
) -> Answer:
    """Return a plan with hashed flows if one is faster than `best`."""
    view, run = instance.view, search.run
    bound = np.array([proof.value for proof in simple_proofs(view)])
    unbeatable = LEAST_GAIN * (search.repeat @ bound)
    if _time(best) <= unbeatable:
        return best
    counts, _ = usable_counts(instance)

    def submit(plan: ExplicitPlan) -> float:
        """Return the time with the most queue pairs, which never slow a plan; keep the best."""
        nonlocal best
        plans = (plan.model_copy(update={"queue_pairs": count}) for count in reversed(counts))
        if (finest := next((each for each in plans if sample_count(view, each)), None)) is None:
            return math.inf
        answer = hashed_answer(instance, finest)
        if _time(answer) * LEAST_GAIN < _time(best):
            best = answer
            run.report("hashing the remainder", answer=best)
        return _time(answer)

    ecmp = all_hashed(view, queue_pairs=1)
    higher_level = math.inf
    submit(ecmp)
    plans = _by_level(search, bound, ecmp)
    while _time(best) > unbeatable and (plan := next(plans, None)) is not None:
        # The time falls with the level, and then rises towards that of plain ECMP.
        if (time := submit(plan)) > LEAST_GAIN * higher_level:
            break
        higher_level = time
    if len(instance.workload.jobs) > 1:  # Fewer queue pairs could slow all but the longest job.
        return best
    fastest = _time(best)
    while uses_ecmp(best.plan) and best.plan.queue_pairs > 1 and run.stopping() is None:
        halved = best.plan.model_copy(update={"queue_pairs": best.plan.queue_pairs // 2})
        if _time(answer := hashed_answer(instance, halved)) > LEAST_GAIN * fastest:
            break
        best = answer
    return best


def _by_level(
    search: DestinationRoutingSearch, bound: FloatArray, ecmp: ExplicitPlan
) -> Iterator[ExplicitPlan]:
    """Yield the distinct plans that pin some flows of `ecmp`, from the highest level down."""
    routes, seen = search.routes, set()
    for time in (np.maximum(BELOW_PINNED * search.times, bound), *np.outer(LEVELS, bound)):
        if search.run.stopping():
            return
        packing = LinkPacking(search, time)
        if packing.route.tobytes() in seen:
            continue
        seen.add(packing.route.tobytes())
        route = packing.improve()[search.group[routes.routed]]
        if route.min() == HASHED < route.max():
            up, spine, _, down = routes.choices(route.clip(0))
            lanes = {"up_lane": up, "down_lane": down} if routes.fabric.lanes > 1 else {}
            yield ecmp.model_copy(update={"spine": np.where(route < 0, HASHED, spine), **lanes})
