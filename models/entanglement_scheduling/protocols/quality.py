"""Fidelity and success probability of a protocol, by propagating Bell-diagonal states."""

import math
from dataclasses import dataclass, replace
from typing import assert_never

from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.plan import Distil, Link, Protocol, Swap
from planner.models.entanglement_scheduling.protocols import physics
from planner.models.entanglement_scheduling.protocols.physics import Bell
from planner.models.entanglement_scheduling.protocols.validity import (
    ProtocolDefect,
    ProtocolTrace,
    Step,
    Waits,
    trace_protocol,
)

NO_WAIT: Waits = (0.0, 0.0)


@dataclass(frozen=True, slots=True)
class Quality:
    """What a protocol delivers; fidelities and probabilities lie in [0, 1]."""

    fidelity: float
    """Without decoherence and gate noise."""
    decohered: float
    """With gate noise and the waiting times of the protocol; see `assess`."""
    success: float
    """Probability that every generation, swap and distillation of one repetition succeeds."""


def assess(
    network: Network, protocol: Protocol, source: int, target: int
) -> Quality | tuple[ProtocolDefect, ...]:
    """Validate a protocol between two nodes, and compute what it delivers.

    Every half depolarises from its herald (without `herald_wait`, from the end of its generation)
    to the start of the operation that consumes it (`storage_time` in a storage qubit,
    `communication_time` in a communication qubit); what survives an operation goes on waiting
    during it, and the end-to-end pair until the protocol ends. Heralds are independent, so mean
    states are exact. A link operation succeeds with probability 1 - exp(-rate * its own duration),
    a swap with `swap_success`, a distillation with that of its waited inputs.

    Returns
    -------
    Quality or tuple of ProtocolDefect
        Fidelities and success probability, or the defects of an invalid protocol.

    """
    trace = trace_protocol(network, protocol, source, target)
    if not isinstance(trace, ProtocolTrace):
        return trace
    noiseless = replace(network.physics, herald_wait=False, swap_noise=0.0, distil_noise=0.0)
    ideal, _ = _propagate(replace(network, physics=noiseless), trace, waiting=False)
    decohered, success = _propagate(network, trace, waiting=True)
    return Quality(fidelity=ideal, decohered=decohered, success=success)


def _propagate(network: Network, trace: ProtocolTrace, *, waiting: bool) -> tuple[float, float]:
    """Return fidelity at the end and success probability, with or without the waits."""
    states: list[Bell] = []
    success = 1.0
    for step in trace.steps:
        waits = step.waits if waiting else (NO_WAIT,) * len(step.waits)
        match step.operation:
            case Link() as link:
                state, probability = _generate(network, link)
            case Swap(inputs=(first, second)):
                waited = [
                    _wait(states[i], wait) for i, wait in zip((first, second), waits, strict=True)
                ]
                state, probability = physics.swap(*waited), network.physics.swap_success
                state = physics.depolarise(state, network.physics.swap_noise)
            case Distil() as distil:
                state, probability = _distil(network, trace.steps, states, distil, waits)
            case _:
                assert_never(step.operation)
        states.append(state)
        success *= probability
    final = _wait(states[-1], trace.last) if waiting else states[-1]
    return _clamp(final[0]), _clamp(success)


def _generate(network: Network, link: Link) -> tuple[Bell, float]:
    setting = network.settings[link.link][link.setting]
    duration, decay = link.duration * network.physics.slot, sum(_herald_decays(network, link))
    loss = physics.herald_loss(setting.rate, duration, decay)
    return physics.depolarise(physics.werner(setting.fidelity), loss), link_success(network, link)


def _herald_decays(network: Network, link: Link) -> tuple[float, float]:
    """Return the decay rate of each half between its herald and the end of the generation."""
    hardware = network.physics
    if not hardware.herald_wait:
        return NO_WAIT
    first, second = (
        1 / (hardware.storage_time if stored else hardware.communication_time)
        for stored in link.stored
    )
    return first, second


def link_success(network: Network, link: Link) -> float:
    """Return the probability that a generation yields a pair within its slots."""
    setting = network.settings[link.link][link.setting]
    return -math.expm1(-setting.rate * link.duration * network.physics.slot)


def _wait(state: Bell, waits: Waits) -> Bell:
    """Return a state after both halves waited; depolarising times of a pair add up."""
    return physics.depolarise(state, waits[0] + waits[1])


def _distil(
    network: Network,
    steps: list[Step],
    states: list[Bell],
    operation: Distil,
    waits: tuple[Waits, ...],
) -> tuple[Bell, float]:
    first, second = operation.inputs
    noise = network.physics.distil_noise / 2
    waits = tuple((one + noise, other + noise) for one, other in waits)
    if operation.scheme == "epl":
        kept, spent = (
            physics.wait_bright(_single_click_pair(network, steps[index]), *wait)
            for index, wait in zip((first, second), waits, strict=True)
        )
        return physics.epl(kept, spent)
    scheme = physics.bbpssw if operation.scheme == "bbpssw" else physics.dejmps
    return scheme(_wait(states[first], waits[0]), _wait(states[second], waits[1]))


def _single_click_pair(network: Network, step: Step) -> physics.BrightPair:
    """Return the fresh pair of a link operation whose setting has a bright-state population."""
    if not isinstance(step.operation, Link):
        raise TypeError("epl distils raw pairs only")
    setting = network.settings[step.operation.link][step.operation.setting]
    if setting.bright is None:
        raise TypeError("epl needs the bright-state population of a setting")
    pair = physics.bright_pair(setting.fidelity, setting.bright)
    duration = step.operation.duration * network.physics.slot
    decays = _herald_decays(network, step.operation)
    return physics.heralded_bright(pair, setting.rate, duration, decays)


def _clamp(value: float) -> float:
    """Clamp a probability to [0, 1] against rounding errors."""
    return min(1.0, max(0.0, value))
