"""The number of lanes (parallel copies of a protocol) that deliver a requested rate of pairs.

In each period a demand runs m identical lanes that start together. Each lane is one attempt, and
delivers a pair with the protocol's success probability s, independently of the others. A rate of R
pairs per second with a period of P seconds is thus met on average if m s >= R P.

A request may also ask that every time window brings its k = ceil(R * window) pairs with a given
probability. The n attempts within a window succeed binomially, and P(at least k succeed) is the
regularised incomplete beta function I_s(k, n - k + 1).

In the code, `success` is s, and a `period` is counted in time slots of `slot` seconds.
"""

import bisect
import functools
import math
from dataclasses import dataclass
from fractions import Fraction

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.periods import RATE_SLACK, slots_within

MAX_ATTEMPTS = 2**53
"""Attempts beyond this are no longer exact as floats."""


@dataclass(frozen=True, slots=True)
class RateRequest:
    """A requested rate of delivered pairs, optionally with a probabilistic guarantee."""

    rate: float
    """Pairs per second."""
    slot: float
    """Seconds per slot."""
    window: float | None = None
    """Seconds; any interval of this length should bring `rate` * `window` pairs."""
    confidence: float | None = None
    """Required probability that a window brings these pairs; `None` asks only for the mean rate."""
    most_lanes: float = math.inf

    def attempts(self, success: float, period: int | IntArray) -> FloatArray:
        """Return the attempts per period that the request needs; infinite where none suffice.

        The result is not rounded, and has the shape of `period`.
        """
        periods = np.asarray(period)
        with np.errstate(divide="ignore", over="ignore"):
            needed: FloatArray = self._pairs_per_slot() * periods / success
            if self.confidence is not None:
                # A window that holds no whole period divides by zero, which gives infinity.
                per_window = _fewest_attempts(self._pairs_per_window(), success, self.confidence)
                needed = np.maximum(needed, per_window / self._whole_periods(periods))
        return np.where(needed <= self.most_lanes, needed, np.inf)

    def lanes(self, success: float, period: int, limit: int) -> int | None:
        """Return the lanes that the request needs; `None` if they are more than `limit`."""
        attempts = float(self.attempts(success, period))
        return math.ceil(attempts) if attempts <= limit else None

    def least_success(self, period: int | IntArray, lanes: int | IntArray = 1) -> FloatArray:
        """Return the lowest success probability at which `lanes` meet the request.

        The result is above 1 where the lanes are too few even if every attempt succeeds, or
        more than `most_lanes`.
        """
        pairs_per_lane = self._pairs_per_slot() * period / lanes
        for_mean_rate = np.where(lanes <= self.most_lanes, pairs_per_lane, np.inf)
        if self.confidence is None:
            return for_mean_rate

        from scipy.special import betaincinv

        # Solve I_s(k, n - k + 1) = confidence for s; n - k attempts of a window may fail.
        pairs = float(self._pairs_per_window())
        allowed_failures = lanes * self._whole_periods(period).astype(np.float64) - pairs
        for_confidence = betaincinv(pairs, np.maximum(allowed_failures, 0) + 1, self.confidence)
        for_both = np.maximum(for_mean_rate, for_confidence)
        min_success: FloatArray = np.where(allowed_failures < 0, np.inf, for_both)
        return min_success

    def probability(self, success: float, period: int, lanes: int) -> float | None:
        """Return the least probability that a window brings its pairs; `None` without a window."""
        if self.window is None:
            return None
        attempts = lanes * int(self._whole_periods(period))
        return _binomial_tail(attempts, success, self._pairs_per_window())

    def _pairs_per_slot(self) -> float:
        """Return the requested pairs per slot, less the relative tolerance `RATE_SLACK`."""
        return self.rate * self.slot / (1 + float(RATE_SLACK))

    def _pairs_per_window(self) -> int:
        """Return k, with the same tolerance, so that rounding error does not add a pair."""
        assert self.window is not None
        return math.ceil(Fraction(self.rate) * Fraction(self.window) / (1 + RATE_SLACK))

    def _whole_periods(self, period: int | IntArray) -> IntArray:
        """Return how many periods lie wholly in a window, wherever the window begins."""
        assert self.window is not None
        if_aligned: IntArray = slots_within(self.window, self.slot) // np.asarray(period)
        # A window that begins in the middle of a period can lose one.
        return np.maximum(0, if_aligned - 1)


def _binomial_tail(attempts: int, success: float, pairs: int) -> float:
    """Return the probability that the attempts bring at least that many pairs."""
    from scipy.special import betainc

    if attempts < pairs:
        return 0.0
    return float(betainc(float(pairs), float(attempts - pairs + 1), success))


@functools.lru_cache(maxsize=4096)
def _fewest_attempts(pairs: int, success: float, confidence: float) -> float:
    """Return the fewest attempts whose binomial tail reaches the confidence, by bisection."""
    fewest = bisect.bisect_left(
        range(MAX_ATTEMPTS), confidence, key=lambda n: _binomial_tail(n, success, pairs)
    )
    return float(fewest) if fewest < MAX_ATTEMPTS else math.inf
