"""Rate and mean fidelity of a standing reservation, by moment matching over its nested swaps."""

import math
from collections.abc import Sequence
from statistics import NormalDist
from typing import NamedTuple

from planner.models.entanglement_scheduling.input.hardware import Hardware
from planner.models.entanglement_scheduling.link_settings import FIBRE_SPEED
from planner.models.entanglement_scheduling.protocols import physics

RATE_SHARE, FIDELITY_MARGIN = 0.95, 0.005
"""A plan promises this share of the predicted rate, and the predicted fidelity less this margin."""
_NORMAL = NormalDist()


class Hop(NamedTuple):
    """A link in one setting: pairs per second and memory, fidelity of a fresh pair, and metres."""

    rate: float
    fidelity: float
    length: float


class Delivery(NamedTuple):
    """End-to-end pairs per second, and their mean fidelity."""

    rate: float
    fidelity: float

    def promised(self) -> "Delivery":
        """Return a prediction less the margins for the error of the approximation."""
        return Delivery(RATE_SHARE * self.rate, max(0.25, self.fidelity - FIDELITY_MARGIN))


class _Span(NamedTuple):
    """Consecutive hops: the seconds that one memory takes for a pair across them, and its state."""

    mean: float
    variance: float
    werner: float
    delay: float
    """Seconds that a message takes from end to end."""
    hops: int = 1


def predict(hops: Sequence[Hop], memories: int, hardware: Hardware) -> Delivery:
    """Return what a route delivers with `memories` communication qubits at each end of each hop.

    Hops run from the source to the target, and swaps nest as in SeQUeNCe. Pairs are neither
    distilled nor discarded.
    """
    span = _span(hops, memories, hardware)
    return Delivery(memories / span.mean, physics.fidelity(span.werner))


def _span(hops: Sequence[Hop], memories: int, hardware: Hardware) -> _Span:
    if len(hops) == 1:
        (hop,) = hops
        delay = hop.length / FIBRE_SPEED
        # Both halves wait while the photons fly to the midpoint and the herald returns.
        decay = math.exp(-2 * delay / hardware.communication_time)
        return _Span(1 / hop.rate, 1 / hop.rate**2, physics.parameter(hop.fidelity) * decay, delay)
    split = 2 ** ((len(hops) - 1).bit_length() - 1)  # The largest power of two below the count.
    left, right = (_span(side, memories, hardware) for side in (hops[:split], hops[split:]))
    return _swap(left, right, memories, hardware)


def _swap(left: _Span, right: _Span, memories: int, hardware: Hardware) -> _Span:
    """Join two spans; the wait for both is the maximum of two normal variables."""
    # The router asks both ends, has their replies, and sends them the outcome.
    delay = max(left.delay, right.delay)
    duration = max(hardware.swap, 3 * delay)
    # A pair is matched with that of any memory which is not in a swap, and this evens out waits.
    slower = max(left.mean, right.mean)
    other_memories = (memories - 1) * slower / (slower + duration)
    spread = math.sqrt((left.variance + right.variance) / (1 + 2 * other_memories))
    z = (left.mean - right.mean) / spread
    left_last, right_last = _NORMAL.cdf(z), _NORMAL.cdf(-z)
    both_ready = left.mean * left_last + right.mean * right_last + spread * _NORMAL.pdf(z)

    success = hardware.swap_success
    mean = (both_ready + duration) / success
    round_variance = left.variance * left_last + right.variance * right_last
    variance = round_variance / success + (1 - success) * mean**2

    wait = 2 * both_ready - left.mean - right.mean
    for side in (left, right):
        if side.hops > 2:
            # While a long span's pair is held, its inner links make pairs that can only wait:
            # one per two hops. They are part of its next pair if two swaps succeed.
            wait += (side.hops // 2) * success**2 * (both_ready - side.mean + duration)
    # The wait is exponential for one memory, and more regular in a queue: a gamma distribution.
    lifetime, shape = hardware.communication_time, 1 + other_memories
    decay = (1 + 2 * wait / (shape * lifetime)) ** -shape
    # The inner halves then wait for the replies, and the outer halves for the outcome.
    decay *= math.exp(-2 * (2 * delay + duration) / lifetime)
    werner = left.werner * right.werner * decay * (1 - hardware.swap_error)
    return _Span(mean, variance, werner, left.delay + right.delay, left.hops + right.hops)
