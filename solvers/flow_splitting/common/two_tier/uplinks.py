"""Lookup table of the uplinks by which one leaf can reach another.

An uplink is usable for a pair of leaves if it works, and its spine has a working link down to the
target. Leaves with the same pattern of working links are of one kind. A fabric with few failures
has few kinds, so millions of leaf pairs share a small table with one row per pair of kinds.

The uplinks of a leaf are numbered spine * lanes + lane, where lanes are parallel links.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.topologies.fabrics.arrays import Fabric


@dataclass(frozen=True, eq=False)
class Uplinks:
    """The usable uplinks of pairs of leaves."""

    kind: IntArray
    """The row of `link` for each of the given pairs, which stands for the kinds of both leaves."""
    link: NDArray[np.integer]
    """Uplink[kind, choice]. Each row begins with the usable uplinks, in ascending order."""
    choices: IntArray
    """The number of usable uplinks in each row of `link`."""

    def pick(self, pair: IntArray | slice, choice: IntArray) -> IntArray:
        """Return usable uplink number choice[i] of pair[i], for each i."""
        uplink: IntArray = self.link[self.kind[pair], choice].astype(np.int64)
        return uplink


def find_uplinks(
    fabric: Fabric,
    source: IntArray,
    target: IntArray,
    *,
    same_lane: bool = False,
    by_rate: bool = False,
) -> Uplinks:
    """Return the uplinks of each source leaf from which its target leaf is reachable.

    With `same_lane`, the downlink must be the same one of the parallel links. That disconnects no
    pair: working lanes are numbered first, so lane 0 works wherever any lane does. With
    `by_rate`, leaves are of one kind only if their links also have the same rates.
    """
    # Both masks are by [leaf, spine, lane].
    leads_up = np.greater(fabric.up, 0)
    leads_down = np.greater(fabric.down, 0)
    if not same_lane:
        leads_down = np.repeat(leads_down.any(axis=2, keepdims=True), fabric.lanes, axis=2)

    up_patterns, up_kind = _distinct_rows(leads_up, fabric.up if by_rate else None)
    down_patterns, down_kind = _distinct_rows(leads_down, fabric.down if by_rate else None)

    # The table gets a row for each combination of kinds that occurs among the pairs.
    combinations = len(up_patterns) * len(down_patterns)
    combination = up_kind[source] * len(down_patterns) + down_kind[target]
    occurring = np.flatnonzero(np.bincount(combination, minlength=combinations))
    row_of_combination = np.zeros(combinations, dtype=np.int64)
    row_of_combination[occurring] = np.arange(len(occurring))

    # A stable sort of each row moves its usable uplinks to the front.
    up_kind_of_row, down_kind_of_row = np.divmod(occurring, len(down_patterns))
    is_usable = up_patterns[up_kind_of_row] & down_patterns[down_kind_of_row]
    link = np.argsort(~is_usable, axis=1, kind="stable")
    return Uplinks(
        kind=row_of_combination[combination],
        link=link.astype(np.min_scalar_type(is_usable.shape[1])),
        choices=is_usable.sum(axis=1),
    )


def _distinct_rows(
    table: NDArray[np.bool_], rate: FloatArray | None
) -> tuple[NDArray[np.bool_], IntArray]:
    """Return the distinct patterns in table[leaf, ...], flattened, and the pattern of each leaf.

    If rate[leaf, ...] is given, it distinguishes the leaves instead, so a pattern may recur.
    """
    rows = table.reshape(len(table), -1)
    key = np.packbits(rows, axis=1) if rate is None else rate.reshape(rows.shape)
    _, first, kind = np.unique(key, axis=0, return_index=True, return_inverse=True)
    return rows[first], kind
