"""Repair of placements that violate pins, by linear assignment or by swaps.

A pin restricts an expert to some GPUs: the mask `allowed` [G, E] says which of G GPUs may hold
which of E experts. A layer [G, c] holds the expert in each of a GPU's c slots, or -1.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import by_expert, slot_loads
from planner.models.expert_placement.proofs.pinned import group_nodes
from planner.models.expert_placement.view import BoolArray, View, holdings
from planner.solvers.expert_placement.common.symmetry import linear_assignment

GROUP_ATTEMPTS = 30
"""Random assignments of a layer's groups to nodes that are tried in order to satisfy the pins."""


class GroupAssignmentError(Exception):
    """No assignment of groups to nodes was found that satisfies the pins."""


def pin_violations(allowed: BoolArray, placed: IntArray) -> BoolArray:
    """Return [n, G, c]: the slots of `placed` that break the pins `allowed` [n, G, E]."""
    return np.asarray(~np.take_along_axis(allowed, placed, axis=2) & (placed >= 0))


def repair_by_assignment(
    allowed: BoolArray, slots: IntArray, weights: FloatArray, *, distinct: bool, fills: bool = True
) -> IntArray | None:
    """Return a layer [G, c] close to `slots` that satisfies the pins; `None` if there is none.

    An assignment gives each expert that `allowed` admits anywhere one slot. If it `fills`, the
    other slots take replicas.
    """
    experts = np.flatnonzero(allowed.any(axis=0))
    held = holdings(slots, len(weights)) & allowed
    barred = len(experts) + 1.0
    costs = np.where(allowed, ~held, barred)[:, experts].T.repeat(slots.shape[1], axis=1)
    chosen = linear_assignment(costs)
    if costs[np.arange(len(experts)), chosen].max() == barred:
        return None
    result = np.full(slots.shape, -1)
    result.ravel()[chosen] = experts
    replicas = np.ones(len(weights))
    for gpu, slot in np.argwhere(result < 0) if fills else ():
        is_new = ~holdings(result[gpu], len(weights))
        options = np.flatnonzero(allowed[gpu] & (is_new | (not distinct)))
        if not len(options):
            return None
        result[gpu, slot] = expert = options[(weights / replicas)[options].argmax()]
        replicas[expert] += 1
    return result


def assign_groups(view: View, layer: int, preference: FloatArray) -> BoolArray:
    """Assign groups to nodes; return the GPUs [G, E] that each expert may then use.

    The assignment satisfies the pins if it can, and then maximises `preference` [nodes, groups].
    """
    per_node = view.groups // view.nodes
    costs = -1.0 * preference
    if view.allowed is not None:
        costs += ~group_nodes(view, layer) * (np.ptp(preference) + 1) * view.groups
    node_of = linear_assignment(costs.T.repeat(per_node, axis=1)) // per_node
    allowed = view.node[:, None] == node_of.repeat(view.experts // view.groups)
    return np.asarray(allowed if view.allowed is None else allowed & view.allowed[layer])


def pinned_group_mask(view: View, layer: int, assignment: IntArray) -> BoolArray:
    """Return the mask [G, E] of `assignment` [nodes, groups per node], reordered to suit pins."""
    conflicts = (~group_nodes(view, layer))[:, assignment].sum(axis=2)
    return assign_groups(
        view,
        layer,
        holdings(assignment[linear_assignment(1.0 * conflicts)], view.groups).astype(float),
    )


def repair_layer_pins(
    view: View, layer: int, slots: IntArray, allowed: BoolArray
) -> IntArray | None:
    """Repair one layer of an instance for the mask `allowed`; return `None` if that fails."""
    if not allowed.any(axis=0).all():
        return None
    distinct = view.fields.limits.distinct_gpus
    weights = view.profile.weights[layer]
    return repair_by_assignment(allowed, slots, weights, distinct=distinct, fills=view.fills_slots)


def repair_pins(view: View, placed: IntArray) -> IntArray:
    """Return [L, G, c] repaired for pins and groups on nodes; raises `GroupAssignmentError`."""
    if view.allowed is None:
        return placed
    result = placed.copy()
    # Groups that satisfy the pins may leave a GPU too few different experts to fill its slots.
    needs_repair = pin_violations(view.allowed, placed).any(axis=(1, 2)) | (view.groups > 0)
    for layer in np.flatnonzero(needs_repair).tolist():
        slots = placed[layer]
        masks = _candidate_masks(view, layer, slots) if view.groups else [view.allowed[layer]]
        layers = (repair_layer_pins(view, layer, slots, mask) for mask in masks)
        repair = next((candidate for candidate in layers if candidate is not None), None)
        if repair is None:
            raise GroupAssignmentError
        result[layer] = repair
    return result


def _candidate_masks(view: View, layer: int, slots: IntArray) -> Iterator[BoolArray]:
    """Yield masks [G, E] for the group assignment in `slots`, then for random ones."""
    groups = slots.reshape(view.nodes, -1) // (view.experts // view.groups)
    assignment = np.nonzero(holdings(groups, view.groups))[1].reshape(view.nodes, -1)
    yield pinned_group_mask(view, layer, assignment)
    rng = np.random.default_rng(layer)
    for _ in range(GROUP_ATTEMPTS):
        yield assign_groups(view, layer, rng.random((view.nodes, view.groups)))


def repair_by_swaps(
    allowed: BoolArray, placed: IntArray, weights: FloatArray, *, distinct: bool
) -> IntArray:
    """Repair placements [n, G, c] in place for the pins [n, G, E], which must be feasible.

    A misplaced replica swaps with the most similar one that it can, or else gives up its slot.
    """
    rows = np.arange(len(placed))
    while True:
        barred = pin_violations(allowed[rows], placed[rows]).reshape(len(rows), placed[0].size)
        needs_repair = barred.any(axis=1)
        if not needs_repair.any():
            return placed
        rows = rows[needs_repair]
        index = np.arange(len(rows))
        active = placed[rows]
        gpu, slot = np.divmod(barred[needs_repair].argmax(axis=1), placed.shape[2])
        expert = active[index, gpu, slot]
        may_go = allowed[rows, :, expert]
        may_come = allowed[rows, gpu]
        if distinct:
            may_go &= (active != expert[:, None, None]).all(axis=2)
            may_come &= ~holdings(active[index, gpu], weights.shape[1])
        loads = slot_loads(weights[rows], active)
        change = np.abs(loads - loads[index, gpu, slot, None, None])
        change[~(may_go[:, :, None] & may_come[index[:, None, None], active])] = np.inf
        other, other_slot = np.divmod(
            change.reshape(len(index), -1).argmin(axis=1), placed.shape[2]
        )
        swaps = np.isfinite(change[index, other, other_slot])
        replicas = by_expert(active, weights.shape[1])
        substitute = np.where(may_come, weights[rows] / replicas, -1).argmax(axis=1)
        placed[rows, gpu, slot] = np.where(swaps, active[index, other, other_slot], substitute)
        placed[rows[swaps], other[swaps], other_slot[swaps]] = expert[swaps]
        for stuck in np.flatnonzero(
            ~swaps & ((replicas[index, expert] == 1) | ~may_come[index, substitute])
        ):
            row = rows[stuck]
            repair = repair_by_assignment(
                allowed[row], active[stuck], weights[row], distinct=distinct
            )
            assert repair is not None
            placed[row] = repair


def slot_mask(view: View) -> BoolArray | None:
    """Return the pins as [L, G c, G], with an expert that may be anywhere for each spare slot."""
    if view.allowed is None:
        return None
    spare = ((0, 0), (0, view.width - view.experts), (0, 0))
    return np.pad(view.allowed.swapaxes(1, 2), spare, constant_values=True)


def may_swap(allowed: BoolArray, gpu_of: IntArray) -> BoolArray:
    """Return [n, n]: whether the pins [n, G] let two experts exchange their GPUs."""
    may_go = allowed[:, gpu_of]
    return np.asarray(may_go & may_go.T)
