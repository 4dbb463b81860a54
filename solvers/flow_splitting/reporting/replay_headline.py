"""The wording of a gain over ECMP: by simulated makespans, or by paced times.

The *paced* time is the objective, which assumes that senders never let the busiest link idle.
"""

import math
from dataclasses import replace
from typing import NamedTuple

from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines.queue_pairs import Tuning
from planner.solvers.flow_splitting.reporting.deployment import with_remark
from planner.solvers.flow_splitting.reporting.fair_sharing import UNPACED
from planner.solvers.flow_splitting.reporting.replay import ecmp_makespan, plan_makespan
from planner.solvers.flow_splitting.reporting.uneven_flows import has_uneven_flows
from planner.solvers.headline import Headline, Outcome

LAST_JOB_GAIN = "the last job finishes {difference} than with {baseline}"
LAST_FLOW_GAIN = "the plan is {difference} than {baseline} under fair sharing"
JOBS_REPLAYED = "Each baseline is replayed too, until the last job ends."
FLOWS_REPLAYED = "The plan and each baseline are replayed with a fair share for every queue pair."
PACED = "The gain assumes paced senders."


class _Times(NamedTuple):
    """The times of the plan and of tuned ECMP, including the start-up time."""

    plan: float
    ecmp: float

    def matches(self, other: "_Times") -> bool:
        return all(map(math.isclose, self, other))


def with_replay(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome, tuning: Tuning
) -> tuple[Headline, float | None]:
    """Return the summary, and tuned ECMP's makespan if the summary compares makespans."""
    startup = stated_startup(instance, outcome.metrics)
    paced = _Times(plan=outcome.value + startup, ecmp=tuning.time + startup)
    makespans = _makespans(instance, plan, outcome, tuning)

    if makespans is not None:
        has_concurrent_jobs = len(instance.workload.jobs) > 1
        if not has_concurrent_jobs and paced.matches(makespans):  # Pacing makes no difference.
            return summary, None
        if has_concurrent_jobs or not _stores_paced_gain(outcome, paced):
            summary = _comparing_makespans(instance, summary, makespans.plan, paced.plan)
            return summary, makespans.ecmp

    if outcome.value < tuning.time:
        summary = with_pacing_remark(instance, summary)
    return summary, None


def _stores_paced_gain(outcome: Outcome, paced: _Times) -> bool:
    """Return whether an earlier release stored a paced gain, with which the headline must agree."""
    stored = outcome.stored_baseline
    return stored is not None and paced.matches(_Times(plan=stored.planned, ecmp=stored.value))


def with_pacing_remark(instance: FlowSplitting, summary: Headline) -> Headline:
    """Say what the gain assumes, if uneven flows are compared without a replay."""
    return with_remark(summary, PACED) if has_uneven_flows(instance) else summary


def _makespans(
    instance: FlowSplitting, plan: FlowPlan, outcome: Outcome, tuning: Tuning
) -> _Times | None:
    """Return both makespans, or `None` if either is not simulated."""
    planned = plan_makespan(instance, plan, outcome, tuning)
    if planned is None:
        return None
    ecmp = ecmp_makespan(instance, outcome, tuning, tuning.count)
    return None if ecmp is None else _Times(planned, ecmp)


def _comparing_makespans(
    instance: FlowSplitting, summary: Headline, makespan: float, paced_time: float
) -> Headline:
    """Word the gain by the last job to finish or, without jobs, by the last flow."""
    if instance.workload.jobs:
        summary = replace(summary, compared=makespan, gain=LAST_JOB_GAIN)
        return with_remark(summary, JOBS_REPLAYED)

    # The compared makespan is the time without pacing, so that needs no row of its own.
    rows = [(label, text) for label, text in summary.details if label != UNPACED]
    summary = replace(summary, compared=makespan, gain=LAST_FLOW_GAIN, details=rows)

    if makespan > paced_time:
        notes = filter(None, [summary.plan_note, "with paced senders"])
        summary = replace(summary, plan_note="; ".join(notes))
    return with_remark(summary, FLOWS_REPLAYED)
