"""Repair of placements that violate pins, by linear assignment or by swaps.

The mask `allowed` [G, E] says which GPUs may hold which experts. The instance's masks are
`view.pin_mask` [L, G, E], which is `None` without pins.

`repair_pins` repairs a whole placement by linear assignment. `repair_by_swaps` changes the GPUs'
loads less, and serves the local search. In both, `distinct` forbids two replicas of an expert on
one GPU, and `weights` are the experts' loads.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.loads import slot_loads
from planner.models.expert_placement.costs.replicas import sum_by_expert
from planner.models.expert_placement.proofs.pinned import group_nodes
from planner.models.expert_placement.view import BoolArray, View, holdings
from planner.solvers.expert_placement.common.symmetry import linear_assignment

GROUP_ATTEMPTS = 30
"""Random assignments of a layer's groups to nodes that are tried for its pins."""


class GroupAssignmentError(Exception):
    """No assignment of groups to nodes was found that satisfies the pins."""


def pin_violations(allowed: BoolArray, placed: IntArray) -> BoolArray:
    """Return [n, G, c]: the slots of the n layers `placed` that break their pins [n, G, E]."""
    return np.asarray(~np.take_along_axis(allowed, placed, axis=2) & (placed >= 0))


def repair_pins(view: View, placed: IntArray) -> IntArray:
    """Return the placement [L, G, c] repaired for its pins; raises `GroupAssignmentError`.

    If `view.confined_groups` is not 0, each of that many groups must stay on one node. Assigning
    the groups to nodes then narrows the mask.
    """
    if view.pin_mask is None:
        return placed

    needs_repair = pin_violations(view.pin_mask, placed).any(axis=(1, 2))
    if view.confined_groups:
        # Check every layer, even one that breaks no pin. Its assignment of groups to nodes may
        # still leave a GPU with too few permitted experts to fill its slots with different ones.
        needs_repair = np.ones(len(placed), dtype=bool)

    result = placed.copy()
    for layer in np.flatnonzero(needs_repair).tolist():
        for mask in _candidate_masks(view, layer, placed[layer]):
            repaired = repair_layer_pins(view, layer, placed[layer], mask)
            if repaired is not None:
                result[layer] = repaired
                break
        else:
            raise GroupAssignmentError
    return result


def _candidate_masks(view: View, layer: int, slots: IntArray) -> Iterator[BoolArray]:
    """Yield the masks [G, E] with which to try a repair of the layer `slots` [G, c].

    With groups, the first mask keeps together the groups that share a node in `slots`. The later
    masks come from random assignments.
    """
    if not view.confined_groups:
        assert view.pin_mask is not None
        yield view.pin_mask[layer]
        return

    yield pinned_group_mask(view, layer, _groups_by_node(view, slots))

    rng = np.random.default_rng(layer)
    for _ in range(GROUP_ATTEMPTS):
        yield assign_groups(view, layer, rng.random((view.nodes, view.confined_groups)))


def _groups_by_node(view: View, slots: IntArray) -> IntArray:
    """Return the groups [nodes, groups per node] that the layer `slots` [G, c] has on each node."""
    group_size = view.experts // view.confined_groups
    group_of_slot = slots.reshape(view.nodes, -1) // group_size
    node_holds_group = holdings(group_of_slot, view.confined_groups)  # [nodes, groups]
    _, held_groups = np.nonzero(node_holds_group)  # These come node by node.
    return held_groups.reshape(view.nodes, -1)


def assign_groups(view: View, layer: int, preference: FloatArray | IntArray) -> BoolArray:
    """Assign groups to nodes; return [G, E], whether a GPU may then hold an expert.

    The assignment satisfies the pins if it can, and then maximises `preference` [nodes, groups].
    """
    costs = -1.0 * preference
    if view.pin_mask is not None:
        # Putting a group on a node that the pins forbid outweighs all preferences together.
        costs[~group_nodes(view, layer)] += (np.ptp(preference) + 1) * view.confined_groups

    # A node has one column per group it takes.
    groups_per_node = view.confined_groups // view.nodes
    column_costs = costs.T.repeat(groups_per_node, axis=1)  # [groups, columns]
    node_of_group = linear_assignment(column_costs) // groups_per_node
    node_of_expert = node_of_group.repeat(view.experts // view.confined_groups)
    is_on_its_node = view.node_of_gpu[:, None] == node_of_expert
    if view.pin_mask is None:
        return np.asarray(is_on_its_node)
    return np.asarray(is_on_its_node & view.pin_mask[layer])


def pinned_group_mask(view: View, layer: int, assignment: IntArray) -> BoolArray:
    """Return the mask [G, E] of an `assignment` [nodes, groups per node], adapted to the pins."""
    # Each row of `assignment` is a set of groups. First give every node one whole set, such that
    # the fewest groups are on a node that their pins exclude.
    is_excluded = ~group_nodes(view, layer)  # [nodes, groups]
    conflicts = is_excluded[:, assignment].sum(axis=2)  # [nodes, sets of groups]
    reordered = assignment[linear_assignment(conflicts.astype(float))]

    # Then move single groups where the pins still demand it; the others prefer to stay.
    node_holds_group = holdings(reordered, view.confined_groups)
    return assign_groups(view, layer, preference=node_holds_group.astype(float))


def repair_layer_pins(
    view: View, layer: int, slots: IntArray, allowed: BoolArray
) -> IntArray | None:
    """Return a layer near `slots` [G, c] within the mask `allowed`; `None` if the repair fails."""
    every_expert_has_gpu = allowed.any(axis=0).all()
    if not every_expert_has_gpu:
        return None
    distinct = view.fields.limits.distinct_gpus
    weights = view.profile.weights[layer]
    return repair_by_assignment(
        allowed, slots, weights, distinct=distinct, fills=view.may_replicate
    )


def repair_by_assignment(
    allowed: BoolArray, slots: IntArray, weights: FloatArray, *, distinct: bool, fills: bool = True
) -> IntArray | None:
    """Return a layer near `slots` [G, c] that satisfies the pins; `None` if there is none.

    A linear assignment gives one slot to each expert that some GPU may hold. With `fills`, the
    other slots take replicas; otherwise they stay empty.
    """
    experts = np.flatnonzero(allowed.any(axis=0))

    # An expert costs 0 on a GPU that has it, and 1 on another. Breaking a pin costs more than
    # moving all experts.
    forbidden_cost = len(experts) + 1.0
    gpu_costs = np.where(holdings(slots, len(weights)), 0.0, 1.0)
    gpu_costs[~allowed] = forbidden_cost
    slot_costs = gpu_costs[:, experts].T.repeat(slots.shape[1], axis=1)  # [experts, G c]
    slot_of_expert = linear_assignment(slot_costs)
    if slot_costs[np.arange(len(experts)), slot_of_expert].max() == forbidden_cost:
        return None

    result = np.full(slots.shape, -1)
    result.ravel()[slot_of_expert] = experts
    if not fills:
        return result

    # Each empty slot takes the eligible expert with the highest load per replica.
    replica_counts = np.ones(len(weights))
    for gpu, slot in np.argwhere(result < 0):
        is_eligible = allowed[gpu]
        if distinct:
            is_eligible = is_eligible & ~holdings(result[gpu], len(weights))
        candidates = np.flatnonzero(is_eligible)
        if not len(candidates):
            return None
        expert = candidates[(weights / replica_counts)[candidates].argmax()]
        result[gpu, slot] = expert
        replica_counts[expert] += 1
    return result


def repair_by_swaps(
    allowed: BoolArray, placed: IntArray, weights: FloatArray, *, distinct: bool
) -> IntArray:
    """Repair n layers [n, G, c] in place for the pins [n, G, E], which must be feasible.

    Each round fixes one misplaced replica in each layer, in the first of these ways that works:

    1. It swaps with the eligible replica that is closest to it in load.
    2. It is overwritten by a new replica of another expert, the *substitute*.
    3. The whole layer is repaired by linear assignment.
    """
    _, gpus, slots_per_gpu = placed.shape
    layers = np.arange(len(placed))  # Those that may still have a misplaced replica.
    while True:
        is_misplaced = pin_violations(allowed[layers], placed[layers])
        is_misplaced = is_misplaced.reshape(len(layers), gpus * slots_per_gpu)
        needs_repair = is_misplaced.any(axis=1)
        if not needs_repair.any():
            return placed

        layers = layers[needs_repair]
        first_misplaced = is_misplaced[needs_repair].argmax(axis=1)
        gpu, slot = np.divmod(first_misplaced, slots_per_gpu)
        placed[layers] = _fix_one_replica(
            allowed[layers], placed[layers], weights[layers], gpu, slot, distinct=distinct
        )


def _fix_one_replica(
    allowed: BoolArray,
    placed: IntArray,
    weights: FloatArray,
    gpu: IntArray,
    slot: IntArray,
    *,
    distinct: bool,
) -> IntArray:
    """Return n layers after a round of `repair_by_swaps` on the replicas at `gpu`, `slot` [n]."""
    layer = np.arange(len(placed))
    experts = weights.shape[1]
    misplaced = placed[layer, gpu, slot]

    # Find the GPUs [n, G] that may take the misplaced expert, and the experts [n, E] that may take
    # its slot. A slot [n, G, c] is eligible for a swap if both its GPU and its expert qualify.
    may_host = allowed[layer, :, misplaced]
    may_replace = allowed[layer, gpu]
    if distinct:
        may_host &= (placed != misplaced[:, None, None]).all(axis=2)
        may_replace &= ~holdings(placed[layer, gpu], experts)
    is_eligible = may_host[:, :, None] & may_replace[layer[:, None, None], placed]

    # Way 1: find the partner of the swap.
    loads = slot_loads(weights, placed)  # [n, G, c]: a weight is divided equally among replicas.
    load_difference = np.abs(loads - loads[layer, gpu, slot, None, None])
    load_difference[~is_eligible] = np.inf
    closest = load_difference.reshape(len(placed), -1).argmin(axis=1)
    partner_gpu, partner_slot = np.divmod(closest, placed.shape[2])
    partner = placed[layer, partner_gpu, partner_slot]
    can_swap = np.isfinite(load_difference[layer, partner_gpu, partner_slot])

    # Way 2: the substitute is the expert with the highest load per replica that may take the slot.
    # It must not overwrite the last replica of the misplaced expert.
    replica_counts = sum_by_expert(placed, experts)  # [n, E]
    substitute = np.where(may_replace, weights / replica_counts, -1).argmax(axis=1)
    can_substitute = may_replace[layer, substitute] & (replica_counts[layer, misplaced] > 1)

    result = placed.copy()
    result[layer, gpu, slot] = np.where(can_swap, partner, substitute)
    result[layer[can_swap], partner_gpu[can_swap], partner_slot[can_swap]] = misplaced[can_swap]

    # Way 3 replaces the result of the layers in which neither is possible.
    for stuck in np.flatnonzero(~can_swap & ~can_substitute):
        repaired = repair_by_assignment(
            allowed[stuck], placed[stuck], weights[stuck], distinct=distinct
        )
        assert repaired is not None
        result[stuck] = repaired
    return result


def padded_pins(view: View) -> BoolArray | None:
    """Return the pins as [L, G c, G], by expert and then GPU; `None` without pins.

    Each spare slot is represented by a dummy expert, which may be on any GPU.
    """
    if view.pin_mask is None:
        return None
    spare_slots = view.slots_per_layer - view.experts
    padding = ((0, 0), (0, spare_slots), (0, 0))
    return np.pad(view.pin_mask.swapaxes(1, 2), padding, constant_values=True)


def may_swap(allowed: BoolArray, gpu_of: IntArray) -> BoolArray:
    """Return [n, n]: whether the pins [n, G] let two of n experts exchange their GPUs [n]."""
    may_take_place = allowed[:, gpu_of]  # [i, j]: whether expert i may move to the GPU of j.
    return np.asarray(may_take_place & may_take_place.T)
