"""McNaughton's wrap-around rule (1959), vectorised, and its best grouping for unit-size flows.

`wrap_around` lays items (flows) end to end, and splits them where a bin (link) is full. A group of
b bins with g items then has at most g + b - 1 pieces.

Every further group saves a piece: r items in s bins that form K independent groups have at most
r + s - K pieces. `split_unit_flows` therefore partitions the bins into as many groups as can still
hold all flows, by dynamic programming. With equal, exactly full bins, K = gcd(r, s).
"""

import itertools
from fractions import Fraction

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray

NEGLIGIBLE = 1e-10
"""Pieces smaller than this share of their item are rounding errors, not subflows."""
MAX_DP_STATES = 600
"""Distinct subsets of the bins up to which the dynamic program runs."""
_FIT_FACTOR = 1 + 1e-12
"""Factor by which rounding error may exceed a capacity."""
_INFEASIBLE = -(1 << 40)
"""Stands for minus infinity in the dynamic program: the value of an empty, forbidden group."""


def wrap_around(
    item_group: IntArray, item_size: FloatArray, bin_group: IntArray, bin_capacity: FloatArray
) -> tuple[IntArray, IntArray, FloatArray]:
    """Fill the bins of each group with its items, in order, splitting items where a bin is full.

    Items and bins must be sorted by group. The bins of a group must hold all its items, up to
    rounding error. For example, two items of size 3 in three bins of capacity 2 give four pieces:

        items   |0 0 0|1 1 1|
        bins    |0 0|1 1|2 2|
        pieces  |   | | |   |

    Returns
    -------
    item, bin, amount
        One entry per piece. The amounts of an item sum to its size.
    """
    if not len(item_size):
        return np.zeros(0, np.int64), np.zeros(0, np.int64), np.zeros(0)

    # Lay the items of each group along one axis, and its bins along the same axis.
    item_end = _cumulative_sizes(item_group, item_size)
    bin_end = _cumulative_sizes(bin_group, bin_capacity)

    # Make the bins of a group end exactly where its items do.
    last_item = _last_of_groups(item_group)
    last_bin = _last_of_groups(bin_group)
    group_count = int(max(item_group[-1], bin_group[-1])) + 1
    group_size = np.zeros(group_count)  # The total size of each group's items.
    group_size[item_group[last_item]] = item_end[last_item]
    bin_end = np.minimum(bin_end, group_size[bin_group])
    bin_end[last_bin] = group_size[bin_group[last_bin]]

    # Sort all ends by group and position. Each interval between two ends is a piece.
    group = np.concatenate([item_group, bin_group])
    end = np.concatenate([item_end, bin_end])
    order = np.lexsort((end, group))
    length = _interval_lengths(group[order], end[order])

    # A piece belongs to the item and the bin that end next.
    ends_item = order < len(item_end)  # The items' ends came first in the concatenation.
    ends_bin = ~ends_item
    item = _owners(ends_item, len(item_end))
    bin_ = _owners(ends_bin, len(bin_end))

    # Drop negligible pieces. An item that would lose all its pieces keeps its last, at full size.
    is_kept = length > NEGLIGIBLE * item_size[item]
    is_item_lost = np.bincount(item[is_kept], minlength=len(item_size)) == 0
    last_piece_by_item = np.flatnonzero(ends_item)
    restored = last_piece_by_item[is_item_lost]
    is_kept[restored] = True
    length[restored] = item_size[item[restored]]
    item, bin_, length = item[is_kept], bin_[is_kept], length[is_kept]

    # Rescale the pieces of each item to sum to its size.
    scale = item_size / np.bincount(item, length, len(item_size))
    return item, bin_, length * scale[item]


def _interval_lengths(group: IntArray, end: FloatArray) -> FloatArray:
    """Return the distance of each end from the one before it; every group begins at 0."""
    length = np.diff(end, prepend=0.0)
    group_start = _first_of_groups(group)
    length[group_start] = end[group_start]
    return length


def _owners(is_last_piece: NDArray[np.bool_], owner_count: int) -> IntArray:
    """Return the item (or bin) of each piece, given which pieces are the last of theirs.

    For example, [False, True, False, True] gives [0, 0, 1, 1]. Empty pieces may follow the very
    last owner, and are given to it.
    """
    finished_owners: IntArray = np.cumsum(is_last_piece) - is_last_piece
    owner: IntArray = np.minimum(finished_owners, owner_count - 1)
    return owner


def _cumulative_sizes(group: IntArray, size: FloatArray) -> FloatArray:
    """Return the sum of sizes up to and including each entry within its group."""
    # Extended precision, because the sum of all earlier groups is subtracted again.
    running_sum = np.cumsum(size, dtype=np.longdouble)
    group_start = _first_of_groups(group)
    group_length = np.diff(group_start, append=len(group))
    earlier_groups = np.concatenate([np.zeros(1, np.longdouble), running_sum])[group_start]
    return np.asarray(running_sum - np.repeat(earlier_groups, group_length), dtype=np.float64)


def _first_of_groups(group: IntArray) -> IntArray:
    """Return the position of the first entry of each group: [0, 2] for the groups [4, 4, 7]."""
    return np.flatnonzero(np.diff(group, prepend=-1))


def _last_of_groups(group: IntArray) -> IntArray:
    """Return the position of the last entry of each group: [1, 2] for the groups [4, 4, 7]."""
    return np.flatnonzero(np.diff(group, append=-1))


def integer_and_residual_capacity(flows: int, capacity: FloatArray) -> tuple[IntArray, FloatArray]:
    """Return the unsplit flows that fit on each link, and the capacity that they leave.

    `capacity` is in flows, and sums to at least `flows` up to rounding. If the flows need all
    of it, it is rescaled to sum to exactly `flows`. That is done in rational arithmetic, since a
    residual is a small difference of large numbers when a link carries very many flows.
    """
    # Links of equal capacity are of one kind, which is computed once; `kind` is indexed by link.
    distinct, kind = np.unique(capacity, return_inverse=True)
    exact = [Fraction(float(value)) for value in distinct]
    total = sum(value * int(links) for value, links in zip(exact, np.bincount(kind), strict=True))
    if total <= flows * Fraction(_FIT_FACTOR):
        exact = [value * flows / total for value in exact]

    unsplit = [min(flows, int(value * Fraction(_FIT_FACTOR))) for value in exact]
    residual = [max(0.0, float(value - used)) for value, used in zip(exact, unsplit, strict=True)]
    return np.array(unsplit, dtype=np.int64)[kind], np.array(residual)[kind]


def split_unit_flows(flows: int, capacity: FloatArray) -> tuple[IntArray, IntArray, FloatArray]:
    """Pack `flows` flows of size 1 into bins whose capacities sum to at least that much.

    Returns (flow, bin, amount) of each piece. The number of pieces is the least possible, unless
    the bins have more than `MAX_DP_STATES` distinct subsets.
    """
    groups = _group_bins(flows, capacity) if flows else []

    # Fill the groups in turn.
    flow_group = []
    bin_group = []
    bins = []
    unassigned = flows
    for group, (max_flows, group_bins) in enumerate(groups):
        assigned = min(max_flows, unassigned)
        unassigned -= assigned
        flow_group += [group] * assigned
        if assigned:
            used_bins = _first_bins_for(assigned, group_bins, capacity)
            bins += used_bins.tolist()
            bin_group += [group] * len(used_bins)

    flow, bin_, amount = wrap_around(
        np.array(flow_group, dtype=np.int64),
        np.ones(len(flow_group)),
        np.array(bin_group, dtype=np.int64),
        capacity[bins],
    )
    return flow, np.array(bins, dtype=np.int64)[bin_], amount


def _first_bins_for(flows: int, bins: IntArray, capacity: FloatArray) -> IntArray:
    """Return as many of the `bins`, from the first, as are needed to hold the flows."""
    cumulative_capacity = np.cumsum(capacity[bins]) * _FIT_FACTOR
    last_needed = int(np.searchsorted(cumulative_capacity, flows))
    return bins[: last_needed + 1]


def _group_bins(flows: int, capacity: FloatArray) -> list[tuple[int, IntArray]]:
    """Partition the bins into the most groups that together hold `flows` flows.

    Returns the number of flows that each group holds, and its bins. Small groups come first, and
    those that hold no flow last.
    """
    # Bins of equal capacity are of one kind, so a subset of the bins is a count for each kind.
    _, first_of_kind, kind, bins_per_kind = np.unique(
        np.round(capacity, 12), return_index=True, return_inverse=True, return_counts=True
    )
    subset_count = np.prod(bins_per_kind + 1.0)
    if subset_count > MAX_DP_STATES:  # Form a single group, the largest bins first.
        return [(flows, np.argsort(-capacity, kind="stable"))]

    # one_group_flows[c1, c2, ...] is the number of flows that fit into a group with c1 bins of the
    # first kind, c2 of the second, and so on.
    possible_counts = [np.arange(count + 1) for count in bins_per_kind]
    subsets = np.stack(np.meshgrid(*possible_counts, indexing="ij"), -1)
    one_group_flows = np.floor(subsets @ capacity[first_of_kind] * _FIT_FACTOR).astype(np.int64)

    # The last entry is the set of all bins, which must hold all flows despite rounding errors.
    one_group_flows.flat[-1] = max(flows, one_group_flows.flat[-1])

    unused_bins = [list(np.flatnonzero(kind == number)) for number in range(len(first_of_kind))]
    groups = []
    for subset in _most_groups(flows, one_group_flows, bins_per_kind):
        bins = []
        for bins_of_kind, count in zip(unused_bins, subset, strict=True):
            bins += [bins_of_kind.pop() for _ in range(count)]
        groups.append((int(one_group_flows[tuple(subset)]), np.array(bins[::-1], dtype=np.int64)))

    def filling_order(group: tuple[int, IntArray]) -> tuple[bool, int]:
        max_flows, group_bins = group
        return max_flows == 0, len(group_bins)

    return sorted(groups, key=filling_order)


def _most_groups(flows: int, one_group_flows: IntArray, bins_per_kind: IntArray) -> list[IntArray]:
    """Return how many bins of each kind form each group, for the most groups that hold all flows.

    `one_group_flows[S]` is the number of flows that the subset S of the bins holds as one group.
    Let F_K[S] be the most flows that S holds in K groups, and G a non-empty subset of S. Then

        F_1 = one_group_flows,    F_K[S] = max_G (F_(K-1)[S - G] + F_1[G]).

    K is raised for as long as the set of all bins, the last entry, still holds all flows. For
    example, four bins of capacity 1.5 hold 6 flows in two groups of two bins, but only 5 in three.
    """
    one_group_flows = one_group_flows.copy()
    one_group_flows.flat[0] = _INFEASIBLE  # The first entry is the empty set.

    max_flows = one_group_flows  # F_K, from K = 1 on.
    best_groups: list[NDArray[np.int64]] = []  # For K = 2, 3, ...: the best G of each subset.
    for _ in range(int(bins_per_kind.sum()) - 1):
        max_flows, best_group = _add_group(max_flows, one_group_flows)
        if max_flows.flat[-1] < flows:
            break
        best_groups.append(best_group)

    # Trace the choices back from the set of all bins. The bins that remain are the last group.
    # A group is stored as a flat index, which `unravel_index` turns into its bins of each kind.
    groups = []
    remaining = bins_per_kind.copy()
    for best_group in reversed(best_groups):
        group = np.array(np.unravel_index(best_group[tuple(remaining)], one_group_flows.shape))
        groups.append(group)
        remaining = remaining - group
    return [*groups, remaining]


def _add_group(
    max_flows: IntArray, one_group_flows: IntArray
) -> tuple[IntArray, NDArray[np.int64]]:
    """Return `max_flows` with one more group, and the flat index of that group, for each subset."""
    shape = max_flows.shape
    best = np.full(shape, 2 * _INFEASIBLE)  # Below any candidate that has only one empty group.
    best_group = np.zeros(shape, dtype=np.int64)
    for index, group in enumerate(itertools.product(*map(range, shape))):
        if index == 0:  # The empty group.
            continue

        # A subset is indexed by its count of bins of each kind. So slices select all subsets S that
        # contain the group G and, in the same order, the subsets S - G.
        with_group = tuple(slice(count, None) for count in group)
        without_group = tuple(
            slice(None, size - count) for size, count in zip(shape, group, strict=True)
        )

        candidate = max_flows[without_group] + one_group_flows[group]
        is_better = candidate > best[with_group]
        best[with_group][is_better] = candidate[is_better]
        best_group[with_group][is_better] = index
    return best, best_group
