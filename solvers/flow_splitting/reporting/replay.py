"""The simulated makespan of concurrent jobs or of uneven flows, by which plans are compared.

The makespan is when the last job or flow completes under fair sharing, including the start-up time.
For flows, the simulation gives a *stretch*, which multiplies the time of the busiest link.
"""

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.base.performance import Figure
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines.ecmp import nccl_connections
from planner.solvers.flow_splitting.baselines.queue_pairs import Tuning, ecmp_job_times
from planner.solvers.flow_splitting.reporting.deployment import SPRAYING
from planner.solvers.flow_splitting.reporting.figures import is_one_sample, mean_transfer
from planner.solvers.flow_splitting.reporting.job_times import is_replayed, last_end, needs_replay
from planner.solvers.flow_splitting.reporting.uneven_flows import (
    ecmp_stretch,
    has_uneven_flows,
    plan_stretch,
)
from planner.solvers.headline import Outcome


def comparable_makespan(
    instance: FlowSplitting, plan: FlowPlan, outcome: Outcome, tuning: Tuning
) -> float | None:
    """Return the plan's makespan for the headline; for jobs, only if tuned ECMP has one too."""
    if is_replayed(instance, outcome, tuning):
        return last_end(instance, outcome.metrics["job_times"])
    return _flows_makespan(instance, plan, outcome)


def ecmp_makespan(
    instance: FlowSplitting, outcome: Outcome, tuning: Tuning, count: int
) -> float | None:
    """Return the ECMP baseline's makespan with `count` queue pairs; `None` if not simulated."""
    # A plan runs on the NIC ports that it chose, but the baseline on those of stock NCCL.
    baseline = instance.under_nccl
    if instance.workload.jobs:
        times = tuning.job_times
        if times is None:
            return None
        if count != tuning.count:
            times = ecmp_job_times(baseline, count, tuning.is_weighted)
        return last_end(instance, times)

    try:
        stretch = ecmp_stretch(baseline, count, tuning.is_weighted)
    except CapabilityError:
        return None
    return stretch * tuning.times[count].mean + stated_startup(instance, outcome.metrics)


def replayed(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Figure | None:
    """Return the plan's makespan for comparing methods; for ECMP, the mean over hashes."""
    makespan_of = _jobs_makespan if instance.workload.jobs else _flows_makespan
    makespan = makespan_of(instance, plan, outcome)
    if makespan is None:
        return None
    return Figure(name="replayed", label="replayed time", value=makespan, unit=instance.view.unit)


def _flows_makespan(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> float | None:
    """Return the makespan of uneven flows; `None` for other workloads, or if not simulated."""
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


def _jobs_makespan(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> float | None:
    """Return the makespan of the jobs; for a sample of ECMP, from their mean times."""
    times = outcome.metrics.get("job_times")
    if not times or not needs_replay(instance) or not instance.workload.counts_connections:
        return None

    options = outcome.options
    if is_one_sample(plan, outcome):
        if not _hashes_like_nccl(instance, outcome):  # The mean is known only for NCCL.
            return None
        count = options.get("queue_pairs", 1)
        try:
            times = ecmp_job_times(instance, count, options.get("weighted", False))
        except CapabilityError:  # There are too many queue pairs to simulate.
            return None
    return last_end(instance, times)


def _hashes_like_nccl(instance: FlowSplitting, outcome: Outcome) -> bool:
    """Return whether a sample of ECMP has divided each flow among NCCL's connections."""
    has_custom_split = "subflows" in outcome.options
    if has_custom_split:
        return False

    hashes_each_connection = "queue_pairs" in outcome.options  # Otherwise, each flow as a whole.
    has_one_connection_per_flow = bool(np.all(nccl_connections(instance)[0] == 1))
    return hashes_each_connection or has_one_connection_per_flow
