"""Greedy shortening of generations, route by route, so that swap-only protocols fit the cutoff.

Without `hardware.link_success`, a generation lasts the mean time between two pairs, which may be
more than the cutoff allows. The result depends only on the input, so a result need not store it.

No deadline may change that result, so it must be cheap. Each demand is therefore judged by one
swap-only protocol on its shortest route, and no protocol search runs.
"""

import bisect
import math
from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple

from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.link_settings import LinkSetting, whole_slots
from planner.models.entanglement_scheduling.protocols.chain import Chain, chain_of, network_of
from planner.models.entanglement_scheduling.protocols.pareto.search import fidelity_targets
from planner.models.entanglement_scheduling.protocols.pareto.swap_chain import (
    SwapChain,
    place_swap_chain,
    protocol_slots,
    swap_chain,
)
from planner.models.entanglement_scheduling.protocols.paths import Path, shortest_paths
from planner.models.entanglement_scheduling.protocols.physics import reaches
from planner.models.entanglement_scheduling.protocols.quality import Quality, assess


class _Swaps(NamedTuple):
    """A swap-only protocol of a chain, which fits the cutoff if its generations are capped."""

    settings: tuple[int, ...]
    """The index of each link's setting."""
    cap: int
    """Most slots of a generation."""


class _Route(NamedTuple):
    """A demand's shortest route, with the protocol by which the demand is judged."""

    demand: DemandSpec
    links: Path
    chain: Chain
    swaps: _Swaps

    def generations(self, network: Network) -> list[LinkSetting]:
        """Return the protocol's setting of each link, with its length in a network."""
        chosen = zip(self.links, self.swaps.settings, strict=True)
        return [network.settings[link][index] for link, index in chosen]

    def fits_cutoff(self, network: Network) -> bool:
        return protocol_slots(self.chain, self.generations(network)) <= network.physics.max_length

    def is_servable(self, network: Network, *, counts_pairs: bool) -> bool:
        """Return whether the protocol reaches the demand's rate if it runs back to back."""
        if not self.fits_cutoff(network):
            return False

        generations = self.generations(network)
        length = protocol_slots(self.chain, generations)
        if not counts_pairs:
            return length <= self.demand.period

        # A lane takes two communication qubits of each repeater that has several.
        first, *repeaters, last = self.chain.communication_qubits
        lanes = min(first, last, *(max(1, qubits // 2) for qubits in repeaters))
        success = math.prod(generation.success for generation in generations)
        success *= network.physics.swap_success ** len(repeaters)
        return self.demand.request.lanes(success, length, lanes) is not None


def shortened_for_cutoff(
    instance: Fields, network: Network, demands: Sequence[DemandSpec]
) -> Network:
    """Return the network with shorter generations on the routes of demands that need them.

    A route is shortened only if its demand can then be served alone, and all others still can.
    """
    has_timetable = instance._has_protocols and instance.mode != "reservations"
    is_open = instance.hardware.link_success is None
    if not has_timetable or not is_open or network.physics.cutoff is None:
        return network

    # The input's order must not matter.
    ordered = sorted(demands, key=lambda each: (-each.requested_rate, each.ends_and_fidelity))
    routes = [route for each in ordered if (route := _route_of(instance, network, each))]
    counts_pairs = instance.limits.rates == "delivered"

    for route in routes:
        if route.fits_cutoff(network):
            continue
        trial = _capped(network, route.links, route.swaps.cap)
        if not route.is_servable(trial, counts_pairs=counts_pairs):
            continue

        links = set(route.links)
        crossing = (other for other in routes if not links.isdisjoint(other.links))
        served = (each for each in crossing if each.is_servable(network, counts_pairs=counts_pairs))
        if all(each.is_servable(trial, counts_pairs=counts_pairs) for each in served):
            network = trial
    return network


def _route_of(instance: Fields, network: Network, demand: DemandSpec) -> _Route | None:
    """Return a demand's shortest route, if swaps on it can reach the fidelity within the cutoff."""
    source, target, min_fidelity = demand.ends_and_fidelity
    paths = shortest_paths(network, source, target, 1)
    if not paths:
        return None

    links = paths[0]
    chain = chain_of(network, list(links), source)
    delays = tuple(map(network.delay, links))
    swaps = _swaps_within_cutoff(chain, delays, min_fidelity, instance.protocols.fidelity)
    return None if swaps is None else _Route(demand, links, chain, swaps)


@lru_cache(maxsize=4096)
def _swaps_within_cutoff(
    chain: Chain, delays: tuple[float, ...], min_fidelity: float, fidelity_model: str
) -> _Swaps | None:
    """Return the fastest swap-only protocol that reaches a fidelity once it fits the cutoff."""
    for target in fidelity_targets(min_fidelity, fidelity_model):
        fastest = swap_chain(chain, target)
        if fastest is None:
            return None

        chosen = [chain.settings[link][index] for link, index in enumerate(fastest.settings)]
        cap = _longest_cap(chain, chosen, delays)
        if not cap:
            return None

        generations = _all_shortened(chosen, cap, delays, chain.physics.slot)
        if fidelity_model == "ideal" or reaches(_decohered(chain, generations), min_fidelity):
            return _Swaps(fastest.settings, cap)
    return None


def _longest_cap(chain: Chain, generations: list[LinkSetting], delays: Sequence[float]) -> int:
    """Bisect for the most slots per generation at which they fit the cutoff; 0 if none do."""

    def length(cap: int) -> int:
        return protocol_slots(chain, _all_shortened(generations, cap, delays, chain.physics.slot))

    caps = range(1, max(generation.slots for generation in generations) + 1)
    return bisect.bisect_right(caps, chain.physics.max_length, key=length)


def _decohered(chain: Chain, generations: list[LinkSetting]) -> float:
    """Return the fidelity after noise and waits of a swap-only protocol with these generations."""
    chain = replace(chain, settings=tuple((generation,) for generation in generations))
    swaps = SwapChain(settings=(0,) * chain.hops, slots=protocol_slots(chain, generations))
    quality = assess(network_of(chain), place_swap_chain(chain, swaps).protocol, 0, chain.hops)
    assert isinstance(quality, Quality)
    return quality.decohered


def _shortened(setting: LinkSetting, cap: int, delay: float, slot: float) -> LinkSetting:
    """Return a setting of at most `cap` slots, or of those for one attempt and its herald."""
    if setting.slots <= cap:
        return setting
    least = whole_slots(max(setting.attempt, delay), slot)
    slots = min(setting.slots, max(cap, least))
    return replace(setting, slots=slots, success=setting.success_in(slots, slot))


def _all_shortened(
    generations: list[LinkSetting], cap: int, delays: Sequence[float], slot: float
) -> list[LinkSetting]:
    links = zip(generations, delays, strict=True)
    return [_shortened(setting, cap, delay, slot) for setting, delay in links]


def _capped(network: Network, links: Path, cap: int) -> Network:
    """Return the network in which generations on some links last at most `cap` slots."""
    slot = network.physics.slot
    settings = list(network.settings)
    for link in links:
        delay = network.delay(link)
        settings[link] = tuple(_shortened(each, cap, delay, slot) for each in settings[link])

    even = network.evenly_allocated
    if even is not None:
        even = replace(even, settings=tuple(settings))
    return replace(network, settings=tuple(settings), evenly_allocated=even)
