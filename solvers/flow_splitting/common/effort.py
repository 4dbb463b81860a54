"""Running-time estimates, which decide whether solving and verifying need a worker process."""

import numpy as np

from planner.models.flow_splitting.evaluation.fluid import MAX_SIMULATED_FLOWS
from planner.models.flow_splitting.evaluation.simulation.pooling import pooled_phases
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plans.hashing import SAMPLING_WORK
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer

MAX_QUICK_CHOICES = 1_000_000
"""Flows times paths up to which all methods check their deadline often enough."""

MAX_SEQUENTIAL_FLOWS = 10_000
"""The same limit, in flows, for methods that route one flow after another."""

SECONDS_PER_SUBFLOW = 3.5e-7
"""Time to evaluate and write one subflow."""

SECONDS_PER_SIMULATED_FLOW = 7e-5
"""Time to run one flow through the max-min fair (fluid) simulation."""


def is_quick(instance: FlowSplitting) -> bool:
    """Return whether a vectorised pass over all flows takes only tenths of a second."""
    return instance.view.fabric is None or count_path_choices(instance.view) <= MAX_QUICK_CHOICES


def is_quick_sequentially(instance: FlowSplitting) -> bool:
    """Return whether a sequential pass over all flows is as quick."""
    return (
        is_quick(instance)
        and sum(len(step.traffic) for step in instance.view.steps) <= MAX_SEQUENTIAL_FLOWS
    )


def count_path_choices(view: View) -> int:
    """Return the flows of all steps times the uplinks of a leaf."""
    slots = 1 if view.fabric is None else view.fabric.spines * view.fabric.lanes
    return sum(len(step.traffic) for step in view.steps) * slots


def verification_seconds(instance: FlowSplitting, answer: Answer) -> float:
    """Estimate the time to verify and write a plan, which is linear in its subflows."""
    view = instance.view
    subflows = len(getattr(answer.plan, "size", ()))
    if view.per_target:  # The next hops are compared as well.
        subflows *= 2
    if view.may_hash:  # A sampled subflow costs about a tenth of a listed one.
        subflows += SAMPLING_WORK // 10

    simulated = 0
    if instance.workload.jobs:  # Jobs are simulated together, and then each alone.
        (step,) = view.steps
        flows = np.array([len(phase.traffic) for phase in step.phase_steps])
        is_pooled = pooled_phases(step, is_random=False)
        simulated = 2 * int(flows[~is_pooled].sum())
        subflows += 3 * int(flows[is_pooled].sum())
    elif instance.workload.fluid:
        flow_counts = [len(step.traffic) for step in view.steps]
        simulated = sum(count for count in flow_counts if count <= MAX_SIMULATED_FLOWS)

    return SECONDS_PER_SUBFLOW * subflows + SECONDS_PER_SIMULATED_FLOW * simulated
