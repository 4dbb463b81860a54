"""The baselines of a WAN's headline: shortest-path routing by an IGP, and greedy routing."""

from collections.abc import Callable
from functools import partial

from planner.models.base.arrays import FloatArray
from planner.models.constraints.fields import constraints_of
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.baselines.equal_split import IgpRouting, best_igp, ecmp_paths
from planner.solvers.flow_splitting.search.graph.demand import commodities_on_trees, demand_of
from planner.solvers.headline import Baseline

MAX_GREEDY_WORK = 500_000
"""Demands times arcs up to which greedy routing is a further baseline."""


def wan_baselines(instance: FlowSplitting) -> tuple[list[Baseline], IgpRouting]:
    """Return the usual routings that respect splitting and pins, and the last one's link loads."""
    view = instance.view
    network = view.network
    assert network is not None
    flows = view.steps[0].flows

    # ECMP splits at every node, so it is a baseline only where the plan may do that too.
    if view.splitting == "free" and view.pins is None:
        igp = best_igp(network, flows)
        paths = partial(ecmp_paths, network, flows, igp.cost)
        return [_baseline(instance, "ECMP", igp, paths, method="ecmp")], igp

    igp = best_igp(network, flows, single_path_loads)
    shortest = _baseline(
        instance, "shortest paths", igp, partial(_single_paths, network, flows, igp.cost)
    )
    if len(flows) * len(network.rate) > MAX_GREEDY_WORK:
        return [shortest], igp
    return [Baseline(name="greedy least-loaded routing", method="greedy_paths"), shortest], igp


def _baseline(
    instance: FlowSplitting,
    scheme: str,
    routing: IgpRouting,
    paths: Callable[[], ExplicitPathsPlan],
    method: str | None = None,
) -> Baseline:
    name = f"{scheme} under OSPF's default costs" if routing.is_ospf else f"{scheme} by hop count"
    if constraints_of(instance):  # Only its paths can be checked against them.
        return Baseline(name=name, short=scheme, method=method, plan=paths)
    return Baseline(name=name, short=scheme, method=method, value=routing.utilisation)


def single_path_loads(network: ArcNetwork, flows: Flows, cost: FloatArray) -> FloatArray:
    """Return load[arc] if each demand takes one shortest path under cost[arc]."""
    demand = demand_of(network, flows)
    _, trees = demand.trees(cost)
    load: FloatArray = trees.flow(demand.amount).sum(axis=0)
    return load


def _single_paths(network: ArcNetwork, flows: Flows, cost: FloatArray) -> ExplicitPathsPlan:
    """Return the plan of `single_path_loads`."""
    demand = demand_of(network, flows)
    _, trees = demand.trees(cost)
    commodities = commodities_on_trees(demand, flows, trees)
    paths = commodities.first_paths.take(commodities.commodity_of_flow)
    return paths.plan(flows.crossing_ids, flows.size[flows.crossing_ids])
