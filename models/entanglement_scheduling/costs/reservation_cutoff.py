"""Rate and fidelity of one repeater's swaps under a cutoff: a double-ended queue with impatience.

A pair from one side waits until the other side has a partner for it, or until its life ends. A
link's pair arrives with a fixed life: the cutoff minus the delay of its herald. A swapped pair
inherits the shorter remaining life of its two pairs, so its life is random. Times are in seconds.

Each side has n memories. An empty one makes pairs at the rate a on the left, and b on the right.
Let S(x) be the probability that a left pair's life exceeds x, and G(x) its integral from 0 to x. If
the oldest pair is swapped first, the state "the oldest left pair has waited for x" has a density
that is the product of:

    P(empty) n a           the pair arrives;
    S(x)                   it is still alive;
    (1 + a G(x))^(n - 1)   each other left memory is empty or has a younger pair, at odds 1 : a G;
    exp(-n b x)            no right memory has made a partner since.

The last three factors are the *weight* of the wait x. The right side is symmetric. Let W be the
integral of both sides' weights, of which the left has the share p and the right q. Then:

    1 / P(empty)   = 1 + n a p W + n b q W,        as all probabilities sum to 1;
    rate of swaps  = P(empty) n a n b W,           as partners arrive at the rate n b or n a;
    n / that rate  = 1 / (n a b W) + p / b + q / a.

The last line is the mean time per swap and memory. It is exact for two links with instant swaps.
"""

import math
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray

_WAIT_GRID = np.linspace(0, 1, 49) ** 2
"""The edges of the intervals of integration, as shares of the longest wait; finest near 0."""
_LIFE_GRID = np.linspace(0, 1, 33)
"""The times at which a life's distribution is stored, as shares of the longest life."""
_HORIZON = 12
"""Waits beyond this multiple of a partner memory's mean time per pair are too rare to count."""
_NEVER = 1e30
"""Upper limit on a mean time, against overflow if a cutoff discards nearly all pairs."""
_TINY = 1e-9
"""Lower limit on lives and probabilities, which must stay positive."""


class Life(NamedTuple):
    """The distribution of a pair's life on arrival; by default, it is always `longest`."""

    longest: float
    survival: FloatArray = np.ones_like(_LIFE_GRID)
    """S(x) at the times `longest * _LIFE_GRID`."""

    def exceeds(self, times: FloatArray) -> FloatArray:
        """Return the probability that the life exceeds each time."""
        return np.interp(times / self.longest, _LIFE_GRID, self.survival, right=0)


UNLIMITED = Life(math.inf)


class Queue:
    """The steady state of the pairs that wait at a repeater.

    `pair_times` is (1 / a, 1 / b), and `memories` is n. Values by side are ordered (left, right).
    """

    def __init__(
        self, pair_times: tuple[float, float], lives: tuple[Life, Life], memories: float
    ) -> None:
        self.lives = lives

        left_time, right_time = pair_times
        left_life, right_life = lives
        left_waits, left_log_weights = _log_weights(left_life, left_time, right_time, memories)
        right_waits, right_log_weights = _log_weights(right_life, right_time, left_time, memories)
        self.waits = np.array([left_waits, right_waits])
        """[side, interval]: the waits x."""

        log_weights = np.array([left_log_weights, right_log_weights])
        log_total = np.logaddexp.reduce(log_weights.ravel())  # log W
        self.shares = np.exp(log_weights - log_total)
        """[side, interval]: the share of all swaps in which that side has waited that long."""

        side_shares = self.shares.sum(axis=1)  # (p, q)
        partner_times = (right_time, left_time)  # Each side waits for the other: (1 / b, 1 / a).
        time_waiting = side_shares @ partner_times  # p / b + q / a
        time_empty = left_time * right_time * math.exp(-log_total) / memories  # 1 / (n a b W)
        self.time_per_swap = float(min(time_empty, _NEVER) + time_waiting)
        """The mean time until a memory has pairs on both sides."""

    def decay(self, rates: list[float]) -> float:
        """Return the mean factor on the Werner parameter, given each side's rate of decay.

        Swapping the oldest pair first gives the lowest fidelity, so this is cautious.
        """
        factors = np.exp(-self.waits * np.array(rates)[:, None])
        return float((self.shares * factors).sum())

    def after_swap(self, swap_time: float, without_cutoff: "Queue") -> tuple[float, Life]:
        """Return the probability that both pairs outlive their swap, and the new pair's life.

        This queue's lives must be finite; `without_cutoff` is the same with `UNLIMITED` lives.

        Here the oldest pair is not taken first, as it would often expire during its swap. As in the
        simulator SeQUeNCe, age is ignored. A pair's turn then comes after an exponential time,
        whether or not it lives that long, so the mean is that of the queue `without_cutoff`. The
        sides' shares p and q are kept from this queue, as an approximation.
        """
        longest = min(life.longest for life in self.lives) - swap_time
        if longest <= 0:
            return _TINY, Life(_TINY)

        # For the new pair to live for x, both pairs need `swap_time` + x left when the swap starts.
        # One of them has waited, and its partner has just arrived.
        needed = swap_time + longest * _LIFE_GRID
        survival = np.zeros_like(needed)
        for side, mean_wait in enumerate(without_cutoff.mean_waits()):
            side_share = self.shares[side].sum()  # p or q
            waiting_pair_lasts = _survival_after_wait(self.lives[side], mean_wait, needed)
            partner_lasts = self.lives[1 - side].exceeds(needed)
            survival += side_share * waiting_pair_lasts * partner_lasts

        # The new pair exists only if both outlive the swap (x = 0), so condition on that.
        survival = np.maximum(survival, _TINY)
        outlive_swap = float(survival[0])
        return min(outlive_swap, 1), Life(longest, survival / outlive_swap)

    def mean_waits(self) -> FloatArray:
        """Return each side's mean wait, over the swaps in which that side has waited."""
        weights = self.shares + 1e-300  # Avoids 0 / 0 if a side never waits.
        return np.asarray(np.average(self.waits, axis=1, weights=weights))


def _log_weights(
    life: Life, pair_time: float, partner_time: float, memories: float
) -> tuple[FloatArray, FloatArray]:
    """Return one side's waits x, and log(weight dx); on the left, the times are 1 / a and 1 / b."""
    wait, width = _midpoint_rule(min(life.longest, _HORIZON * partner_time))
    alive = np.maximum(life.exceeds(wait), _TINY) * width  # S(x) dx
    alive_integral = alive.cumsum() - alive / 2  # G(x); half of its own interval lies beyond x.

    log_other_memories = (memories - 1) * np.log1p(alive_integral / pair_time)
    log_no_partner = -memories * wait / partner_time
    return wait, np.log(alive) + log_other_memories + log_no_partner


def _survival_after_wait(life: Life, mean_wait: float, needed: FloatArray) -> FloatArray:
    """Return P(life > wait + t | life > wait) for an exponential wait, and each t in `needed`."""

    def outlives_wait_by(times: FloatArray) -> FloatArray:
        """Return P(life > wait + t) for each t, times `mean_wait`, which cancels in the ratio."""
        time_left = times[:, None]
        wait, width = _midpoint_rule(np.minimum(life.longest - time_left, _HORIZON * mean_wait))
        integrand = life.exceeds(wait + time_left) * np.exp(-wait / mean_wait)  # [t, interval]
        return np.asarray((integrand * width).sum(axis=1))

    return outlives_wait_by(needed) / outlives_wait_by(np.zeros(1))


def _midpoint_rule(longest: float | FloatArray) -> tuple[FloatArray, FloatArray]:
    """Return points x and widths dx, such that the sum of f(x) dx integrates f up to `longest`."""
    starts, ends = _WAIT_GRID[:-1], _WAIT_GRID[1:]
    return longest * (starts + ends) / 2, longest * (ends - starts)
