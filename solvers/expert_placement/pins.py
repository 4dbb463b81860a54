"""Brings placements within `pin`. A mask `allowed` [G, E] says which GPU may hold which expert."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs import by_expert, slot_loads
from planner.models.expert_placement.proofs.pinned import group_nodes
from planner.models.expert_placement.view import BoolArray, View, holdings
from planner.solvers.expert_placement.labels import cheapest

DEALS = 30
"""Ways of dealing the groups of a layer to the nodes that are tried for one that keeps the pins."""


class NoDealError(Exception):
    """No way was found to keep both the pins and the groups on their nodes."""


def are_barred(allowed: BoolArray, placed: IntArray) -> BoolArray:
    """Return [n, G, c]: the slots of `placed` that break the pins `allowed` [n, G, E]."""
    return np.asarray(~np.take_along_axis(allowed, placed, axis=2) & (placed >= 0))


def matched(
    allowed: BoolArray, slots: IntArray, weights: FloatArray, *, distinct: bool, fills: bool = True
) -> IntArray | None:
    """Return a layer [G, c] within the pins that is much like `slots`; `None` if there is none.

    An assignment gives each expert that `allowed` admits anywhere one slot. If it `fills`, the
    other slots take replicas.
    """
    experts = np.flatnonzero(allowed.any(axis=0))
    held = holdings(slots, len(weights)) & allowed
    barred = len(experts) + 1.0
    costs = np.where(allowed, ~held, barred)[:, experts].T.repeat(slots.shape[1], axis=1)
    chosen = cheapest(costs)
    if costs[np.arange(len(experts)), chosen].max() == barred:
        return None
    result = np.full(slots.shape, -1)
    result.ravel()[chosen] = experts
    copies = np.ones(len(weights))
    for gpu, slot in np.argwhere(result < 0) if fills else ():
        is_new = ~holdings(result[gpu], len(weights))
        options = np.flatnonzero(allowed[gpu] & (is_new | (not distinct)))
        if not len(options):
            return None
        result[gpu, slot] = expert = options[(weights / copies)[options].argmax()]
        copies[expert] += 1
    return result


def on_nodes(view: View, layer: int, liking: FloatArray) -> BoolArray:
    """Return [G, E]: where experts may be if the groups go to the nodes that they like most.

    `liking` is [nodes, groups]. Pins come first.
    """
    share = view.groups // view.nodes
    costs = -1.0 * liking
    if view.allowed is not None:
        costs += ~group_nodes(view, layer) * (np.ptp(liking) + 1) * view.groups
    home = cheapest(costs.T.repeat(share, axis=1)) // share
    allowed = view.node[:, None] == home.repeat(view.experts // view.groups)
    return np.asarray(allowed if view.allowed is None else allowed & view.allowed[layer])


def dealt_within_pins(view: View, layer: int, deal: IntArray) -> BoolArray:
    """Return [G, E] as `on_nodes` does, for a `deal` [nodes, groups of a node] in any order."""
    misfits = (~group_nodes(view, layer))[:, deal].sum(axis=2)
    return on_nodes(view, layer, holdings(deal[cheapest(1.0 * misfits)], view.groups).astype(float))


def layer_within(view: View, layer: int, slots: IntArray, allowed: BoolArray) -> IntArray | None:
    """Return `matched` for a layer of an instance; `None` also if an expert has no GPU."""
    if not allowed.any(axis=0).all():
        return None
    distinct = view.fields.limits.distinct_gpus
    weights = view.profile.weights[layer]
    return matched(allowed, slots, weights, distinct=distinct, fills=view.has_copies)


def within_pins(view: View, placed: IntArray) -> IntArray:
    """Return [L, G, c] that keeps the pins, and the groups on nodes; raises `NoDealError`."""
    if view.allowed is None:
        return placed
    result = placed.copy()
    # A deal that keeps the pins may still leave a GPU too few different experts to fill its slots.
    is_open = are_barred(view.allowed, placed).any(axis=(1, 2)) | (view.groups > 0)
    for layer in np.flatnonzero(is_open).tolist():
        slots = placed[layer]
        masks = _deals(view, layer, slots) if view.groups else [view.allowed[layer]]
        layers = (layer_within(view, layer, slots, mask) for mask in masks)
        found = next((each for each in layers if each is not None), None)
        if found is None:
            raise NoDealError
        result[layer] = found
    return result


def _deals(view: View, layer: int, slots: IntArray) -> Iterator[BoolArray]:
    """Yield masks [G, E] for the deal of groups in `slots`, then for random ones."""
    groups = slots.reshape(view.nodes, -1) // (view.experts // view.groups)
    deal = np.nonzero(holdings(groups, view.groups))[1].reshape(view.nodes, -1)
    yield dealt_within_pins(view, layer, deal)
    rng = np.random.default_rng(layer)
    for _ in range(DEALS):
        yield on_nodes(view, layer, rng.random((view.nodes, view.groups)))


def swapped_within(
    allowed: BoolArray, placed: IntArray, weights: FloatArray, *, distinct: bool
) -> IntArray:
    """Bring rows [n, G, c] within their pins [n, G, E], which allow a placement, in place.

    A misplaced replica swaps with the most similar one that it can, or else gives up its slot.
    """
    rows = np.arange(len(placed))
    while True:
        barred = are_barred(allowed[rows], placed[rows]).reshape(len(rows), placed[0].size)
        is_open = barred.any(axis=1)
        if not is_open.any():
            return placed
        rows = rows[is_open]
        at = np.arange(len(rows))
        part = placed[rows]
        gpu, slot = np.divmod(barred[is_open].argmax(axis=1), placed.shape[2])
        expert = part[at, gpu, slot]
        may_go = allowed[rows, :, expert]
        may_come = allowed[rows, gpu]
        if distinct:
            may_go &= (part != expert[:, None, None]).all(axis=2)
            may_come &= ~holdings(part[at, gpu], weights.shape[1])
        loads = slot_loads(weights[rows], part)
        change = np.abs(loads - loads[at, gpu, slot, None, None])
        change[~(may_go[:, :, None] & may_come[at[:, None, None], part])] = np.inf
        other, there = np.divmod(change.reshape(len(at), -1).argmin(axis=1), placed.shape[2])
        swaps = np.isfinite(change[at, other, there])
        copies = by_expert(part, weights.shape[1])
        heir = np.where(may_come, weights[rows] / copies, -1).argmax(axis=1)
        placed[rows, gpu, slot] = np.where(swaps, part[at, other, there], heir)
        placed[rows[swaps], other[swaps], there[swaps]] = expert[swaps]
        for stuck in np.flatnonzero(~swaps & ((copies[at, expert] == 1) | ~may_come[at, heir])):
            row = rows[stuck]
            found = matched(allowed[row], part[stuck], weights[row], distinct=distinct)
            assert found is not None
            placed[row] = found


def slot_mask(view: View) -> BoolArray | None:
    """Return the pins as [L, G c, G], with an expert that may be anywhere for each spare slot."""
    if view.allowed is None:
        return None
    spare = ((0, 0), (0, view.width - view.experts), (0, 0))
    return np.pad(view.allowed.swapaxes(1, 2), spare, constant_values=True)


def may_swap(allowed: BoolArray, home: IntArray) -> BoolArray:
    """Return [n, n]: whether the pins [n, G] let two experts with these homes change places."""
    may_go = allowed[:, home]
    return np.asarray(may_go & may_go.T)
