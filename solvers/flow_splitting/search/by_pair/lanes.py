"""Assignment of subflows to parallel links (lanes) by the LPT rule and McNaughton's rule.

The working links between a leaf and a spine, a bundle, have one rate, and the lane up is
independent of the lane down. Each bundle is thus a scheduling problem on identical machines.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import wrap_around
from planner.solvers.flow_splitting.common.subflows import on_paths

_FIT_FACTOR = 1 + 1e-12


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
        One entry per subflow; no flow twice on a spine.
    time
        If given, subflows may be split where a bundle would otherwise miss this time;
        the split subflows then finish within it, or share the lanes evenly if that is impossible.
        If not, subflows stay as they are: longest first on the least loaded lane (Graham 1969).
    """
    up_lane = down_lane = np.zeros(len(flow), dtype=np.int64)
    if fabric.lanes > 1:
        piece, up_lane, size = _assign_one_side(fabric.up, flows.source[flow], spine, size, time)
        flow, spine = flow[piece], spine[piece]
        piece, down_lane, size = _assign_one_side(
            fabric.down, flows.target[flow], spine, size, time
        )
        flow, spine, up_lane = flow[piece], spine[piece], up_lane[piece]
    return on_paths(fabric, flow, spine, size, up_lane, down_lane)


def _assign_one_side(
    rate: FloatArray, leaf: IntArray, spine: IntArray, size: FloatArray, time: float | None
) -> tuple[IntArray, IntArray, FloatArray]:
    """Return (subflow, lane, amount) of each piece on one side of the spines."""
    bundle = leaf * rate.shape[1] + spine
    used, bundle = np.unique(bundle, return_inverse=True)
    rates = rate.reshape(-1, rate.shape[2])[used]
    lane, load = _longest_first(rates, bundle, size)
    subflows = np.arange(len(size))
    if time is None:
        return subflows, lane, size
    is_overloaded = (load > time * rates * _FIT_FACTOR).any(axis=1)[bundle]
    split = np.flatnonzero(is_overloaded)
    split = split[np.argsort(bundle[split], kind="stable")]
    split_subflow, split_lane, amount = _wrap(rates, bundle[split], size[split], time)
    piece = np.concatenate([subflows[~is_overloaded], split[split_subflow]])
    order = np.argsort(piece, kind="stable")
    return (
        piece[order],
        np.concatenate([lane[~is_overloaded], split_lane])[order],
        np.concatenate([size[~is_overloaded], amount])[order],
    )


def _longest_first(
    rates: FloatArray, bundle: IntArray, size: FloatArray
) -> tuple[IntArray, FloatArray]:
    """Return the lane of each subflow and load[bundle, lane]; all bundles at once, rank by rank."""
    order = np.lexsort((-size, bundle))
    first = np.flatnonzero(np.diff(bundle[order], prepend=-1))
    length = np.diff(first, append=len(order))
    load = np.zeros(rates.shape)
    penalty = np.where(rates > 0, 0.0, np.inf)
    lane = np.zeros(len(size), dtype=np.int64)
    for rank in range(int(length.max(initial=0))):
        subflow = order[first[length > rank] + rank]
        own_bundle = bundle[subflow]
        lane[subflow] = (load[own_bundle] + penalty[own_bundle]).argmin(axis=1)
        load[own_bundle, lane[subflow]] += size[subflow]
    return lane, load


def _wrap(
    rates: FloatArray, bundle: IntArray, size: FloatArray, time: float
) -> tuple[IntArray, IntArray, FloatArray]:
    """Split the subflows of each bundle where a lane is full; return (subflow, lane, amount)."""
    total = np.bincount(bundle, size, len(rates))
    is_usable = rates > 0
    capacity = np.maximum(time * rates.max(axis=1), total / is_usable.sum(axis=1))
    is_usable &= (total > 0)[:, None]
    bin_bundle, bin_lane = np.nonzero(is_usable)
    subflow, bin_, amount = wrap_around(bundle, size, bin_bundle, capacity[bin_bundle])
    return subflow, bin_lane[bin_], amount
