"""Repair of placements that violate pins, by linear assignment or by swaps.

A *pin* restricts an expert to some GPUs: the mask `allowed` [G, E] says which of G GPUs may hold
which of E experts. A layer [G, c] holds the expert in each of a GPU's c slots, or -1 for none, and
a placement [L, G, c] has L layers. An instance may also keep each *group* of consecutive experts
on one node. Assigning the groups to nodes then gives a narrower mask.

`repair_pins` repairs a whole placement by linear assignment. `repair_by_swaps` changes the GPUs'
loads less, and serves the local search. In both, `distinct` forbids two replicas of an expert on
one GPU, and `weights` are the experts' loads.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import by_expert, slot_loads
from planner.models.expert_placement.proofs.pinned import group_nodes
from planner.models.expert_placement.view import BoolArray, View, holdings
from planner.solvers.expert_placement.common.symmetry import linear_assignment

GROUP_ATTEMPTS = 30
"""Random assignments of a layer's groups to nodes that are tried for its pins. A tuning value."""


class GroupAssignmentError(Exception):
    """No assignment of groups to nodes was found that satisfies the pins."""


def pin_violations(allowed: BoolArray, placed: IntArray) -> BoolArray:
    """Return [n, G, c]: the slots of the n layers `placed` that break their pins [n, G, E]."""
    return np.asarray(~np.take_along_axis(allowed, placed, axis=2) & (placed >= 0))


def repair_pins(view: View, placed: IntArray) -> IntArray:
    """Return [L, G, c] repaired for pins and groups on nodes; raises `GroupAssignmentError`."""
    if view.allowed is None:
        return placed

    needs_repair = pin_violations(view.allowed, placed).any(axis=(1, 2))
    if view.groups:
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
    if not view.groups:
        assert view.allowed is not None
        yield view.allowed[layer]
        return

    # `group_of_slot` is [nodes, slots per node]. `groups_by_node` lists the groups that occur on
    # the first node, then those on the second, and so on.
    group_of_slot = slots.reshape(view.nodes, -1) // (view.experts // view.groups)
    _, groups_by_node = np.nonzero(holdings(group_of_slot, view.groups))
    yield pinned_group_mask(view, layer, groups_by_node.reshape(view.nodes, -1))

    rng = np.random.default_rng(layer)
    for _ in range(GROUP_ATTEMPTS):
        yield assign_groups(view, layer, rng.random((view.nodes, view.groups)))


def assign_groups(view: View, layer: int, preference: FloatArray) -> BoolArray:
    """Assign groups to nodes; return [G, E], whether a GPU may then hold an expert.

    The assignment satisfies the pins if it can, and then maximises `preference` [nodes, groups].
    """
    costs = -1.0 * preference
    if view.allowed is not None:
        # Putting a group on a node that its pins exclude outweighs all preferences together.
        costs[~group_nodes(view, layer)] += (np.ptp(preference) + 1) * view.groups

    # A node has one column for each group that it takes.
    groups_per_node = view.groups // view.nodes
    column_costs = costs.T.repeat(groups_per_node, axis=1)  # [groups, columns]
    node_of_group = linear_assignment(column_costs) // groups_per_node
    node_of_expert = node_of_group.repeat(view.experts // view.groups)
    allowed = view.node[:, None] == node_of_expert
    return np.asarray(allowed if view.allowed is None else allowed & view.allowed[layer])


def pinned_group_mask(view: View, layer: int, assignment: IntArray) -> BoolArray:
    """Return the mask [G, E] of an `assignment` [nodes, groups per node], adapted to the pins."""
    # Keep together the groups that share a node, and match these sets to the nodes so that the
    # fewest groups conflict with their pins.
    is_excluded = ~group_nodes(view, layer)  # [nodes, groups]
    conflicts = is_excluded[:, assignment].sum(axis=2)  # [nodes, sets of groups]
    reordered = assignment[linear_assignment(conflicts.astype(float))]

    # Then separate the groups where the pins still demand it.
    return assign_groups(view, layer, preference=holdings(reordered, view.groups).astype(float))


def repair_layer_pins(
    view: View, layer: int, slots: IntArray, allowed: BoolArray
) -> IntArray | None:
    """Return a layer near `slots` [G, c] within the mask `allowed`; `None` if the repair fails."""
    if not allowed.any(axis=0).all():
        return None
    distinct = view.fields.limits.distinct_gpus
    weights = view.profile.weights[layer]
    return repair_by_assignment(allowed, slots, weights, distinct=distinct, fills=view.fills_slots)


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

    Each round fixes one misplaced replica in each layer. It swaps with the eligible replica that is
    closest to it in load. If there is none, a substitute expert takes its slot.
    """
    _, gpus, slots_per_gpu = placed.shape
    experts = weights.shape[1]
    rows = np.arange(len(placed))
    while True:
        is_misplaced = pin_violations(allowed[rows], placed[rows])
        is_misplaced = is_misplaced.reshape(len(rows), gpus * slots_per_gpu)
        needs_repair = is_misplaced.any(axis=1)
        if not needs_repair.any():
            return placed

        # Take the first misplaced replica of each layer. `index` numbers the remaining `rows`.
        rows = rows[needs_repair]
        index = np.arange(len(rows))
        before = placed[rows]
        gpu, slot = np.divmod(is_misplaced[needs_repair].argmax(axis=1), slots_per_gpu)
        expert = before[index, gpu, slot]

        # Find the GPUs [rows, G] that may take it, and the experts [rows, E] that may replace it.
        may_host = allowed[rows, :, expert]
        may_replace = allowed[rows, gpu]
        if distinct:
            may_host &= (before != expert[:, None, None]).all(axis=2)
            may_replace &= ~holdings(before[index, gpu], experts)

        # A slot [rows, G, c] is eligible for the swap if its GPU may take the misplaced expert,
        # and its own expert may replace that one.
        loads = slot_loads(weights[rows], before)
        load_difference = np.abs(loads - loads[index, gpu, slot, None, None])
        is_eligible = may_host[:, :, None] & may_replace[index[:, None, None], before]
        load_difference[~is_eligible] = np.inf
        closest = load_difference.reshape(len(rows), -1).argmin(axis=1)
        other_gpu, other_slot = np.divmod(closest, slots_per_gpu)
        can_swap = np.isfinite(load_difference[index, other_gpu, other_slot])

        # The substitute is the eligible expert with the highest load per replica.
        replica_counts = by_expert(before, experts)
        substitute = np.where(may_replace, weights[rows] / replica_counts, -1).argmax(axis=1)
        partner = before[index, other_gpu, other_slot]
        placed[rows, gpu, slot] = np.where(can_swap, partner, substitute)
        placed[rows[can_swap], other_gpu[can_swap], other_slot[can_swap]] = expert[can_swap]

        # A substitute must exist, and must not remove an expert's last replica. A layer with
        # neither a swap nor such a substitute is repaired as a whole by linear assignment.
        can_substitute = may_replace[index, substitute] & (replica_counts[index, expert] > 1)
        for stuck in np.flatnonzero(~can_swap & ~can_substitute):
            row = rows[stuck]
            repaired = repair_by_assignment(
                allowed[row], before[stuck], weights[row], distinct=distinct
            )
            assert repaired is not None
            placed[row] = repaired


def padded_pins(view: View) -> BoolArray | None:
    """Return the pins as [L, G c, G], by expert and then GPU; `None` without pins.

    Each spare slot is represented by a dummy expert, which may be on any GPU.
    """
    if view.allowed is None:
        return None
    padding = ((0, 0), (0, view.width - view.experts), (0, 0))
    return np.pad(view.allowed.swapaxes(1, 2), padding, constant_values=True)


def may_swap(allowed: BoolArray, gpu_of: IntArray) -> BoolArray:
    """Return [n, n]: whether the pins [n, G] let two of n experts exchange their GPUs [n]."""
    may_take_place = allowed[:, gpu_of]
    return np.asarray(may_take_place & may_take_place.T)
