"""What every link carries under a plan; rules and amounts need no list of flows."""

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
from planner.models.flow_splitting.network.routes import Routes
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
    """Return the loads of every step; raises `CapabilityError` for plans that do not fit."""
    if view.fabric is None:
        raise CapabilityError("this is a plan for a leaf-spine fabric, and the instance a graph")
    if uses_ecmp(plan):
        return [expected_loads(step) for step in forwarding(view, plan)]
    fabric, steps = view.fabric, view.steps
    loads = []
    if isinstance(plan, ExplicitPlan):
        for parts in list_subflows(view, plan):
            ends = parts.flows.source[parts.flow], parts.flows.target[parts.flow]
            lanes = parts.up_lane, parts.down_lane
            loads.append(subflow_loads(fabric, ends, parts.spine, lanes, parts.size))
    elif isinstance(plan, AggregatedPlan):
        for number, step in enumerate(steps):
            entries = step_entries(plan, number, step.traffic, fabric)
            source, target = np.divmod(entries.pair, fabric.leaves)
            lanes = entries.up_lane, entries.down_lane
            loads.append(
                subflow_loads(fabric, (source, target), entries.spine, lanes, entries.size)
            )
    else:
        if len(plan.rules) != len(steps):
            raise CapabilityError("the plan and the workload have different numbers of steps")
        for rule, step in zip(plan.rules, steps, strict=True):
            reason = why_inapplicable(rule, fabric, step.traffic)
            if reason is not None:
                message = f"the rule `{rule.rule}` does not fit the workload: {reason}"
                raise CapabilityError(message)
            loads.append(shared_loads(fabric, *rule_loads(rule, fabric, step.traffic)))
    return loads


def arc_loads(
    view: View, plan: ExplicitPathsPlan | AggregatedArcsPlan, step: int = 0
) -> FloatArray:
    """Return load[arc] in one step of a plan on a graph; circles of an arc plan are left out."""
    if isinstance(plan, AggregatedArcsPlan):
        # Amounts need no list of all pairs of hosts.
        merged = tuple(replace(each, traffic=each.between_nodes) for each in view.steps)
        view = replace(view, steps=merged)
    parts = list_paths(view, plan, step)
    if view.network is None:
        raise CapabilityError("this is a plan for a graph, and the instance a leaf-spine fabric")
    arcs = np.array([arc for part in parts for arc in part.arcs], dtype=np.int64)
    sizes = np.repeat([part.size for part in parts], [len(part.arcs) for part in parts])
    load: FloatArray = np.zeros(len(view.network.rate))
    np.add.at(load, arcs, sizes)
    return load


def tier_loads(
    instance: FlowSplitting, plan: FabricPlan
) -> Iterator[tuple[int, str, str, int, float, float]]:
    """Yield step, ends, lane, load and rate of every link of a fat-tree or of planes that is up."""
    assert instance.view.fabric is not None
    labels, bare = Labels(instance), Routes(instance.view.fabric)
    names = {link: labels.link(bare, link) for link in np.flatnonzero(bare.rate)[1:].tolist()}
    for step, parts in enumerate(list_subflows(instance.view, plan)):
        routes = Routes(bare.fabric, parts.flows)
        load = routes.loads(parts.routed(routes))
        for link, name in names.items():
            yield step, *name, float(load[link]), float(routes.rate[link])
