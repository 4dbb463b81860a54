"""Gaussian factor model of each layer's expert loads in a future step.

The covariance is low-rank plus diagonal. It is fitted to T recorded steps of E experts, and then
inflated for drift that the recording does not show.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from planner.solvers.rebalancing import FloatArray

RANK = 16
"""Maximum number of fitted factors."""
OWN_VARIANCE = 0.1
"""Variance added to each expert, relative to its recorded one: few steps overstate correlation."""
DRIFT = 0.05
"""Further standard deviation of each expert relative to its mean, for changes not yet seen."""
SKEW_DRIFT = 3
"""The same for a shift of all loads towards, or away from, equal loads, in multiples of it."""
GROUP_DRIFT = 2
"""The same for a routing group's load; its experts drift together."""
GRID_BITS = 25
"""Products of vectors on this grid are exact in double precision if their norms are below 2."""
BLOCK = 200_000
"""Loads that are fitted together, so that they stay in the processor's cache."""


def on_grid(values: np.ndarray, bits: int = GRID_BITS) -> np.ndarray:
    """Round in place to multiples of 2^-bits, so that sums of products are exact in any order."""
    values *= 2.0**bits
    np.rint(values, out=values)
    values *= 2.0**-bits
    return values


class Forecast(NamedTuple):
    """Loads with the covariance `factors @ factors.T + diag(own)`, scaled to the recorded total."""

    mean: FloatArray
    """[L, E]."""
    factors: FloatArray
    """[L, E, rank]: variation that experts have in common."""
    own: FloatArray
    """[L, E]: independent variance."""

    @classmethod
    def exact(cls, loads: FloatArray) -> "Forecast":
        """Return the forecast that the `loads` [L, E] recur unchanged."""
        return cls(loads, np.zeros((*loads.shape, 0)), np.zeros(loads.shape))

    @classmethod
    def fitted(
        cls, layers: Sequence[FloatArray], groups: int = 1, drift: float = DRIFT, rank: int = RANK
    ) -> "Forecast":
        """Return the forecast from each layer's steps [T, E], weighted by their tokens."""
        size = max(BLOCK // layers[0].size, 1)
        blocks = (np.array(layers[i : i + size], float) for i in range(0, len(layers), size))
        parts = zip(*(_recorded(block, rank) for block in blocks), strict=True)
        mean, factors, own = map(np.concatenate, parts)
        shifts = [SKEW_DRIFT * drift * (mean - mean.mean(axis=1, keepdims=True))]
        if groups > 1:
            group = np.arange(mean.shape[1]) * groups // mean.shape[1]
            shifts += [GROUP_DRIFT * drift * mean * (group == index) for index in range(groups)]
        return cls(mean, np.dstack([factors, *shifts]).copy(), own + (drift * mean) ** 2)

    @property
    def variance(self) -> FloatArray:
        """The total variance of each load."""
        return np.asarray((self.factors**2).sum(axis=2) + self.own)

    def of_groups(self, groups: int) -> "Forecast":
        """Return the forecast for equal groups of consecutive experts."""
        shape = len(self.mean), groups, self.mean.shape[1] // groups
        return Forecast(*(part.reshape(*shape, *part.shape[2:]).sum(axis=2) for part in self))


def _recorded(steps: FloatArray, rank: int) -> Forecast:
    """Return the distribution of `steps` [n, T, E], which are overwritten."""
    mean, tokens = steps.sum(axis=1), steps.sum(axis=2, keepdims=True)
    total = _nonzero(tokens.sum(axis=1, keepdims=True))
    # A step that is merely larger loads all GPUs alike, so only its mix of experts counts.
    steps -= tokens / total * mean[:, None]
    steps *= 1 / (total * _nonzero(np.sqrt(tokens / total)))
    factors = deviations = on_grid(steps)
    if steps.shape[1] > rank:  # Subspace iteration finds the leading factors.
        factors = deviations[:, np.arange(rank) * steps.shape[1] // rank]
        for _ in range(2):
            factors = on_grid(_orthonormal(factors @ deviations.swapaxes(1, 2)) @ deviations)
    variance, common = (np.einsum("nte,nte->ne", rows, rows) for rows in (deviations, factors))
    own = np.maximum(variance - common, 0.0) + OWN_VARIANCE * variance
    return Forecast(mean, total * factors.swapaxes(1, 2), total[:, 0] ** 2 * own)


def _orthonormal(rows: FloatArray) -> FloatArray:
    """Apply modified Gram-Schmidt to `rows` [n, rank, T]; dependent rows become zero."""
    negligible = 1e-9 * np.abs(rows).max(axis=(1, 2), keepdims=True)
    for index in range(rows.shape[1]):
        row, later = rows[:, index, None], rows[:, index + 1 :]
        norm = np.sqrt((row**2).sum(axis=2, keepdims=True))
        row /= np.where(norm > negligible, norm, np.inf)
        later -= (later * row).sum(axis=2, keepdims=True) * row
    return on_grid(rows)


def _nonzero(divisor: FloatArray) -> FloatArray:
    return np.where(divisor > 0, divisor, 1.0)
