"""Demands between leaves, and the disaggregation of per-spine amounts into subflows.

The LP and bisection route only the total of each pair of leaves, as an amount per spine.
`disaggregate` divides those amounts among the pair's flows by McNaughton's wrap-around rule: the
flows are laid end to end, and split wherever the amount of one spine ends.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.routes import Routed
from planner.solvers.flow_splitting.common.heuristics import mcnaughton

TIME_TOLERANCE = 1e-9
"""Relative excess over a target time that is rounding error."""
_INTEGER_TOLERANCE = 1e-9
"""Distance from an integer that is rounding error."""


@dataclass(frozen=True, eq=False)
class LinkCapacity:
    """Capacity[leaf, spine] of the uplinks and downlinks within the target time."""

    up: FloatArray
    down: FloatArray


@dataclass(frozen=True, eq=False)
class Items:
    """Traffic between leaves. An item is one flow, or the sum of the flows of a pair of leaves."""

    source: IntArray
    target: IntArray
    size: FloatArray

    def __len__(self) -> int:
        return len(self.size)

    def pairs(self, leaves: int) -> IntArray:
        """Return a number for the pair of leaves of each item."""
        return self.source * leaves + self.target

    def select(self, selected: NDArray[np.bool_] | IntArray) -> "Items":
        """Return some of the items."""
        return Items(self.source[selected], self.target[selected], self.size[selected])


@dataclass(frozen=True, eq=False)
class SpineAmounts:
    """Amounts per pair of leaves and spine. One entry per pair and spine used."""

    source: IntArray
    target: IntArray
    spine: IntArray
    size: FloatArray

    def pairs(self, leaves: int) -> IntArray:
        """Return a number for the pair of leaves of each amount."""
        return self.source * leaves + self.target


def disaggregate(items: Items, amounts: SpineAmounts, leaves: int) -> Routed:
    """Return subflows of the items that put the given amounts on the spines.

    The amounts of a pair must sum to its items, up to rounding error. The result has one row per
    subflow, with its `flow` (an index of `items`), its `route` (a spine) and its `size`.
    """
    item_pair = items.pairs(leaves)
    amount_pair = amounts.pairs(leaves)
    item_order = np.argsort(item_pair, kind="stable")
    sorted_pair = item_pair[item_order]

    has_one_item_per_pair = (np.diff(sorted_pair) > 0).all()
    if has_one_item_per_pair:
        item_of_amount = item_order[np.searchsorted(sorted_pair, amount_pair)]
        return _disaggregate_single_flows(items, amounts, item_of_amount)

    # Within a pair, amounts that are multiples of its first flow come first. If the flows are
    # equal, these amounts then split no flow.
    is_fractional = _is_fractional(items, item_pair, amounts.size, amount_pair)
    # `lexsort` sorts by its last key first.
    amount_order = np.lexsort((amounts.spine, is_fractional, amount_pair))

    # For each subflow, this gives the positions of its item and its amount in the sorted orders.
    item, amount, size = mcnaughton.wrap_around(
        sorted_pair, items.size[item_order], amount_pair[amount_order], amounts.size[amount_order]
    )
    return Routed(flow=item_order[item], route=amounts.spine[amount_order[amount]], size=size)


def _disaggregate_single_flows(items: Items, amounts: SpineAmounts, item: IntArray) -> Routed:
    """Return one subflow per amount, where item[amount] is the only item of the amount's pair."""
    # Amounts that are a negligible share of their item are rounding errors, and are dropped.
    significant = np.flatnonzero(amounts.size > mcnaughton.NEGLIGIBLE * items.size[item])
    flow, size = item[significant], amounts.size[significant]

    # Rescale the subflows of each item to sum to its size.
    total = np.bincount(flow, size, len(items))
    return Routed(flow, amounts.spine[significant], size * (items.size[flow] / total[flow]))


def _is_fractional(
    items: Items, item_pair: IntArray, amount: FloatArray, amount_pair: IntArray
) -> NDArray[np.bool_]:
    """Mark the amounts that are no positive multiple of the size of their pair's first item."""
    pairs, first_item = np.unique(item_pair, return_index=True)
    ratio = amount / items.size[first_item][np.searchsorted(pairs, amount_pair)]
    # The second condition excludes ratios that round to 0.
    is_multiple = (np.abs(ratio - np.round(ratio)) < _INTEGER_TOLERANCE) & (ratio > 0.5)
    is_fractional: NDArray[np.bool_] = np.logical_not(is_multiple)
    return is_fractional
