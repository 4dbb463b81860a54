"""Tries every number of copies and every packing of one small layer."""

import functools
import itertools
import math
from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.proofs.peaks import experts_of, group_deals, slot_weights
from planner.models.expert_placement.proofs.replica_sets import GaveUpError, RuleSearch, are_few
from planner.models.expert_placement.view import View

SLOTS = 32
"""Of a layer, or of a node where groups stay on nodes; larger ones are not tried."""
STEPS = 150_000
"""Partial packings of a layer after which the search gives up: about half a second."""


class _Search:
    """Depth-first search, heaviest expert first, for even shares with no load above `most`."""

    def __init__(self, view: View, weights: FloatArray, most: float) -> None:
        self.weights = weights
        self.slots, self.most, self.steps = view.slots, most, 0
        self.distinct = view.fields.limits.distinct_gpus

    def fits(self, experts: tuple[int, ...], speeds: tuple[float, ...]) -> bool:
        weights = sorted(self.weights[list(experts)].tolist(), reverse=True)
        choose = (
            itertools.combinations if self.distinct else itertools.combinations_with_replacement
        )

        @functools.cache
        def place(expert: int, gpus: tuple[tuple[float, int], ...]) -> bool:
            """`gpus` are the room for load and the free slots of those that have any, sorted."""
            left = weights[expert:]
            if not left:
                return not gpus
            spare = sum(free for _, free in gpus) - len(left)
            if math.fsum(min(room, free * left[0]) for room, free in gpus) < sum(left) * (
                1 - 1e-14
            ):
                return False
            lightest = left[-1] / (spare + 1) * (1 - 1e-14)
            for copies in range(1, spare + 2):
                load = left[0] / copies
                able = [
                    at
                    for at, (room, free) in enumerate(gpus)
                    if room >= load + (free - 1) * lightest
                ]
                for chosen in choose(able, copies):
                    self.steps += 1
                    if self.steps > STEPS:
                        raise GaveUpError
                    after = list(gpus)
                    for at in chosen:
                        after[at] = (after[at][0] - load, after[at][1] - 1)
                    if all(min(after[at]) >= 0 for at in chosen) and place(
                        expert + 1, tuple(sorted(gpu for gpu in after if gpu[1]))
                    ):
                        return True
            return False

        return place(0, tuple(sorted((self.most * speed, self.slots) for speed in speeds)))


def can_pack(view: View, layer: int, most: float) -> bool | None:
    """Return whether a layer has a packing with a peak up to `most`; `None` if it is not known."""
    nodes = view.nodes if view.groups else 1
    is_uneven = view.fields.split == "uneven" and view.width > view.experts
    if is_uneven or view.width > SLOTS * nodes:
        return None
    if view.planning_rule and not are_few(view):
        return None
    weights = slot_weights(view)[layer]
    deals = np.arange(len(weights)).reshape(1, 1, -1)
    if view.groups:
        if (groups := group_deals(view)) is None:
            return None
        deals = experts_of(view, groups)
    speeds = [tuple(row) for row in view.speed.reshape(nodes, -1).tolist()]

    def ask(search: Callable[[View, FloatArray, float], _Search | RuleSearch]) -> bool | None:
        try:
            fits = functools.cache(search(view, weights, most).fits)
            return any(all(map(fits, map(tuple, deal), speeds)) for deal in deals.tolist())
        except GaveUpError:
            return None

    if view.planning_rule is None:
        return ask(_Search)
    if ask(functools.partial(RuleSearch, relaxed=True)) is False:
        return False
    return ask(RuleSearch)


def is_least(view: View, layer: int, peak: float) -> bool:
    """Return whether it is shown that no packing is below `peak` by more than rounding."""
    return can_pack(view, layer, peak * (1 - 1e-13)) is False
