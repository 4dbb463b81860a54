"""Chooses whether the headline compares the plan with tuned ECMP by makespans or by paced times.

A headline starts with paced times. It changes to makespans if both are simulated, and the
replay changes a time. The answer's table keeps the plan's paced time. Jobs need no such choice, as
their objective is replayed.
"""

import math
from dataclasses import replace
from typing import NamedTuple

from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines.queue_pairs import Tuning, format_time
from planner.solvers.flow_splitting.reporting.deployment import with_remark
from planner.solvers.flow_splitting.reporting.fair_sharing import UNPACED
from planner.solvers.flow_splitting.reporting.job_times import job_times, last_ends
from planner.solvers.flow_splitting.reporting.replay import ecmp_makespan, plan_makespan
from planner.solvers.flow_splitting.reporting.uneven_flows import has_uneven_flows
from planner.solvers.headline import Headline, Outcome

# Templates for the gain in the first sentence.
LAST_JOB_GAIN = "the last job finishes {difference} than with {baseline}"
TRANSFER_GAIN = "without start-up, the last job finishes {difference} than with {baseline}"
LAST_FLOW_GAIN = "the plan is {difference} than {baseline} under fair sharing"

# Remarks below the table.
FLOWS_REPLAYED = "The plan and each baseline are replayed with a fair share for every queue pair."
PACED = "The gain assumes paced senders."


class _Times(NamedTuple):
    """The times of the plan and of tuned ECMP, including the start-up time."""

    plan: float
    ecmp: float

    def matches(self, other: "_Times") -> bool:
        return all(map(math.isclose, self, other))


def with_replay(
    instance: FlowSplitting, plan: FlowPlan, headline: Headline, outcome: Outcome, tuning: Tuning
) -> tuple[Headline, float | None]:
    """Return the new headline, and tuned ECMP's makespan if that headline compares makespans."""
    if instance.workload.jobs:
        return replace(headline, gain=_gain_of_jobs(instance, outcome, tuning)), None

    makespans = _makespans(instance, plan, outcome, tuning)
    if makespans is None:
        return _by_paced_times(instance, headline, outcome, tuning), None
    startup = stated_startup(instance, outcome.metrics)
    paced = _Times(plan=outcome.value + startup, ecmp=tuning.time + startup)

    if paced.matches(makespans):
        return headline, None  # The gain holds with and without pacing.
    return _by_last_flow(headline, makespans.plan, paced.plan), makespans.ecmp


def _gain_of_jobs(instance: FlowSplitting, outcome: Outcome, tuning: Tuning) -> str:
    """Return the template for the gain of jobs; a start-up can leave little of that gain."""
    jobs = job_times(instance, outcome, tuning)
    if not any(job.startup for job in jobs):
        return LAST_JOB_GAIN

    planned_end, ecmp_end = last_ends(jobs)
    if ecmp_end is None:
        return TRANSFER_GAIN

    planned = format_time(instance, planned_end)
    hashed = format_time(instance, ecmp_end)
    return f"{TRANSFER_GAIN}; with start-up, it takes {planned} against about {hashed}"


def _makespans(
    instance: FlowSplitting, plan: FlowPlan, outcome: Outcome, tuning: Tuning
) -> _Times | None:
    """Return both makespans, or `None` if either is not simulated."""
    planned = plan_makespan(instance, plan, outcome)
    if planned is None:
        return None
    ecmp = ecmp_makespan(instance, outcome, tuning, tuning.count)
    return None if ecmp is None else _Times(planned, ecmp)


def _by_paced_times(
    instance: FlowSplitting, headline: Headline, outcome: Outcome, tuning: Tuning
) -> Headline:
    """Keep the comparison of paced times, and qualify any gain."""
    is_plan_faster = outcome.value < tuning.time
    return with_pacing_remark(instance, headline) if is_plan_faster else headline


def with_pacing_remark(instance: FlowSplitting, headline: Headline) -> Headline:
    """Add the remark that the gain assumes pacing, if the flows are uneven."""
    return with_remark(headline, PACED) if has_uneven_flows(instance) else headline


def _by_last_flow(headline: Headline, makespan: float, paced_time: float) -> Headline:
    """Compute the gain from the plan's `makespan`, and word it for flows."""
    # The detail labelled `UNPACED` would repeat the makespan.
    details = [(label, text) for label, text in headline.details if label != UNPACED]
    headline = replace(headline, compared=makespan, gain=LAST_FLOW_GAIN, details=details)

    # The plan's row of the table still has the paced time, so its note says why that is shorter.
    if paced_time < makespan:
        notes = filter(None, [headline.plan_note, "with paced senders"])
        headline = replace(headline, plan_note="; ".join(notes))
    return with_remark(headline, FLOWS_REPLAYED)
