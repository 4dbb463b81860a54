"""Rate and mean fidelity of a repeater chain, by moment matching over its nested swaps.

A standing reservation holds the same number of memories (communication qubits) at both ends of each
link, or hop, of a route. A link generates an entangled pair after an exponential time, and a
repeater swaps as soon as it has a pair on both sides. Pairs are Werner states, whose parameter
w = (4F - 1) / 3, for the fidelity F, decays while they wait.

A span is a run of consecutive hops. `predict` splits the route recursively into two spans, and
`_swap` joins them again:

1. The time that a span takes for a pair is approximated by a gamma distribution.
2. A round waits for the later of the two pairs, and swaps them. Rounds repeat until a swap
   succeeds. The mean and variance of the total time give the joined span's gamma distribution.
3. The Werner parameters are multiplied, and decay for the time that the pairs have waited.

Two corrections shorten the rounds. By *pooling*, a pair may be swapped with that of any waiting
memory. And idle links *work ahead*, on the next pair. Under a cutoff, `reservation_cutoff` gives
the pairs that are lost, and the shorter waits of the others. All times are in seconds.

Simulated rates are within about 3 % of the prediction on routes of up to four links. On longer ones
they can be 15 % or more above it, if a swap takes as long as a generation.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from planner.models.entanglement_scheduling.compiled.network import SWAP_MESSAGES
from planner.models.entanglement_scheduling.costs.reservation_cutoff import UNLIMITED, Life, Queue
from planner.models.entanglement_scheduling.input.hardware import (
    Hardware,
    depolarising_time,
    discard_age,
)
from planner.models.entanglement_scheduling.protocols import physics

RATE_SHARE = 0.95
"""A plan promises this share of the predicted rate, to allow for the approximation's error."""
FIDELITY_MARGIN = 0.005
"""For the same reason, a plan promises the predicted fidelity less this margin."""
MARGINS = (
    f"margins of {100 * (1 - RATE_SHARE):.0f} % on rates and {FIDELITY_MARGIN:g} on fidelities"
)
POOLING = 1.6
"""With k other memories to pair with, the variance of a span's time is divided by 1 + POOLING * k.
The value is matched to the exact rate of two equal links, which form a birth-death chain."""
_LATE_CUTOFF = 8
"""A cutoff of this many times the sum of the mean waits discards too few pairs to count."""
_TINY = 1e-6
"""Lower limit on ratios that must stay positive."""


class Hop(NamedTuple):
    """One link of a route, in its chosen setting."""

    rate: float
    """Pairs per second and memory."""
    fidelity: float
    """Fidelity of a fresh pair."""
    delay: float
    """Seconds that a message takes."""


class Delivery(NamedTuple):
    """End-to-end pairs per second, and their mean fidelity."""

    rate: float
    fidelity: float

    def promised(self) -> "Delivery":
        """Return a prediction less the margins; 0.25 is the fidelity of a fully mixed state."""
        return Delivery(RATE_SHARE * self.rate, max(0.25, self.fidelity - FIDELITY_MARGIN))


class _Span(NamedTuple):
    """Consecutive hops: the time that one memory takes for a pair across them, and its state.

    The last three fields say how much sooner the pair is ready if some links have their pairs from
    the outset. Take two hops of mean 1 s each, with instant and certain swaps. The later of their
    pairs comes after 1.5 s. If the right link has its pair already, the wait is only 1 s, so
    `left_saving` is 0.5 s.
    """

    mean: float
    """Mean time for one pair."""
    shape: float
    """Shape parameter of that time's gamma distribution: the squared mean over the variance."""
    werner: float
    """Mean Werner parameter of the pair."""
    delay: float
    """Time that a message takes from end to end."""
    storage_time: float = 0.0
    """Total time that the shorter pairs, from which the pair is made, spend idle and in swaps."""
    hops: int = 1
    left_saving: float = 0.0
    """Time saved if only the leftmost link still has to generate."""
    right_saving: float = 0.0
    """Time saved if only the rightmost link still has to generate."""
    inner_saving: float = 0.0
    """Time saved if only these two links still have to generate, as all inner links are ready."""
    life: Life | None = None
    """Time that the pair has left until its cutoff, if there is one."""


def predict(hops: Sequence[Hop], memories: int, hardware: Hardware) -> Delivery:
    """Return what a route delivers with `memories` communication qubits at each end of each hop.

    Hops run from the source to the target, and swaps nest as in the simulator SeQUeNCe. Pairs are
    not distilled. They decay with the time constant `hardware.communication_time`. If
    `hardware.expiry` is set, they instead keep their fidelity, and are lost after that time. They
    are also lost at the age `hardware.cutoff`.
    """
    span = _span(hops, memories, hardware)
    cutoff = discard_age(hardware)
    if cutoff and cutoff < _LATE_CUTOFF * (span.storage_time + span.delay):
        span = _span(hops, memories, hardware, cutoff)
    return Delivery(memories / span.mean, physics.fidelity(span.werner))


def _span(
    hops: Sequence[Hop], memories: int, hardware: Hardware, cutoff: float | None = None
) -> _Span:
    """Return the span of consecutive hops, by splitting them in two recursively."""
    if len(hops) == 1:
        (hop,) = hops
        # Both qubits wait while the photons fly to the midpoint and the herald returns.
        decay = math.exp(-2 * hop.delay / depolarising_time(hardware))
        werner = physics.werner_parameter(hop.fidelity) * decay
        span = _Span(mean=1 / hop.rate, shape=1, werner=werner, delay=hop.delay)
        if cutoff is None:
            return span
        if cutoff <= hop.delay:  # The pair is lost before its herald.
            return span._replace(mean=span.mean / _TINY**2, life=Life(_TINY * cutoff))
        return span._replace(life=Life(cutoff - hop.delay))

    split = 2 ** ((len(hops) - 1).bit_length() - 1)  # The largest power of two below the count.
    left = _span(hops[:split], memories, hardware, cutoff)
    right = _span(hops[split:], memories, hardware, cutoff)
    return _swap(left, right, memories, hardware)


def _swap(left: _Span, right: _Span, memories: int, hardware: Hardware) -> _Span:
    """Join two adjacent spans, in rounds that each wait for both pairs and then try a swap."""
    success = hardware.swap_success

    # A swap takes `SWAP_MESSAGES` messages in turn: the repeater asks both ends, has their replies,
    # and sends them the outcome. It takes no less than the operation itself, `hardware.swap`.
    delay = max(left.delay, right.delay)
    swap_time = max(hardware.swap, SWAP_MESSAGES * delay)

    other_memories = _other_waiting_memories(left, right, memories, swap_time)
    pooling = 1 + POOLING * other_memories

    # The mean wait until both sides have a pair. The savings of working ahead depend on this wait,
    # so it is first computed without them, and then once more with them.
    both_ready, pooled_variance = _later_of(left, right, pooling)
    savings = [_expected_saving(side, both_ready, swap_time, success) for side in (left, right)]
    if any(savings):
        both_ready, pooled_variance = _later_of(left, right, pooling, savings)

    # A span stores the variance without pooling, because the next swap applies its own.
    unpooled_variance = pooling * pooled_variance

    # The pairs decay while they are idle. Then the repeater's two qubits wait 2 `delay` for the
    # ends' replies, and the two outer qubits wait `swap_time` for the outcome. Each qubit that
    # waits for a time t multiplies the Werner parameter by exp(-t / lifetime).
    idle_time = _idle_time(left, right, savings, both_ready, swap_time, success)
    lifetime = depolarising_time(hardware)
    decay = _idle_decay(idle_time, lifetime, other_memories)

    if left.life is None or right.life is None:
        life = None
        mean, shape = _time_until_success(both_ready + swap_time, unpooled_variance, success)
    else:
        means = left.mean, right.mean
        queue = Queue(means, (left.life, right.life), 1 + other_memories)
        unlimited = Queue(means, (UNLIMITED, UNLIMITED), 1 + other_memories)
        in_time, life = queue.after_swap(swap_time, without_cutoff=unlimited)

        # Discarded pairs lengthen a round, and make its time more nearly exponential.
        longer = both_ready + max(queue.time_per_swap - unlimited.time_per_swap, 0)
        variance = unpooled_variance + longer**2 - both_ready**2
        mean, shape = _time_until_success(longer + swap_time, variance, success * in_time)

        # The cutoff shortens the waits, also those of the pairs that inner links make ahead.
        ahead = [_pairs_made_ahead(side, success) for side in (left, right)]
        shortened = queue.decay([2 * (1 + pairs) / lifetime for pairs in ahead])
        decay = max(decay, shortened * math.exp(-2 * sum(ahead) * swap_time / lifetime))
    decay *= math.exp(-2 * (2 * delay + swap_time) / lifetime)

    left_saving, right_saving, inner_saving = _joined_savings(left, right, both_ready, pooling)
    return _Span(
        mean=mean,
        shape=shape,
        werner=left.werner * right.werner * decay * (1 - hardware.swap_error),
        delay=left.delay + right.delay,
        storage_time=left.storage_time + right.storage_time + idle_time + swap_time,
        hops=left.hops + right.hops,
        left_saving=left_saving,
        right_saving=right_saving,
        inner_saving=inner_saving,
        life=life,
    )


def _other_waiting_memories(left: _Span, right: _Span, memories: int, swap_time: float) -> float:
    """Return the mean number of other memories with whose pairs a pair could be swapped.

    Such pooling evens out the waits, which is modelled as a smaller variance. A memory alternates
    between waiting for its pairs and swapping them, and is available only while it waits.
    """
    waiting_time = max(left.mean, right.mean)
    return (memories - 1) * waiting_time / (waiting_time + swap_time)


def _expected_saving(side: _Span, both_ready: float, swap_time: float, success: float) -> float:
    """Return the mean time that one side of a swap saves because its inner links work ahead.

    1. The side's finished pair is held for `hold_time`, until the other side is ready and the swap
       has ended. It blocks only the side's first and last link.
    2. Meanwhile the inner links generate for the next pair. They are assumed to need `round_time`,
       the mean length of one of the side's own rounds.
    3. If they finish first, the side saves `inner_saving`. With exponential times, that happens
       with the probability hold_time / (hold_time + round_time).
    """
    hold_time = both_ready - side.mean + swap_time
    round_time = side.mean * success
    return side.inner_saving * hold_time / (hold_time + round_time)


def _time_until_success(
    round_mean: float, round_variance: float, success: float
) -> tuple[float, float]:
    """Return the mean and the gamma shape of the total time, if rounds repeat until one succeeds.

    The formulas are those for the sum of a geometric number of independent times.
    """
    mean = round_mean / success
    variance = round_variance / success + (1 - success) * mean**2
    return mean, 1 / max(variance / mean**2, _TINY)


def _idle_time(
    left: _Span,
    right: _Span,
    savings: Sequence[float],
    both_ready: float,
    swap_time: float,
    success: float,
) -> float:
    """Return the mean time that pairs are idle before a swap, added up over both sides."""
    total = 0.0
    for side, saving in zip((left, right), savings, strict=True):
        # The side's pair is ready after side.mean - saving, and is then idle until `both_ready`.
        idle = both_ready - side.mean + saving
        total += idle

        # The pairs that inner links make ahead are idle too, until this swap has ended.
        total += _pairs_made_ahead(side, success) * (idle + swap_time)
    return total


def _pairs_made_ahead(side: _Span, success: float) -> float:
    """Estimate the pairs of inner links: one per two hops, used only if two swaps succeed."""
    return (side.hops // 2) * success**2 if side.hops > 2 else 0


def _idle_decay(idle_time: float, lifetime: float, other_memories: float) -> float:
    """Return the mean factor on a Werner parameter after a random wait W of mean `idle_time`.

    1. Both qubits decay, so the factor is exp(-2 W / lifetime).
    2. W is taken as gamma distributed. Its shape k is 1 (exponential) for a single memory, and
       larger (more regular) with other memories.
    3. The mean of the factor is then (1 + 2 E[W] / (k lifetime))^-k.
    """
    shape = 1 + other_memories
    decay: float = (1 + 2 * idle_time / (shape * lifetime)) ** -shape
    return decay


def _joined_savings(
    left: _Span, right: _Span, both_ready: float, pooling: float
) -> tuple[float, float, float]:
    """Return `left_saving`, `right_saving` and `inner_saving` of the span that joins two sides.

    Each is the usual wait, `both_ready`, less the shorter wait that remains in its case.
    """
    # If only the leftmost link has to generate, the wait is that for the left side alone, which
    # takes `left.mean - left.left_saving`. Likewise on the right.
    left_saving = both_ready - left.mean + left.left_saving
    right_saving = both_ready - right.mean + right.right_saving

    # If both links have to generate, the wait is the later of these two times.
    ends_ready, _ = _later_of(left, right, pooling, (left.left_saving, right.right_saving))
    return left_saving, right_saving, both_ready - ends_ready


def _later_of(
    left: _Span, right: _Span, pooling: float, savings: Sequence[float] = (0, 0)
) -> tuple[float, float]:
    """Return the mean and variance of the time until both spans have a pair.

    Each span's mean is first reduced by its saving, and its variance is divided by `pooling`.

    Let X and Y be independent gamma times, with the shapes a and b. The k-th moment of their
    maximum has one term for each of them being the later:

        E[max(X, Y)^k] = E[X^k; X > Y] + E[Y^k; Y > X].

    Weighting the density of X by X^k gives a gamma density of shape a + k, so that

        E[X^k; X > Y] = E[X^k] I_x(b, a + k).

    Here I is the regularised incomplete beta function, and x is the scale of X over the sum of both
    scales.
    """
    from scipy.special import betainc

    gammas = []  # (mean, shape)
    for side, saving in zip((left, right), savings, strict=True):
        # The shape shrinks with the squared mean, so that a saving leaves the variance unchanged.
        remaining = max(1 - saving / side.mean, _TINY)
        gammas.append((side.mean * remaining, side.shape * pooling * remaining**2))

    first_moment = second_moment = 0.0
    # Each side takes the role of X once.
    for (mean, shape), (other_mean, other_shape) in (gammas, gammas[::-1]):
        # The scale is mean / shape, and E[X^2] = mean^2 (1 + 1 / shape).
        x = mean * other_shape / (mean * other_shape + other_mean * shape)
        first_moment += mean * float(betainc(other_shape, shape + 1, x))
        second_moment += mean**2 * (1 + 1 / shape) * float(betainc(other_shape, shape + 2, x))
    return first_moment, second_moment - first_moment**2
