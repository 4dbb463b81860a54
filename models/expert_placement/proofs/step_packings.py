"""Breadth-first branch and bound for the objective `step_load` of one tiny layer.

`step_load` is the load of the busiest GPU, summed over T steps. Each level of the search tree gives
one expert its *replica set*, the number of its replicas on each GPU, heaviest expert first. All n
partial placements of a level are held in one array [n, G, c] of expert ids, with -1 for an empty
slot.

The bound of a partial placement sums, over the steps, the larger of its peak so far and the mean
load of the GPUs once all experts are placed. Loads are divided by the GPUs' relative `speed` [G].
Moves from a current placement are neither limited nor priced.
"""

import itertools

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.expert_placement.proofs.replica_sets import can_enumerate, replica_sets
from planner.models.expert_placement.view import BoolArray, View

MAX_SLOTS = 16
"""Maximum slots of a layer for the search to run."""
MAX_ENTRIES = 20_000_000
"""Array entries of one level at which the search gives up: about half a second."""


def applies(view: View) -> bool:
    """Return whether a layer is small enough, and its placement determines the shares."""
    # Under `split: uneven`, the replicas' shares of the tokens would be further variables.
    return (
        view.slots_per_layer <= MAX_SLOTS and view.fields.split != "uneven" and can_enumerate(view)
    )


def placements_below(view: View, layer: int, value: float) -> IntArray | None:
    """Return the placements [n, G, c] of a layer with a `step_load` below `value`, best first.

    Symmetric placements are left out. An empty result proves that `value` is a lower bound, up to
    rounding. `None` means that the search does not apply, or grew too large.
    """
    if not applies(view):
        return None

    steps = view.profile.by_step(layer)  # [T, E] tokens of each expert
    heaviest_first = np.argsort(-steps.sum(axis=0), kind="stable")
    mean_load = steps.sum(axis=1) / view.speed.sum()
    cutoff = value * (1 - 1e-13)  # A placement that is lower only by rounding does not count.

    placed = np.full((1, view.gpus, view.slots), -1)
    loads = np.zeros((1, view.gpus, len(steps)))  # [n, G, T]
    for placed_count, expert in enumerate(heaviest_first.tolist(), start=1):
        # Both are [sets, G]: the replicas on each GPU, and its share of the expert's load.
        replicas, shares = replica_sets(view, expert)
        if len(placed) * replicas.size > MAX_ENTRIES:
            return None

        experts_left = view.experts - placed_count
        parent, chosen_set = _branches(view, layer, placed, expert, replicas, experts_left)
        if len(parent) * view.gpus * (len(steps) + view.slots) > MAX_ENTRIES:
            return None

        # Child i adds the set `chosen_set[i]` to the placement `parent[i]`. The new replicas take
        # the first slots of a GPU, which are the empty ones because the slots are kept sorted.
        is_new_replica = np.arange(view.slots) < replicas[chosen_set, :, None]  # [children, G, c]
        inherited = placed[parent]
        placed = np.sort(np.where(is_new_replica, expert, inherited))
        added_loads = shares[chosen_set, :, None] * steps[:, expert]
        loads = loads[parent] + added_loads

        # Keep the placements whose bound is below the cutoff, lowest bound first.
        peaks = (loads / view.speed[:, None]).max(axis=1)  # [n, T]
        bounds = np.maximum(peaks, mean_load).sum(axis=1)
        survivor_count = np.count_nonzero(bounds < cutoff)
        survivors = np.argsort(bounds, kind="stable")[:survivor_count]
        placed = placed[survivors]
        loads = loads[survivors]
    return placed


def _branches(
    view: View, layer: int, placed: IntArray, expert: int, replicas: IntArray, experts_left: int
) -> tuple[IntArray, ...]:
    """Return the feasible ways to add `expert`, as indices into `placed` and into `replicas`.

    `replicas` [sets, G] holds the expert's replica sets. `experts_left` more experts follow.
    """
    free_slots = (placed < 0).sum(axis=2)  # [n, G]

    # Every later expert needs a slot, and the last expert must fill all that remain.
    free_slots_after = free_slots.sum(axis=1)[:, None] - replicas.sum(axis=1)  # [n, sets]
    if experts_left:
        is_feasible = free_slots_after >= experts_left
    else:
        is_feasible = free_slots_after == 0

    # The replicas must fit into the slots that pins and expert groups allow them to take.
    usable_slots = free_slots
    # The pins are [layer, G, expert].
    if view.pin_mask is not None:
        usable_slots = np.where(view.pin_mask[layer, :, expert], usable_slots, 0)
    if view.confined_groups:
        node_accepts = _nodes_accepting(view, placed, expert)
        usable_slots = np.where(node_accepts[:, view.node_of_gpu], usable_slots, 0)
    for gpu in range(view.gpus):
        is_feasible &= replicas[:, gpu] <= usable_slots[:, gpu, None]  # [n, sets]

    # Break symmetry: of two interchangeable GPUs with the same experts, the first takes at least
    # as many replicas. This is invalid under a `planning_rule`, by which the serving engine picks
    # a replica for each token, because the shares then depend on the order of the GPUs.
    if view.planning_rule is None:
        for gpus in view.gpu_classes:  # Each class lists interchangeable GPUs.
            for first, second in itertools.pairwise(gpus):
                experts_differ = (placed[:, first] != placed[:, second]).any(axis=1)  # [n]
                is_ordered = replicas[:, first] >= replicas[:, second]  # [sets]
                is_feasible &= experts_differ[:, None] | is_ordered
    return np.nonzero(is_feasible)


def _nodes_accepting(view: View, placed: IntArray, expert: int) -> BoolArray:
    """Return [n, nodes]: whether a node can add `expert` within its equal share of the groups.

    The experts form `view.confined_groups` groups of consecutive ids, each of which must stay on
    one node.
    """
    group_size = view.experts // view.confined_groups
    node_slots = placed.reshape(len(placed), view.nodes, view.slots_per_layer // view.nodes)
    group_of_slot = node_slots // group_size  # -1 for an empty slot

    # [n, nodes, groups]: the groups that a node would hold after adding the expert.
    holds_group = (group_of_slot[..., None] == np.arange(view.confined_groups)).any(axis=2)
    holds_group[..., expert // group_size] = True
    return np.asarray(holds_group.sum(axis=2) <= view.confined_groups // view.nodes)
