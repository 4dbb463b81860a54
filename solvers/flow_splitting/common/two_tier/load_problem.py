"""The data of the flow LP on two tiers: the demands between leaves, and the rates of the links.

The LP divides the demand of each pair of leaves among the spines, so as to minimise the largest
load / rate of a link. It has one variable (column) for each pair and spine whose uplink and
downlink both work. A link's capacity is its rate, so load / rate is a time.
"""

import functools
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by

_TINY = np.finfo(float).tiny
"""Replaces a capacity of zero in a division."""


@dataclass(frozen=True, eq=False)
class LoadProblem:
    """The demands of leaf pairs, and the link rates.

    After symmetry reduction, a leaf or a spine here stands for a class of interchangeable ones.
    """

    source: IntArray
    """The leaf that sends, for each pair."""
    target: IntArray
    """The leaf that receives, for each pair."""
    amount: FloatArray
    """The demand of each pair, which is positive."""
    up: FloatArray
    """The rates of the uplinks, as [leaf, spine]; 0 where there is no link."""
    down: FloatArray
    """The rates of the downlinks, also as [leaf, spine]."""

    @functools.cached_property
    def choices(self) -> tuple[IntArray, IntArray]:
        """The pair and the spine of every variable of the LP, sorted by pair."""
        width = np.minimum(self.up[self.source], self.down[self.target])  # [pair, spine]
        pair, spine = np.nonzero(width)
        return pair, spine

    @functools.cached_property
    def columns(self) -> int:
        """The number of variables, counted without listing `choices`."""
        has_uplink = (self.up > 0).astype(np.float64)
        has_downlink = (self.down > 0).astype(np.float64)
        return int(path_widths(self.source, self.target, has_uplink, has_downlink).sum())

    def degree(self) -> float:
        """Return the degree bound, a lower bound on the optimum of the LP.

        It is the longest time that a leaf needs to send or to receive on all its links, or that a
        pair needs on all its paths.
        """
        leaves = len(self.up)
        sent = sum_by(self.source, self.amount, leaves)
        received = sum_by(self.target, self.amount, leaves)
        pair_rate = path_widths(self.source, self.target, self.up, self.down)

        up_rate = self.up.sum(axis=1)
        down_rate = self.down.sum(axis=1)
        times = [
            sent / np.maximum(up_rate, _TINY),
            received / np.maximum(down_rate, _TINY),
            self.amount / np.maximum(pair_rate, _TINY),
        ]
        return float(max(time.max(initial=0.0) for time in times))


def path_widths(source: IntArray, target: IntArray, up: FloatArray, down: FloatArray) -> FloatArray:
    """Return the total bottleneck capacity of the paths of each pair of leaves.

    For a pair (i, j), that is the sum over spines k of min(up[i, k], down[j, k]).

    Parameters
    ----------
    source, target
        The leaves of each pair.
    up, down
        Capacity or rate[leaf, spine]. With 1 for a working link and 0 for a failed one, the result
        is the number of paths.
    """
    # The sum is computed once per distinct row, of which there are few if few links are down.
    up_rows, up_row_of_leaf = np.unique(up, axis=0, return_inverse=True)
    down_rows, down_row_of_leaf = np.unique(down, axis=0, return_inverse=True)

    width = np.zeros((len(up_rows), len(down_rows)))
    for up_to_spine, down_from_spine in zip(up_rows.T, down_rows.T, strict=True):
        width += np.minimum.outer(up_to_spine, down_from_spine)
    return np.asarray(width[up_row_of_leaf[source], down_row_of_leaf[target]])
