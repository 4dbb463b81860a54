"""Makes the current placement feasible with few moves, by linear assignment of experts to slots.

This is needed after a GPU has failed, or the limits have changed. An empty slot holds -1, and
`holdings` turns slots [..., c] into a mask of the experts in them [..., E].
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.evaluation.violations import surplus_groups
from planner.models.expert_placement.view import BoolArray, View, holdings
from planner.solvers.expert_placement.common.pins import assign_groups, repair_layer_pins
from planner.solvers.expert_placement.common.symmetry import linear_assignment

FORCED_MOVE_WEIGHT = 0.5
"""In a repair, where a move costs 1, the highest total cost of a layer's unavoidable moves."""
IMBALANCE_WEIGHT = 0.1
"""In a repair, the highest cost of a layer's load imbalance, in the same unit."""


def repair_current(view: View, fresh: IntArray) -> IntArray:
    """Return the current placement [L, G, c], made feasible with few moves.

    `fresh` is a feasible placement. Its assignment of expert groups to nodes is the fallback for a
    layer whose current assignment conflicts with the pins.
    """
    current = view.current
    assert current is not None

    # `is_feasible` [L] marks the layers that can stay as they are.
    has_every_expert = np.asarray(view.held_now.any(axis=1)).all(axis=1)
    has_no_empty_slot = current.min(axis=(1, 2)) >= 0
    is_feasible = np.asarray(has_every_expert & has_no_empty_slot)
    if current.shape != fresh.shape:  # The number of slots per GPU has changed.
        is_feasible[:] = False
    if view.fields.limits.distinct_gpus:  # Each GPU needs as many different experts as slots.
        is_feasible &= (view.held_now.sum(axis=2) == view.slots).all(axis=1)
    if view.confined_groups:  # No node may hold more than its equal share of the groups.
        is_feasible &= (surplus_groups(view, current) <= 0).all(axis=1)
    if view.pin_mask is not None:  # No GPU may hold an expert against its pin.
        is_feasible &= ~(view.held_now & ~view.pin_mask).any(axis=(1, 2))

    layers = []
    for layer in range(view.layers):
        if is_feasible[layer]:
            layers.append(current[layer])
        else:
            layers.append(_repair_layer(view, layer, fresh[layer]))
    return np.array(layers)


def _repair_layer(view: View, layer: int, fresh: IntArray) -> IntArray:
    """Return a feasible layer [G, c] with few moves from the current one."""
    weights = view.profile.weights[layer]

    # Keep the groups on their current nodes if the pins permit it, or else use those of `fresh`.
    allowed = _allowed_gpus(view, layer, view.held_now[layer])
    if view.pin_mask is not None and not _has_placement(view, layer, allowed, near=fresh):
        allowed = _allowed_gpus(view, layer, holdings(fresh, view.experts))
    can_stay = view.held_now[layer] & allowed

    # A linear assignment gives each expert one slot: it returns an index into the G c slots for
    # each row of `costs.T` [E, G c].
    slots = np.full((view.gpus, view.slots), -1)
    costs = _slot_costs(view, weights, can_stay, allowed)
    slots.ravel()[linear_assignment(costs.T)] = np.arange(view.experts)

    # Each other slot takes the eligible expert with the highest load per replica.
    replica_counts = np.ones(view.experts)
    for gpu, slot in np.argwhere(slots < 0):
        is_present = holdings(slots[gpu], view.experts)
        is_eligible = can_stay[gpu] & ~is_present  # Keeping an expert needs no move.
        if not is_eligible.any() and not view.fields.limits.distinct_gpus:
            is_eligible = is_present  # Nor does a second replica on the same GPU.
        if not is_eligible.any():
            is_eligible = allowed[gpu] & ~is_present  # The GPU has to fetch an expert.

        eligible = np.flatnonzero(is_eligible)
        expert = eligible[(weights / replica_counts)[eligible].argmax()]
        slots[gpu, slot] = expert
        replica_counts[expert] += 1
    return slots


def _has_placement(view: View, layer: int, allowed: BoolArray, near: IntArray) -> bool:
    """Return whether a placement within `allowed` [G, E] is found, starting from `near` [G, c]."""
    return repair_layer_pins(view, layer, near, allowed) is not None


def _slot_costs(
    view: View, weights: FloatArray, can_stay: BoolArray, allowed: BoolArray
) -> FloatArray:
    """Return the cost [G c, E] of each expert in each slot of a layer, in moves.

    `weights` [E] are the experts' loads. `can_stay` [G, E] marks the experts that a GPU has and may
    keep, and `allowed` [G, E] those that it may hold at all. The costs encode four goals, in order
    of rising priority.
    """
    layer_slots = view.slots_per_layer
    needs_move = ~can_stay.repeat(view.slots, axis=0)

    # 1. Balance the loads. These costs add up to less than one move, so they only break ties.
    imbalance = np.where(needs_move, _load_products(view, weights, can_stay), 0.0)
    imbalance_costs = IMBALANCE_WEIGHT / layer_slots * imbalance / max(imbalance.max(), 1e-300)

    # 2. Save moves. A slot that needs a move whichever expert it gets is nearly free.
    move_costs = np.where(needs_move, 1.0, 0.0)
    move_costs[_must_fetch(view, can_stay)] = FORCED_MOVE_WEIGHT / layer_slots
    costs = move_costs + imbalance_costs

    # 3. Keep the limit of k moves per GPU, by reserving each GPU's last k slots for its moves. A
    # move into another slot costs as much extra as a move into every slot of the layer.
    gpu_limit = view.fields.limits.moves_per_gpu
    if gpu_limit is not None:
        is_unreserved = np.tile(np.arange(view.slots) < view.slots - gpu_limit, view.gpus)
        costs[is_unreserved[:, None] & needs_move] += layer_slots

    # 4. Never put an expert where it is not allowed.
    costs[~allowed.repeat(view.slots, axis=0)] = np.inf
    return costs


def _load_products(view: View, weights: FloatArray, can_stay: BoolArray) -> FloatArray:
    """Return [G c, E]: the time that a slot's GPU needs for the experts it keeps, times `weights`.

    An assignment with a low sum of these products sends heavy experts to lightly loaded GPUs.
    """
    replica_loads = weights / np.maximum(can_stay.sum(axis=0), 1)  # [E]
    gpu_times = can_stay @ replica_loads / view.speed  # [G]
    return np.outer(gpu_times.repeat(view.slots), weights)


def _must_fetch(view: View, can_stay: BoolArray) -> BoolArray:
    """Return [G c]: the last slots of each GPU, one for each expert that it is forced to fetch."""
    if view.fields.limits.distinct_gpus:
        # A GPU that can keep only 3 experts for 4 slots must fetch one.
        slots_without_move = can_stay.sum(axis=1)
    else:
        # One expert that can stay may fill all slots. A GPU with none must fetch one expert.
        slots_without_move = np.where(can_stay.any(axis=1), view.slots, view.slots - 1)
    return np.asarray(np.arange(view.slots) >= slots_without_move[:, None]).ravel()


def _allowed_gpus(view: View, layer: int, has_expert: BoolArray) -> BoolArray:
    """Return [G, E]: whether a GPU may hold an expert, given the pins and the groups on nodes.

    Each group goes, if it can, to the node that has most of it according to `has_expert` [G, E].
    """
    if not view.confined_groups:
        return np.ones_like(has_expert) if view.pin_mask is None else view.pin_mask[layer]
    # The axes are [node, GPU of the node, group, expert of the group].
    by_node_and_group = has_expert.reshape(
        view.nodes, -1, view.confined_groups, view.experts // view.confined_groups
    )
    return assign_groups(view, layer, preference=by_node_and_group.sum(axis=(1, 3)))
