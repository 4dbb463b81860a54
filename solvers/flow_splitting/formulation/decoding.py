"""Reads subflows, paths and plans from the current values of a program's variables."""

from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Plan
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import AllPairs, Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.plans.graph_plans import aggregate_by_source, join_steps
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.engines.pulp_arrays import values_of
from planner.solvers.flow_splitting.common.flow_classes import subflows_of_counts
from planner.solvers.flow_splitting.common.subflows import explicit_plan, on_paths
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.common.two_tier.load_problem import LoadProblem
from planner.solvers.flow_splitting.formulation.decomposition import FlowDecomposer
from planner.solvers.flow_splitting.formulation.fabric_ilp import FabricIlp, Variables
from planner.solvers.flow_splitting.formulation.graph_ilp import GraphIlp

_MIN_SHARE = 1e-9
"""Shares of a flow below this are rounding errors of the solver."""


def plan_of(view: View, routings: list[Any]) -> Plan:
    """Return the plan with the given routing of each step."""
    if view.fabric is not None:
        return explicit_plan(view.fabric, routings)
    if isinstance(view.steps[0].traffic, AllPairs):
        # On a graph, such a step is the only one, and its plans list no flows.
        return aggregate_by_source(view.steps[0].flows, routings[0])
    return join_steps(routings)


def subflows_of_lp(fabric: Fabric, flows: Flows, problem: LoadProblem, shares: list[Any]) -> Routed:
    """Return the subflows of `fabric_lp`; the `shares` are in the order of `problem.choices`."""
    flow, spine = problem.choices
    share = values_of(shares)
    used = np.flatnonzero(share > _MIN_SHARE)
    total = np.bincount(flow[used], share[used])
    own = flows.crosses[flow[used]]
    size = flows.size[own] * share[used] / total[flow[used]]

    # Parallel links carry the traffic of their spine in proportion to their rates.
    up = fabric.up[flows.source[own], spine[used]]
    down = fabric.down[flows.target[own], spine[used]]
    rates = up[:, :, None] * down[:, None, :]
    subflow, up_lane, down_lane = np.nonzero(rates)
    fraction = rates[subflow, up_lane, down_lane] / rates.sum(axis=(1, 2))[subflow]
    return on_paths(
        fabric, own[subflow], spine[used][subflow], size[subflow] * fraction, up_lane, down_lane
    )


def subflows_of_ilp(program: FabricIlp) -> Routed:
    """Return the unsplit flows of `fabric_ilp`."""
    counts = _integer_values(list(program.shares.values()))
    lanes = [_lanes(program.shares, side) for side in program.lanes]
    return subflows_of_counts(program.fabric, program.classes, program.choices, counts, lanes)


def paths_of(program: GraphIlp, flows: Flows, *, is_unsplittable: bool) -> ExplicitPathsPlan:
    """Return the paths of `graph_ilp` with a class for each flow, and cancel its cycles."""
    network = program.network
    table = np.zeros((len(flows.crosses), len(network.rate)))
    for key, variable in program.shares.items():
        table[key] = round(variable.varValue) if is_unsplittable else variable.varValue

    owners, sizes, paths = [], [], []
    for flow, share in zip(flows.crosses.tolist(), table, strict=True):
        decomposer = FlowDecomposer(network, int(flows.source[flow]), share)
        own_paths = [
            path for path in decomposer.take(int(flows.target[flow]), 1.0) if path.size > _MIN_SHARE
        ]
        total = sum(path.size for path in own_paths)
        owners += [flow] * len(own_paths)
        sizes += [flows.size[flow] * path.size / total for path in own_paths]
        paths += [path.arcs for path in own_paths]
        share[:] = 0
        for path in own_paths:
            share[list(path.arcs)] += path.size / total

    # Cycles are gone, so added constraints have to be checked on these shares.
    for key, variable in program.shares.items():
        variable.varValue = float(table[key])
    return Paths.from_lists(paths).plan(np.array(owners, dtype=np.int64), np.array(sizes))


def _lanes(shares: Variables, lanes: Variables) -> IntArray:
    """Return the lane of each flow, in the order of the shares."""
    by_choice: dict[tuple[int, ...], list[tuple[int, Any]]] = {}
    for (flow_class, spine, lane), variable in lanes.items():
        by_choice.setdefault((flow_class, spine), []).append((lane, variable))
    options = [option for choice in shares for option in by_choice[choice]]
    return np.repeat(
        [lane for lane, _ in options], _integer_values([variable for _, variable in options])
    )


def _integer_values(variables: list[Any]) -> IntArray:
    return np.array([round(variable.varValue) for variable in variables], dtype=np.int64)
