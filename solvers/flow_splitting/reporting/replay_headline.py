"""The wording of a gain over ECMP: by simulated makespans, or by paced times.

The *paced* time is the objective, which assumes that senders never let the busiest link idle.
"""

import math
from dataclasses import replace

from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines.queue_pairs import Tuning
from planner.solvers.flow_splitting.reporting.deployment import with_remark
from planner.solvers.flow_splitting.reporting.fair_sharing import UNPACED
from planner.solvers.flow_splitting.reporting.replay import comparable_makespan, ecmp_makespan
from planner.solvers.flow_splitting.reporting.uneven_flows import has_uneven_flows
from planner.solvers.headline import Headline, Outcome

LAST_JOB_GAIN = "the last job finishes {difference} than with {baseline}"
LAST_FLOW_GAIN = "the plan is {difference} than {baseline} under fair sharing"
JOBS_REPLAYED = "Each baseline is replayed too, until the last job ends."
FLOWS_REPLAYED = "The plan and each baseline are replayed with a fair share for every queue pair."
PACED = "The gain assumes paced senders."


def with_replay(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome, tuning: Tuning
) -> tuple[Headline, float | None]:
    """Return the summary, and tuned ECMP's makespan if the summary compares makespans."""
    beats_ecmp = outcome.value < tuning.time
    paced_summary = with_pacing_remark(instance, summary) if beats_ecmp else summary

    plan_makespan = comparable_makespan(instance, plan, outcome, tuning)
    if plan_makespan is None:
        return paced_summary, None
    tuned_makespan = ecmp_makespan(instance, outcome, tuning, tuning.count)
    if tuned_makespan is None:
        return paced_summary, None

    startup = stated_startup(instance, outcome.metrics)
    paced_plan_time = outcome.value + startup
    paced_ecmp_time = tuning.time + startup

    def are_paced_times(plan_time: float, ecmp_time: float) -> bool:
        return math.isclose(plan_time, paced_plan_time) and math.isclose(ecmp_time, paced_ecmp_time)

    has_concurrent_jobs = len(instance.workload.jobs) > 1
    if not has_concurrent_jobs:
        if are_paced_times(plan_makespan, tuned_makespan):  # Pacing makes no difference.
            return summary, None

        # Earlier releases stored a gain in paced times, and the advice must agree with it.
        stored = outcome.stored_baseline
        if stored and are_paced_times(stored.planned, stored.value):
            return paced_summary, None

    if instance.workload.jobs:
        return _comparing_last_jobs(summary, plan_makespan), tuned_makespan
    return _comparing_last_flows(summary, plan_makespan, paced_plan_time), tuned_makespan


def with_pacing_remark(instance: FlowSplitting, summary: Headline) -> Headline:
    """Say what the gain assumes, if uneven flows are compared without a replay."""
    return with_remark(summary, PACED) if has_uneven_flows(instance) else summary


def _comparing_last_jobs(summary: Headline, makespan: float) -> Headline:
    summary = replace(summary, compared=makespan, gain=LAST_JOB_GAIN)
    return with_remark(summary, JOBS_REPLAYED)


def _comparing_last_flows(summary: Headline, makespan: float, paced_time: float) -> Headline:
    # The compared makespan is the time without pacing, so that needs no row of its own.
    rows = [(label, text) for label, text in summary.details if label != UNPACED]
    summary = replace(summary, compared=makespan, gain=LAST_FLOW_GAIN, details=rows)

    if makespan > paced_time:
        notes = filter(None, [summary.plan_note, "with paced senders"])
        summary = replace(summary, plan_note="; ".join(notes))
    return with_remark(summary, FLOWS_REPLAYED)
