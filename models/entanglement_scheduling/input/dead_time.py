"""The share of a link's rate that memories keep if they emit in a burst, by a renewal recurrence.

The memories of a link emit one after another, and a click blinds its detector to the next b of
them. Let c be the chance that a memory emits in step with the others and makes a given detector
click. The memory in place k of the burst then finds that detector ready with the probability

    a(k) = 1 - c (a(k - 1) + ... + a(k - b)).

A single-heralded memory keeps the share a of its rate. Under Barrett-Kok, both rounds need a ready
detector, but a missed first round also saves the second. If second rounds take the share s of the
time, the memory keeps a^2 / (1 - s (1 - a)).

In a timetable, a memory stops once it has a pair, so the burst shrinks from attempt to attempt.
`ShrinkingBurst` follows it by a mean-field recursion.
"""

import functools
import math
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.input.topology import Burst

MIN_READY = 1e-3
"""Lower limit on a(k), which keeps every rate positive."""
KNOTS = np.unique(np.floor(1.2 ** np.arange(-1, 200)))
"""The numbers of attempts at which the recursion takes a step: 0 to 8, and then 20 % apart."""


@dataclass(frozen=True, slots=True)
class ShrinkingBurst:
    """The memories that start a generation together, and drop out as they succeed.

    Later attempts are blinded less, so n attempts succeed as often as a larger number of first
    attempts would. That is their *effective* number.
    """

    burst: Burst
    memories: int
    chance: float
    """Probability that an attempt succeeds if nothing blinds the detectors."""

    def effective(self, attempts: FloatArray | float) -> FloatArray:
        """Return the effective number of some attempts."""
        return np.asarray(np.interp(attempts, KNOTS, _effective_attempts(self)))

    def attempts_for(self, effective: FloatArray | float) -> FloatArray:
        """Return the attempts that have an effective number; the inverse of `effective`."""
        return np.asarray(np.interp(effective, _effective_attempts(self), KNOTS))

    @property
    def peak_gain(self) -> float:
        """The most first attempts that any later one is worth."""
        return float((np.diff(_effective_attempts(self)) / np.diff(KNOTS)).max())


@functools.lru_cache(maxsize=4096)
def _effective_attempts(shrinking: ShrinkingBurst) -> FloatArray:
    """Return the effective number of attempts at each of the `KNOTS`."""
    burst = shrinking.burst
    steady_clicks = max(burst.direct)
    hazards = [0.0]  # -ln of the share of the memories that have no pair yet.
    for done, step in zip(KNOTS.tolist(), np.diff(KNOTS).tolist(), strict=False):
        # All start in step, and then drift apart as far as those of a reservation do.
        clicks = steady_clicks + (burst.timetable - steady_clicks) / (1 + done)
        others = (shrinking.memories - 1) * math.exp(-hazards[-1])
        share = share_in_worst_burst(burst, clicks, 1 + others)
        hazards.append(hazards[-1] - step * math.log1p(-share * shrinking.chance))
    return np.array([hazard / hazards[1] for hazard in hazards])


def kept_share(burst: Burst, clicks: float, memories: int, ahead: int = 0) -> float:
    """Return the mean share that some memories keep if `ahead` others emit before them."""
    totals = _totals(burst, clicks, ahead + memories)
    return float(totals[-1] - totals[ahead]) / memories


def share_in_worst_place(burst: Burst, clicks: float, memories: int, others: int) -> float:
    """Return the least `kept_share` with up to `others` memories ahead; a(k) oscillates."""
    totals = _totals(burst, clicks, others + memories)
    return float((totals[memories:] - totals[:-memories]).min()) / memories


def share_in_worst_burst(burst: Burst, clicks: float, memories: float) -> float:
    """Return the least `kept_share` of a whole burst of up to that many memories, interpolated."""
    sizes = np.arange(1, math.ceil(memories) + 1)
    shares = _totals(burst, clicks, len(sizes))[1:] / sizes
    return float(np.interp(memories, sizes, np.minimum.accumulate(shares)))


def _totals(burst: Burst, clicks: float, places: int) -> FloatArray:
    """Return the summed shares of the first 0 to `places` memories, (places + 1,)."""
    # Rounding up to a power of two lets bursts of many sizes share one cached result.
    return _recurrence(burst, clicks, 2 ** places.bit_length())[: places + 1]


@functools.lru_cache(maxsize=4096)
def _recurrence(burst: Burst, clicks: float, places: int) -> FloatArray:
    ready = []
    recent = 0.0  # The sum of a over the last b places.
    for place in range(places):
        ready.append(max(1 - clicks * recent, MIN_READY))
        recent += ready[place]
        if place >= burst.blinded:
            recent -= ready[place - burst.blinded]

    shares = np.array(ready)
    if burst.second_rounds is not None:
        shares = shares**2 / (1 - burst.second_rounds * (1 - shares))
    return np.concatenate([[0], np.cumsum(shares)])
