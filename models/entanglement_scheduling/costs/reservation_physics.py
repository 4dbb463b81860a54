"""Rate and mean fidelity of a standing reservation, by moment matching over its nested swaps."""

import math
from collections.abc import Sequence
from typing import NamedTuple

from planner.models.entanglement_scheduling.compiled.network import SWAP_MESSAGES
from planner.models.entanglement_scheduling.input.hardware import Hardware
from planner.models.entanglement_scheduling.protocols import physics

RATE_SHARE, FIDELITY_MARGIN = 0.95, 0.005
"""A plan promises this share of the predicted rate, and the predicted fidelity less this margin."""
POOLING = 1.6
"""Gamma shape per further memory, matched to the birth-death chain of two equal links."""
NO_DECOHERENCE = 1e9
"""Seconds that stand for an unlimited coherence time."""
_TINY = 1e-6


class Hop(NamedTuple):
    """A link in one setting: pairs per second and memory, fidelity of a fresh pair, and delay."""

    rate: float
    fidelity: float
    delay: float
    """Seconds that a message takes."""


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
    shape: float
    """Of a gamma distribution: the squared mean over the variance."""
    werner: float
    delay: float
    """Seconds that a message takes from end to end."""
    wait: float = 0.0
    """Seconds that the pairs behind it spend waiting and in swaps, added up."""
    hops: int = 1
    left_saving: float = 0.0
    right_saving: float = 0.0
    inner_saving: float = 0.0
    """Seconds saved if all links have pairs, except at the left end, the right end, or both."""


def predict(hops: Sequence[Hop], memories: int, hardware: Hardware) -> Delivery:
    """Return what a route delivers with `memories` communication qubits at each end of each hop.

    Hops run from the source to the target, and swaps nest as in SeQUeNCe. Pairs are neither
    distilled nor, except under `hardware.expiry`, discarded.
    """
    span = _span(hops, memories, hardware)
    survival = _survival(span, hardware.communication_time) if hardware.expiry else 1
    return Delivery(survival * memories / span.mean, physics.fidelity(span.werner))


def depolarising_time(hardware: Hardware) -> float:
    """Return the time constant with which the pairs of a reservation lose fidelity."""
    return NO_DECOHERENCE if hardware.expiry else hardware.communication_time


def _survival(span: _Span, cutoff: float) -> float:
    """Return the share of pairs that arrive in time, as if all their waits were one exponential.

    This is cautious, since waits overlap and a link replaces an expired pair at once.
    """
    spare = max(cutoff - SWAP_MESSAGES * span.delay, 0)
    return max(-math.expm1(-spare / max(span.wait, _TINY * cutoff)), _TINY)


def _span(hops: Sequence[Hop], memories: int, hardware: Hardware) -> _Span:
    if len(hops) == 1:
        (hop,) = hops
        # Both halves wait while the photons fly to the midpoint and the herald returns.
        decay = math.exp(-2 * hop.delay / depolarising_time(hardware))
        return _Span(1 / hop.rate, 1, physics.parameter(hop.fidelity) * decay, hop.delay)
    split = 2 ** ((len(hops) - 1).bit_length() - 1)  # The largest power of two below the count.
    left, right = (_span(side, memories, hardware) for side in (hops[:split], hops[split:]))
    return _swap(left, right, memories, hardware)


def _maximum(
    left: _Span, right: _Span, pooling: float, savings: Sequence[float] = (0, 0)
) -> tuple[float, float]:
    """Return the mean and variance of the later of two gamma times, each less its saving."""
    from scipy.special import betainc

    times = []
    for side, saving in zip((left, right), savings, strict=True):
        # A saving leaves the variance as it is.
        kept = max(1 - saving / side.mean, _TINY)
        times.append((side.mean * kept, side.shape * pooling * kept**2))
    first_moment = second_moment = 0.0
    for (mean, shape), (other_mean, other_shape) in (times, times[::-1]):
        share = mean * other_shape / (mean * other_shape + other_mean * shape)
        first_moment += mean * float(betainc(other_shape, shape + 1, share))
        second_moment += mean**2 * (1 + 1 / shape) * float(betainc(other_shape, shape + 2, share))
    return first_moment, second_moment - first_moment**2


def _swap(left: _Span, right: _Span, memories: int, hardware: Hardware) -> _Span:
    """Join two spans, in rounds of a wait for both and a swap."""
    delay = max(left.delay, right.delay)
    duration = max(hardware.swap, SWAP_MESSAGES * delay)
    # A pair is matched with that of any memory which is not in a swap, and this evens out waits.
    slower = max(left.mean, right.mean)
    other_memories = (memories - 1) * slower / (slower + duration)
    pooling, success = 1 + POOLING * other_memories, hardware.swap_success
    both_ready, variance = _maximum(left, right, pooling)
    savings = []
    for side in (left, right):
        # Inner links work ahead while the pair is held: a race with one round of the side.
        held = both_ready - side.mean + duration
        savings.append(side.inner_saving * held / (held + side.mean * success))
    if any(savings):
        both_ready, variance = _maximum(left, right, pooling, savings)
    mean = (both_ready + duration) / success
    variance = pooling * variance / success + (1 - success) * mean**2

    wait = 0.0
    for side, saving in zip((left, right), savings, strict=True):
        idle = both_ready - side.mean + saving
        wait += idle
        if side.hops > 2:
            # While a long span's pair is held, its inner links make pairs that can only wait:
            # one per two hops. They are part of its next pair if two swaps succeed.
            wait += (side.hops // 2) * success**2 * (idle + duration)
    # The wait is exponential for one memory, and more regular in a queue: a gamma distribution.
    lifetime, shape = depolarising_time(hardware), 1 + other_memories
    decay = (1 + 2 * wait / (shape * lifetime)) ** -shape
    # The inner halves then wait for the replies, and the outer halves for the outcome.
    decay *= math.exp(-2 * (2 * delay + duration) / lifetime)
    werner = left.werner * right.werner * decay * (1 - hardware.swap_error)
    ends_ready, _ = _maximum(left, right, pooling, (left.left_saving, right.right_saving))
    return _Span(
        mean=mean,
        shape=1 / max(variance / mean**2, _TINY),
        werner=werner,
        delay=left.delay + right.delay,
        wait=left.wait + right.wait + wait + duration,
        hops=left.hops + right.hops,
        left_saving=both_ready - left.mean + left.left_saving,
        right_saving=both_ready - right.mean + right.right_saving,
        inner_saving=both_ready - ends_ready,
    )
