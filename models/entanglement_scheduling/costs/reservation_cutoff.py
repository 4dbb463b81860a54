"""What a cutoff changes at one swap of a reservation, as a double-ended queue with impatience.

Pairs from the two sides of a repeater wait for each other. A pair's *life* is the time until it is
discarded, and a swapped pair inherits the shorter of the two lives. Times are in seconds.

Let each of n memories make pairs at the rate a on one side, and at the rate b on the other. Let
S(x) be the probability that a life on the first side exceeds x, and G its integral from 0. Relative
to an empty queue, the time x for which that side's oldest pair has waited has the density

    n a (1 + a G(x))^(n - 1) S(x) exp(-n b x).

Its *weight* omits the factor n a. A wait ends in a swap at the rate n b, so swaps occur at the rate
P(empty) n a n b W, where W is the total weight of both sides. If the sides have the shares p and q
of W, the mean time per swap and memory is

    1 / (n a b W)  +  p / b + q / a,

for the empty queue and for waiting. This is exact for two links with instant swaps.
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
"""Upper limit on a mean time, against overflow if a cutoff discards nearly all pairs."""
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
        self, pair_times: tuple[float, float], lives: tuple[Life, Life], memories: float
    ) -> None:
        self.lives = lives

        left_time, right_time = pair_times
        left_life, right_life = lives
        left_waits, left_log_weights = _log_weights(left_life, left_time, right_time, memories)
        right_waits, right_log_weights = _log_weights(right_life, right_time, left_time, memories)
        self.waits = np.array([left_waits, right_waits])
        log_weights = np.array([left_log_weights, right_log_weights])

        log_total = np.logaddexp.reduce(log_weights.ravel())  # log W
        self.shares = np.exp(log_weights - log_total)
        """(2, grid): the share of swaps in which each side has had each of the `waits`."""

        time_empty = min(left_time * right_time * math.exp(-log_total) / memories, _NEVER)
        time_waiting = self.shares.sum(axis=1) @ (right_time, left_time)
        self.time_per_swap = float(time_empty + time_waiting)
        """The mean time until a memory has pairs on both sides."""

    def decay(self, rates: list[float]) -> float:
        """Return the mean factor on the Werner parameter, given each side's rate of decay.

        This assumes that the oldest pair is swapped first, which is cautious for the fidelity.
        """
        factors = np.exp(-self.waits * np.array(rates)[:, None])
        return float((self.shares * factors).sum())

    def mean_waits(self) -> FloatArray:
        """Return each side's mean wait, over the swaps in which that side has waited."""
        weights = self.shares + 1e-300  # One side may never wait.
        return np.asarray(np.average(self.waits, axis=1, weights=weights))

    def after_swap(self, swap_time: float, mean_waits: FloatArray) -> tuple[float, Life]:
        """Return the probability that both pairs outlive their swap, and the new pair's life.

        Unlike `decay`, this follows SeQUeNCe's order, which ignores the age of waiting pairs. A
        pair's turn then comes after an exponential time, with the `mean_waits` of a queue without a
        cutoff. The lives of this queue must be finite.
        """
        longest = min(life.longest for life in self.lives) - swap_time
        if longest <= 0:
            return _TINY, Life(_TINY)

        # Sum over the sides: P(it waits) P(its pair has `needed` left) P(the fresh pair has too).
        needed = swap_time + longest * _LIVES
        survival = np.zeros_like(needed)
        for side, waiting in enumerate(self.lives):
            fresh = self.lives[1 - side]
            has_time_left = _survival_after_wait(waiting, mean_waits[side], needed)
            survival += self.shares[side].sum() * has_time_left * fresh.exceeds(needed)

        survival = np.maximum(survival, _TINY)
        outlive_swap = float(survival[0])
        return min(outlive_swap, 1), Life(longest, survival / outlive_swap)


def _log_weights(
    life: Life, pair_time: float, other_pair_time: float, memories: float
) -> tuple[FloatArray, FloatArray]:
    """Return a grid of one side's waits, and their log weights; the times are 1 / a and 1 / b."""
    wait, width = _grid(min(life.longest, _HORIZON * other_pair_time))
    alive = np.maximum(life.exceeds(wait), _TINY) * width  # S(x) dx
    integral = alive.cumsum() - alive / 2  # G(x)
    growth = (memories - 1) * np.log1p(integral / pair_time)
    return wait, np.log(alive) + growth - memories * wait / other_pair_time


def _survival_after_wait(life: Life, mean_wait: float, needed: FloatArray) -> FloatArray:
    """Return the probability that a pair which outlives an exponential wait has `needed` left."""

    def weight_with(time_left: FloatArray) -> FloatArray:
        """Return P(life > wait + time_left) for each time, up to a constant factor."""
        remaining = time_left[:, None]
        wait, width = _grid(np.minimum(life.longest - remaining, _HORIZON * mean_wait))
        alive = life.exceeds(wait + remaining) * np.exp(-wait / mean_wait) * width
        return np.asarray(alive.sum(axis=1))

    return weight_with(time_left=needed) / weight_with(time_left=np.zeros(1))


def _grid(longest: float | FloatArray) -> tuple[FloatArray, FloatArray]:
    """Return the midpoints and widths of intervals from 0 to `longest`."""
    return longest * (_EDGES[1:] + _EDGES[:-1]) / 2, longest * (_EDGES[1:] - _EDGES[:-1])
