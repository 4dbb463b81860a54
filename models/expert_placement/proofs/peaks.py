"""Least peak loads by counting: the mean, the heaviest copy with its companions, and moves."""

import math
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower
from planner.models.expert_placement.costs import slot_loads
from planner.models.expert_placement.proofs.partitions import labelled_partitions, partition_count
from planner.models.expert_placement.proofs.pinned import pinned_peaks, possible_deals
from planner.models.expert_placement.view import View

DEALS = 3_000
"""Ways of dealing groups to nodes up to which each has a bound of its own."""
STEP_WORK = 10_000_000
"""Array elements, at 10,000 per call, for the bounds of all steps together: about 0.1 s."""


def _share_divisors(view: View, most: int) -> tuple[FloatArray, FloatArray]:
    """Return two tables [most] by replica count - 1, for an expert with at most so many replicas.

    Its heaviest replica carries at least its load over the first, and every replica at least its
    load over the second.
    """
    counts = np.arange(1.0, most + 1)
    rule = view.planning_rule
    if view.splits_evenly:
        return counts, counts
    if rule is None or not view.fields.limits.distinct_gpus:
        return counts, np.full(most, np.inf)
    shares = np.minimum.accumulate([rule.least_shares(count) for count in range(1, most + 1)])
    with np.errstate(divide="ignore"):
        heaviest, lightest = 1 / shares.T
    return heaviest, lightest


def counting_bound(view: View, weights: FloatArray, speed: FloatArray) -> FloatArray:
    """Return [n]: peaks that no filling of all slots with `weights` [n, E] is below."""
    slots = view.slots
    distinct = view.fields.limits.distinct_gpus
    gpus, spare = len(speed), len(speed) * slots - weights.shape[1]
    if not spare:
        return _without_copies(weights, speed, slots)
    # While the heaviest copy is lighter than it was before step j of the greedy replication,
    # those j copies are all needed; only the others can make its companions lighter.
    rows, most = np.arange(len(weights)), gpus if distinct else spare + 1
    copies, least = np.ones(weights.shape, dtype=np.int64), np.full(len(weights), np.inf)
    heavy_divisor, light_divisor = _share_divisors(view, most)
    for left in range(spare, -1, -1):
        each = weights / heavy_divisor[copies - 1]
        load = each.max(axis=1)
        if slots > 1:
            lightest = np.sort(weights / light_divisor[np.minimum(copies + left, most) - 1], axis=1)
            load += (
                lightest[:, : slots - 1].sum(axis=1) if distinct else (slots - 1) * lightest[:, 0]
            )
        least = np.minimum(least, load)
        hottest = each.argmax(axis=1)
        copies[rows, hottest] = np.minimum(copies[rows, hottest] + 1, most)
    return np.asarray(np.maximum(weights.sum(axis=1) / speed.sum(), least / speed.max()))


def _without_copies(weights: FloatArray, speed: FloatArray, slots: int) -> FloatArray:
    rising, fastest = np.sort(weights, axis=1), np.sort(speed)[::-1]
    falling, count = rising[:, ::-1], np.arange(1, len(speed) + 1)
    if slots == 1:
        return np.asarray((falling / fastest).max(axis=1))
    # The k heaviest experts are on k GPUs at most, which hold k (c - 1) others as well.
    light = rising.cumsum(axis=1)
    together = falling.cumsum(axis=1)[:, count - 1] + light[:, count * (slots - 1) - 1]
    least = (together / fastest.cumsum()).max(axis=1)
    # And one of them has a companion that is none of the k (c - 1) - 1 lightest.
    pair = (falling[:, count - 1] + rising[:, count * (slots - 1) - 1]).max(axis=1)
    least = np.maximum(least, (pair + (light[:, slots - 3] if slots > 2 else 0)) / fastest[0])
    if (speed == 1).all() and (weights == np.rint(weights)).all():
        least = np.ceil(least * (1 - 1e-12))
    return np.asarray(least)


def group_deals(view: View, *, in_every_order: bool = False) -> IntArray | None:
    """Return every way [ways, nodes, groups of a node] to deal the groups; `None` if too many.

    Unless `in_every_order`, ways that differ only in the order of equally fast nodes count as one.
    """
    size, speeds = view.groups // view.nodes, view.speed.reshape(view.nodes, -1)
    are_alike = bool((speeds == speeds[0]).all()) and not in_every_order
    if are_alike and size == 1:
        return np.arange(view.groups).reshape(1, -1, 1)
    if partition_count(view.nodes, size) > DEALS:
        return None
    deals = labelled_partitions(view.nodes, size)
    return deals[(np.diff(deals[:, :, 0]) > 0).all(axis=1)] if are_alike else deals


def experts_of(view: View, groups: IntArray) -> IntArray:
    """Return the experts [..., m x size of a group] of some groups [..., m]."""
    members = np.arange(view.experts).reshape(view.groups, -1)
    return members[groups].reshape(*groups.shape[:-1], -1)


def deal_bounds(view: View, deals: IntArray) -> FloatArray:
    """Return [L, ways]: the counting bound of the worst node; infinite against the pins."""
    kinds, kind = np.unique(view.speed.reshape(view.nodes, -1), axis=0, return_inverse=True)
    sets, which = np.unique(deals.reshape(-1, deals.shape[2]), axis=0, return_inverse=True)
    weights = view.profile.weights[:, experts_of(view, sets)].reshape(view.layers * len(sets), -1)
    bounds = np.stack([counting_bound(view, weights, speed) for speed in kinds], axis=1)
    table = bounds.reshape(view.layers, len(sets), len(kinds))
    worst = table[:, which.reshape(deals.shape[:2]), kind.ravel()].max(axis=2)
    if view.allowed is not None:
        worst[~possible_deals(view, deals)] = np.inf
    return np.asarray(worst)


def slot_weights(view: View) -> FloatArray:
    """Return the weights, with an expert without tokens for each slot that stays empty."""
    empty = 0 if view.has_copies else view.width - view.experts
    return np.pad(view.profile.weights, ((0, 0), (0, empty)))


def least_peaks(view: View) -> FloatArray:
    """Return [L]: a peak that no placement of the layer is below, up to rounding."""
    least = _counted_peaks(view)
    return least if view.allowed is None else np.maximum(least, pinned_peaks(view))


def _counted_peaks(view: View) -> FloatArray:
    if view.groups and (deals := group_deals(view)) is not None:
        return np.asarray(deal_bounds(view, deals).min(axis=1))
    least = counting_bound(view, slot_weights(view), view.speed)
    if view.groups:
        totals = view.profile.weights.reshape(view.layers, view.groups, -1).sum(axis=2)
        speeds = view.speed.reshape(view.nodes, -1).sum(axis=1)
        least = np.maximum(least, _without_copies(totals, speeds, view.groups // view.nodes))
    return least


def step_weights(view: View, most: int) -> FloatArray:
    """Return [parts, L, E]: the steps of `step_load`, merged down to `most`; else the total."""
    if not view.sums_steps:
        return view.profile.weights[None]
    count = view.profile.step_count
    starts = np.linspace(0, count, min(most, count), endpoint=False, dtype=np.int64)
    layers = map(view.profile.by_step, range(view.layers))
    return np.stack([np.add.reduceat(steps, starts) for steps in layers], axis=1)


def least_costs(view: View) -> FloatArray:
    """Return [L]: the better of `least_peaks` for the total and its sum over the steps.

    The peak of merged steps is at most the sum of their peaks, so any partition gives a bound.
    """
    nodes = view.nodes if view.groups else 1
    group_sets = min(math.comb(view.groups, view.groups // nodes), DEALS)
    passes = max(view.width - view.experts, 0) // nodes + 3
    calls = passes + group_sets + view.layers * min(len(view.fields.pin), view.gpus)
    work = passes * view.layers * group_sets * view.experts // nodes + 10_000 * calls
    if not view.sums_steps or 2 * work > STEP_WORK:
        return least_peaks(view)
    parts = step_weights(view, STEP_WORK // work)
    routings = (replace(view.profile, trace=None, steps=part[None]) for part in parts)
    summed = sum(least_peaks(replace(view, profile=routing)) for routing in routings)
    return np.maximum(least_peaks(view), summed)


def needed_moves(view: View) -> tuple[IntArray, IntArray]:
    """Return [L] moves for lost experts or to fill the slots: in all, and to the busiest GPU."""
    wanted = view.slots if view.fields.limits.distinct_gpus else 1
    held = view.held if view.allowed is None else view.held & view.allowed
    unfilled = np.maximum(wanted - held.sum(axis=2), 0)
    total = np.maximum((~held.any(axis=1)).sum(axis=1), unfilled.sum(axis=1))
    return total, np.maximum(unfilled.max(axis=1), -(-total // view.gpus))


def load_bound(view: View, least: FloatArray) -> float:
    """Return the bound on the objective that follows from `least_costs` [L], rounded down."""
    total = _with_moves(view, least) if view.counts_moves else float(least.sum())
    is_exact = total < 2**40 and not view.price and (least == np.rint(least)).all()
    additions = view.profile.step_count if view.sums_steps else 0
    return total if is_exact else lower(total, view.width + view.layers + additions + 8)


def _with_moves(view: View, least: FloatArray) -> float:
    """Return the least sum of peaks and prices over all ways to share the moves among layers."""
    needed, budget = needed_moves(view)[0], view.fields.limits.moves
    table = np.maximum(least[:, None], _peaks_by_moves(view) * (needed == 0)[:, None])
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
    """Return [L, G + 1]: least peaks after m moves from a full placement; the last is for any m.

    A GPU that gets no new expert keeps all it has, and only further copies of these relieve it.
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
        reach = 1 + has_spare * view.held[layer, gpus].cumsum(axis=0).max(axis=1)
        needed = np.maximum.accumulate(-(-np.arange(1, view.gpus + 1) // reach))
        untouched = np.searchsorted(needed, np.arange(view.gpus), side="right")
        table[layer, :-1] = np.append(load[layer, gpus], 0.0)[untouched]
    return table
