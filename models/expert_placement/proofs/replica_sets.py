"""Exhaustive search for a placement of one layer with a given peak load, under a replica rule.

A replica rule makes a replica's share depend on which of the G GPUs hold the other replicas, so
GPUs are not interchangeable. The search therefore picks a *replica set* for each expert: its number
of replicas on each GPU. All replica sets and their shares are enumerated beforehand.

A GPU has `view.slots` slots, and a layer has `view.slots_per_layer` in all, which must all be
filled. `distinct_gpus` forbids two replicas of an expert on one GPU.
"""

import functools
import itertools
import math

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import SpentError
from planner.models.expert_placement.view import View

MAX_SETS = 10_000
"""Maximum number of replica sets to enumerate over all experts of a layer."""
MAX_STEPS = 20_000
"""Partial placements of a layer after which the search gives up: about a second."""
ROUND_DOWN = 1 - 1e-14
"""Factor on a required load, so that rounding error does not prune a feasible placement."""


def _node_count(view: View) -> int:
    """Return the number of nodes, where all replicas of an expert must lie in one node.

    That is required if groups of experts stay on nodes. Otherwise all GPUs count as a single node.
    """
    return view.nodes if view.confined_groups else 1


def max_replicas(view: View) -> int:
    """Return the largest number of replicas that one expert can have."""
    nodes = _node_count(view)
    spare_slots = (view.slots_per_layer - view.experts) // nodes
    replicas_per_gpu = 1 if view.fields.limits.distinct_gpus else view.slots
    return min(spare_slots + 1, view.gpus // nodes * replicas_per_gpu)


def can_enumerate(view: View) -> bool:
    """Return whether the replica sets of a layer are few enough to list."""
    nodes = _node_count(view)
    gpus = view.gpus // nodes
    is_one_per_gpu = view.fields.limits.distinct_gpus or view.slots == 1

    set_count = 0
    for count in range(1, max_replicas(view) + 1):
        if is_one_per_gpu:
            set_count += math.comb(gpus, count)
        else:
            set_count += math.comb(gpus + count - 1, count)  # combinations with repetition
    return set_count * nodes * view.experts <= MAX_SETS


def replica_sets(view: View, expert: int) -> tuple[IntArray, FloatArray]:
    """Return an expert's replica sets, as replica counts [sets, G] and token shares [sets, G]."""
    is_one_per_gpu = view.fields.limits.distinct_gpus or view.slots == 1
    choose = itertools.combinations if is_one_per_gpu else itertools.combinations_with_replacement
    nodes = _node_count(view)

    replica_counts = []
    for node_gpus in np.arange(view.gpus).reshape(nodes, -1).tolist():
        for count in range(1, max_replicas(view) + 1):
            for chosen in choose(node_gpus, count):
                replica_counts.append(np.bincount(chosen, minlength=view.gpus))
    replicas = np.array(replica_counts)
    replicas = replicas[replicas.max(axis=1) <= view.slots]

    # The function also serves instances without a replica rule, whose replicas take equal shares.
    if view.rule is None:
        return replicas, replicas / replicas.sum(axis=1, keepdims=True)

    # Apply the rule to placements [sets, G, slots] that hold only this expert; -1 is an empty slot.
    is_filled = np.arange(view.slots) < replicas[:, :, None]
    placements = np.where(is_filled, expert, -1)
    return replicas, view.rule.shares(placements).sum(axis=2)


def _all_permutations(replicas: IntArray, shares: FloatArray) -> tuple[IntArray, FloatArray]:
    """Return the replica sets [sets, G] with the GPUs permuted in every possible way."""
    # Here a replica set is a tuple with one (replica count, share) pair for each GPU.
    seen = set()
    for gpu_counts, gpu_shares in zip(replicas.tolist(), shares.tolist(), strict=True):
        seen.add(tuple(zip(gpu_counts, gpu_shares, strict=True)))

    # A rotation and an exchange of the first two GPUs generate all permutations.
    pending = list(seen)
    while pending:
        replica_set = pending.pop()
        rotated = replica_set[1:] + replica_set[:1]
        exchanged = replica_set[:2][::-1] + replica_set[2:]
        unseen = {rotated, exchanged} - seen
        seen |= unseen
        pending += unseen
        if len(seen) > MAX_SETS:
            raise SpentError

    pairs = np.array(sorted(seen))  # [sets, G, 2], with (replica count, share) on the last axis
    all_counts, all_shares = np.moveaxis(pairs, -1, 0)
    return all_counts.astype(np.int64), all_shares


class ReplicaSetSearch:
    """Memoised depth-first search, heaviest expert first, for a placement within a load limit.

    The constructor and `fits` raise `SpentError` if they exceed `MAX_SETS` or `MAX_STEPS`.

    Parameters
    ----------
    weights
        The load of each expert.
    max_load
        The load limit of a GPU of speed 1.
    relaxed
        Whether the shares of a replica set may fall on any GPUs. That makes GPUs interchangeable
        and the search far shorter, but it can then only prove infeasibility.
    """

    def __init__(
        self, view: View, weights: FloatArray, max_load: float, *, relaxed: bool = False
    ) -> None:
        self.relaxed = relaxed
        self.view = view
        self.weights = weights
        self.max_load = max_load
        self.steps = 0

        # With groups on nodes, one node is searched at a time, and all nodes have the same sets.
        gpus = view.gpus // _node_count(view)

        self.sets = []
        """For each expert, the replica counts [sets, GPUs] and loads [sets, GPUs] of its sets."""
        for expert, weight in enumerate(weights):
            replicas, shares = replica_sets(view, expert)
            is_in_first_node = replicas[:, :gpus].any(axis=1)
            replicas = replicas[is_in_first_node, :gpus]
            shares = shares[is_in_first_node, :gpus]
            if relaxed:
                replicas, shares = _all_permutations(replicas, shares)
            self.sets.append((replicas, weight * shares))

    def fits(self, experts: tuple[int, ...], gpus: tuple[tuple[float, int], ...]) -> bool:
        """Return whether the experts can fill the GPUs within the load limit.

        Each GPU is a pair of its speed and a second number, which this search ignores.
        """
        order = sorted(experts, key=lambda expert: -self.weights[expert])
        weights = [*self.weights[order], 0.0]  # The 0 stands for "no further expert".

        @functools.cache
        def place(position: int, states: tuple[tuple[float, int], ...]) -> bool:
            """Return whether the experts from `position` on can fill the remaining slots.

            `states` holds, for each GPU, the load that it can still take and its free slots.
            """
            capacity, free_slots = np.array(states).T
            if position == len(order):
                return not free_slots.any()

            # Try all replica sets of this expert at once; these arrays are [sets, GPUs].
            replicas, loads = self.sets[order[position]]
            capacity_after = capacity - loads
            slots_after = free_slots - replicas

            # Every later expert needs a slot.
            spare_slots = slots_after.sum(axis=1) - (len(order) - position - 1)
            is_viable = (spare_slots >= 0) & (slots_after >= 0).all(axis=1)

            # A GPU must keep enough capacity for the least load that its free slots will bring.
            # Without spare slots, each of them takes a whole expert, so at least the lightest one.
            # Otherwise a replica may get no tokens, and the capacity must only stay non-negative.
            min_slot_load = np.where(spare_slots == 0, self.weights[order[-1]] * ROUND_DOWN, 0.0)
            is_viable &= (capacity_after >= slots_after * min_slot_load[:, None]).all(axis=1)

            # The later experts' load must fit, and no slot takes more than the heaviest of them,
            # which is the next in the order.
            usable_capacity = np.minimum(capacity_after, slots_after * weights[position + 1])
            later_load = math.fsum(weights[position + 1 :])
            is_viable &= usable_capacity.sum(axis=1) >= later_load * ROUND_DOWN

            if self.relaxed:
                # The relaxation has every permutation of each set, so symmetry can be broken: of
                # two adjacent GPUs in the same state, the first takes at least as much load.
                equals_next_gpu = (np.diff(capacity) == 0) & (np.diff(free_slots) == 0)
                increase_to_next_gpu = np.diff(loads, axis=1)  # [sets, GPUs - 1]
                is_viable &= (increase_to_next_gpu[:, equals_next_gpu] <= 0).all(axis=1)

            for option in np.flatnonzero(is_viable):
                self.steps += 1
                if self.steps > MAX_STEPS:
                    raise SpentError

                # A GPU without a free slot cannot use its capacity. Setting that to 0 lets states
                # that differ only there share a cache entry.
                open_capacity = np.where(slots_after[option] > 0, capacity_after[option], 0.0)
                next_states = zip(open_capacity.tolist(), slots_after[option].tolist(), strict=True)

                # Once no spare slot is left, every later expert has one replica and the rule has no
                # effect. The GPUs are then interchangeable, as in the relaxation, and are sorted.
                order_matters = spare_slots[option] > 0 and not self.relaxed
                if place(
                    position + 1, tuple(next_states if order_matters else sorted(next_states))
                ):
                    return True
            return False

        return place(0, tuple((self.max_load * speed, self.view.slots) for speed, _ in gpus))
