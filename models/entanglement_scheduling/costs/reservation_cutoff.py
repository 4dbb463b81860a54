"""What a cutoff changes at one swap of a reservation, as a double-ended queue with impatience.

Pairs from the two sides of a repeater wait for each other. A pair's *life* is the time until it is
discarded, and a swapped pair inherits the shorter of the two lives. Times are in seconds.

Let each of n memories make pairs at the rate a on one side, and at the rate b on the other. Let
S(x) be the probability that a life on the first side exceeds x, and G its integral from 0. Relative
to an empty queue, the time x for which that side's oldest pair has waited has the density

    n a (1 + a G(x))^(n - 1) S(x) exp(-n b x).

This is exact for two links with instant swaps.
"""

import math
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray

_EDGES = np.linspace(0, 1, 49) ** 2
"""The grid of the integrals over waits, as shares of the longest; it is finest for short waits."""
_LIVES = np.linspace(0, 1, 33)
"""The grid of a life, as shares of the longest."""
_HORIZON = 12
"""Waits beyond this many of the other side's mean times are too rare to count."""
_NEVER = 1e30
"""Upper limit on a mean time, which a hopeless cutoff would square at each swap."""
_TINY = 1e-9
"""Lower limit on lives and probabilities, which must stay positive."""


class Life(NamedTuple):
    """The distribution of a pair's life; by default, it is always `longest`."""

    longest: float
    survival: FloatArray = np.ones_like(_LIVES)
    """The probability of outliving each of the times `longest * _LIVES`."""

    def exceeds(self, times: FloatArray) -> FloatArray:
        """Return the probability that the life exceeds each time."""
        return np.interp(times / self.longest, _LIVES, self.survival, right=0)


UNLIMITED = Life(math.inf)


class Queue:
    """The waiting pairs at a repeater, given each side's mean time per pair and memory."""

    def __init__(
        self, means: tuple[float, float], lives: tuple[Life, Life], memories: float
    ) -> None:
        self.lives = lives

        # The density of each side's wait, less its factor n a. Its powers would overflow.
        waits = []
        log_weights = []
        for mean, other_mean, life in zip(means, means[::-1], lives, strict=True):
            wait, width = _grid(min(life.longest, _HORIZON * other_mean))
            alive = np.maximum(life.exceeds(wait), _TINY) * width  # S(x) dx
            integral = alive.cumsum() - alive / 2  # G(x)
            growth = (memories - 1) * np.log1p(integral / mean)
            log_weights.append(np.log(alive) + growth - memories * wait / other_mean)
            waits.append(wait)

        # A wait ends in a swap at the rate n b, so both sides have the same factor, n a n b.
        log_total = np.logaddexp.reduce(np.concatenate(log_weights))
        self.waits = np.array(waits)
        self.shares = np.exp(np.array(log_weights) - log_total)
        """(2, grid): the share of swaps in which each side has had each of the `waits`."""

        # A side that waits does so for the other side's pair.
        while_empty = min(math.prod(means) * math.exp(-log_total) / memories, _NEVER)
        self.both_ready = float(while_empty + self.shares.sum(axis=1) @ means[::-1])
        """The mean time until a memory has pairs on both sides."""

    def decay(self, rates: list[float]) -> float:
        """Return the mean factor on the Werner parameter, given each side's rate of decay.

        The oldest pair is swapped first, which is the cautious order.
        """
        return float((self.shares * np.exp(-self.waits * np.array(rates)[:, None])).sum())

    def after_swap(self, swap_time: float, unlimited: "Queue") -> tuple[float, Life]:
        """Return the probability that both pairs outlive their swap, and the new pair's life.

        SeQUeNCe takes waiting pairs regardless of their age. A pair's turn therefore comes after
        an exponential time, whose mean is the wait in the `unlimited` queue without a cutoff.
        """
        longest = min(life.longest for life in self.lives) - swap_time
        if longest <= 0:
            return _TINY, Life(_TINY)

        needed = swap_time + longest * _LIVES
        survival = np.zeros_like(needed)
        for side, (own, other) in enumerate((self.lives, self.lives[::-1])):
            turn = np.average(unlimited.waits[side], weights=unlimited.shares[side] + 1e-300)

            # Row 0 counts all pairs that get their turn, and the others those with `needed` left.
            remaining = np.append(0, needed)[:, None]
            wait, width = _grid(np.minimum(own.longest - remaining, _HORIZON * turn))
            served = (own.exceeds(wait + remaining) * np.exp(-wait / turn) * width).sum(axis=1)
            survival += self.shares[side].sum() * served[1:] / served[0] * other.exceeds(needed)

        survival = np.maximum(survival, _TINY)
        return min(float(survival[0]), 1), Life(longest, survival / survival[0])


def _grid(longest: float | FloatArray) -> tuple[FloatArray, FloatArray]:
    """Return the midpoints and widths of intervals from 0 to `longest`."""
    return longest * (_EDGES[1:] + _EDGES[:-1]) / 2, longest * (_EDGES[1:] - _EDGES[:-1])
