"""Round-robin assignment of flows to spines, for an immediate plan at any size.

The flows of a leaf pair take its working paths in rotation. The pair (i, j) starts at path i + j,
as in a Latin square, so that incomplete rounds are also spread over the links of both leaves. Where
splitting is allowed, a variant first splits the large flows equally.

A path is a slot: a spine with one of its parallel links, the same one upwards and downwards. Flows
within a leaf (those not in `flows.crossing_ids`) need no path.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.grouping import rank_by
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.common.subflows import on_slots
from planner.solvers.flow_splitting.common.trees import spans
from planner.solvers.flow_splitting.common.two_tier.uplinks import find_uplinks

MAX_SUBFLOW_SHARE = 0.01
"""Share of the bound for which a single subflow may occupy the fastest link."""
MAX_SPLITS = 2_000_000
"""Most subflows that splitting may add, which limits the size of the plan."""


def split_round_robin(fabric: Fabric, flows: Flows, bound: float) -> Routed:
    """Split large flows equally, into at most one subflow per path, and assign them round-robin.

    `bound` is a lower bound on the time of the step, which decides when a flow counts as large.
    """
    flow = flows.crossing_ids
    size = flows.size[flow]
    source, target = flows.source[flow], flows.target[flow]
    uplinks = find_uplinks(fabric, source, target, same_lane=True)
    path_count = uplinks.choices[uplinks.kind]  # The number of working paths of each flow.

    # A subflow should take only a small share of the bound on the fastest link. The second term
    # raises that size where splitting would otherwise add more than `MAX_SPLITS` subflows.
    max_subflow_size = max(
        MAX_SUBFLOW_SHARE * bound * float(fabric.up.max()), float(size.sum()) / MAX_SPLITS
    )
    subflow_count = np.minimum(path_count, np.ceil(size / max_subflow_size).astype(np.int64))

    # From here on, arrays have one entry per subflow; `owner` is its position in `flow`.
    owner, rank_in_flow = spans(np.zeros_like(subflow_count), subflow_count)

    # Subflow r of a flow's k takes path turn + floor(r paths / k), so they are evenly spaced.
    turn = _turns(fabric, source, target)[owner]
    path = (turn + rank_in_flow * path_count[owner] // subflow_count[owner]) % path_count[owner]
    return on_slots(fabric, flow[owner], uplinks.pick(owner, path), (size / subflow_count)[owner])


def route_round_robin(fabric: Fabric, flows: Flows) -> Routed:
    """Return one path for each flow that leaves its leaf."""
    flow = flows.crossing_ids
    source, target = flows.source[flow], flows.target[flow]
    turn = _turns(fabric, source, target)

    uplinks = find_uplinks(fabric, source, target, same_lane=True)
    path = turn % uplinks.choices[uplinks.kind]
    slot = uplinks.pick(slice(None), path)
    return on_slots(fabric, flow, slot, flows.size[flow])


def _turns(fabric: Fabric, source: IntArray, target: IntArray) -> IntArray:
    """Return each flow's place in the rotation: i + j + t for flow t of the leaf pair (i, j)."""
    return source + target + rank_by(source * fabric.leaves + target)
