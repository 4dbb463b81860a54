"""The baselines of a WAN's headline: shortest-path routing by an IGP, and greedy routing."""

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.baselines.equal_split import IgpRouting, best_igp
from planner.solvers.flow_splitting.search.graph.demand import demand_of
from planner.solvers.headline import Baseline

MAX_GREEDY_WORK = 500_000
"""Demands times arcs up to which greedy routing is a further baseline."""


def wan_baselines(view: View) -> tuple[list[Baseline], IgpRouting]:
    """Return the usual routings that respect splitting and pins, and the last one's link loads."""
    network = view.network
    assert network is not None
    flows = view.steps[0].flows

    # ECMP splits at every node, so it is a baseline only where the plan may do that too.
    if view.splitting == "free" and view.pins is None:
        igp = best_igp(network, flows)
        return [_baseline("ECMP", igp, method="ecmp")], igp

    igp = best_igp(network, flows, single_path_loads)
    shortest = _baseline("shortest paths", igp)
    if len(flows) * len(network.rate) > MAX_GREEDY_WORK:
        return [shortest], igp
    return [Baseline(name="greedy least-loaded routing", method="greedy_paths"), shortest], igp


def _baseline(scheme: str, routing: IgpRouting, method: str | None = None) -> Baseline:
    name = f"{scheme} under OSPF's default costs" if routing.is_ospf else f"{scheme} by hop count"
    return Baseline(name=name, short=scheme, method=method, value=routing.utilisation)


def single_path_loads(network: ArcNetwork, flows: Flows, cost: FloatArray) -> FloatArray:
    """Return load[arc] if each demand takes one shortest path under cost[arc]."""
    demand = demand_of(network, flows)
    _, trees = demand.trees(cost)
    load: FloatArray = trees.flow(demand.amount).sum(axis=0)
    return load
