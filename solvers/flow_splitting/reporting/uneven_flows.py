"""The *stretch* of uneven flows: their transfer time under fair sharing, over the paced one.

For example, a NIC of 1 GB/s sends 1 GB within its leaf, and 3 GB over an uplink of 0.8 GB/s. Paced,
that takes 4 s. Under fair sharing, each flow sends 1 GB in the first 2 s. The remaining 2 GB then
take 2.5 s on the uplink, so the stretch is 4.5 / 4.

Under ECMP, the stretch varies much less between samples than either time. So only a few samples are
replayed, and callers multiply their stretch by the mean paced time of many (a ratio estimator).
"""

import math
from collections.abc import Iterable

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.fluid import step_simulations
from planner.models.flow_splitting.evaluation.simulation.event_loop import FluidSimulation
from planner.models.flow_splitting.evaluation.simulation.max_min import link_sums
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan, uses_ecmp
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.baselines.ecmp import is_hashed
from planner.solvers.flow_splitting.baselines.ecmp_sampling import Sampler, sample_plan

MAX_FLOWS = 5_000
"""Flows up to which a workload is replayed."""
MAX_SUBFLOWS = 100_000
"""Subflows of one simulation; tuned ECMP stays below this with `MAX_FLOWS` flows."""
MAX_SAMPLES = 12
MAX_UPDATE_DELAY = 0.03
"""Fraction of the simulated time by which a replay may postpone updating the speeds after a subflow
completes. The simulator's default would overstate a gain by up to 3 percentage points."""
MIN_STRETCH = 1.001
"""A smaller stretch counts as none."""


def has_uneven_flows(instance: FlowSplitting) -> bool:
    """Return whether the workload lists flows that differ in size, or in their number per NIC.

    Jobs do not count, since their objective is replayed already.
    """
    workload = instance.workload
    has_generated_flows = workload.collective or workload.training
    has_individual_flows = is_hashed(instance.view)  # Otherwise they are aggregate demands.
    if workload.jobs or has_generated_flows or not has_individual_flows:
        return False

    (step,) = instance.view.steps  # Only generated flows can have several steps.
    senders, receivers = step.flows.nics
    sizes_differ = len(np.unique(step.flows.size)) > 1
    return sizes_differ or _flow_counts_differ(senders) or _flow_counts_differ(receivers)


def _flow_counts_differ(nic_of_flow: IntArray) -> bool:
    """Return whether some of these NICs have more flows than others; -1 stands for no NIC."""
    _, flows_per_nic = np.unique(nic_of_flow[nic_of_flow >= 0], return_counts=True)
    return len(np.unique(flows_per_nic)) > 1


def plan_stretch(instance: FlowSplitting, plan: FlowPlan) -> float:
    """Return the stretch of a valid plan; raises `CapabilityError` if it cannot be replayed."""
    flow_count = len(instance.view.steps[0].traffic)
    _check_size(flow_count, MAX_FLOWS, "flows")

    samples = range(_sample_count(flow_count) if uses_ecmp(plan) else 1)
    return _stretch(step_simulations(instance, plan, sample)[0] for sample in samples)


def ecmp_stretch(instance: FlowSplitting, queue_pairs: int, is_weighted: bool) -> float:
    """Return the stretch of ECMP with `queue_pairs` for each flow; raises like `plan_stretch`."""
    (step,) = instance.view.steps
    flow_count = len(step.traffic)
    _check_size(flow_count, MAX_FLOWS, "flows")
    instance = _with_share_per_queue_pair(instance)

    sampler = Sampler(instance.view, step, is_weighted=is_weighted)
    rng = Run().rng("ecmp")  # The default seed, so that every call draws the same samples.

    def next_sample() -> FluidSimulation:
        plan, _ = sample_plan(instance, [(sampler, queue_pairs)], rng)
        return step_simulations(instance, plan)[0]

    return _stretch(next_sample() for _ in range(_sample_count(flow_count)))


def _check_size(count: int, limit: int, noun: str) -> None:
    if count > limit:
        raise CapabilityError(f"there are too many {noun} to replay")


def _with_share_per_queue_pair(instance: FlowSplitting) -> FlowSplitting:
    """Return a copy of the instance whose replays give every queue pair its own fair share."""
    # With `fluid`, a sample keeps a flow's queue pairs apart if they are hashed to the same path.
    workload = instance.workload.model_copy(update={"fluid": True})
    return instance.model_copy(update={"workload": workload, "view": instance.view})


def _sample_count(flow_count: int) -> int:
    """Return how many samples take about as long to replay as one sample of `MAX_FLOWS` flows."""
    # The work of a replay grows roughly with the square root of the number of flows.
    return min(math.ceil(math.sqrt(MAX_FLOWS / flow_count)), MAX_SAMPLES)


def _stretch(simulations: Iterable[FluidSimulation]) -> float:
    """Return the simulations' total time under fair sharing, over their total paced time."""
    fair_time = paced_time = 0.0
    for simulation in simulations:
        _check_size(len(simulation.size), MAX_SUBFLOWS, "subflows")
        paced_time += _paced_time(simulation)
        fair_time += _fair_time(simulation)
    return fair_time / paced_time if fair_time > MIN_STRETCH * paced_time else 1.0


def _paced_time(simulation: FluidSimulation) -> float:
    """Return load / rate of the busiest link or NIC."""
    link_rate = simulation.rate
    link_load = link_sums(simulation.links, simulation.size, len(link_rate))
    is_up = link_rate > 0
    return float((link_load[is_up] / link_rate[is_up]).max())


def _fair_time(simulation: FluidSimulation) -> float:
    """Run the simulation, and return when its last flow completes."""
    simulation.precision = simulation.precision._replace(max_delay=MAX_UPDATE_DELAY)
    all_subflows = np.arange(len(simulation.size))
    completion_times = simulation.ends(active=all_subflows)
    return float(completion_times.max())
