"""Assignment of subflows to parallel links (lanes) by the LPT rule and McNaughton's rule.

A bundle is the set of working links between one leaf and one spine, in one direction. Its lanes
have one rate, and the lane up is independent of the lane down. Each bundle is thus a scheduling
problem on identical machines. LPT puts the largest subflow first on the least loaded lane. Where
that misses a target time, McNaughton's rule fills lane after lane, and splits at each boundary.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import wrap_around
from planner.solvers.flow_splitting.common.subflows import on_paths

_FIT_FACTOR = 1 + 1e-12
"""Factor by which rounding error may exceed the capacity of a lane."""


def assign_lanes(
    fabric: Fabric,
    flows: Flows,
    flow: IntArray,
    spine: IntArray,
    size: FloatArray,
    *,
    time: float | None = None,
) -> Routed:
    """Give every subflow a lane upwards and one downwards.

    Parameters
    ----------
    flow, spine, size
        One entry per subflow: its index in `flows`, its spine and its size. No flow has two
        subflows on one spine.
    time
        The target time. The subflows of a bundle that would miss it are split, so that they meet
        it, or else share the lanes evenly. With `None`, only LPT (Graham 1969) is used.

    Returns
    -------
    Routed
        The flow, route and size of each subflow. A route number encodes a spine and both lanes.
    """
    if fabric.lanes == 1:
        return Routed(flow, spine, size)  # Without parallel links, a route is just a spine.

    # Each direction may split subflows into pieces. `parent` is the subflow of each piece, from
    # which it inherits the other columns.
    parent, up_lane, size = _assign_one_side(fabric.up, flows.source[flow], spine, size, time)
    flow, spine = flow[parent], spine[parent]

    parent, down_lane, size = _assign_one_side(fabric.down, flows.target[flow], spine, size, time)
    flow, spine, up_lane = flow[parent], spine[parent], up_lane[parent]
    return on_paths(fabric, flow, spine, size, up_lane, down_lane)


def _assign_one_side(
    rate: FloatArray, leaf: IntArray, spine: IntArray, size: FloatArray, time: float | None
) -> tuple[IntArray, IntArray, FloatArray]:
    """Assign lanes in the direction with rate[leaf, spine, lane].

    Returns the subflow, the lane and the size of each piece. An unsplit subflow is one piece.
    """
    _, spines, lanes = rate.shape

    # Number the bundles that are in use; `bundle` has that of each subflow.
    used_bundles, bundle = np.unique(leaf * spines + spine, return_inverse=True)
    lane_rate = rate.reshape(-1, lanes)[used_bundles]  # By [bundle, lane].

    lane, load = _longest_first(lane_rate, bundle, size)
    if time is None:
        return np.arange(len(size)), lane, size

    # All subflows of an overloaded bundle are assigned again, now with splits.
    is_overloaded = (load > time * lane_rate * _FIT_FACTOR).any(axis=1)[bundle]
    unchanged = np.flatnonzero(~is_overloaded)
    reassigned = np.flatnonzero(is_overloaded)
    reassigned = reassigned[np.argsort(bundle[reassigned], kind="stable")]
    parent, new_lane, new_size = _wrap(lane_rate, bundle[reassigned], size[reassigned], time)

    subflow = np.concatenate([unchanged, reassigned[parent]])
    order = np.argsort(subflow, kind="stable")
    return (
        subflow[order],
        np.concatenate([lane[unchanged], new_lane])[order],
        np.concatenate([size[unchanged], new_size])[order],
    )


def _longest_first(
    lane_rate: FloatArray, bundle: IntArray, size: FloatArray
) -> tuple[IntArray, FloatArray]:
    """Return the lane of each subflow under the LPT rule, and load[bundle, lane]."""
    order = np.lexsort((-size, bundle))  # By bundle, and largest first within each.
    bundle_start = np.flatnonzero(np.diff(bundle[order], prepend=-1))
    subflow_count = np.diff(bundle_start, append=len(order))

    load = np.zeros(lane_rate.shape)
    penalty_if_down = np.where(lane_rate > 0, 0.0, np.inf)
    lane = np.zeros(len(size), dtype=np.int64)

    # Place the largest subflow of every bundle at once, then the second largest, and so on.
    for rank in range(int(subflow_count.max(initial=0))):
        subflow = order[bundle_start[subflow_count > rank] + rank]
        active = bundle[subflow]
        lane[subflow] = (load[active] + penalty_if_down[active]).argmin(axis=1)
        load[active, lane[subflow]] += size[subflow]
    return lane, load


def _wrap(
    lane_rate: FloatArray, bundle: IntArray, size: FloatArray, time: float
) -> tuple[IntArray, IntArray, FloatArray]:
    """Split the subflows of each bundle where a lane is full; return (subflow, lane, size)."""
    # A lane takes as much as fits in the time, or an equal share of its bundle if that is more.
    bundle_load = np.bincount(bundle, size, len(lane_rate))
    is_working = lane_rate > 0
    capacity = np.maximum(time * lane_rate.max(axis=1), bundle_load / is_working.sum(axis=1))

    # The bins of McNaughton's rule are the working lanes of the bundles with a load.
    bin_bundle, bin_lane = np.nonzero(is_working & (bundle_load > 0)[:, None])
    subflow, bin_, piece_size = wrap_around(bundle, size, bin_bundle, capacity[bin_bundle])
    return subflow, bin_lane[bin_], piece_size
