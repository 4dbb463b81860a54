"""Conversions of plans on graphs: selecting a step, joining steps, and path form to arc form.

A plan in path form lists subflows, whose paths are concatenated in `arcs` and delimited by
`path_start`. A plan in arc form only gives the traffic of each source node on each arc.
"""

from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import (
    AggregatedArcsPlan,
    ExplicitPathsPlan,
    GraphPlan,
    PathsByStepPlan,
)
from planner.models.topologies.fabrics.arrays import ArcNetwork


def step_column(plan: GraphPlan) -> IntArray:
    """Return step[entry]; a plan without that column is one for the first step."""
    if isinstance(plan, PathsByStepPlan):
        return plan.step
    return np.zeros(len(plan.size), dtype=np.int64)


def plan_of_step(plan: GraphPlan, step: int) -> GraphPlan:
    """Return the entries of one step; the plan must have passed `shape_violations`."""
    in_step = step_column(plan) == step
    if isinstance(plan, AggregatedArcsPlan):
        return AggregatedArcsPlan(
            source=plan.source[in_step], arc=plan.arc[in_step], size=plan.size[in_step]
        )

    hops = np.diff(plan.path_start)
    return ExplicitPathsPlan(
        flow=plan.flow[in_step],
        size=plan.size[in_step],
        path_start=np.append(0, np.cumsum(hops[in_step])),
        arcs=plan.arcs[np.repeat(in_step, hops)],
    )


def join_steps(plans: Sequence[ExplicitPathsPlan]) -> ExplicitPathsPlan:
    """Return one plan from the paths of each step."""
    if len(plans) == 1:
        return plans[0]
    hops = np.concatenate([np.diff(plan.path_start) for plan in plans])
    return PathsByStepPlan(
        step=np.repeat(np.arange(len(plans)), [len(plan.size) for plan in plans]),
        flow=np.concatenate([plan.flow for plan in plans]),
        size=np.concatenate([plan.size for plan in plans]),
        path_start=np.append(0, np.cumsum(hops)),
        arcs=np.concatenate([plan.arcs for plan in plans]),
    )


def aggregate_by_source(flows: Flows, plan: ExplicitPathsPlan) -> AggregatedArcsPlan:
    """Return the traffic of each source on each arc, from the paths of `flows`."""
    hops = np.diff(plan.path_start)
    hop_source = np.repeat(flows.source[plan.flow], hops)
    hop_size = np.repeat(plan.size, hops)

    # Sum the hops by (source, arc), encoded as one integer.
    arc_count = int(plan.arcs.max(initial=0)) + 1
    keys, entry = np.unique(hop_source * arc_count + plan.arcs, return_inverse=True)
    source, arc = np.divmod(keys, arc_count)
    size = np.bincount(entry, hop_size, len(keys)).astype(np.float64)
    return AggregatedArcsPlan(source=source, arc=arc, size=size)


def arc_loads(network: ArcNetwork, plan: AggregatedArcsPlan | ExplicitPathsPlan) -> FloatArray:
    """Return the traffic[arc] of a plan."""
    if isinstance(plan, AggregatedArcsPlan):
        return sum_by(plan.arc, plan.size, len(network.rate))

    # `plan.arcs` joins all paths: subflow i has the entries path_start[i] : path_start[i + 1].
    subflow_of_entry = np.repeat(np.arange(len(plan.flow)), np.diff(plan.path_start))
    return sum_by(plan.arcs, plan.size[subflow_of_entry], len(network.rate))


def arc_shares(flows: Flows, network: ArcNetwork, plan: ExplicitPathsPlan) -> FloatArray:
    """Return the fraction[crossing flow, arc] of each flow that takes each arc."""
    hops = np.diff(plan.path_start)
    position = np.searchsorted(flows.crossing_ids, plan.flow)
    share = np.zeros((len(flows.crossing_ids), len(network.rate)))
    path_share = plan.size / flows.size[plan.flow]
    np.add.at(share, (position.repeat(hops), plan.arcs), path_share.repeat(hops))
    return share
