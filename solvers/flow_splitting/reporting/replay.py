"""The simulated makespan of concurrent jobs or of uneven flows, by which plans are compared.

The makespan is when the last job or flow completes under fair sharing, including the start-up time.
For flows, the simulation gives a *stretch*, which multiplies the time of the busiest link.

The headline compares `plan_makespan` with `ecmp_makespan`; their `Tuning` has ECMP's times by count
of queue pairs, and the best count. The command `compare` ranks methods by `makespan_figure`.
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


def plan_makespan(
    instance: FlowSplitting, plan: FlowPlan, outcome: Outcome, tuning: Tuning
) -> float | None:
    """Return the plan's makespan for the headline; for jobs, only if tuned ECMP has one too."""
    if not instance.workload.jobs:
        return _flows_makespan(instance, plan, outcome)
    if not is_replayed(instance, outcome, tuning):
        return None
    return last_end(instance, outcome.metrics["job_times"])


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


def makespan_figure(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Figure | None:
    """Return the plan's makespan for comparing methods; for ECMP, the mean over hashes."""
    makespan_of = _jobs_makespan if instance.workload.jobs else _flows_makespan
    makespan = makespan_of(instance, plan, outcome)
    if makespan is None:
        return None
    return Figure(name="replayed", label="replayed time", value=makespan, unit=instance.view.unit)


def _flows_makespan(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> float | None:
    """Return the makespan of uneven flows; `None` for other workloads, or if not simulated."""
    options = outcome.options
    requested_scheme = options.get("method")  # `outcome.method` is the method that ran for it.
    if requested_scheme in SPRAYING or not has_uneven_flows(instance):  # Spraying has no subflows.
        return None

    try:
        if outcome.method == "ecmp":
            stretch = ecmp_stretch(instance, _queue_pairs(outcome), options.get("weighted", False))
        else:
            stretch = plan_stretch(instance, plan)
    except (CapabilityError, LookupError, ValueError):  # A stored plan may not fit its instance.
        return None
    return stretch * mean_transfer(plan, outcome) + stated_startup(instance, outcome.metrics)


def _jobs_makespan(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> float | None:
    """Return the makespan of the jobs; for a sample of ECMP, from their mean times."""
    times = outcome.metrics.get("job_times")
    has_share_per_queue_pair = instance.workload.counts_connections  # Older results lack this.
    if not times or not needs_replay(instance) or not has_share_per_queue_pair:
        return None

    if is_one_sample(plan, outcome):
        if not _hashes_like_nccl(instance, outcome):  # The mean is known only for NCCL.
            return None
        is_weighted = outcome.options.get("weighted", False)
        try:
            times = ecmp_job_times(instance, _queue_pairs(outcome), is_weighted)
        except CapabilityError:  # There are too many queue pairs to simulate.
            return None
    return last_end(instance, times)


def _queue_pairs(outcome: Outcome) -> int:
    """Return into how many separately hashed parts the method `ecmp` was asked to split."""
    return int(outcome.options.get("queue_pairs", 1) * outcome.options.get("subflows", 1))


def _hashes_like_nccl(instance: FlowSplitting, outcome: Outcome) -> bool:
    """Return whether a sample of ECMP has divided each flow among NCCL's connections."""
    # The option `subflows` splits flows, and `queue_pairs` connections; otherwise flows stay whole.
    if "subflows" in outcome.options:
        return False
    connections_per_flow, *_ = nccl_connections(instance)  # Concurrent jobs form one step.
    return "queue_pairs" in outcome.options or bool(np.all(connections_per_flow == 1))
