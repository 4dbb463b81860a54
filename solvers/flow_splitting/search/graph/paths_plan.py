"""Disaggregation of commodity path flows into a plan that lists the paths of each flow.

Column generation routes commodities, which are sums of flows. McNaughton's wrap-around rule divides
a commodity's paths among its flows, with at most one split per additional path.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import AggregatedArcsPlan, ExplicitPathsPlan
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import NEGLIGIBLE, wrap_around
from planner.solvers.flow_splitting.common.trees import Paths, Trees, concatenate_paths, spans
from planner.solvers.flow_splitting.search.graph.column_generation import PathMaster
from planner.solvers.flow_splitting.search.graph.demand import (
    Commodities,
    Demand,
    commodities_on_trees,
)


def master_plan(master: PathMaster) -> ExplicitPathsPlan:
    """Return the plan of the shares in a master."""
    commodity, size, paths = all_paths(master)
    used = np.flatnonzero(size > NEGLIGIBLE * master.commodities.amount[commodity])
    return _paths_plan(master.commodities, commodity[used], size[used], paths.take(used))


def tree_plan(demand: Demand, trees: Trees, flows: Flows) -> ExplicitPathsPlan:
    """Return the plan that routes every flow unsplit along the tree of its source."""
    pairs = commodities_on_trees(demand, flows, trees)
    return _paths_plan(pairs, np.arange(len(pairs.amount)), pairs.amount, pairs.first)


def flow_paths(master: PathMaster, limit: int) -> tuple[IntArray, Paths]:
    """Return flow[path] and up to `limit` paths per flow, those that carry most first."""
    commodities, (commodity, size, paths) = master.commodities, all_paths(master)
    order = np.lexsort((-size, commodity))
    first = np.searchsorted(commodity[order], commodities.of_flow)
    count = np.minimum(np.bincount(commodity), limit)[commodities.of_flow]
    flow, index = spans(first, count)
    candidates = commodities.flows.crosses[flow], paths.take(order[index])
    return candidates if commodities.clos is None else commodities.clos.with_hosts(*candidates)


def dominant_paths(master: PathMaster) -> tuple[IntArray, Paths]:
    """Return flow[path] and the path of each flow's largest subflow in the plan of a master."""
    plan = master_plan(master)
    order = np.lexsort((-plan.size, plan.flow))
    flow, first = np.unique(plan.flow[order], return_index=True)
    return flow, Paths(plan.path_start, plan.arcs).take(order[first])


def all_paths(master: PathMaster) -> tuple[IntArray, FloatArray, Paths]:
    """Return the commodity and the amount of each path, first or later, and the paths."""
    first = master.commodities.first
    commodity = np.concatenate([np.arange(len(first)), master.commodity])
    return commodity, np.concatenate(master.sizes()), concatenate_paths([first, master.paths])


def _paths_plan(
    commodities: Commodities, commodity: IntArray, size: FloatArray, paths: Paths
) -> ExplicitPathsPlan:
    """Split the flows of each commodity where its paths end (McNaughton's wrap-around rule).

    Parameters
    ----------
    commodity
        Commodity[path]; every commodity has a path.
    size
        Amount on each path.
    """
    flows, order = commodities.flows, np.argsort(commodities.of_flow, kind="stable")
    crossing = flows.crosses[order]
    # The widest path of a commodity first, so that few flows are split.
    widest_first = np.lexsort((-size, commodity))
    number, path, amount = wrap_around(
        commodities.of_flow[order],
        flows.size[crossing],
        commodity[widest_first],
        size[widest_first],
    )
    used = paths.take(widest_first[path])
    if commodities.clos is None:
        return used.plan(crossing[number], amount)
    return commodities.clos.plan(crossing[number], amount, used)


def utilisation(network: ArcNetwork, plan: AggregatedArcsPlan | ExplicitPathsPlan) -> float:
    """Return the highest load over rate of any arc."""
    return float((arc_loads(network, plan) / network.rate).max(initial=0.0))


def arc_loads(network: ArcNetwork, plan: AggregatedArcsPlan | ExplicitPathsPlan) -> FloatArray:
    """Return the traffic[arc] of a plan."""
    if isinstance(plan, AggregatedArcsPlan):
        return sum_by(plan.arc, plan.size, len(network.rate))
    subflow = np.repeat(np.arange(len(plan.flow)), np.diff(plan.path_start))
    return sum_by(plan.arcs, plan.size[subflow], len(network.rate))
