"""Reads subflows, paths and plans from the current values of a program's variables.

There is one function for each model of a step: `path_lp`, `fabric_ilp` and `graph_ilp`. Their
`shares` say how much of a flow takes each spine or arc. They cover only the flows that leave their
leaf or node. `flows.crossing_ids` lists these flows by number, and a *position* is an index into
it.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Plan
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import AllPairs, Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.plans.graph_plans import (
    aggregate_by_source,
    arc_shares,
    join_steps,
)
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.engines.pulp_arrays import values_of
from planner.solvers.flow_splitting.common.flow_classes import subflows_of_counts
from planner.solvers.flow_splitting.common.subflows import explicit_plan
from planner.solvers.flow_splitting.formulation.decomposition import MIN_SHARE, decomposed_plan
from planner.solvers.flow_splitting.formulation.fabric_ilp import FabricIlp, Variables
from planner.solvers.flow_splitting.formulation.graph_ilp import GraphIlp
from planner.solvers.flow_splitting.formulation.path_lp import PathLp


def plan_of(view: View, routings: list[Any]) -> Plan:
    """Return the plan with the given routing of each step."""
    if view.fabric is not None:
        return explicit_plan(view.fabric, routings)
    if isinstance(view.steps[0].traffic, AllPairs):
        # On a graph, an all-to-all that is not listed flow by flow is the only step. Its plan gives
        # only the traffic by source and arc.
        return aggregate_by_source(view.steps[0].flows, routings[0])
    return join_steps(routings)


def subflows_of_paths(fabric: Fabric, program: PathLp, *, is_unsplittable: bool) -> Routed:
    """Return the subflows of `path_lp`, on the fabric's own routes."""
    flows = program.routes.flows
    share = values_of(program.paths)
    used = np.flatnonzero(share > (0.5 if is_unsplittable else MIN_SHARE))
    flow, route, share = program.flow[used], program.route[used], share[used]

    # Rescale the remaining shares of each flow to sum to one.
    size = flows.size[flow] * (share / np.bincount(flow, share)[flow])
    subflows = Routed(flow, route, size)
    routes = Routes(fabric, flows)
    if routes.count == program.routes.count:
        return subflows
    return _spread_over_lanes(routes, program.routes, subflows)


def _spread_over_lanes(routes: Routes, merged: Routes, subflows: Routed) -> Routed:
    """Split subflows of `merged` routes, so that parallel links share them by their rates.

    The links of each bundle on a path divide the interval [0, 1]. Each piece between any two such
    cuts becomes a subflow, so there are no more pieces than links.
    """
    fabric = routes.fabric
    _, spine, core, _ = merged.choices(subflows.route)
    source, target = routes.flows.source[subflows.flow], routes.flows.target[subflows.flow]

    # The rates of the bundles by [subflow, lane]. A path that skips the core has its lane 0.
    core_up, core_down = np.zeros((2, len(spine), fabric.core_lanes))
    core_up[:, 0] = core_down[:, 0] = 1.0
    if fabric.core is not None:
        crosses = fabric.pod(source) != fabric.pod(target)
        core_up[crosses] = fabric.core_bundles[fabric.pod(source), spine, core][crosses]
        core_down[crosses] = fabric.core_bundles[fabric.pod(target), spine, core][crosses]
    bundles = fabric.up[source, spine], core_up, core_down, fabric.down[target, spine]

    lane_ends = [rates.cumsum(axis=1) / rates.sum(axis=1, keepdims=True) for rates in bundles]
    cuts = np.sort(np.hstack(lane_ends), axis=1)
    fraction = np.diff(cuts, axis=1, prepend=0.0)
    subflow, piece = np.nonzero(fraction > MIN_SHARE)
    middle = (cuts - fraction / 2)[subflow, piece]
    up, *core_lanes, down = ((ends[subflow] < middle[:, None]).sum(axis=1) for ends in lane_ends)

    route = routes.number(up, spine[subflow], routes.core_number(core[subflow], *core_lanes), down)
    return Routed(subflows.flow[subflow], route, subflows.size[subflow] * fraction[subflow, piece])


def subflows_of_ilp(program: FabricIlp) -> Routed:
    """Return the unsplit flows of `fabric_ilp`."""
    counts = _integer_values(list(program.shares.values()))
    lanes = [_lanes(program.shares, side) for side in program.lanes]
    return subflows_of_counts(program.fabric, program.classes, program.choices, counts, lanes)


def paths_of(program: GraphIlp, flows: Flows, *, is_unsplittable: bool) -> ExplicitPathsPlan:
    """Return the paths of `graph_ilp`, which must have a class for each flow.

    The solution may contain cycles. They are dropped, also from the values of the variables.
    """
    network = program.network
    shares = np.zeros((len(flows.crossing_ids), len(network.rate)))  # By [position, arc].
    for key, variable in program.shares.items():
        shares[key] = round(variable.varValue) if is_unsplittable else variable.varValue

    by_flow = zip(flows.crossing_ids, shares, strict=True)
    amounts = ((np.array([flow]), flows.size[flow] * share) for flow, share in by_flow)
    plan = decomposed_plan(network, flows, amounts)

    # A user's own constraints have to be checked on the shares of the plan, without the cycles.
    acyclic_shares = arc_shares(flows, network, plan)
    for key, variable in program.shares.items():
        variable.varValue = float(acyclic_shares[key])
    return plan


def _lanes(shares: Variables, lanes: Variables) -> IntArray:
    """Return the lane of each flow, given the variables `lanes` of the uplinks or the downlinks.

    The flows are ordered by (class, spine), like the keys of `shares`.
    """
    lanes_of_choice: dict[tuple[int, ...], list[int]] = {}
    for flow_class, spine, lane in lanes:
        lanes_of_choice.setdefault((flow_class, spine), []).append(lane)

    # Each variable counts the flows of one class on one lane.
    lane_numbers = []
    variables = []
    for flow_class, spine in shares:
        for lane in lanes_of_choice[flow_class, spine]:
            lane_numbers.append(lane)
            variables.append(lanes[flow_class, spine, lane])
    return np.repeat(lane_numbers, _integer_values(variables))


def _integer_values(variables: list[Any]) -> IntArray:
    return np.array([round(variable.varValue) for variable in variables], dtype=np.int64)
