"""Distilling protocols of several lengths: a Pareto search in coarse slots, stretched in time."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import lru_cache
from heapq import nlargest
from itertools import product

import numpy as np

from planner.models.entanglement_scheduling.compiled.shape import max_lanes
from planner.models.entanglement_scheduling.input.link_settings import LinkSetting
from planner.models.entanglement_scheduling.plan import Protocol
from planner.models.entanglement_scheduling.protocols.candidates import (
    ChainCandidate,
    assessed,
    without_storage,
)
from planner.models.entanglement_scheduling.protocols.chain import Chain, network_of
from planner.models.entanglement_scheduling.protocols.fitted.swaps import (
    Survey,
    Target,
    survey_swaps,
)
from planner.models.entanglement_scheduling.protocols.pareto.search import cheapest_protocols
from planner.models.entanglement_scheduling.protocols.physics import reaches
from planner.models.entanglement_scheduling.protocols.time_limit import raise_if_stopped
from planner.models.entanglement_scheduling.protocols.tree import Scheme

SEARCH_SLOTS, SCREENING_SLOTS, SURVEY_SLOTS = 6, 40, 500
"""Slots in the slowest link's mean wait. The search takes time in proportion to them."""
MAX_SEARCH_SLOTS = 2_000
"""Slots that the search assumes for any slower setting."""
MEAN_WAITS = (0.35, 0.5, 0.7, 1.0, 1.3, 1.6, 1.9, 2.3, 2.7, 3.2, 3.8, 4.6)
"""Lengths of a generation that are tried, in mean waits for a pair."""
SCREENED_WAITS, TREES = (0.35, 1.3, 2.7), 3
"""Lengths at which all trees are compared, and the trees that are kept from each comparison."""
MAX_SCREENED = 200
"""Operations of the trees that are compared, from the smallest on."""
MIN_LOAD_FACTOR = 1.5
"""Factor by which the fidelity must raise the load of swaps before distillation is tried."""


def _longest_wait(chain: Chain) -> float:
    return max(min(1 / each.rate for each in own) for own in chain.settings)


def _resampled(chain: Chain, slots_per_wait: int) -> Chain:
    """Return a chain in a slot that depends only on its links, so that results can be shared."""
    old, slot = chain.physics, _longest_wait(chain) / slots_per_wait
    swap, distil = (max(1, round(n * old.slot / slot)) for n in (old.swap_slots, old.distil_slots))
    physics = replace(old, slot=slot, swap_slots=swap, distil_slots=distil)
    settings = (
        tuple(replace(each, slots=1, success=1.0) for each in own) for own in chain.settings
    )
    return replace(chain, settings=tuple(settings), physics=physics)


def _stretched(protocol: Protocol, factor: float, chain: Chain) -> Protocol:
    """Scale the times between a protocol's events, and give its gates the chain's durations."""
    spans = [(each.start, each.start + each.duration) for each in protocol.operations]
    gate_slots = {"swap": chain.physics.swap_slots, "distil": chain.physics.distil_slots}
    moved = dict.fromkeys(sorted({time for span in spans for time in span}), 0)
    latest = 0
    for time in moved:  # A longest-path pass, which keeps the order of events.
        for each, (begin, end) in zip(protocol.operations, spans, strict=True):
            if end == time:
                slots = gate_slots.get(each.kind) or math.ceil(each.duration * factor)
                latest = max(latest, moved[begin] + slots)
        moved[time] = latest
    operations = (
        each.model_copy(update={"start": moved[begin], "duration": moved[end] - moved[begin]})
        for each, (begin, end) in zip(protocol.operations, spans, strict=True)
    )
    return Protocol.model_construct(operations=tuple(operations))


@lru_cache(maxsize=8192)
def _at_length(chain: Chain, tree: Protocol, waits: float) -> tuple[ChainCandidate, ...]:
    factor = waits * _longest_wait(chain) / chain.physics.slot / SEARCH_SLOTS
    return assessed(chain, [("pareto", _stretched(tree, factor, chain))], 0.25, "ideal")


def _reaching(
    chain: Chain, tree: Protocol, lengths: Sequence[float], target: Target
) -> Iterator[ChainCandidate]:
    """Yield a tree at increasing lengths, until it misses the target."""
    raise_if_stopped()
    for own in (own for waits in lengths for own in _at_length(chain, tree, waits)):
        if not reaches(
            own.quality.decohered if target.decoheres else own.quality.fidelity, target.fidelity
        ):
            return
        yield own


@lru_cache(maxsize=1024)
def _best_trees(chain: Chain, target: Target, schemes: tuple[Scheme, ...]) -> list[Protocol]:
    """Return the lightest protocols that distil; none if swaps alone reach the target cheaply."""
    surveys = (survey_swaps(chain, each) for each in (target, Target(0.25, decoheres=False)))
    load, least_load = ((own.load / own.success).min(initial=np.inf) for own in surveys)
    if load <= MIN_LOAD_FACTOR * least_load:
        return []
    slot = _longest_wait(chain) / SEARCH_SLOTS

    def with_mean_wait(setting: LinkSetting) -> LinkSetting:
        slots = round(1 / (setting.rate * slot))
        return replace(setting, slots=min(max(1, slots), MAX_SEARCH_SLOTS))

    settings = tuple(tuple(map(with_mean_wait, own)) for own in chain.settings)
    physics = replace(chain.physics, slot=slot, swap_slots=1, distil_slots=1)
    coarse = replace(chain, settings=settings, physics=physics)
    found = cheapest_protocols(coarse, target.fidelity, schemes)
    found = (tree for tree in found if any(each.kind == "distil" for each in tree.operations))
    trees = (own for tree in found for own in dict.fromkeys((tree, without_storage(chain, tree))))
    capacity, work = network_of(chain).capacity, 0
    pairs_per_slot: list[dict[Protocol, float]] = [{} for _ in SCREENED_WAITS]
    for tree in trees:
        for known, own in zip(
            pairs_per_slot, _reaching(chain, tree, SCREENED_WAITS, target), strict=False
        ):
            known[tree] = own.quality.success / own.shape.load(capacity)
        if (work := work + len(tree.operations)) > MAX_SCREENED:
            break
    best = (
        tree for known in pairs_per_slot for tree in nlargest(TREES, known, key=known.__getitem__)
    )
    return list(dict.fromkeys(best))


@lru_cache(maxsize=1024)
def distilling_protocols(
    chain: Chain, target: Target, schemes: tuple[Scheme, ...], serial: bool
) -> tuple[ChainCandidate, ...]:
    """Return the best protocols that distil, in all lengths at which they reach a target.

    With `serial`, they include the best ones for a single communication qubit per node.
    """
    searched = [_resampled(chain, SCREENING_SLOTS)]
    if serial:
        # More qubits give more small trees, which can use up `MAX_SCREENED` before a good one.
        searched.append(replace(searched[0], communication=(1,) * (chain.hops + 1)))

    # Each scheme is also screened alone, so that the trees of another cannot crowd out its own.
    choices = [schemes, *((own,) for own in schemes)]
    trees = dict.fromkeys(
        tree
        for coarse, own in product(searched, choices)
        for tree in _best_trees(coarse, target, own)
    )
    return tuple(own for tree in trees for own in _reaching(chain, tree, MEAN_WAITS, target))


@lru_cache(maxsize=1024)
def survey_distillation(
    chain: Chain, target: Target, schemes: tuple[Scheme, ...], serial: bool
) -> Survey:
    """Sample the distilling protocols, in slots that are long enough for a valid protocol."""
    chain = max(chain, _resampled(chain, SURVEY_SLOTS), key=lambda own: own.physics.slot)
    found = distilling_protocols(chain, target, schemes, serial)
    capacity, physics = network_of(chain).capacity, chain.physics
    return Survey(
        success=np.array([each.quality.success for each in found]),
        length=np.array([each.shape.length * physics.slot for each in found]),
        load=np.array([each.shape.load(capacity) * physics.slot for each in found]),
        lanes=np.array([max_lanes(each.shape, capacity) for each in found]),
    )
