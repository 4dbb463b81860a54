"""Exhaustive bin-packing search for a placement of one small layer with a given peak GPU load.

A memoised depth-first search chooses each expert's number of replicas and their GPUs, filling every
slot. If it finds no packing, that peak is a lower bound.
"""

import functools
import itertools
import math
from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import SpentError
from planner.models.expert_placement.proofs.peaks import experts_of, group_assignments, slot_weights
from planner.models.expert_placement.proofs.pinned import distinct_rows
from planner.models.expert_placement.proofs.replica_sets import ReplicaSetSearch, can_enumerate
from planner.models.expert_placement.proofs.step_packings import placements_below
from planner.models.expert_placement.view import BoolArray, View

MAX_SLOTS = 32
"""Maximum slots of a layer, or of a node if groups stay on nodes, for the search to run."""
MAX_STEPS = 150_000
"""Partial packings of a layer after which the search gives up: about half a second."""


class _PackingSearch:
    """Depth-first search, heaviest expert first, with equal shares and loads up to `max_load`."""

    def __init__(
        self, view: View, weights: FloatArray, max_load: float, *, pins: BoolArray | None = None
    ) -> None:
        """`pins` [kinds, E] says which experts each kind of GPU may hold."""
        self.weights = weights
        self.pins = np.ones((1, len(weights)), dtype=bool) if pins is None else pins
        self.slots, self.max_load, self.steps = view.slots, max_load, 0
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
            """Return whether the experts from `expert` on can fill the GPUs that are not full.

            `gpus` holds their free capacity, free slots and kind, sorted to merge symmetric states.
            """
            remaining = weights[expert:]
            if not remaining:
                return not gpus
            spare = sum(free for _, free, _ in gpus) - len(remaining)
            usable = math.fsum(min(capacity, free * remaining[0]) for capacity, free, _ in gpus)
            if usable < sum(remaining) * (1 - 1e-14):
                return False
            # Every other free slot of a GPU will take at least the lightest possible replica.
            lightest = remaining[-1] / (spare + 1) * (1 - 1e-14)
            for replicas in range(1, spare + 2):
                load = remaining[0] / replicas
                eligible = [
                    index
                    for index, (capacity, free, kind) in enumerate(gpus)
                    if capacity >= load + (free - 1) * lightest and may_hold[kind][expert]
                ]
                for chosen in choose(eligible, replicas):
                    self.steps += 1
                    if self.steps > MAX_STEPS:
                        raise SpentError
                    after = list(gpus)
                    for index in chosen:
                        capacity, free, kind = after[index]
                        after[index] = (capacity - load, free - 1, kind)
                    if all(min(after[index]) >= 0 for index in chosen) and place(
                        expert + 1, tuple(sorted(gpu for gpu in after if gpu[1]))
                    ):
                        return True
            return False

        return place(
            0, tuple(sorted((self.max_load * speed, self.slots, kind) for speed, kind in gpus))
        )


def can_pack(view: View, layer: int, max_load: float) -> bool | None:
    """Return whether a layer can be packed with a peak up to `max_load`; `None` if unknown."""
    nodes = view.nodes if view.groups else 1
    is_uneven = view.fields.split == "uneven" and view.width > view.experts
    if is_uneven or view.width > MAX_SLOTS * nodes:
        return None
    if view.planning_rule and not can_enumerate(view):
        return None
    weights = slot_weights(view)[layer]
    assignments = np.arange(len(weights)).reshape(1, 1, -1)
    # The search under a replica rule ignores pins, which can only turn a "no" into a "yes".
    pins = None
    kind = np.zeros(view.gpus, dtype=np.int64)
    if view.allowed is not None and view.planning_rule is None:
        empty = ((0, 0), (0, len(weights) - view.experts))
        pins, kind = distinct_rows(np.pad(view.allowed[layer], empty, constant_values=True))
    if view.groups:
        if (groups := group_assignments(view, in_every_order=bool(kind.any()))) is None:
            return None
        assignments = experts_of(view, groups)
    gpus = list(zip(view.speed.tolist(), kind.tolist(), strict=True))
    size = view.gpus // nodes
    by_node = [tuple(gpus[first : first + size]) for first in range(0, view.gpus, size)]

    def decide(
        search: Callable[[View, FloatArray, float], _PackingSearch | ReplicaSetSearch],
    ) -> bool | None:
        try:
            fits = functools.cache(search(view, weights, max_load).fits)
            return any(
                all(map(fits, map(tuple, assignment), by_node))
                for assignment in assignments.tolist()
            )
        except SpentError:
            return None

    if view.planning_rule is None:
        return decide(functools.partial(_PackingSearch, pins=pins))
    # The relaxation is much faster, and its infeasibility carries over.
    if decide(functools.partial(ReplicaSetSearch, relaxed=True)) is False:
        return False
    return decide(ReplicaSetSearch)


def is_lower_bound(view: View, layer: int, peak: float) -> bool:
    """Return whether the search proves `peak` to be a lower bound, up to rounding."""
    if view.sums_steps and (better := placements_below(view, layer, peak)) is not None:
        return not len(better)
    return can_pack(view, layer, peak * (1 - 1e-13)) is False
