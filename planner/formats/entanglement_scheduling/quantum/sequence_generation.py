"""The rate at which the simulator SeQUeNCe generates entangled pairs on a link.

Two routers each send a photon over a fibre (an *arm*) to a station between them. The station
measures both photons, and reports the outcome (the *herald*) in a classical message. An attempt
has one such round in the single-heralded protocol, and up to two in the Barrett-Kok protocol.

    rate = P(an attempt succeeds) / mean duration of an attempt

The *first* router is that whose name sorts first, and the *last* is the other one. Rates depend on
which of them makes the request.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import fmean

from planner.formats.entanglement_scheduling.quantum.sequence_file import (
    PICOSECONDS,
    Detector,
    Memory,
    QuantumChannel,
    Template,
)
from planner.formats.entanglement_scheduling.quantum.sequence_rounds import (
    Rounds,
    burst_of,
    rounds_of,
)
from planner.formats.source import Source
from planner.models.entanglement_scheduling.input.topology import Attempt, Burst

LIGHT_SPEED = 2e8
"""Metres per second in fibre, as SeQUeNCe has it."""
MAX_DARK_SHARE = 0.01
"""The estimate ignores dark counts, so they may cause at most this share of the clicks."""
Delays = Mapping[frozenset[str], float]
"""One-way classical delay between two nodes, in seconds."""


@dataclass(frozen=True, slots=True)
class RouterLink:
    """Two routers that share a midpoint station."""

    a: str
    b: str
    length: float
    """Metres of both arms together."""
    fidelity: float
    rate: float
    """Mean pairs per second with one memory at each end, in the slower direction."""
    delay: float
    """Seconds that a message takes."""
    speedup: tuple[float, ...] = (1, 1)
    """Factors on the rate if the request comes from `a`, and if from `b`."""
    attempt: Attempt | None = None
    burst: Burst | None = None


def estimate_link(
    file: Source,
    arms: Sequence[QuantumChannel],
    station: Template,
    memories: Mapping[str, Memory],
    delays: Delays,
    given_rate: float | None,
) -> RouterLink:
    """Return the link that two arms form, each from a router (its `source`) to the station.

    `station` has the parameters of the measurement, and `memories` those of each router by name.
    A `given_rate` replaces the estimate, and holds for both directions and any number of memories.

    Raises `InputError` for `file` if dark counts or slow detectors invalidate the estimate, or if
    the link can deliver nothing.
    """
    a, b = (arm.source for arm in arms)
    length = sum(arm.distance for arm in arms)
    is_one_round = station.encoding_type == "single_heralded"
    measurement = station.single_heralded if is_one_round else station.single_atom
    # A detector that the file does not describe has SeQUeNCe's default parameters.
    detectors = [detector or Detector() for detector in measurement.detectors] or [Detector()]

    # For each arm, the probability that its photon is emitted, arrives and is detected.
    efficiency = fmean(detector.efficiency for detector in detectors)
    detected = [memories[arm.source].efficiency * _transmission(arm) * efficiency for arm in arms]
    success = measurement.success_rate * math.prod(detected)

    # Barrett-Kok has a second round only after exactly one click in the first. Each memory emits
    # with probability 1/2, and two photons give one click if they reach the same detector. With
    # (p, q) = `detected`, one click therefore has probability (p + q) / 2 - 3 p q / 8.
    one_click = fmean(detected) - 3 * math.prod(detected) / 8
    second_rounds = None if is_one_round else one_click

    one_way = delays.get(frozenset((a, b)), length / LIGHT_SPEED)
    flight = max(arm.distance for arm in arms) / LIGHT_SPEED
    # Unless its delay is given, a message from the station takes half as long as one from a router.
    herald = max(delays.get(frozenset((arm.source, arm.destination)), one_way / 2) for arm in arms)

    # A frequency of 0 means no limit.
    first, last = sorted((a, b))
    recovery = {end: 1 / (memories[end].frequency or math.inf) for end in (a, b)}
    rounds = rounds_of(one_way, flight + herald, recovery[first], recovery[last], second_rounds)

    if _dark_click_probability(detectors) > MAX_DARK_SHARE * min(detected):
        message = f"dark counts cause over {MAX_DARK_SHARE:.0%} of the clicks of `{a}`-`{b}`"
        fix = "Remove `dark_count`, and give its effect with the option `link_fidelity`."
        file.stop("import-unsupported", message, fix, path="templates")
    dead_time = max(1 / detector.count_rate for detector in detectors)
    if _recover_too_slowly(dead_time, rounds.attempt(rounds.from_last)):
        message = f"the detectors of `{a}`-`{b}` do not recover between attempts"
        fix = "Remove `count_rate`, and give its effect with the option `link_rate`."
        file.stop("import-unsupported", message, fix, path="templates")

    fidelity = min(memories[a].fidelity, memories[b].fidelity)
    if given_rate is not None:
        return RouterLink(a, b, length, fidelity, rate=given_rate, delay=one_way)

    if rounds.misses_second_round:
        message = (
            f"`{a}`-`{b}` delivers no pairs: SeQUeNCe times both rounds of Barrett-Kok by the "
            f"memory of `{first}`, and that of `{last}` does not recover between them"
        )
        fix = (
            f"Give `{last}` a `frequency` at least as high as that of `{first}`, "
            "or state the rate in the option `link_rate`."
        )
        file.stop("import-unsupported", message, fix, path="templates")

    if is_one_round:
        # Photons reach the detectors only if both arrive. A click matters if it blinds either one.
        click = success * (2 - efficiency) / efficiency if success else 0
    else:
        click = 1 - math.prod(1 - chance / 4 for chance in detected)

    # The instance takes the values for requests from `a`, and then those for `b`.
    order = 1 if a == first else -1
    attempt_time, speedups = _attempt_and_speedups(rounds, success)
    return RouterLink(
        a,
        b,
        length,
        fidelity,
        rate=success / attempt_time,
        delay=one_way,
        speedup=speedups[::order],
        attempt=Attempt.model_construct(
            mean=attempt_time, successful=rounds.successful_attempt, recovery=rounds.recovery
        ),
        burst=burst_of(rounds, click, dead_time, order),
    )


def _attempt_and_speedups(rounds: Rounds, success: float) -> tuple[float, tuple[float, ...]]:
    """Return the slower direction's mean attempt, and the first and the last router's speedup."""
    from_first = rounds.attempt(rounds.from_first)
    from_last = rounds.attempt(rounds.from_last)
    slower = max(from_first, from_last)
    if rounds.loses_round_after_success:
        from_last += success * rounds.later
    return slower, (slower / from_first, slower / from_last)


def _recover_too_slowly(dead_time: float, attempt_time: float) -> bool:
    """Return whether a detector misses the next attempt, and is slower than SeQUeNCe's default."""
    return dead_time > max(attempt_time, 1 / Detector().count_rate)


def fit_detectors(length: float, delay: float, rate: float) -> tuple[float, float]:
    """Return the detector efficiency that gives a Barrett-Kok link a rate, and the rate reached.

    This inverts `estimate_link` for two lossless arms of `length` metres in total, and a one-way
    `delay` in seconds. With the efficiency x, an attempt succeeds with probability x^2 / 2 and has
    1 + x - 3 x^2 / 8 rounds on average, so that

        rate * (handshake + (1 + x - 3 x^2 / 8) * one_round) = x^2 / 2.
    """
    handshake = 2 * delay
    flight = length / 2 / LIGHT_SPEED
    herald = delay / 2
    one_round = handshake + flight + herald
    rate_at_full_efficiency = 0.5 / (handshake + 13 / 8 * one_round)
    reached = min(rate, rate_at_full_efficiency)

    # The equation is a x^2 - b x - c = 0; take its positive root.
    a = 1 / 2 + 3 / 8 * reached * one_round
    b = reached * one_round
    c = reached * (handshake + one_round)
    efficiency = (b + math.sqrt(b**2 + 4 * a * c)) / (2 * a)
    return min(1.0, efficiency), reached


def _transmission(arm: QuantumChannel) -> float:
    """Return the share of photons that pass a fibre; its attenuation is in dB per metre."""
    share: float = 10 ** (-arm.attenuation * arm.distance / 10)
    return share


def _dark_click_probability(detectors: Sequence[Detector]) -> float:
    """Return how likely the worst detector is to click without a photon, within its resolution."""
    # `dark_count` is per second, and `time_resolution` is in picoseconds.
    worst = max(detector.dark_count * detector.time_resolution for detector in detectors)
    return worst / PICOSECONDS
