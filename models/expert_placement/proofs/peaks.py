"""Combinatorial lower bounds on the peak GPU load, as for makespan on parallel machines.

The peak is at least the mean load, and at least the heaviest replica plus the lightest ones that
can fill the other slots of its GPU. Expert groups, pins, steps and limited moves strengthen this.
There are L layers of E experts, and G GPUs with c slots per layer.
"""

import math
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower
from planner.models.expert_placement.costs.objectives import slot_loads
from planner.models.expert_placement.proofs.partitions import labelled_partitions, partition_count
from planner.models.expert_placement.proofs.pinned import feasible_assignments, pinned_peak_bounds
from planner.models.expert_placement.view import View

MAX_ASSIGNMENTS = 3_000
"""Maximum number of assignments of groups to nodes that are bounded individually."""
STEP_WORK = 10_000_000
"""Budget for per-step bounds in array elements, a call counting as 10,000: about 0.1 s."""


def share_divisors(view: View, limit: int) -> tuple[FloatArray, FloatArray]:
    """Return two tables whose entry r - 1 applies to an expert with at most r replicas.

    Its heaviest replica carries at least its load over the first, and every replica at least its
    load over the second.
    """
    counts = np.arange(1.0, limit + 1)
    rule = view.planning_rule
    if view.splits_evenly:
        return counts, counts
    if rule is None or not view.fields.limits.distinct_gpus:
        return counts, np.full(limit, np.inf)
    shares = np.minimum.accumulate([rule.share_bounds(count) for count in range(1, limit + 1)])
    with np.errstate(divide="ignore"):
        heaviest, lightest = 1 / shares.T
    return heaviest, lightest


def counting_bound(view: View, weights: FloatArray, speed: FloatArray) -> FloatArray:
    """Return a lower bound [n] on the peak when experts with `weights` [n, E] fill all slots."""
    slots = view.slots
    distinct = view.fields.limits.distinct_gpus
    gpus, spare = len(speed), len(speed) * slots - weights.shape[1]
    if not spare:
        return _unreplicated_bound(weights, speed, slots)
    # While the heaviest replica is lighter than it was before step j of the greedy replication,
    # those j replicas are all needed; only the others can make its companions lighter.
    rows, limit = np.arange(len(weights)), gpus if distinct else spare + 1
    replicas, bound = np.ones(weights.shape, dtype=np.int64), np.full(len(weights), np.inf)
    heavy_divisor, light_divisor = share_divisors(view, limit)
    for left in range(spare, -1, -1):
        heaviest = weights / heavy_divisor[replicas - 1]
        load = heaviest.max(axis=1)
        if slots > 1:
            lightest = np.sort(
                weights / light_divisor[np.minimum(replicas + left, limit) - 1], axis=1
            )
            load += (
                lightest[:, : slots - 1].sum(axis=1) if distinct else (slots - 1) * lightest[:, 0]
            )
        bound = np.minimum(bound, load)
        hottest = heaviest.argmax(axis=1)
        replicas[rows, hottest] = np.minimum(replicas[rows, hottest] + 1, limit)
    return np.asarray(np.maximum(weights.sum(axis=1) / speed.sum(), bound / speed.max()))


def _unreplicated_bound(weights: FloatArray, speed: FloatArray, slots: int) -> FloatArray:
    """Return the counting bound [n] when every expert has exactly one slot."""
    ascending, fastest = np.sort(weights, axis=1), np.sort(speed)[::-1]
    descending, count = ascending[:, ::-1], np.arange(1, len(speed) + 1)
    if slots == 1:
        return np.asarray((descending / fastest).max(axis=1))
    # The k heaviest experts are on k GPUs at most, which hold k (c - 1) others as well.
    light = ascending.cumsum(axis=1)
    together = descending.cumsum(axis=1)[:, count - 1] + light[:, count * (slots - 1) - 1]
    bound = (together / fastest.cumsum()).max(axis=1)
    # And one of them has a companion that is none of the k (c - 1) - 1 lightest.
    pair = (descending[:, count - 1] + ascending[:, count * (slots - 1) - 1]).max(axis=1)
    bound = np.maximum(bound, (pair + (light[:, slots - 3] if slots > 2 else 0)) / fastest[0])
    if (speed == 1).all() and (weights == np.rint(weights)).all():
        bound = np.ceil(bound * (1 - 1e-12))
    return np.asarray(bound)


def group_assignments(view: View, *, in_every_order: bool = False) -> IntArray | None:
    """Return all assignments [A, nodes, groups per node] of the groups; `None` if too many.

    Unless `in_every_order`, those that differ only by permuting equally fast nodes count as one.
    """
    size, speeds = view.groups // view.nodes, view.speed.reshape(view.nodes, -1)
    are_identical = bool((speeds == speeds[0]).all()) and not in_every_order
    if are_identical and size == 1:
        return np.arange(view.groups).reshape(1, -1, 1)
    if partition_count(view.nodes, size) > MAX_ASSIGNMENTS:
        return None
    assignments = labelled_partitions(view.nodes, size)
    return (
        assignments[(np.diff(assignments[:, :, 0]) > 0).all(axis=1)]
        if are_identical
        else assignments
    )


def experts_of(view: View, groups: IntArray) -> IntArray:
    """Return the experts [..., m x size of a group] of some groups [..., m]."""
    members = np.arange(view.experts).reshape(view.groups, -1)
    return members[groups].reshape(*groups.shape[:-1], -1)


def assignment_bounds(view: View, assignments: IntArray) -> FloatArray:
    """Return [L, A]: each assignment's bound for its worst node; infinite if it violates pins."""
    kinds, kind = np.unique(view.speed.reshape(view.nodes, -1), axis=0, return_inverse=True)
    sets, which = np.unique(
        assignments.reshape(-1, assignments.shape[2]), axis=0, return_inverse=True
    )
    weights = view.profile.weights[:, experts_of(view, sets)].reshape(view.layers * len(sets), -1)
    bounds = np.stack([counting_bound(view, weights, speed) for speed in kinds], axis=1)
    table = bounds.reshape(view.layers, len(sets), len(kinds))
    worst = table[:, which.reshape(assignments.shape[:2]), kind.ravel()].max(axis=2)
    if view.allowed is not None:
        worst[~feasible_assignments(view, assignments)] = np.inf
    return np.asarray(worst)


def slot_weights(view: View) -> FloatArray:
    """Return the experts' weights, padded with a zero for each slot that stays empty."""
    empty = 0 if view.fills_slots else view.width - view.experts
    return np.pad(view.profile.weights, ((0, 0), (0, empty)))


def peak_bounds(view: View) -> FloatArray:
    """Return a lower bound [L] on each layer's peak of the total load, up to rounding."""
    bound = _unpinned_bounds(view)
    return bound if view.allowed is None else np.maximum(bound, pinned_peak_bounds(view))


def _unpinned_bounds(view: View) -> FloatArray:
    if view.groups and (assignments := group_assignments(view)) is not None:
        return np.asarray(assignment_bounds(view, assignments).min(axis=1))
    bound = counting_bound(view, slot_weights(view), view.speed)
    if view.groups:
        totals = view.profile.weights.reshape(view.layers, view.groups, -1).sum(axis=2)
        speeds = view.speed.reshape(view.nodes, -1).sum(axis=1)
        bound = np.maximum(bound, _unreplicated_bound(totals, speeds, view.groups // view.nodes))
    return bound


def step_weights(view: View, limit: int) -> FloatArray:
    """Return [T, L, E]: the steps of `step_load`, merged so that T <= `limit`; else the total."""
    if not view.sums_steps:
        return view.profile.weights[None]
    count = view.profile.step_count
    starts = np.linspace(0, count, min(limit, count), endpoint=False, dtype=np.int64)
    layers = map(view.profile.by_step, range(view.layers))
    return np.stack([np.add.reduceat(steps, starts) for steps in layers], axis=1)


def layer_bounds(view: View) -> FloatArray:
    """Return [L]: the better of `peak_bounds` for the total and its sum over the steps.

    The peak of merged steps is at most the sum of their peaks, so any partition gives a bound.
    """
    nodes = view.nodes if view.groups else 1
    group_sets = min(math.comb(view.groups, view.groups // nodes), MAX_ASSIGNMENTS)
    passes = max(view.width - view.experts, 0) // nodes + 3
    calls = passes + group_sets + view.layers * min(len(view.fields.pin), view.gpus)
    work = passes * view.layers * group_sets * view.experts // nodes + 10_000 * calls
    if not view.sums_steps or 2 * work > STEP_WORK:
        return peak_bounds(view)
    merged = step_weights(view, STEP_WORK // work)
    routings = (replace(view.profile, trace=None, steps=step[None]) for step in merged)
    summed = sum(peak_bounds(replace(view, profile=routing)) for routing in routings)
    return np.maximum(peak_bounds(view), summed)


def needed_moves(view: View) -> tuple[IntArray, IntArray]:
    """Return the moves [L] that lost experts and empty slots force: in total, and to one GPU."""
    wanted = view.slots if view.fields.limits.distinct_gpus else 1
    held = view.held if view.allowed is None else view.held & view.allowed
    unfilled = np.maximum(wanted - held.sum(axis=2), 0)
    total = np.maximum((~held.any(axis=1)).sum(axis=1), unfilled.sum(axis=1))
    return total, np.maximum(unfilled.max(axis=1), -(-total // view.gpus))


def load_bound(view: View, bounds: FloatArray) -> float:
    """Return the bound on the objective from the layers' bounds [L], rounded down."""
    total = _bound_with_moves(view, bounds) if view.counts_moves else float(bounds.sum())
    is_exact = total < 2**40 and not view.price and (bounds == np.rint(bounds)).all()
    additions = view.profile.step_count if view.sums_steps else 0
    return total if is_exact else lower(total, view.width + view.layers + additions + 8)


def _bound_with_moves(view: View, bounds: FloatArray) -> float:
    """Minimise bounds plus move penalties over all splits of the budget, as a knapsack."""
    needed, budget = needed_moves(view)[0], view.fields.limits.moves
    table = np.maximum(bounds[:, None], np.where(needed[:, None] == 0, _peaks_by_moves(view), 0.0))
    table += view.price * (needed[:, None] + np.arange(table.shape[1]))
    if budget is None or budget - needed.sum() >= table.size:
        return float(table.min(axis=1).sum())
    best = np.zeros(budget - needed.sum() + 1)
    for row in table:
        before, best = best, best + row[0]
        for count in range(1, min(len(row), len(best))):
            np.minimum(best[count:], before[:-count] + row[count], out=best[count:])
    return float(best[-1])


def _peaks_by_moves(view: View) -> FloatArray:
    """Return [L, G + 1]: bounds after m moves from a full placement; the last holds for any m.

    A GPU that gets no new expert keeps all it has, and only further replicas of these relieve it.
    """
    fields, current = view.fields, view.current
    assert current is not None
    table, has_spare = np.zeros((view.layers, view.gpus + 1)), view.width > view.experts
    is_loose = has_spare and not (fields.limits.distinct_gpus and view.splits_evenly)
    if current.shape[2] != view.slots or is_loose:
        return table
    load = slot_loads(view.profile.weights, current).sum(axis=2) / view.speed
    order = np.argsort(-load, axis=1)
    for layer, gpus in enumerate(order):
        # Of the k busiest GPUs a move relieves its target and the holders of its expert.
        holders = view.held[layer, gpus].cumsum(axis=0).max(axis=1)
        reach = 1 + holders if has_spare else 1
        needed = np.maximum.accumulate(-(-np.arange(1, view.gpus + 1) // reach))
        untouched = np.searchsorted(needed, np.arange(view.gpus), side="right")
        table[layer, :-1] = np.append(load[layer, gpus], 0.0)[untouched]
    return table
