"""Degree (cut) lower bound: traffic divided by capacity at each NIC, switch, pod or leaf pair."""

from weakref import WeakKeyDictionary

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.grouping import sum_by
from planner.models.base.rounding import lower
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Flows, Step, Traffic, leaf_demand
from planner.models.flow_splitting.proofs.pairs import pair_cuts
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric

_cache: WeakKeyDictionary[View, dict[Step, float]] = WeakKeyDictionary()
"""Bounds on time and on subflows both need this bound, for steps of up to millions of flows."""


def degree_bound(view: View, step: Step) -> float:
    """Return the time the busiest NIC, leaf, or pair of leaves needs at full rate.

    A leaf sends and receives no faster than all its links together; a pair of leaves exchanges no
    faster than the sum over spines of the slower of its two links. On graphs: the busiest node.
    """
    bounds = _cache.setdefault(view, {})
    if step not in bounds:
        bounds[step] = _degree(view, step)
    return bounds[step]


def _degree(view: View, step: Step) -> float:
    if view.fabric is not None:
        tiers = _tier_degree(Routes(view.fabric, step.flows)) if view.fabric.is_tiered else 0.0
        return max(nic_bound(view, step), _fabric_degree(view.fabric, step.traffic), tiers)
    if view.network is None:
        raise ValueError("the view has no network")
    return max(nic_bound(view, step), _graph_degree(view.network, step.between_nodes))


def nic_bound(view: View, step: Step) -> float:
    """Return the time the busiest NIC needs, rounded down; 0 without a NIC limit."""
    return lower(nic_time(view, step) or 0.0, _terms(step.traffic))


def _terms(traffic: Traffic) -> int:
    """Return a bound on how many rounded terms a sum over this traffic has."""
    return 4 + (len(traffic) if isinstance(traffic, Flows) else 0)


def _fabric_degree(fabric: Fabric, traffic: Traffic) -> float:
    demand = leaf_demand(traffic, fabric.leaves)
    leaf_times = [
        _ratio(demand.sum(axis=axis), rates.sum(axis=1)).max(initial=0.0)
        for axis, rates in ((1, fabric.up_total), (0, fabric.down_total))
    ]
    pair_times = _ratio(demand, pair_cuts(fabric)).max(initial=0.0)
    terms = _terms(traffic) + fabric.leaves + fabric.spines * fabric.lanes
    return lower(float(max(*leaf_times, pair_times)), terms)


def _tier_degree(routes: Routes) -> float:
    """Return the largest load / capacity of a leaf, pod or host, over its working links."""
    time = 0.0
    for end, tier in zip(routes.ends, routes.tiers, strict=True):
        load = sum_by(end + 1, routes.flows.size, len(tier) + 1)[1:]
        time = max(time, float(_ratio(load, tier.reshape(len(tier), -1).sum(axis=1)).max()))
    return lower(time, _terms(routes.flows) + routes.count)


def _graph_degree(network: ArcNetwork, traffic: Flows) -> float:
    source, target, size = traffic.crossing
    times = [
        _ratio(
            sum_by(flow_end, size, network.nodes),
            sum_by(arc_end, network.rate, network.nodes),
        )
        for flow_end, arc_end in ((source, network.tail), (target, network.head))
    ]
    return lower(float(np.max(times, initial=0.0)), _terms(traffic) + len(network.rate))


def _ratio(amount: FloatArray, rate: FloatArray) -> FloatArray:
    """Return amount / rate, or 0 if the rate is 0; `reachability` handles disconnected flows."""
    return np.divide(amount, rate, out=np.zeros_like(amount), where=rate > 0)
