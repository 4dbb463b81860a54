"""The data of the flow LP on two tiers: the demands between leaves, and the rates of the links."""

import functools
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by

_TINY = np.finfo(float).tiny


@dataclass(frozen=True, eq=False)
class LoadProblem:
    """The demands of leaf pairs and the link rates; leaves and spines may stand for classes."""

    source: IntArray
    """Leaf[pair] the traffic comes from."""
    target: IntArray
    """Leaf[pair] the traffic goes to."""
    amount: FloatArray
    """Amount[pair], above zero."""
    up: FloatArray
    """Rate[leaf, spine] upwards; 0 where there is no link."""
    down: FloatArray
    """Rate[leaf, spine] downwards."""

    @functools.cached_property
    def choices(self) -> tuple[IntArray, IntArray]:
        """Which spines each pair can use: (pair, spine) of every variable, by pair."""
        width = np.minimum(self.up[self.source], self.down[self.target])
        pair, spine = np.nonzero(width)
        return pair, spine

    @functools.cached_property
    def columns(self) -> int:
        """How many choices there are, without listing them."""
        is_up = (self.up > 0).astype(np.float64), (self.down > 0).astype(np.float64)
        return int(path_widths(self.source, self.target, *is_up).sum())

    def degree(self) -> float:
        """Return the degree bound: the largest demand over capacity of a leaf or a leaf pair."""
        leaves = len(self.up)
        times = [
            sum_by(end, self.amount, leaves) / np.maximum(rate.sum(axis=1), _TINY)
            for end, rate in ((self.source, self.up), (self.target, self.down))
        ]
        width = path_widths(self.source, self.target, self.up, self.down)
        times.append(self.amount / np.maximum(width, _TINY))
        return float(max(time.max(initial=0.0) for time in times))


def path_widths(source: IntArray, target: IntArray, up: FloatArray, down: FloatArray) -> FloatArray:
    """Return the sum over spines of the scarcer of the two links of each pair of leaves.

    Parameters
    ----------
    source, target
        The leaves of each pair.
    up, down
        Capacity or rate[leaf, spine]; ones and zeros for links that are up or down count paths.
    """
    # Computed once per distinct row, of which there are few if few links are down.
    leaving, sends = np.unique(up, axis=0, return_inverse=True)
    arriving, receives = np.unique(down, axis=0, return_inverse=True)
    width = np.zeros((len(leaving), len(arriving)))
    for one, other in zip(leaving.T, arriving.T, strict=True):
        width += np.minimum.outer(one, other)
    return np.asarray(width[sends[source], receives[target]])
