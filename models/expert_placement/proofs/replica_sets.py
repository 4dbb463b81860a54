"""Exhaustive search for a layer with a given peak load, under an engine's replica rule.

The rule makes a replica's share of the tokens depend on which of the G GPUs hold the others, so
GPUs are not interchangeable. The search therefore picks a *replica set* for each expert: its number
of replicas on each GPU.
"""

import functools
import itertools
import math

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import SpentError
from planner.models.expert_placement.view import View

MAX_SETS = 10_000
"""Maximum number of replica sets, over all experts of a layer, that are enumerated."""
MAX_STEPS = 20_000
"""Partial placements of a layer after which the search gives up: about a second."""


def max_replicas(view: View) -> int:
    """Return the number of replicas that one expert can have."""
    nodes = view.nodes if view.groups else 1
    per_gpu = 1 if view.fields.limits.distinct_gpus else view.slots
    return min((view.width - view.experts) // nodes + 1, view.gpus // nodes * per_gpu)


def can_enumerate(view: View) -> bool:
    """Return whether the replica sets of a layer are few enough to list."""
    nodes = view.nodes if view.groups else 1
    gpus = view.gpus // nodes
    distinct = view.fields.limits.distinct_gpus or view.slots == 1
    sets = sum(
        math.comb(gpus if distinct else gpus + count - 1, count)
        for count in range(1, max_replicas(view) + 1)
    )
    return sets * nodes * view.experts <= MAX_SETS


def replica_sets(view: View, expert: int) -> tuple[IntArray, FloatArray]:
    """Return every replica set of an expert: replica counts [sets, G] and shares [sets, G]."""
    distinct = view.fields.limits.distinct_gpus or view.slots == 1
    choose = itertools.combinations if distinct else itertools.combinations_with_replacement
    domains = np.arange(view.gpus).reshape(view.nodes if view.groups else 1, -1).tolist()
    replicas = np.array(
        [
            np.bincount(chosen, minlength=view.gpus)
            for gpus in domains
            for count in range(1, max_replicas(view) + 1)
            for chosen in choose(gpus, count)
        ]
    )
    replicas = replicas[replicas.max(axis=1) <= view.slots]
    if view.rule is None:
        return replicas, replicas / replicas.sum(axis=1, keepdims=True)
    alone = np.where(np.arange(view.slots) < replicas[:, :, None], expert, -1)
    return replicas, view.rule.shares(alone).sum(axis=2)


def _all_permutations(replicas: IntArray, shares: FloatArray) -> tuple[IntArray, FloatArray]:
    """Return the replica sets [sets, G] with the GPUs permuted in every possible way."""
    rows = zip(replicas.tolist(), shares.tolist(), strict=True)
    seen = {tuple(zip(counts, split, strict=True)) for counts, split in rows}
    pending = list(seen)
    while pending:
        option = pending.pop()
        # A rotation and an exchange of the first two generate all permutations.
        new = {option[1:] + option[:1], option[1::-1] + option[2:]} - seen
        seen |= new
        pending += new
        if len(seen) > MAX_SETS:
            raise SpentError
    table = np.array(sorted(seen))
    return table[:, :, 0].astype(np.int64), table[:, :, 1]


class ReplicaSetSearch:
    """Depth-first search, heaviest expert first, for a layer with no load above `max_load`.

    The `relaxed` search lets the shares of a replica set fall on any GPUs. That makes GPUs
    interchangeable and the search far shorter, but it can only prove infeasibility.
    Raises `SpentError`.
    """

    def __init__(
        self, view: View, weights: FloatArray, max_load: float, *, relaxed: bool = False
    ) -> None:
        self.relaxed = relaxed
        self.view = view
        self.weights = weights
        self.max_load = max_load
        self.steps = 0
        # With groups on nodes one node is searched at a time, and all nodes have the same sets.
        gpus = view.gpus // (view.nodes if view.groups else 1)
        self.sets = []
        for expert, weight in enumerate(weights):
            replicas, shares = replica_sets(view, expert)
            is_inside = replicas[:, :gpus].any(axis=1)
            replicas = replicas[is_inside, :gpus]
            shares = shares[is_inside, :gpus]
            if relaxed:
                replicas, shares = _all_permutations(replicas, shares)
            self.sets.append((replicas, weight * shares))

    def fits(self, experts: tuple[int, ...], gpus: tuple[tuple[float, int], ...]) -> bool:
        """Return whether the experts can fill GPUs (speed and kind); raises `SpentError`."""
        order = sorted(experts, key=lambda expert: -self.weights[expert])
        weights = [*self.weights[order], 0.0]

        @functools.cache
        def place(done: int, gpus: tuple[tuple[float, int], ...]) -> bool:
            """`gpus` holds the load that each GPU can still take, and its free slots."""
            capacity, free = np.array(gpus).T
            if done == len(order):
                return not free.any()
            replicas, loads = self.sets[order[done]]
            capacities = capacity - loads
            free_slots = free - replicas
            spare = free_slots.sum(axis=1) - (len(order) - done - 1)
            usable = np.minimum(capacities, free_slots * weights[done + 1]).sum(axis=1)
            # Without spare slots, every free slot takes a whole expert.
            lightest = np.where(spare == 0, self.weights[order[-1]] * (1 - 1e-14), 0.0)
            is_viable = ((free_slots >= 0) & (capacities >= free_slots * lightest[:, None])).all(
                axis=1
            )
            is_viable &= (spare >= 0) & (usable >= math.fsum(weights[done + 1 :]) * (1 - 1e-14))
            if self.relaxed:
                # Of two GPUs in the same state, let the first take at least as much.
                are_equal = (np.diff(capacity) == 0) & (np.diff(free) == 0)
                is_viable &= (np.diff(loads, axis=1)[:, are_equal] <= 0).all(axis=1)
            for option in np.flatnonzero(is_viable):
                self.steps += 1
                if self.steps > MAX_STEPS:
                    raise SpentError
                useful = capacities[option] * (free_slots[option] > 0)
                after = zip(useful.tolist(), free_slots[option].tolist(), strict=True)
                # The order of the GPUs matters only while an expert can still be replicated.
                is_ordered = spare[option] and not self.relaxed
                if place(done + 1, tuple(after if is_ordered else sorted(after))):
                    return True
            return False

        return place(0, tuple((self.max_load * speed, self.view.slots) for speed, _ in gpus))
