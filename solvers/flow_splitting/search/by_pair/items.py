"""Demands between leaves, and the disaggregation of per-spine amounts into subflows.

The LP and bisection route the total of each leaf pair. `disaggregate` divides those amounts among
the pair's flows by McNaughton's wrap-around rule. In the resulting `Routed`, a flow is an index of
`Items` and a route is a spine.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.routes import Routed
from planner.solvers.flow_splitting.common.heuristics import mcnaughton

TIME_TOLERANCE = 1e-9
"""Relative excess over the time that is rounding error."""
_INTEGER_TOLERANCE = 1e-9
"""Distance from an integer that is rounding error."""


@dataclass(frozen=True, eq=False)
class LinkCapacity:
    """Capacity[leaf, bin] of the uplinks and downlinks within the target time."""

    up: FloatArray
    down: FloatArray


@dataclass(frozen=True, eq=False)
class Items:
    """Flows between leaves, or sums of flows; one entry each."""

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
    """Lay the flows of each pair end to end, and split them where the spines' amounts end.

    The amounts of a pair sum to its flows, up to rounding. Integer multiples of the pair's first
    flow come first, so that they split nothing if the flows are equal.
    """
    pair = items.pairs(leaves)
    flows = np.argsort(pair, kind="stable")
    key = amounts.source * leaves + amounts.target
    if (np.diff(pair[flows]) > 0).all():
        return _disaggregate_single_flows(items, amounts, flows[np.searchsorted(pair[flows], key)])
    entries = np.lexsort((amounts.spine, _is_fractional(items, pair, amounts.size, key), key))
    flow, entry, size = mcnaughton.wrap_around(
        pair[flows], items.size[flows], key[entries], amounts.size[entries]
    )
    return Routed(flow=flows[flow], route=amounts.spine[entries[entry]], size=size)


def _disaggregate_single_flows(items: Items, amounts: SpineAmounts, item: IntArray) -> Routed:
    """Split items that are alone in their pair: `item` says which one each amount belongs to."""
    keep = np.flatnonzero(amounts.size > mcnaughton.NEGLIGIBLE * items.size[item])
    item, size = item[keep], amounts.size[keep]
    total = np.bincount(item, size, len(items))
    return Routed(item, amounts.spine[keep], size * (items.size[item] / total[item]))


def _is_fractional(
    items: Items, pair: IntArray, amount: FloatArray, key: IntArray
) -> NDArray[np.bool_]:
    """Mark the amounts that are no multiple of the size of their pair's first flow."""
    known, first = np.unique(pair, return_index=True)
    share = amount / items.size[first][np.searchsorted(known, key)]
    is_multiple = (np.abs(share - np.round(share)) < _INTEGER_TOLERANCE) & (share > 0.5)
    return np.logical_not(is_multiple)
