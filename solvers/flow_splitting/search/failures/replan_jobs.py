"""Minimum-change rerouting of concurrent jobs, judged by their replay.

A repair keeps the paced time of a plan from scratch, but its phases may collide. So each group of
jobs keeps its repaired routes only if it then ends as soon as the last job from scratch.
"""

from dataclasses import replace

from planner.models.flow_splitting.evaluate import paced_evaluation
from planner.models.flow_splitting.evaluation.job_groups import job_groups
from planner.models.flow_splitting.evaluation.job_replay import replay_group, replay_jobs
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import uses_ecmp
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.search.failures import replan
from planner.solvers.flow_splitting.search.jobs.candidates import (
    Solver,
    can_be_joined,
    joined_plan,
    listed,
)
from planner.solvers.flow_splitting.search.routes.hashed_remainder import NOISE_FACTOR

SLOWER_REPAIR = "Some jobs have routes from scratch, as their repair ends later in a replay."


def solve(instance: FlowSplitting, run: Run, solve_from_scratch: Solver) -> Answer:
    """Return a plan close to `run.previous` whose last job ends as soon as in one from scratch."""
    view = instance.view
    fresh = solve_from_scratch(instance, run.part(replan.SCRATCH_TIME_SHARE))
    fresh_plan = listed(view, fresh.plan)
    if fresh_plan is None:
        return fresh
    fresh = replace(fresh, objective=None, statistics={})
    run.report("new plan", answer=fresh)

    # The repair compares paced times. Its reports are not passed on, as they are not replayed.
    paced = replace(fresh, objective=paced_evaluation(instance, fresh_plan).objective.value)
    repair_run = run.part()
    repair_run.previous = run.previous
    repaired = replan.solve(instance, repair_run, lambda _instance, _run: paced)
    repaired_plan = listed(view, repaired.plan)
    assert repaired_plan is not None

    latest_end = replay_jobs(instance, fresh_plan).last_end
    if uses_ecmp(repaired_plan):
        latest_end *= NOISE_FACTOR
    if fresh.certificate is not None:
        bound = getattr(fresh.certificate, "value", 0.0)
        latest_end = max(latest_end * TIME_SLACK, bound * replan.allowed_slowdown(run))

    parts = []
    is_repaired = True
    for group in job_groups(instance):
        part = group.part_of(repaired_plan)
        if replay_group(group.instance, part).job_times.max() > latest_end:
            part = group.part_of(fresh_plan)
            is_repaired = False
        parts.append((group, part))

    answer = replace(repaired, objective=None, statistics={}, certificate=fresh.certificate)
    if is_repaired:
        return answer
    plan = joined_plan(parts) if can_be_joined(view, parts) else fresh_plan
    return replace(answer, plan=plan, notes=(SLOWER_REPAIR,))
