"""The simulated end of concurrent jobs or of uneven flows, by which their plans are compared.

An *end* is when the last job or flow completes under fair sharing, and includes the start-up time.
"""

import math
from dataclasses import replace

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.base.performance import Figure
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines.ecmp import nccl_connections
from planner.solvers.flow_splitting.baselines.queue_pairs import Tuning, ecmp_job_times
from planner.solvers.flow_splitting.reporting.deployment import SPRAYING, with_remark
from planner.solvers.flow_splitting.reporting.fair_sharing import UNPACED
from planner.solvers.flow_splitting.reporting.figures import is_one_sample, mean_transfer
from planner.solvers.flow_splitting.reporting.job_times import is_replayed, last_end, needs_replay
from planner.solvers.flow_splitting.reporting.uneven_flows import (
    ecmp_stretch,
    has_uneven_flows,
    plan_stretch,
)
from planner.solvers.headline import Headline, Outcome

LAST_JOB_GAIN = "the last job finishes {difference} than with {baseline}"
LAST_FLOW_GAIN = "the plan is {difference} than {baseline} under fair sharing"
JOBS_REPLAYED = "Each baseline is replayed too, until the last job ends."
FLOWS_REPLAYED = "The plan and each baseline are replayed with a fair share for every queue pair."
PACED = "The gain assumes paced senders."


def with_replay(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome, tuning: Tuning
) -> tuple[Headline, float | None]:
    """Return the summary with the plan's end, and tuned ECMP's end; `None` if not compared so."""
    planned_end = _flows_end(instance, plan, outcome)
    if is_replayed(instance, outcome, tuning):
        planned_end = last_end(instance, outcome.metrics["job_times"])
    tuned_end = None if planned_end is None else ecmp_end(instance, outcome, tuning, tuning.count)

    paced = with_pacing_remark(instance, summary) if tuning.time > outcome.value else summary
    if planned_end is None or tuned_end is None:
        return paced, None

    startup = stated_startup(instance, outcome.metrics)
    paced_ends = outcome.value + startup, tuning.time + startup
    if len(instance.workload.jobs) < 2:
        if all(map(math.isclose, (planned_end, tuned_end), paced_ends)):  # Neither is delayed.
            return summary, None

        # A result of an earlier release keeps its stored gain, and its advice must follow that.
        stored = outcome.stored_baseline
        if stored and all(map(math.isclose, (stored.planned, stored.value), paced_ends)):
            return paced, None

    summary = replace(summary, compared=planned_end)
    if instance.workload.jobs:
        return with_remark(replace(summary, gain=LAST_JOB_GAIN), JOBS_REPLAYED), tuned_end

    rows = [(label, text) for label, text in summary.details if label != UNPACED]
    summary = replace(summary, gain=LAST_FLOW_GAIN, details=rows)
    if planned_end > outcome.value + startup:
        notes = filter(None, [summary.plan_note, "with paced senders"])
        summary = replace(summary, plan_note="; ".join(notes))
    return with_remark(summary, FLOWS_REPLAYED), tuned_end


def with_pacing_remark(instance: FlowSplitting, summary: Headline) -> Headline:
    """Say what the gain assumes, if uneven flows are compared without a replay."""
    return with_remark(summary, PACED) if has_uneven_flows(instance) else summary


def ecmp_end(instance: FlowSplitting, outcome: Outcome, tuning: Tuning, count: int) -> float | None:
    """Return the end under a tuning's hash with `count` queue pairs; `None` if it is too large."""
    if instance.workload.jobs:
        times = tuning.job_times
        if times is None:
            return None
        if count != tuning.count:
            times = ecmp_job_times(instance.under_nccl, count, tuning.is_weighted)
        return last_end(instance, times)

    try:
        stretch = ecmp_stretch(instance.under_nccl, count, tuning.is_weighted)
    except CapabilityError:
        return None
    return stretch * tuning.times[count].mean + stated_startup(instance, outcome.metrics)


def replayed(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Figure | None:
    """Return the plan's end; for a sample of ECMP, the mean over hashes."""
    end_of = _jobs_end if instance.workload.jobs else _flows_end
    end = end_of(instance, plan, outcome)
    if end is None:
        return None
    return Figure(name="replayed", label="replayed time", value=end, unit=instance.view.unit)


def _flows_end(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> float | None:
    """Return the end of uneven flows; `None` for other workloads, and beyond the limits on work."""
    options = outcome.options
    is_sprayed = options.get("method") in SPRAYING  # Sprayed packets form no subflows.
    if instance.workload.jobs or is_sprayed or not has_uneven_flows(instance):
        return None

    try:
        if outcome.method == "ecmp":
            count = options.get("queue_pairs", 1) * options.get("subflows", 1)
            stretch = ecmp_stretch(instance, count, options.get("weighted", False))
        else:
            stretch = plan_stretch(instance, plan)
    except (CapabilityError, LookupError, ValueError):  # A stored plan may not fit its instance.
        return None
    return stretch * mean_transfer(plan, outcome) + stated_startup(instance, outcome.metrics)


def _jobs_end(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> float | None:
    """Return the end of the last job; for a sample of ECMP, by the jobs' mean times."""
    times = outcome.metrics.get("job_times")
    if not times or not needs_replay(instance) or not instance.workload.counts_connections:
        return None

    options = outcome.options
    if is_one_sample(plan, outcome):
        # The mean is that of NCCL's connections, which the sample need not have counted.
        has_one_connection = np.all(nccl_connections(instance)[0] == 1)
        if "subflows" in options or not ("queue_pairs" in options or has_one_connection):
            return None
        count = options.get("queue_pairs", 1)
        try:
            times = ecmp_job_times(instance, count, options.get("weighted", False))
        except CapabilityError:  # There are too many queue pairs to simulate.
            return None
    return last_end(instance, times)
