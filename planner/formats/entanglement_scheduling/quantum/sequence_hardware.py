"""The slot length, coherence time and swap noise of an instance imported from SeQUeNCe.

SeQUeNCe has no slots, and each of its routers may swap differently. An instance has one slot length
and one kind of swap, so the former is chosen for a typical link, and the latter is the worst.
"""

from collections.abc import Sequence
from statistics import median_low
from typing import Any

from planner.formats.entanglement_scheduling.quantum.sequence_file import Node, TopologyFile
from planner.formats.entanglement_scheduling.quantum.sequence_generation import RouterLink
from planner.models.entanglement_scheduling.input.hardware import NO_DECOHERENCE
from planner.models.entanglement_scheduling.input.link_settings import FIBRE_SPEED
from planner.models.entanglement_scheduling.input.slot import RESOLUTION, ROUND_SLOTS

SHORT_GENERATION = 0.05
"""Share of the coherence time that a generation may last, and still be resolved by the slot."""
SHORTEST_SLOT = 1e-6
"""Seconds."""


def slot_seconds(links: Sequence[RouterLink], pair_time: float, coherence: float) -> float:
    """Return a slot that is short beside a generation, yet lets a signal cross a typical link.

    `pair_time` is a typical link's mean seconds per pair, and `coherence` a memory's lifetime.
    """
    short_generation = SHORT_GENERATION * coherence
    signal_time = median_low(link.length for link in links) / FIBRE_SPEED

    # A generation lasts about `pair_time`, and should span about `RESOLUTION` slots. Aim at half of
    # that slot length, since it is then rounded up to 1, 2 or 5 times a power of ten. On slow
    # links, it may last only `short_generation`, and its slot length is not halved.
    fine_slot = min(pair_time, 2 * short_generation) / (2 * RESOLUTION)
    shortest = max(fine_slot, signal_time, SHORTEST_SLOT)
    return next((slot for slot in ROUND_SLOTS if slot >= shortest), shortest)


def hardware_fields(
    topology: TopologyFile,
    routers: Sequence[Node],
    links: Sequence[RouterLink],
    *,
    slot: float,
    coherence: float,
) -> dict[str, Any]:
    """Return the section `hardware` of the instance; both times are in seconds."""
    # SeQUeNCe's gates take no time, so operations get the shortest.
    gate_time = f"{SHORTEST_SLOT * 1e3:g} ms"
    fields: dict[str, Any] = {
        "slot": f"{slot * 1e3:g} ms",
        "swap": gate_time,
        "distillation": gate_time,
        **_worst_swap(topology, routers, links),
        "communication_time": f"{coherence:.12g} s",  # Coherence time of communication qubits.
    }

    # SeQUeNCe lets only Bell-diagonal states decay. Others keep their fidelity until they are lost
    # at the end of the coherence time, which the instance calls `expiry`.
    if not topology.is_bell_diagonal:
        fields["expiry"] = True
    else:
        memories = (topology.template(router.template).memory for router in routers)
        depolarising = min(NO_DECOHERENCE, *(memory.depolarising_time for memory in memories))
        fields["communication_time"] = f"{depolarising:.12g} s"
        # A later cutoff discards only pairs that are no longer entangled.
        if coherence < depolarising:
            fields["cutoff"] = f"{coherence:.12g} s"
    return fields


def _worst_swap(
    topology: TopologyFile, routers: Sequence[Node], links: Sequence[RouterLink]
) -> dict[str, float]:
    """Return the success probability and the error of the worst swap of any repeater.

    A swap with the error e turns pairs with the Werner parameters w1 and w2 into one with
    (1 - e) w1 w2. Below, `werner_factor` is 1 - e.
    """
    # Only a router with several links can swap. If there is none, all routers count.
    repeaters = [router for router in routers if _degree(router, links) > 1] or routers
    swaps = [topology.template(router.template).swapping for router in repeaters]

    if topology.is_bell_diagonal:
        # One gate of fidelity g and two measurements of fidelity m give g (4 m^2 - 1) / 3.
        werner_factor = min(
            router.gate_fidelity * (4 * router.measurement_fidelity**2 - 1) / 3
            for router in repeaters
        )
    else:
        # SeQUeNCe swaps two pairs of fidelity F into one of fidelity F^2 * degradation. Choose the
        # factor that gives the same for the worst link.
        fidelity = min(link.fidelity for link in links)
        swapped = fidelity**2 * min(swap.swapping_degradation for swap in swaps)
        werner_before, werner_after = _werner(fidelity), _werner(swapped)
        werner_factor = werner_after / werner_before**2 if werner_after > 0 else 0.0

    error = round(1 - min(max(werner_factor, 1e-6), 1.0), 6)
    fields = {
        "swap_success": min(swap.swapping_success_prob for swap in swaps),
        "swap_error": error,
    }
    if topology.is_bell_diagonal:
        fields["distillation_error"] = error
    return fields


def _degree(router: Node, links: Sequence[RouterLink]) -> int:
    return sum(router.name in (link.a, link.b) for link in links)


def _werner(fidelity: float) -> float:
    """Return the Werner parameter of a pair: 1 if it is perfect, and 0 if it is fully mixed."""
    return (4 * fidelity - 1) / 3
