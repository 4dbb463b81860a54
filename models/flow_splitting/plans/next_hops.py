"""Destination-based forwarding: the next hop of each switch for each target NIC under a plan.

A plan can be loaded into the switches as routes only if each switch sends all traffic for a target
over one link. `next_hops` collects the pairs (target, link) that a plan uses, and finds the
conflicts.

Links are numbered by `Routes`, whose numbers up to `NO_PATH` are placeholders for no link.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.network.routes import NO_PATH, Routed, Routes
from planner.models.flow_splitting.plan import RulePlan, pinned_part, uses_ecmp
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric


@dataclass(frozen=True, eq=False)
class NextHops:
    """The distinct pairs of target and link that a plan uses, by target and then by switch."""

    target: IntArray
    """The target, numbered by `targets`."""
    link: IntArray
    """The link to the next hop, numbered by `Routes`."""
    conflicts: IntArray
    """Each index i at which the entries i and i + 1 have the same target and the same switch."""


def targets(routes: Routes) -> IntArray:
    """Return target[flow], a number for its destination: hosts come first, and then leaves.

    A host is one NIC. A flow that ends at none of the hosts of its leaf, `flows.target`, has the
    `target_host` -1, and the leaf is then its destination.
    """
    flows, hosts = routes.flows, len(routes.fabric.host_leaf)
    return np.where(flows.target_host >= 0, flows.target_host, hosts + flows.target)


def table_keys(routes: Routes) -> IntArray:
    """Return for each flow the flat index of [target, sender].

    The sender is a leaf, or a NIC if that chooses among its ports. Leaves are numbered first.
    """
    fabric = routes.fabric
    sender = routes.flows.source
    if fabric.port is not None:  # NICs have several ports.
        source_nic, _ = routes.flows.nics
        sender = np.where(source_nic >= 0, fabric.leaves + source_nic, sender)
    return targets(routes) * _sender_count(fabric) + sender


def sender_of(fabric: Fabric, key: int) -> int:
    """Return the sender of one of the `table_keys`."""
    return key % _sender_count(fabric)


def _sender_count(fabric: Fabric) -> int:
    return fabric.leaves + len(fabric.host_leaf)


def link_tails(routes: Routes) -> IntArray:
    """Return node[link]: a number for the switch or NIC that sends on it; -1 for no link.

    Each plane has its own copy of a leaf, and of a spine or core switch unless the planes share
    those. A NIC with several ports counts as a switch, because it needs a route to choose its port.
    """
    fabric = routes.fabric
    has_planes = fabric.port is not None
    pods = 1 if fabric.core is None else len(fabric.core)

    # Leaves are numbered first, then the spines pod by pod, then core switches, then NICs. Switch i
    # has the number i * lanes, or i * lanes + p for its copy in plane p. The arrays have the shapes
    # of the tiers, and are in their order: placeholders, uplinks, downlinks, core links and ports.
    leaf, spine, lane = _indices(fabric.up)
    leaf_copy = leaf * fabric.lanes + (lane if has_planes else 0)
    spine_plane = lane if fabric.has_separate_planes else 0
    spine_switch = fabric.leaves + fabric.pod(leaf) * fabric.spines + spine
    tails = [np.full(NO_PATH + 1, -1), leaf_copy, spine_switch * fabric.lanes + spine_plane]

    if fabric.core is not None:
        pod, spine, link, plane = _indices(fabric.core)
        core = spine * fabric.core_switches + link // fabric.core_lanes
        spine_switch = fabric.leaves + pod * fabric.spines + spine
        core_switch = fabric.leaves + pods * fabric.spines + core
        tails += [spine_switch * fabric.lanes + plane, core_switch * fabric.lanes + plane]

    if fabric.port is not None:
        host, plane = _indices(fabric.port)
        nic = tails[-1].max() + 1 + host
        leaf_of_port = fabric.host_leaf[host] * fabric.lanes + plane
        tails += [nic, leaf_of_port]
    return np.concatenate([np.ravel(tail) for tail in tails])


def _indices(table: FloatArray) -> list[IntArray]:
    """Return, for each axis, the index of every entry of the table along that axis."""
    return list(np.indices(list(table.shape)))


def is_mod_k(plan: FabricPlan) -> bool:
    """Return whether one destination-mod-k rule routes all steps, which rules out conflicts.

    A `RulePlan` has one rule for each step, which is a set of concurrent flows. The rule
    `target_index` takes the spine from the index of the receiving host alone. Steps with the rule
    `local` send nothing over the fabric.
    """
    if not isinstance(plan, RulePlan):
        return False
    distinct_rules = {rule for rule in plan.rules if rule.rule != "local"}
    return [rule.rule for rule in distinct_rules] == ["target_index"]


def next_hops(view: View, plan: FabricPlan) -> NextHops:
    """Return the next hops that a valid plan prescribes, over all steps and jobs.

    Raises `CapabilityError` for graphs, and for steps with too many flows to list.
    """
    if view.fabric is None:
        raise CapabilityError("routes per target need a leaf-spine fabric or a fat-tree")
    tail = link_tails(Routes(view.fabric))
    link_count = len(tail)

    # Flows that the plan leaves to ECMP need no route.
    without_ecmp = pinned_part(plan) if uses_ecmp(plan) else plan

    # Collect the distinct pairs (target, link), each encoded as one integer.
    pairs = []
    for subflows in list_subflows(view, without_ecmp):
        routes = Routes(view.fabric, subflows.flows)
        flow, route = _distinct_paths(routes, subflows.routed(routes))
        # `links` has a row for each hop of a path (uplink, downlink, core links, ports), with a
        # placeholder where the path skips that hop.
        links = routes.links(flow, route)
        pair = targets(routes)[flow] * link_count + links  # [hop, subflow]
        is_real_link = links > NO_PATH
        pairs.append(pair[is_real_link])
    target, link = np.divmod(np.unique(np.concatenate(pairs)), link_count)

    # Sorted by target and then by switch, conflicting next hops are neighbours.
    order = np.lexsort((tail[link], target))
    target, link = target[order], link[order]
    is_repeated = (np.diff(target) == 0) & (np.diff(tail[link]) == 0)
    return NextHops(target, link, np.flatnonzero(is_repeated))


def _distinct_paths(routes: Routes, subflows: Routed) -> tuple[IntArray, IntArray]:
    """Return the flow and the route of one subflow for each sender, target and route."""
    flow, route, _ = subflows
    _, first = np.unique(table_keys(routes)[flow] * routes.count + route, return_index=True)
    return flow[first], route[first]
