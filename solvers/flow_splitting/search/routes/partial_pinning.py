"""Partial pinning: the fastest of the plans that pin all, some or none of the targets.

To pin a target is to give it one fixed next hop in a switch's table. Pinning every target cannot
spread, say, eight flows evenly over seven spines. The flows whose target is not pinned are hashed
by ECMP, and can fill the gaps.

The time of such a plan is a mean over sampled hashes. One time therefore counts as measurably
shorter than another only if they differ by `NOISE_FACTOR`, which is slightly above 1.

`solve` first pins every target by local search, and then tries leaving some to ECMP. CP-SAT follows
if full pinning may still win. At last, the routes are made fairer to concurrent jobs.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import BoolArray
from planner.models.flow_splitting.costs.constraints.ruled_view import crosses_bars
from planner.models.flow_splitting.evaluation.job_replay import replay_jobs
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import ExplicitPlan, uses_ecmp
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import completion_time
from planner.solvers.flow_splitting.common.ecmp_times import hashed_answer
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.search.routes.hashed_remainder import (
    NOISE_FACTOR,
    hash_remainder,
    time_of,
)
from planner.solvers.flow_splitting.search.routes.job_balance import balance_jobs
from planner.solvers.flow_splitting.search.routes.per_target import close_gap, run_heuristics
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

PINNING_SHARE = 0.5
"""Share of a time limit for the local search of a fully pinned plan."""


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the fastest of the plans that pin all, some and none of the targets."""
    search = DestinationRoutingSearch(instance.view, run.part(PINNING_SHARE))
    best = run_heuristics(search)
    pinning_stopped_by = search.run.stopping()
    search.run = run  # The later phases may take all the time that remains.
    run.report("routes per target", answer=best)

    best = hash_remainder(instance, search, best)
    best = _with_exact_pinning(search, best)
    best = with_balanced_jobs(instance, search, best)

    # A deployed plan with ECMP stays unless the new one is measurably faster. `hashed_answer` times
    # a plan by sampling.
    if uses_ecmp(run.previous) and not crosses_bars(instance.view, run.previous):
        deployed = hashed_answer(instance, run.previous)
        if time_of(deployed) < NOISE_FACTOR * time_of(best):
            best = deployed

    return replace(best, stopped_by=run.stopping() or pinning_stopped_by or best.stopped_by)


def _with_exact_pinning(search: DestinationRoutingSearch, best: Answer) -> Answer:
    """Return the faster of `best` and the fully pinned plan, which CP-SAT solves if it is small."""
    # This lower bound must be below the best time by more than rounding error.
    fully_pinned_bound = search.total_bound
    pinning_may_win = fully_pinned_bound * TIME_SLACK < time_of(best)
    if not pinning_may_win or search.run.stopping() is not None:
        return best

    # `close_gap` runs CP-SAT. Its bound is dropped, as it holds only for plans that pin everything.
    fully_pinned = replace(close_gap(search), solver_bound=None, solver=None)
    if fully_pinned.stopped_by and not fully_pinned.deterministic:
        best = replace(best, deterministic=False)  # With more time, CP-SAT might have won.
    return min(fully_pinned, best, key=time_of)


def with_balanced_jobs(
    instance: FlowSplitting,
    search: DestinationRoutingSearch,
    best: Answer,
    may_move: BoolArray | None = None,
) -> Answer:
    """Return the answer with routes that are fairer to concurrent jobs, if the jobs gain.

    The paced time depends only on the busiest link, so other routes may speed up the jobs.
    Only the groups with may_move[group] are rerouted; by default, any may be.
    """
    assert isinstance(best.plan, ExplicitPlan)
    plan = balance_jobs(search, best.plan, may_move)
    clock = search.run.part()
    if instance.workload.jobs and clock.stopping():  # Balancing may have been cut short.
        return replace(best, deterministic=False)

    if plan is best.plan or not _jobs_gain(instance, best.plan, plan, clock):
        return replace(best, deterministic=False) if clock.ended_by else best

    # Balancing never lengthens the busiest pinned link, but it may hinder the hashed flows.
    if uses_ecmp(plan):
        balanced = replace(hashed_answer(instance, plan), deterministic=best.deterministic)
        return balanced if time_of(balanced) <= NOISE_FACTOR * time_of(best) else best

    # Without ECMP, the new time is that of the busiest link. There is a single step (set of
    # concurrent flows), since balancing leaves all other plans unchanged.
    (subflows,) = list_subflows(instance.view, plan)
    link_time = search.routes.time(subflows.routed(search.routes))
    return replace(best, plan=plan, objective=completion_time(instance.view, [link_time]))


def _jobs_gain(instance: FlowSplitting, old: ExplicitPlan, new: ExplicitPlan, run: Run) -> bool:
    """Return whether `new` ends the last job sooner, or else lowers the jobs' geometric mean.

    Balancing judges each link by itself, so its result is checked by a replay. Returns `False` if
    the time runs out.
    """
    clock = run.part()
    if clock.is_late():
        return False
    before = replay_jobs(instance, old)
    if clock.is_late():  # A second simulation, as long as the first, would not finish in time.
        return False
    after = replay_jobs(instance, new)

    if NOISE_FACTOR * after.last_end < before.last_end:
        return True
    takes_time = before.times > 0
    log_ratio = np.log(after.times[takes_time] / before.times[takes_time]).mean()
    return bool(after.last_end <= NOISE_FACTOR * before.last_end and log_ratio < 0)
