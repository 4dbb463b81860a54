"""Tries every number of copies and every packing of one small layer."""

import functools
import itertools
import math
from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import SpentError
from planner.models.expert_placement.proofs.peaks import experts_of, group_deals, slot_weights
from planner.models.expert_placement.proofs.pinned import distinct_rows
from planner.models.expert_placement.proofs.replica_sets import RuleSearch, are_few
from planner.models.expert_placement.view import BoolArray, View

SLOTS = 32
"""Of a layer, or of a node where groups stay on nodes; larger ones are not tried."""
STEPS = 150_000
"""Partial packings of a layer after which the search gives up: about half a second."""


class _Search:
    """Depth-first search, heaviest expert first, for even shares with no load above `most`."""

    def __init__(
        self, view: View, weights: FloatArray, most: float, *, pins: BoolArray | None = None
    ) -> None:
        """`pins` [kinds, E] says which experts each kind of GPU may hold."""
        self.weights = weights
        self.pins = np.ones((1, len(weights)), dtype=bool) if pins is None else pins
        self.slots, self.most, self.steps = view.slots, most, 0
        self.distinct = view.fields.limits.distinct_gpus

    def fits(self, experts: tuple[int, ...], gpus: tuple[tuple[float, int], ...]) -> bool:
        """Return whether the experts can fill GPUs, each given by its speed and kind."""
        order = sorted(experts, key=lambda expert: -self.weights[expert])
        weights = self.weights[order].tolist()
        may_hold = self.pins[:, order].tolist()
        choose = (
            itertools.combinations if self.distinct else itertools.combinations_with_replacement
        )

        @functools.cache
        def place(expert: int, gpus: tuple[tuple[float, int, int], ...]) -> bool:
            """`gpus` are the room for load, free slots and kind of those not yet full, sorted."""
            left = weights[expert:]
            if not left:
                return not gpus
            spare = sum(free for _, free, _ in gpus) - len(left)
            if math.fsum(min(room, free * left[0]) for room, free, _ in gpus) < sum(left) * (
                1 - 1e-14
            ):
                return False
            lightest = left[-1] / (spare + 1) * (1 - 1e-14)
            for copies in range(1, spare + 2):
                load = left[0] / copies
                able = [
                    at
                    for at, (room, free, kind) in enumerate(gpus)
                    if room >= load + (free - 1) * lightest and may_hold[kind][expert]
                ]
                for chosen in choose(able, copies):
                    self.steps += 1
                    if self.steps > STEPS:
                        raise SpentError
                    after = list(gpus)
                    for at in chosen:
                        room, free, kind = after[at]
                        after[at] = (room - load, free - 1, kind)
                    if all(min(after[at]) >= 0 for at in chosen) and place(
                        expert + 1, tuple(sorted(gpu for gpu in after if gpu[1]))
                    ):
                        return True
            return False

        return place(
            0, tuple(sorted((self.most * speed, self.slots, kind) for speed, kind in gpus))
        )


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
    # The search under a replica rule ignores pins, which can only turn a "no" into a "yes".
    pins = None
    kind = np.zeros(view.gpus, dtype=np.int64)
    if view.allowed is not None and view.planning_rule is None:
        empty = ((0, 0), (0, len(weights) - view.experts))
        pins, kind = distinct_rows(np.pad(view.allowed[layer], empty, constant_values=True))
    if view.groups:
        if (groups := group_deals(view, in_every_order=bool(kind.any()))) is None:
            return None
        deals = experts_of(view, groups)
    gpus = list(zip(view.speed.tolist(), kind.tolist(), strict=True))
    size = view.gpus // nodes
    by_node = [tuple(gpus[first : first + size]) for first in range(0, view.gpus, size)]

    def ask(search: Callable[[View, FloatArray, float], _Search | RuleSearch]) -> bool | None:
        try:
            fits = functools.cache(search(view, weights, most).fits)
            return any(all(map(fits, map(tuple, deal), by_node)) for deal in deals.tolist())
        except SpentError:
            return None

    if view.planning_rule is None:
        return ask(functools.partial(_Search, pins=pins))
    if ask(functools.partial(RuleSearch, relaxed=True)) is False:
        return False
    return ask(RuleSearch)


def is_least(view: View, layer: int, peak: float) -> bool:
    """Return whether it is shown that no packing is below `peak` by more than rounding."""
    return can_pack(view, layer, peak * (1 - 1e-13)) is False
