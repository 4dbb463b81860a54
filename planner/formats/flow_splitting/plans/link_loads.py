"""The load of every link under a plan, for each kind of network.

Plans that give a rule or aggregated amounts are evaluated without listing their flows where
possible, since an all-to-all can have too many.
"""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from planner.formats.flow_splitting.plans.decompose import list_paths
from planner.models.base.arrays import FloatArray
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.hashed import expected_loads
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.evaluation.loads import Loads, shared_loads, subflow_loads
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import NO_LINK, Routes
from planner.models.flow_splitting.plan import (
    AggregatedArcsPlan,
    AggregatedPlan,
    ExplicitPathsPlan,
    ExplicitPlan,
    uses_ecmp,
)
from planner.models.flow_splitting.plans.hashing import forwarding
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows, step_entries
from planner.models.flow_splitting.plans.rules import rule_loads, why_inapplicable
from planner.models.flow_splitting.view import View


def fabric_loads(view: View, plan: FabricPlan) -> list[Loads]:
    """Return the loads of a leaf-spine fabric by step; raises `CapabilityError` on a mismatch."""
    fabric = view.fabric
    if fabric is None:
        raise CapabilityError("this is a plan for a leaf-spine fabric, and the instance a graph")
    if uses_ecmp(plan):
        return [expected_loads(step) for step in forwarding(view, plan)]

    loads = []
    if isinstance(plan, ExplicitPlan):  # It lists every subflow.
        for subflows in list_subflows(view, plan):
            leaves = subflows.flows.source[subflows.flow], subflows.flows.target[subflows.flow]
            lanes = subflows.up_lane, subflows.down_lane
            loads.append(subflow_loads(fabric, leaves, subflows.spine, lanes, subflows.size))

    elif isinstance(plan, AggregatedPlan):  # It has amounts for each pair of leaves.
        for number, step in enumerate(view.steps):
            entries = step_entries(plan, number, step.traffic, fabric)
            source, target = np.divmod(entries.pair, fabric.leaves)  # source * leaves + target
            lanes = entries.up_lane, entries.down_lane
            loads.append(
                subflow_loads(fabric, (source, target), entries.spine, lanes, entries.size)
            )

    else:  # It has a routing rule for each step.
        if len(plan.rules) != len(view.steps):
            raise CapabilityError("the plan and the workload have different numbers of steps")
        for rule, step in zip(plan.rules, view.steps, strict=True):
            reason = why_inapplicable(rule, fabric, step.traffic)
            if reason is not None:
                message = f"the rule `{rule.rule}` does not fit the workload: {reason}"
                raise CapabilityError(message)
            loads.append(shared_loads(fabric, *rule_loads(rule, fabric, step.traffic)))
    return loads


def arc_loads(
    view: View, plan: ExplicitPathsPlan | AggregatedArcsPlan, step: int = 0
) -> FloatArray:
    """Return load[arc] in one step of a plan on a graph, without cycles of aggregated traffic."""
    if isinstance(plan, AggregatedArcsPlan):
        # For the loads, an all-to-all can be merged into one flow per pair of switches.
        merged_steps = tuple(replace(each, traffic=each.between_nodes) for each in view.steps)
        view = replace(view, steps=merged_steps)
    subflows = list_paths(view, plan, step)
    assert view.network is not None  # Otherwise `list_paths` has raised an error.

    # Add the size of each subflow to every arc of its path.
    arcs = np.array([arc for subflow in subflows for arc in subflow.arcs], dtype=np.int64)
    path_lengths = [len(subflow.arcs) for subflow in subflows]
    sizes = np.repeat([subflow.size for subflow in subflows], path_lengths)
    load: FloatArray = np.zeros(len(view.network.rate))
    np.add.at(load, arcs, sizes)
    return load


def tier_loads(
    instance: FlowSplitting, plan: FabricPlan
) -> Iterator[tuple[int, str, str, int, float, float]]:
    """Yield step, ends, lane, load and rate of each working link of a fat-tree or of planes."""
    fabric = instance.view.fabric
    assert fabric is not None

    # Links have the same numbers in all steps. `NO_LINK` is a placeholder with an infinite rate.
    labels = Labels(instance)
    numbering = Routes(fabric)
    working_links = [link for link in np.flatnonzero(numbering.rate).tolist() if link != NO_LINK]
    names = {link: labels.link(numbering, link) for link in working_links}

    if uses_ecmp(plan):
        loads = (step.mean_loads() for step in forwarding(instance.view, plan))
    else:
        steps = list_subflows(instance.view, plan)
        loads = (Routes(fabric, step.flows).loads(step.routed(numbering)) for step in steps)

    for step, load in enumerate(loads):
        for link, (source, target, lane) in names.items():
            yield step, source, target, lane, float(load[link]), float(numbering.rate[link])
