"""The transfer time of split flows under max-min fair sharing, within a limit on work."""

from typing import cast

import numpy as np

from planner.models.flow_splitting.evaluation.fluid import fluid_metrics
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows

MAX_FLOWS = 20_000
MAX_WORK = 500_000
"""Subflows times their distinct sizes, which estimate the events of the simulation."""


def fair_time(instance: FlowSplitting, plan: FabricPlan) -> float:
    """Return the metric `fluid_time` of a valid plan."""
    return cast("float", fluid_metrics(instance, plan)["fluid_time"])


def fair_time_if_split(instance: FlowSplitting, plan: FabricPlan) -> float | None:
    """Return `fair_time`, or `None` if the plan splits no flow or is too large to simulate."""
    view = instance.view
    if view.per_target or sum(len(step.traffic) for step in view.steps) > MAX_FLOWS:
        return None

    steps = list_subflows(view, plan)
    if not any(subflows.has_split_flows() for subflows in steps):
        return None

    work = 0
    for subflows in steps:
        sizes = np.append(subflows.size, subflows.flows.size)
        distinct_sizes = np.unique(sizes.astype(np.float32))  # Ignores rounding errors.
        work += max(len(subflows.size), len(subflows.flows)) * len(distinct_sizes)
    return fair_time(instance, plan) if work <= MAX_WORK else None
