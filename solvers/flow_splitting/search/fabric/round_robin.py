"""Round-robin assignment of flows to spines, for an immediate plan at any size.

The flows of a leaf pair take its working paths in rotation. The pair (i, j) starts at path i + j,
as in a Latin square, so that incomplete rounds are also spread over the links of both leaves. Where
splitting is allowed, a variant first splits the large flows equally.
"""

import numpy as np

from planner.models.base.grouping import rank_by
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.common.subflows import on_slots
from planner.solvers.flow_splitting.common.two_tier.uplinks import find_uplinks

MAX_SUBFLOW_SHARE = 0.01
"""Share of the bound for which a single subflow may occupy the fastest link."""
MAX_SPLITS = 2_000_000
"""Most subflows that splitting may add."""


def split_round_robin(fabric: Fabric, flows: Flows, bound: float) -> Routed:
    """Split large flows equally, into at most one subflow per path, and assign them round-robin."""
    flow, size = flows.crosses, flows.size[flows.crosses]
    source, target = flows.source[flow], flows.target[flow]
    max_size = max(
        MAX_SUBFLOW_SHARE * bound * float(fabric.up.max()), float(size.sum()) / MAX_SPLITS
    )
    uplinks = find_uplinks(fabric, source, target, same_lane=True)
    choices = uplinks.choices[uplinks.kind]
    subflows = np.minimum(choices, np.ceil(size / max_size).astype(np.int64))
    item = np.repeat(np.arange(len(flow)), subflows)
    rank = np.arange(len(item)) - np.repeat(np.cumsum(subflows) - subflows, subflows)
    offset = source + target + rank_by(source * fabric.leaves + target)
    # The subflows of a flow are spaced evenly over its paths.
    choice = (offset[item] + rank * choices[item] // subflows[item]) % choices[item]
    return on_slots(fabric, flow[item], uplinks.pick(item, choice), (size / subflows)[item])


def route_round_robin(fabric: Fabric, flows: Flows) -> Routed:
    """Return a path for each flow that leaves its leaf, in time linear in them."""
    flow = flows.crosses
    source, target = flows.source[flow], flows.target[flow]
    offset = source + target + rank_by(source * fabric.leaves + target)
    uplinks = find_uplinks(fabric, source, target, same_lane=True)
    slot = uplinks.pick(slice(None), offset % uplinks.choices[uplinks.kind])
    return on_slots(fabric, flow, slot, flows.size[flow])
