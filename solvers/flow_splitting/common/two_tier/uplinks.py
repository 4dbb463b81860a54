"""Lookup table of the uplinks by which one leaf can reach another.

Leaves with the same pattern of working links are of one kind. A fabric with few failures has few
kinds, so millions of leaf pairs share a small table with one row per pair of kinds.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.topologies.fabrics.arrays import Fabric


@dataclass(frozen=True, eq=False)
class Uplinks:
    """The usable uplinks of pairs of leaves."""

    kind: IntArray
    """The row of `link` for each of the given pairs."""
    link: NDArray[np.integer]
    """Link[kind, choice] as spine * lanes + lane, in order; the usable ones come first."""
    choices: IntArray
    """Number of usable uplinks[kind]."""

    def pick(self, pair: IntArray | slice, choice: IntArray) -> IntArray:
        """Return the uplink of each pair, by its number among those the pair can use."""
        return self.link[self.kind[pair], choice].astype(np.int64)


def find_uplinks(
    fabric: Fabric, source: IntArray, target: IntArray, *, same_lane: bool = False
) -> Uplinks:
    """Return the uplinks of each source leaf from which its target leaf is reachable.

    With `same_lane`, the downlink must be the same one of the parallel links. That disconnects no
    pair, because working lanes are numbered first.
    """
    is_up, leads_down = np.greater(fabric.up, 0), np.greater(fabric.down, 0)
    if not same_lane:
        leads_down = np.repeat(leads_down.any(axis=2, keepdims=True), fabric.lanes, axis=2)
    (up, up_kind), (down, down_kind) = _distinct_rows(is_up), _distinct_rows(leads_down)
    pair_kind = up_kind[source] * len(down) + down_kind[target]
    present = np.flatnonzero(np.bincount(pair_kind, minlength=len(up) * len(down)))
    number = np.zeros(len(up) * len(down), dtype=np.int64)
    number[present] = np.arange(len(present))
    of_up, of_down = np.divmod(present, len(down))
    usable = up[of_up] & down[of_down]
    link = np.argsort(~usable, axis=1, kind="stable").astype(np.min_scalar_type(usable.shape[1]))
    return Uplinks(kind=number[pair_kind], link=link, choices=usable.sum(axis=1))


def _distinct_rows(table: NDArray[np.bool_]) -> tuple[NDArray[np.bool_], IntArray]:
    """Return the different rows of a table by leaf, and which of them each leaf has."""
    rows = table.reshape(len(table), -1)
    _, first, kind = np.unique(
        np.packbits(rows, axis=1), axis=0, return_index=True, return_inverse=True
    )
    return rows[first], kind
