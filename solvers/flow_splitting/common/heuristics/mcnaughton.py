"""McNaughton's wrap-around rule (1959), vectorised, and its best grouping for unit-size flows.

Items (flows) are laid end to end and split where a bin (link) is full. A group of b bins with g
items then has at most g + b - 1 pieces, so r items in s bins that form K independent groups have r
+ s - K. `split_unit_flows` maximises K by dynamic programming; with equal, exactly full bins, K =
gcd(r, s).
"""

import itertools
from fractions import Fraction

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray

NEGLIGIBLE = 1e-10
"""Pieces smaller than this share of their item are rounding errors, not subflows."""
MAX_DP_STATES = 600
"""Multisets of bin capacities up to which the grouping is exact."""
_FIT_FACTOR = 1 + 1e-12


_INFEASIBLE = -(1 << 40)
"""Flows held by a group that does not exist."""


def wrap_around(
    item_group: IntArray, item_size: FloatArray, bin_group: IntArray, bin_capacity: FloatArray
) -> tuple[IntArray, IntArray, FloatArray]:
    """Fill the bins of each group with its items, in order, splitting items where a bin is full.

    Both sides are sorted by group and every group with items has bins that take them all (up to
    rounding). Returns (item, bin, amount) of each piece; the amounts of an item sum to its size.
    A group with n items and b filled bins gets at most n + b - 1 pieces.
    """
    if not len(item_size):
        return np.zeros(0, np.int64), np.zeros(0, np.int64), np.zeros(0)
    item_end = _cumulative_sizes(item_group, item_size)
    bin_end = _cumulative_sizes(bin_group, bin_capacity)
    last_item, last_bin = _last_of_groups(item_group), _last_of_groups(bin_group)
    total = np.zeros(int(max(item_group[-1], bin_group[-1])) + 1)
    total[item_group[last_item]] = item_end[last_item]
    bin_end = np.minimum(bin_end, total[bin_group])
    bin_end[last_bin] = total[bin_group[last_bin]]
    group = np.concatenate([item_group, bin_group])
    end = np.concatenate([item_end, bin_end])
    order = np.lexsort((end, group))
    group, end = group[order], end[order]
    length = np.diff(end, prepend=0.0)
    starts = np.flatnonzero(np.diff(group, prepend=-1))
    length[starts] = end[starts]
    # An interval belongs to the item and the bin that end next, so count the earlier ends.
    is_item = order < len(item_end)
    item: IntArray = np.minimum(np.cumsum(is_item) - is_item, len(item_end) - 1)
    bin_: IntArray = np.cumsum(~is_item) - ~is_item
    keep = length > NEGLIGIBLE * item_size[item]
    # A tiny item's length may be lost to rounding; it goes into the bin where it ends.
    ends = np.flatnonzero(is_item)
    lost = ends[np.bincount(item[keep], minlength=len(item_size)) == 0]
    keep[lost], length[lost] = True, item_size[item[lost]]
    item = item[keep]
    bin_ = np.minimum(bin_[keep], len(bin_end) - 1)
    length = length[keep]
    scale = item_size / np.bincount(item, length, len(item_size))
    return item, bin_, length * scale[item]


def _cumulative_sizes(group: IntArray, size: FloatArray) -> FloatArray:
    """Return the sum of sizes up to and including each entry within its group."""
    # Extended precision, because the sum over all groups is taken off again.
    end = np.cumsum(size, dtype=np.longdouble)
    first = np.flatnonzero(np.diff(group, prepend=-1))
    length = np.diff(first, append=len(group))
    before = np.concatenate([np.zeros(1, np.longdouble), end])[first]
    return np.asarray(end - np.repeat(before, length), dtype=np.float64)


def _last_of_groups(group: IntArray) -> IntArray:
    """Return the position of the last entry of each group."""
    return np.flatnonzero(np.diff(group, append=-1))


def integer_and_residual_capacity(flows: int, capacity: FloatArray) -> tuple[IntArray, FloatArray]:
    """Return the unsplit flows that fit on each link, and the capacity that they leave.

    `capacity` is in flows, and sums to at least `flows` up to rounding. Without slack it is
    rescaled in rational arithmetic, so that a remainder of one flow in a million is not lost to
    rounding.
    """
    capacities, link = np.unique(capacity, return_inverse=True)
    exact = [Fraction(float(value)) for value in capacities]
    total = sum(value * int(times) for value, times in zip(exact, np.bincount(link), strict=True))
    if total <= flows * Fraction(_FIT_FACTOR):
        exact = [value * flows / total for value in exact]
    fitting = [min(flows, int(value * Fraction(_FIT_FACTOR))) for value in exact]
    rest = [max(0.0, float(value - taken)) for value, taken in zip(exact, fitting, strict=True)]
    return np.array(fitting, dtype=np.int64)[link], np.array(rest)[link]


def split_unit_flows(flows: int, capacity: FloatArray) -> tuple[IntArray, IntArray, FloatArray]:
    """Split `flows` flows of size 1 and fit them into bins that take them all together.

    Returns (flow, bin, amount) of each piece. The number of pieces is the least possible, unless
    the bins differ so much that there are more than `MAX_DP_STATES` different sets of them.
    """
    groups = _group_bins(flows, capacity) if flows else []
    flow_group, bin_group, bins = [], [], []
    left = flows
    for number, (held, members) in enumerate(groups):
        take = min(held, left)
        left -= take
        flow_group += [number] * take
        if take:
            # Leave out bins that this many flows do not need.
            needed = int(np.searchsorted(np.cumsum(capacity[members]) * _FIT_FACTOR, take)) + 1
            bins += members[:needed].tolist()
            bin_group += [number] * min(needed, len(members))
    flow, bin_, amount = wrap_around(
        np.array(flow_group, dtype=np.int64),
        np.ones(len(flow_group)),
        np.array(bin_group, dtype=np.int64),
        capacity[bins],
    )
    return flow, np.array(bins, dtype=np.int64)[bin_], amount


def _group_bins(flows: int, capacity: FloatArray) -> list[tuple[int, IntArray]]:
    """Return groups of bins with the number of flows each holds, in all at least `flows`."""
    _, first, kind, counts = np.unique(
        np.round(capacity, 12), return_index=True, return_inverse=True, return_counts=True
    )
    capacities = capacity[first]
    if np.prod(counts + 1.0) > MAX_DP_STATES:
        return [(flows, np.argsort(-capacity, kind="stable"))]
    kinds = np.stack(np.meshgrid(*[np.arange(count + 1) for count in counts], indexing="ij"), -1)
    fitting = np.floor(kinds @ capacities * _FIT_FACTOR).astype(np.int64)
    # All bins together hold all flows, regardless of rounding errors.
    fitting.flat[-1] = max(flows, fitting.flat[-1])
    members = [list(np.flatnonzero(kind == number)) for number in range(len(capacities))]
    groups = []
    for piece in _most_groups(flows, fitting, counts):
        chosen = [members[number].pop() for number, times in enumerate(piece) for _ in range(times)]
        groups.append((int(fitting[tuple(piece)]), np.array(chosen[::-1], dtype=np.int64)))
    return sorted(groups, key=lambda group: (group[0] == 0, len(group[1])))


def _most_groups(flows: int, fitting: IntArray, counts: IntArray) -> list[IntArray]:
    """Return how many bins of each kind form each group, for the most groups that hold all flows.

    `fitting` says how many flows a group takes. Dynamic programming over sets of bins: held[K][set]
    is the most flows that the set carries when it is split into K groups.
    """
    shape, fitting = fitting.shape, fitting.copy()
    fitting.flat[0] = _INFEASIBLE
    held, choices = [fitting], [np.zeros(shape, dtype=np.int64)]
    while len(held) < int(counts.sum()):
        better, choice = _add_group(held[-1], fitting)
        if better.flat[-1] < flows:
            break
        held.append(better)
        choices.append(choice)
    groups, rest = [], counts.copy()
    for level in range(len(held) - 1, 0, -1):
        piece = np.array(np.unravel_index(choices[level][tuple(rest)], shape))
        groups.append(piece)
        rest = rest - piece
    return [*groups, rest]


def _add_group(held: IntArray, fitting: IntArray) -> tuple[IntArray, NDArray[np.int64]]:
    """Return the most flows held with one more group, and which group that is, by set of bins."""
    best = np.full(held.shape, 2 * _INFEASIBLE)
    choice = np.zeros(held.shape, dtype=np.int64)
    for number, piece in enumerate(itertools.product(*map(range, held.shape))):
        if number == 0:
            continue
        target = tuple(slice(taken, None) for taken in piece)
        rest = tuple(
            slice(None, size - taken) for size, taken in zip(held.shape, piece, strict=True)
        )
        value = held[rest] + fitting[piece]
        view = best[target]
        is_better = value > view
        view[is_better] = value[is_better]
        choice[target][is_better] = number
    return best, choice
