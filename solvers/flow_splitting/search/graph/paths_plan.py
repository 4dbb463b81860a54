"""Disaggregation of commodity path flows into a plan that lists the paths of each flow.

Column generation routes commodities, which are groups of flows with the same ends. Its restricted
master LP gives the traffic on each path of a commodity. McNaughton's wrap-around rule then fills
these paths with the commodity's flows, one after another, and splits a flow only where a path is
full. That costs at most one split per additional path.

On a Clos network, where `commodities.clos` is not `None`, commodities run between switches, and
their paths are extended to the hosts.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import AggregatedArcsPlan, ExplicitPathsPlan
from planner.models.flow_splitting.plans.graph_plans import arc_loads
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import NEGLIGIBLE, wrap_around
from planner.solvers.flow_splitting.common.trees import Paths, Trees, concatenate_paths, spans
from planner.solvers.flow_splitting.search.graph.demand import (
    Commodities,
    Demand,
    commodities_on_trees,
)
from planner.solvers.flow_splitting.search.graph.path_master import PathMaster


class PathFlows(NamedTuple):
    """Paths, with the commodity and the traffic of each."""

    commodity: IntArray
    size: FloatArray
    paths: Paths


def master_plan(master: PathMaster) -> ExplicitPathsPlan:
    """Return the plan that routes the flows as the master routes their commodities."""
    commodity, size, paths = all_paths(master)
    # Drop the paths that carry a negligible share of their commodity's total traffic, `amount`.
    used = np.flatnonzero(size > NEGLIGIBLE * master.commodities.amount[commodity])
    return _disaggregate(
        master.commodities, PathFlows(commodity[used], size[used], paths.take(used))
    )


def tree_plan(demand: Demand, trees: Trees, flows: Flows) -> ExplicitPathsPlan:
    """Return the plan that routes every flow unsplit along the tree of paths from its source."""
    commodities = commodities_on_trees(demand, flows, trees)
    amount = commodities.amount
    return _disaggregate(
        commodities, PathFlows(np.arange(len(amount)), amount, commodities.first_paths)
    )


def flow_paths(master: PathMaster, limit: int) -> tuple[IntArray, Paths]:
    """Select for each flow up to `limit` paths of its commodity, those with the most traffic.

    Returns the flow of each selected path, and the paths.
    """
    commodities = master.commodities
    commodity, size, paths = all_paths(master)

    # In this order, the paths of a commodity are consecutive, and the one with most traffic leads.
    order = np.lexsort((-size, commodity))
    first_of_flow = np.searchsorted(commodity[order], commodities.commodity_of_flow)
    count_of_flow = np.minimum(np.bincount(commodity), limit)[commodities.commodity_of_flow]

    # `spans` expands the ranges. The firsts [4, 9] and the counts [2, 1] give the flow positions
    # [0, 0, 1] in `flows.crossing_ids`, and the path positions [4, 5, 9] in `order`.
    flow_position, path_position = spans(first_of_flow, count_of_flow)

    flow = commodities.flows.crossing_ids[flow_position]
    selected_paths = paths.take(order[path_position])
    if commodities.clos is None:
        return flow, selected_paths
    return commodities.clos.with_hosts(flow, selected_paths)


def dominant_paths(master: PathMaster) -> tuple[IntArray, Paths]:
    """Return the flows in the plan of a master, and for each the path of its largest subflow."""
    plan = master_plan(master)
    by_flow_largest_first = np.lexsort((-plan.size, plan.flow))
    flow, first = np.unique(plan.flow[by_flow_largest_first], return_index=True)
    return flow, Paths(plan.path_start, plan.arcs).take(by_flow_largest_first[first])


def all_paths(master: PathMaster) -> PathFlows:
    """Return the path on which each commodity started, then those that the master has added."""
    first_paths = master.commodities.first_paths
    return PathFlows(
        commodity=np.concatenate([np.arange(len(first_paths)), master.commodity]),
        size=np.concatenate(master.sizes()),  # On the first paths, and on the added ones.
        paths=concatenate_paths([first_paths, master.paths]),
    )


def plan_paths(commodities: Commodities, plan: ExplicitPathsPlan) -> PathFlows:
    """Return the subflows of a plan as paths of their commodities."""
    # `commodity_of_flow` follows the sorted `crossing_ids`.
    position = np.searchsorted(commodities.flows.crossing_ids, plan.flow)
    paths = Paths(plan.path_start, plan.arcs)
    return PathFlows(commodities.commodity_of_flow[position], plan.size, paths)


def _disaggregate(commodities: Commodities, path_flows: PathFlows) -> ExplicitPathsPlan:
    """Fill the paths of each commodity with its flows; every commodity must have a path."""
    flows = commodities.flows
    flow_order = np.argsort(commodities.commodity_of_flow, kind="stable")
    flow = flows.crossing_ids[flow_order]

    # The path of a commodity with the most traffic is filled first, so that few flows are split.
    path_order = np.lexsort((-path_flows.size, path_flows.commodity))

    # Each subflow is a piece of one flow on one path, given by their positions in the two orders.
    flow_position, path_position, subflow_size = wrap_around(
        commodities.commodity_of_flow[flow_order],
        flows.size[flow],
        path_flows.commodity[path_order],
        path_flows.size[path_order],
    )

    subflow_paths = path_flows.paths.take(path_order[path_position])
    if commodities.clos is None:
        return subflow_paths.plan(flow[flow_position], subflow_size)
    return commodities.clos.plan(flow[flow_position], subflow_size, subflow_paths)


def utilisation(network: ArcNetwork, plan: AggregatedArcsPlan | ExplicitPathsPlan) -> float:
    """Return the highest load over rate of any arc."""
    return float((arc_loads(network, plan) / network.rate).max(initial=0.0))
