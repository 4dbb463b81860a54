"""Divides the traffic of each pair of leaves between two groups of spines.

This is one level of a recursive bisection of the spines. The decision is `taken[pair]`, the
amount of each pair that the first group takes; the second group takes the rest.

1. Euler splits, which halve the edges at every vertex of a bipartite graph, assign entire pairs to
   either group. That nearly balances every leaf.
2. A transportation LP then moves pairs to the other group, fractionally where necessary, until no
   leaf exceeds the capacity of either group.

`divide_proportionally` needs no LP, and serves for initial plans. It splits large pairs in
proportion to the capacity of their paths, and assigns small ones by Euler splits.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.edge_colouring.euler_splits import DIGITS, take_fraction
from planner.solvers.flow_splitting.search.by_pair.items import Items
from planner.solvers.flow_splitting.search.by_pair.transport import (
    ROUNDING,
    correct_imbalance,
    node_limits,
)

MAX_UNSPLIT_SHARE = 0.02
"""Without an LP, a pair stays unsplit up to this share of its path capacity in either group."""
MIN_SPLIT_SHARE = 1e-3
"""Without an LP, the smallest share of a pair that is split off."""


@dataclass(frozen=True, eq=False)
class GroupCapacity:
    """The capacity of a group of spines."""

    up: FloatArray
    """Capacity[leaf] of traffic from each leaf."""
    down: FloatArray
    """Capacity[leaf] of traffic to each leaf."""
    width: FloatArray
    """Capacity[pair] on the paths of each pair, if no other pair took any."""


def divide_pairs(
    pairs: Items,
    first: GroupCapacity,
    second: GroupCapacity,
    run: Run,
    *,
    integral: bool,
    skip_lp: bool,
) -> FloatArray:
    """Return how much of each pair the first group takes; the second takes the rest.

    Parameters
    ----------
    pairs
        The `source` leaf, `target` leaf and traffic (`size`) of each pair. Each pair has a path in
        at least one group.
    integral
        Whether sizes and capacities are integers, so that the result must be integral.
    skip_lp
        Whether to do without an LP, as also happens once the run stops.
    """
    # Proportional shares are fractional, so integral data without an LP use the Euler splits below.
    is_without_lp = skip_lp or run.stopping() is not None
    if is_without_lp and not integral:
        return divide_proportionally(pairs, first.width, second.width)

    # Each pair starts at one of its two limits, so that it is split only if its paths force that.
    min_taken, max_taken = _pair_limits(pairs.size, first.width, second.width, integral=integral)

    # `take_fraction` marks by Euler splits the pairs that start at `max_taken`. At every leaf, the
    # first group then gets about its `share` of the traffic that is free to go either way.
    first_capacity = float(first.up.sum() + first.down.sum())
    second_capacity = float(second.up.sum() + second.down.sum())
    share = first_capacity / (first_capacity + second_capacity)
    is_first = take_fraction(pairs.source, pairs.target, max_taken - min_taken, share)
    taken = np.where(is_first, max_taken, min_taken)
    if is_without_lp:
        return taken

    # The LP limits each leaf twice: as a sender, and then, numbered after all those, as a receiver.
    leaves = len(first.up)
    sent = sum_by(pairs.source, pairs.size, leaves)
    received = sum_by(pairs.target, pairs.size, leaves)
    limits = node_limits(
        load=np.concatenate([sent, received]),
        first=np.concatenate([first.up, first.down]),
        second=np.concatenate([second.up, second.down]),
        integral=integral,
    )

    # The LP may move each pair towards its other limit, `opposite`.
    ends = np.stack([pairs.source, pairs.target + leaves])
    opposite = np.where(is_first, min_taken, max_taken)
    taken = correct_imbalance(ends, taken, opposite, limits, run)
    return np.asarray(np.rint(taken) if integral else taken)


def _pair_limits(
    size: FloatArray, first: FloatArray, second: FloatArray, *, integral: bool
) -> tuple[FloatArray, FloatArray]:
    """Return the least and the greatest amount of each pair that the first group may take.

    `first` and `second` are the path capacities of each pair in the two groups. If a pair exceeds
    their sum, both groups are overloaded by the same factor.
    """
    overload_factor = np.maximum(1.0, size / (first + second))
    low = np.maximum(0.0, size - second * overload_factor)
    high = np.minimum(size, first * overload_factor)
    if integral:
        low = np.ceil(low - ROUNDING * size)
        high = np.floor(high + ROUNDING * size)

    # Rounding must not send traffic to a group in which the pair has no path.
    low[second == 0] = size[second == 0]
    high = np.maximum(low, high)
    low[first == 0] = high[first == 0] = 0.0
    return low, high


def divide_proportionally(pairs: Items, first: FloatArray, second: FloatArray) -> FloatArray:
    """Return how much of each pair the first group takes; the second takes the rest.

    `first` and `second` are the path capacities of each pair in the groups, not both zero.
    """
    share = first / (first + second)
    is_split = (share > MIN_SPLIT_SHARE) & (share < 1 - MIN_SPLIT_SHARE)
    is_split &= pairs.size > MAX_UNSPLIT_SHARE * np.minimum(first, second)

    taken = share * pairs.size
    unsplit = np.flatnonzero(~is_split)
    is_first = _take_shares(pairs.select(unsplit), share[unsplit])
    taken[unsplit] = np.where(is_first, pairs.size[unsplit], 0.0)
    return taken


def _take_shares(pairs: Items, share: FloatArray) -> NDArray[np.bool_]:
    """Mark entire pairs for the first group, so that it takes about share[pair] on average.

    Shares are rounded to multiples of 1 / 2^DIGITS. The pairs with the same rounded share are then
    divided in that ratio by Euler splits.
    """
    denominator = 2**DIGITS
    numerator = np.rint(share * denominator).astype(np.int64)
    is_first = np.asarray(numerator == denominator)

    # Pairs with the numerator 0 or `denominator` are decided already.
    pair_counts = np.bincount(numerator)[1:denominator]  # Entry i is for the numerator i + 1.
    undecided_numerators = np.flatnonzero(pair_counts) + 1
    for value in undecided_numerators:
        members: IntArray = np.flatnonzero(numerator == value)
        selected = take_fraction(
            pairs.source[members], pairs.target[members], pairs.size[members], value / denominator
        )
        is_first[members[selected]] = True
    return is_first
