"""Distilling protocols of several lengths: a Pareto search in coarse slots, stretched in time."""

import math
from dataclasses import replace
from functools import lru_cache

import numpy as np

from planner.models.entanglement_scheduling.fitting.swaps import Survey, Target, survey_swaps
from planner.models.entanglement_scheduling.plan import Protocol
from planner.models.entanglement_scheduling.protocols.candidates import (
    ChainCandidate,
    assessed,
    without_storage,
)
from planner.models.entanglement_scheduling.protocols.chain import Chain, network_of
from planner.models.entanglement_scheduling.protocols.pareto.search import pareto_protocols
from planner.models.entanglement_scheduling.protocols.time_limit import raise_if_stopped
from planner.models.entanglement_scheduling.protocols.tree import Scheme
from planner.models.entanglement_scheduling.shape import max_lanes

SEARCH_SLOTS, SURVEY_SLOTS = 6, 500
"""Slots in the slowest link's mean wait. The search takes time in proportion to them."""
MAX_SEARCH_SLOTS = 2_000
"""Slots that the search assumes for any slower setting."""
MEAN_WAITS = (0.35, 0.5, 0.7, 1.0, 1.3, 1.6, 1.9, 2.3, 2.7, 3.2, 3.8, 4.6)
"""Lengths of a generation that are tried, in mean waits for a pair."""
SCREENED_WAITS, TREES = (0.35, 1.3, 2.7), 4
"""Lengths at which all trees are compared, and the trees that are kept from each comparison."""
MIN_LOAD_FACTOR = 1.5
"""Factor by which the fidelity must raise the load of swaps before distillation is tried."""


def _longest_wait(chain: Chain) -> float:
    return max(min(1 / each.rate for each in own) for own in chain.settings)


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


@lru_cache(maxsize=1024)
def distilling_protocols(
    chain: Chain, target: Target, schemes: tuple[Scheme, ...]
) -> tuple[ChainCandidate, ...]:
    """Return protocols that distil and reach a target; none if swaps alone do so cheaply."""
    surveys = (survey_swaps(chain, each) for each in (target, Target(0.25, decoheres=False)))
    load, least_load = ((own.load / own.success).min(initial=np.inf) for own in surveys)
    if load <= MIN_LOAD_FACTOR * least_load:
        return ()
    slot, model = _longest_wait(chain) / SEARCH_SLOTS, "decohered" if target.decoheres else "ideal"
    settings = tuple(
        tuple(
            replace(
                each,
                slots=min(max(1, round(1 / (each.rate * slot))), MAX_SEARCH_SLOTS),
                success=1.0,
            )
            for each in own
        )
        for own in chain.settings
    )
    physics = replace(chain.physics, slot=slot, swap_slots=1, distil_slots=1)
    coarse = replace(chain, settings=settings, physics=physics)
    trees = pareto_protocols(coarse, target.fidelity, schemes, model)
    trees = [tree for tree in trees if any(each.kind == "distil" for each in tree.operations)]
    trees = list(dict.fromkeys(trees + [without_storage(chain, tree) for tree in trees]))

    def at_length(tree: Protocol, waits: float) -> tuple[ChainCandidate, ...]:
        raise_if_stopped()
        protocol = _stretched(tree, waits * slot / chain.physics.slot, chain)
        return assessed(chain, [("pareto", protocol)], target.fidelity, model)

    capacity, best = network_of(chain).capacity, []
    for waits in SCREENED_WAITS:  # A tree that misses the fidelity also does so when longer.
        pairs_per_slot = {
            tree: own.quality.success / own.shape.load(capacity)
            for tree in trees
            for own in at_length(tree, waits)
        }
        trees = sorted(pairs_per_slot, key=pairs_per_slot.__getitem__, reverse=True)
        best += trees[:TREES]
    return tuple(
        own
        for tree in dict.fromkeys(best)
        for waits in MEAN_WAITS
        for own in at_length(tree, waits)
    )


def survey_distillation(chain: Chain, target: Target, schemes: tuple[Scheme, ...]) -> Survey:
    """Sample the distilling protocols, in slots that are long enough for a valid protocol."""
    old = chain.physics
    step = math.ceil(max(_longest_wait(chain) / old.slot, old.swap_slots) / SURVEY_SLOTS)
    swap, distil = (math.ceil(slots / step) for slots in (old.swap_slots, old.distil_slots))
    physics = replace(old, slot=old.slot * step, swap_slots=swap, distil_slots=distil)
    settings = tuple(tuple(replace(each, slots=1) for each in own) for own in chain.settings)
    found = distilling_protocols(
        replace(chain, settings=settings, physics=physics), target, schemes
    )
    capacity = network_of(chain).capacity
    return Survey(
        success=np.array([each.quality.success for each in found]),
        length=np.array([each.shape.length * physics.slot for each in found]),
        load=np.array([each.shape.load(capacity) * physics.slot for each in found]),
        lanes=np.array([max_lanes(each.shape, capacity) for each in found]),
    )
