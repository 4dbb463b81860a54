"""The rate at which the simulator SeQUeNCe generates entangled pairs on a link.

Two routers each send a photon over a fibre (an *arm*) to a station between them. The station
measures both photons, and reports the outcome (the *herald*) in a classical message. An attempt
has one such round in the single-heralded protocol, and up to two in the Barrett-Kok protocol.

    rate = P(an attempt succeeds) / mean duration of an attempt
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
from planner.formats.source import Source

LIGHT_SPEED = 2e8
"""Metres per second in fibre, as SeQUeNCe has it."""
SHORTEST_ROUND = 1 / 80e6
"""Seconds between two photons on a quantum channel of SeQUeNCe."""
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
    speedup: float
    """Factor on the rate if the request comes from the router whose name sorts first."""
    click_probability: float
    """How likely an attempt is to make a given detector click."""
    blinded_emissions: int
    """Emissions of other memories that can arrive during the dead time after a click."""


def estimate_link(
    file: Source,
    arms: Sequence[QuantumChannel],
    station: Template,
    memories: Mapping[str, Memory],
    delays: Delays,
) -> RouterLink:
    """Return the link that two arms form, each from a router (its `source`) to the station.

    `station` has the parameters of the measurement, and `memories` those of each router by name.

    Raises `InputError` for `file` if dark counts or slow detectors invalidate the estimate.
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
    second_rounds = 0 if is_one_round else one_click

    # One handshake pairs the memories, and one in every round agrees on the emission time.
    one_way = delays.get(frozenset((a, b)), length / LIGHT_SPEED)
    handshake = 2 * one_way
    flight = max(arm.distance for arm in arms) / LIGHT_SPEED
    # Unless its delay is given, a message from the station takes half as long as one from a router.
    herald = max(delays.get(frozenset((arm.source, arm.destination)), one_way / 2) for arm in arms)
    signalling_time = handshake + flight + herald

    # Between two emissions, a memory recovers and then one message confirms the emission time. A
    # frequency of 0 means no limit.
    recovery = max(1 / (memories[end].frequency or math.inf) for end in (a, b))
    round_time = max(signalling_time, recovery + one_way, SHORTEST_ROUND)
    # The memories recover while they are paired, so only the first round can hide that time.
    first_round = max(handshake + signalling_time, round_time)
    attempt_time = first_round + second_rounds * round_time

    # The router whose name sorts last opens the handshake on the emission time. If the other router
    # began the pairing, it does so along with its reply, which saves one message per attempt.
    saved_time = min(one_way, first_round - round_time)
    speedup = attempt_time / (attempt_time - saved_time)

    if _dark_click_probability(detectors) > MAX_DARK_SHARE * min(detected):
        message = f"dark counts cause over {MAX_DARK_SHARE:.0%} of the clicks of `{a}`-`{b}`"
        fix = "Remove `dark_count`, and give its effect with the option `link_fidelity`."
        file.stop("import-unsupported", message, fix, path="templates")
    dead_time = max(1 / detector.count_rate for detector in detectors)
    if _recover_too_slowly(dead_time, attempt_time):
        message = f"the detectors of `{a}`-`{b}` do not recover between attempts"
        fix = "Remove `count_rate`, and give its effect with the option `link_rate`."
        file.stop("import-unsupported", message, fix, path="templates")

    return RouterLink(
        a,
        b,
        length=length,
        fidelity=min(memories[a].fidelity, memories[b].fidelity),
        rate=success / attempt_time,
        delay=one_way,
        speedup=speedup,
        # A single-heralded station passes photons to its detectors only if both have arrived.
        click_probability=success if is_one_round else fmean(detected),
        blinded_emissions=math.floor(dead_time / SHORTEST_ROUND),
    )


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
