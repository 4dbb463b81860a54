"""The makespan of a plan for uneven flows, and that of its ECMP baseline.

The makespan is stretch * transfer time + start-up time. The *stretch* is the factor by which fair
sharing is slower than pacing; `uneven_flows` simulates it.

A makespan is `None` if it is not simulated. A simulation that would be too large, or that does not
support the plan, raises `CapabilityError`.
"""

from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines.ecmp import hashing_of
from planner.solvers.flow_splitting.baselines.queue_pairs import Tuning
from planner.solvers.flow_splitting.reporting.deployment import sprays_packets
from planner.solvers.flow_splitting.reporting.figures import mean_transfer_time
from planner.solvers.flow_splitting.reporting.uneven_flows import (
    ecmp_stretch,
    has_uneven_flows,
    plan_stretch,
)
from planner.solvers.headline import Outcome


def plan_makespan(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> float | None:
    """Return the makespan of a plan for uneven flows; for ECMP, the mean over its samples."""
    if not has_uneven_flows(instance) or sprays_packets(outcome):  # Spraying has no subflows.
        return None

    try:
        if outcome.method == "ecmp":
            hashing = hashing_of(outcome.options)
            stretch = ecmp_stretch(instance, hashing.queue_pairs, hashing.is_weighted)
        else:
            stretch = plan_stretch(instance, plan)
    except CapabilityError:
        return None
    except (LookupError, ValueError):  # A stored plan may not fit its instance.
        return None
    return stretch * mean_transfer_time(plan, outcome) + stated_startup(instance, outcome.metrics)


def ecmp_makespan(
    instance: FlowSplitting, outcome: Outcome, tuning: Tuning, queue_pairs: int
) -> float | None:
    """Return the baseline's makespan, with any number of `queue_pairs` that `tuning` has tried."""
    # A plan may choose the NIC ports of its flows, but the baseline takes those of stock NCCL.
    baseline_instance = instance.under_nccl

    try:
        stretch = ecmp_stretch(baseline_instance, queue_pairs, tuning.is_weighted)
    except CapabilityError:
        return None
    transfer_time = tuning.times[queue_pairs].mean
    return stretch * transfer_time + stated_startup(instance, outcome.metrics)
