"""The transfer time of uneven flows under max-min fair sharing, for a plan and for ECMP.

The objective assumes that senders are paced so that the busiest link never idles. Without pacing, a
flow that is held back early may not catch up. The *stretch* of a routing is its simulated time over
that of its busiest link.

The stretch varies much less between hashes than either time. A mean time under ECMP is therefore a
ratio estimate: the stretch of a few hashes, times the busiest link's mean over many.
"""

import math
from collections.abc import Iterable

import numpy as np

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
MAX_DELAY = 0.03
"""The simulation's `Precision.max_delay`. Its default would overstate a gain by up to 3 points."""
MIN_STRETCH = 1.001
"""A smaller stretch counts as none."""


def has_uneven_flows(instance: FlowSplitting) -> bool:
    """Return whether the workload lists flows that differ in size, or in their number per NIC."""
    parts = instance.workload.jobs or (instance.workload,)
    if any(part.collective or part.training for part in parts) or not is_hashed(instance.view):
        return False

    (step,) = instance.view.steps
    flows = step.flows
    for nic_of_flow in flows.nics:  # The senders, and then the receivers; -1 is no NIC.
        _, flows_per_nic = np.unique(nic_of_flow[nic_of_flow >= 0], return_counts=True)
        if len(np.unique(flows_per_nic)) > 1:
            return True
    return len(np.unique(flows.size)) > 1


def plan_stretch(instance: FlowSplitting, plan: FlowPlan) -> float:
    """Return the stretch of a valid plan; raises `CapabilityError` beyond the limits on work."""
    shared = _sharing_by_queue_pair(instance)
    samples = _samples(instance) if uses_ecmp(plan) else range(1)
    return _stretch(step_simulations(shared, plan, sample)[0] for sample in samples)


def ecmp_stretch(instance: FlowSplitting, count: int, is_weighted: bool) -> float:
    """Return the stretch of ECMP with `count` queue pairs per flow; raises as `plan_stretch`."""
    shared = _sharing_by_queue_pair(instance)
    (step,) = instance.view.steps
    sampler = Sampler(instance.view, step, is_weighted=is_weighted)
    rng = Run().rng("ecmp")

    drawn = (sample_plan(shared, [(sampler, count)], rng) for _ in _samples(instance))
    return _stretch(step_simulations(shared, plan)[0] for plan, _ in drawn)


def _sharing_by_queue_pair(instance: FlowSplitting) -> FlowSplitting:
    """Return the instance with the settings under which concurrent jobs are simulated."""
    if len(instance.view.steps[0].traffic) > MAX_FLOWS:
        raise CapabilityError("there are too many flows to replay")

    settings = {"fluid": True, "counts_connections": True, "counts_pinned_queue_pairs": True}
    workload = instance.workload.model_copy(update=settings)
    return instance.model_copy(update={"workload": workload, "view": instance.view})


def _samples(instance: FlowSplitting) -> range:
    """Return the hashes to simulate; the work of one grows about with the root of the flows."""
    flows = len(instance.view.steps[0].traffic)
    return range(min(math.ceil(math.sqrt(MAX_FLOWS / flows)), MAX_SAMPLES))


def _stretch(simulations: Iterable[FluidSimulation]) -> float:
    """Return the simulations' total time over that of their busiest links."""
    fair_time = paced_time = 0.0
    for simulation in simulations:
        if len(simulation.flow) > MAX_SUBFLOWS:
            raise CapabilityError("there are too many subflows to replay")

        load = link_sums(simulation.links, simulation.size, len(simulation.rate))
        works = simulation.rate > 0
        paced_time += float((load[works] / simulation.rate[works]).max())

        simulation.precision = simulation.precision._replace(max_delay=MAX_DELAY)
        fair_time += float(simulation.ends(np.arange(len(simulation.flow))).max())
    return fair_time / paced_time if fair_time > MIN_STRETCH * paced_time else 1.0
