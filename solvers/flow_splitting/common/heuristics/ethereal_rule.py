"""Ethereal (Addanki et al., arXiv 2407.00550): per-host round robin with minimal equal splitting.

A host has n equal flows to one destination leaf, and s working paths to it. With r = n mod s, n - r
flows stay unsplit, and each of the other r is split into s / gcd(r, s) equal subflows. All are
assigned to the paths round-robin, regardless of rates. A leaf that is itself a source acts as one
host.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, Step
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.common.answer import cannot_list
from planner.solvers.flow_splitting.common.subflows import no_subflows, on_slots
from planner.solvers.flow_splitting.common.two_tier.leaf_pairs import LeafPairs, pair_rates


def why_not_covered(instance: FlowSplitting) -> str | None:
    """Return why the published rule does not cover the instance, or `None`."""
    fabric = instance.view.fabric
    if (reason := cannot_list(instance)) is not None or fabric is None:
        return reason
    for step in instance.view.steps:
        if isinstance(step.traffic, AllPairs) or step.traffic.equal_size is not None:
            continue
        flows = step.traffic
        _, size, first, count = _groups(fabric, flows)
        if len(size) and (size != np.repeat(size[first], count)).any():
            return (
                f"in step `{step.label}` a host sends flows of different sizes to one leaf, which "
                "the published rule does not cover"
            )
    return None


def _groups(fabric: Fabric, flows: Flows) -> tuple[IntArray, FloatArray, IntArray, IntArray]:
    """Sort flows by (sender, target leaf); return flows, sizes, group starts and group lengths."""
    hosts = len(fabric.host_leaf)
    host, leaf = flows.source_host[flows.crosses], flows.source[flows.crosses]
    sender = np.where(host >= 0, host, hosts + leaf)
    key = sender * fabric.leaves + flows.target[flows.crosses]
    order = np.argsort(key, kind="stable")
    flow = flows.crosses[order]
    _, first, count = np.unique(key[order], return_index=True, return_counts=True)
    return flow, flows.size[flow], first, count


def plan_step(view: View, fabric: Fabric, step: Step) -> Routed:
    """Return the subflows that the rule gives a step."""
    flows = step.flows
    if not len(flows.crosses):
        return no_subflows()
    flow, size, first, count = _groups(fabric, flows)
    # The surviving paths of each pair of leaves in order: slots with both links up come first.
    key, pair = np.unique(
        flows.source[flow] * fabric.leaves + flows.target[flow], return_inverse=True
    )
    is_working = (
        pair_rates(fabric, LeafPairs(*np.divmod(key, fabric.leaves), np.ones_like(key))) > 0
    )
    path, paths = np.argsort(~is_working, axis=1, kind="stable"), is_working.sum(axis=1)[pair]
    group = np.repeat(np.arange(len(first)), count)
    index, total = np.arange(len(flow)) - first[group], count[group]
    remainder = total % paths
    is_unsplit = index < total - remainder
    subflows = np.where(is_unsplit, 1, paths // np.gcd(remainder, paths))
    # The unsplit flows fill complete rounds, so the split ones start again at path 0.
    turn = np.where(is_unsplit, index, (index - (total - remainder)) * subflows)
    parent = np.repeat(np.arange(len(flow)), subflows)
    turn = (
        turn[parent] + np.arange(len(parent)) - np.repeat(np.cumsum(subflows) - subflows, subflows)
    )
    slot = path[pair[parent], turn % paths[parent]]
    return on_slots(fabric, flow[parent], slot, (size / subflows)[parent])
