"""The makespan of a plan, and that of its ECMP baseline.

- With jobs, a replay has given each job's transfer time, and the last job sets the makespan.
- Without jobs, the makespan is stretch * transfer time + start-up time. The *stretch* is the factor
  by which fair sharing is slower than pacing; `uneven_flows` simulates it.

A makespan is `None` if it is not simulated. A simulation that would be too large, or that does not
support the plan, raises `CapabilityError`.
"""

from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines.queue_pairs import Tuning, ecmp_job_times
from planner.solvers.flow_splitting.reporting.deployment import sprays_packets
from planner.solvers.flow_splitting.reporting.figures import mean_transfer_time
from planner.solvers.flow_splitting.reporting.job_times import jobs_makespan, needs_replay
from planner.solvers.flow_splitting.reporting.uneven_flows import ecmp_stretch, plan_stretch
from planner.solvers.headline import Outcome


def plan_makespan(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> float | None:
    """Return the makespan of a plan with the evaluation `outcome`, if it needs a replay."""
    if not needs_replay(instance):
        return None
    if not instance.workload.jobs:
        return _flows_makespan(instance, plan, outcome)

    job_times = outcome.metrics.get("job_times")
    return jobs_makespan(instance, job_times) if job_times else None


def _flows_makespan(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> float | None:
    """Return the makespan of a plan without jobs; for ECMP, the mean over its samples."""
    if sprays_packets(outcome):  # There are no subflows to simulate.
        return None

    try:
        if outcome.method == "ecmp":
            queue_pairs, is_weighted = ecmp_options(outcome)
            stretch = ecmp_stretch(instance, queue_pairs, is_weighted)
        else:
            stretch = plan_stretch(instance, plan)
    except CapabilityError:
        return None
    except (LookupError, ValueError):  # A stored plan may not fit its instance.
        return None
    return stretch * mean_transfer_time(plan, outcome) + stated_startup(instance, outcome.metrics)


def ecmp_options(outcome: Outcome) -> tuple[int, bool]:
    """Return the queue pairs of the method `ecmp`, and whether its hash favours faster paths."""
    options = outcome.options
    # The option `subflows` splits each queue pair further, which acts like more queue pairs.
    queue_pairs = int(options.get("queue_pairs", 1) * options.get("subflows", 1))
    return queue_pairs, options.get("weighted", False)


def ecmp_makespan(
    instance: FlowSplitting, outcome: Outcome, tuning: Tuning, queue_pairs: int
) -> float | None:
    """Return the baseline's makespan, with any number of `queue_pairs` that `tuning` has tried."""
    # A plan may choose the NIC ports of its flows, but the baseline takes those of stock NCCL.
    baseline_instance = instance.under_nccl

    if instance.workload.jobs:
        job_times = tuning.job_times  # With `tuning.count` queue pairs.
        if job_times is None:
            return None
        if queue_pairs != tuning.count:
            job_times = ecmp_job_times(baseline_instance, queue_pairs, tuning.is_weighted)
        return jobs_makespan(instance, job_times)

    try:
        stretch = ecmp_stretch(baseline_instance, queue_pairs, tuning.is_weighted)
    except CapabilityError:
        return None
    transfer_time = tuning.times[queue_pairs].mean
    return stretch * transfer_time + stated_startup(instance, outcome.metrics)
