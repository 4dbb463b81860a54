"""McNaughton's wrap-around rule: derives subflows from the traffic of a leaf pair on each spine.

The flows of a pair are laid end to end as intervals of an axis. The entries of an aggregated plan
(the pair's spines, and their parallel links or lanes) partition the same axis. A flow is cut
wherever an entry ends inside it (McNaughton 1959, "Scheduling with deadlines and loss functions").
Positions are 62-bit fixed-point integers, so that sums over millions of flows do not drift.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, Traffic
from planner.models.topologies.fabrics.arrays import Fabric

AXIS_LENGTH = 1 << 62
"""Length of the axis of each pair."""
FLOW_TOLERANCE = 1e-9
"""A cut this close to either end of a flow, relative to the flow's size, is ignored."""
AXIS_TOLERANCE = 1e-12
"""The same tolerance relative to the axis, for rounding errors in the plan's amounts."""


@dataclass(frozen=True, eq=False, slots=True)
class Entries:
    """Amounts of one step, sorted by pair; spines and lanes of a pair in the order of the plan."""

    pair: IntArray
    """Source leaf times the number of leaves, plus target leaf."""
    spine: IntArray
    size: FloatArray
    up_lane: IntArray
    down_lane: IntArray


@dataclass(frozen=True, eq=False, slots=True)
class Intervals:
    """Intervals that partition the axis of each pair, sorted by pair and position."""

    pair: IntArray
    start: IntArray
    end: IntArray


@dataclass(frozen=True, eq=False, slots=True)
class Cuts:
    """The points at which flows are split, sorted by flow and position."""

    pair: IntArray
    flow: IntArray
    """Index of the split flow among the flows of its pair."""
    share: FloatArray
    """Which share of the flow lies before the cut."""


def lay_out(pair: IntArray, size: FloatArray) -> Intervals:
    """Return consecutive intervals proportional to `size`, which is positive and sorted by pair."""
    if not len(pair):
        empty = np.zeros(0, dtype=np.int64)
        return Intervals(empty, empty, empty)
    first = np.flatnonzero(np.diff(pair, prepend=pair[0] - 1))
    counts = np.diff(first, append=len(pair))
    total = np.repeat(np.add.reduceat(size, first), counts)
    length = (size / total * AXIS_LENGTH).astype(np.int64)
    # The sum over all pairs may overflow; differences of wrapped sums are still exact.
    end = np.cumsum(length)
    offset = np.repeat(end[first] - length[first], counts)
    end = np.minimum(end - offset, AXIS_LENGTH)
    last = first + counts - 1
    end[last] = AXIS_LENGTH
    start = np.concatenate([[0], end[:-1]])
    start[first] = 0
    return Intervals(pair, start, end)


def with_lanes(fabric: Fabric, entries: Entries) -> Entries:
    """Return the entries subdivided by parallel link.

    In each direction, the lanes take consecutive intervals of an entry in proportion to their
    rates.
    """
    if fabric.lanes == 1 or not len(entries.pair):
        return entries
    source, target = np.divmod(entries.pair, fabric.leaves)
    ends = []
    for rate in (fabric.up[source, entries.spine], fabric.down[target, entries.spine]):
        total = rate.sum(axis=1, keepdims=True)
        ends.append(np.cumsum(rate, axis=1) / np.where(total > 0, total, 1.0))
    cuts = np.clip(np.concatenate(ends, axis=1), 0.0, 1.0)
    cuts[:, -1] = 1.0
    cuts.sort(axis=1)
    share = np.diff(cuts, axis=1, prepend=0.0)
    middle = cuts - share / 2
    up_lane, down_lane = ((middle[:, :, None] > end[:, None, :-1]).sum(axis=2) for end in ends)
    entry, piece = np.nonzero(share > AXIS_TOLERANCE)
    return Entries(
        pair=entries.pair[entry],
        spine=entries.spine[entry],
        size=entries.size[entry] * share[entry, piece],
        up_lane=up_lane[entry, piece],
        down_lane=down_lane[entry, piece],
    )


def cuts_of(traffic: Traffic, entries: Entries, leaves: int) -> Cuts:
    """Return where the flows of a step are cut; flows of all-pairs traffic are never listed."""
    of_entries = lay_out(entries.pair, entries.size)
    inner = np.flatnonzero(of_entries.end < AXIS_LENGTH)
    pair, cut = of_entries.pair[inner], of_entries.end[inner]
    if isinstance(traffic, AllPairs):
        ranks = traffic.ranks_per_leaf(leaves)
        flows = (ranks[pair // leaves] * ranks[pair % leaves]).astype(np.float64)
        position = cut / AXIS_LENGTH * flows
        flow = np.floor(position).astype(np.int64)
        share, tolerance = position - flow, np.maximum(FLOW_TOLERANCE, AXIS_TOLERANCE * flows)
    else:
        _, of_flows = flow_intervals(traffic, leaves)
        interval = locate(of_flows, pair, cut)
        flow = interval - np.searchsorted(of_flows.pair, pair)
        length = np.maximum(of_flows.end[interval] - of_flows.start[interval], 1).astype(np.float64)
        share = (cut - of_flows.start[interval]) / length
        tolerance = np.maximum(FLOW_TOLERANCE, AXIS_TOLERANCE * AXIS_LENGTH / length)
    inside = (share > tolerance) & (share < 1 - tolerance)
    return Cuts(pair[inside], flow[inside], share[inside])


def flow_intervals(flows: Flows, leaves: int) -> tuple[IntArray, Intervals]:
    """Return the flows that leave their leaf, sorted by pair, and the interval of each."""
    pair = flows.source[flows.crosses] * leaves + flows.target[flows.crosses]
    order = flows.crosses[np.argsort(pair, kind="stable")]
    return order, lay_out(np.sort(pair), flows.size[order])


def locate(intervals: Intervals, pair: IntArray, position: IntArray) -> IntArray:
    """Return the first interval of each `pair` that ends at or after `position`.

    This is a vectorised binary search; every pair has an interval that ends at `AXIS_LENGTH`.
    """
    low = np.searchsorted(intervals.pair, pair)
    high = np.searchsorted(intervals.pair, pair, side="right") - 1
    while (low < high).any():
        middle = (low + high) // 2
        before = intervals.end[middle] < position
        low = np.where(before & (low < high), middle + 1, low)
        high = np.where(before, high, middle)
    return low
