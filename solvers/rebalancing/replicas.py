"""Replica counts of placements [L, G, c], and their apportionment by EPLB's greedy rule."""

import numpy as np

from planner.solvers.rebalancing import BoolArray, FloatArray, IntArray
from planner.solvers.rebalancing.forecast import Forecast

RISK = 1.0
"""Standard deviations that are added to an expert's mean load when replicas are apportioned."""
TIE_BREAK = 1e-3
"""Weight of a GPU's other load in the choice of the slot for a new replica."""


def tally(items: IntArray, size: int, weights: np.ndarray | None = None) -> np.ndarray:
    """Return [..., size]: the count, or total weight, of each item along the last axis."""
    rows = items.reshape(-1, items.shape[-1])
    cells = (rows + size * np.arange(len(rows))[:, None]).ravel()
    totals = np.bincount(cells, None if weights is None else weights.ravel(), size * len(rows))
    return totals.reshape(*items.shape[:-1], size)


def holds(slots: IntArray, size: int) -> BoolArray:
    """Return [..., size]: whether each item occurs along the last axis."""
    held = np.zeros((*slots.shape[:-1], size), dtype=bool)
    np.put_along_axis(held, slots, True, axis=-1)
    return held


def occurrences(slots: IntArray) -> IntArray:
    """Return how often each slot's expert occurs before it along the last axis."""
    order, counts = slots.argsort(kind="stable"), np.empty_like(slots)
    is_first = np.diff(np.take_along_axis(slots, order, -1), prepend=0) != 0
    index = np.arange(slots.shape[-1])
    np.put_along_axis(counts, order, index - np.maximum.accumulate(index * is_first, -1), -1)
    return counts


def even_shares(placed: IntArray) -> FloatArray:
    """Return [n, G, c]: one over the number of replicas of each slot's expert."""
    cells = placed + (placed.max() + 1) * np.arange(len(placed))[:, None, None]
    return np.asarray(1 / np.bincount(cells.ravel())[cells])


def apportion(
    forecast: Forecast,
    placed: IntArray,
    allowed: BoolArray,
    hysteresis: float = 1e-9,
    max_moves: float = np.inf,
    gpu_moves: IntArray | None = None,
    small: float = 0.0,
) -> IntArray:
    """Give the least needed redundant slot to the expert with the largest replicas, repeatedly.

    GPUs receive only experts that they lack and are `allowed` [L, G, E]. The larger replica of the
    two experts must shrink by `hysteresis` times a GPU's mean load. At most `max_moves` slots
    change, and `gpu_moves` [L, G] on each GPU. Replicas below `small` times that load stay whole.
    """
    (count, gpus, per_gpu), experts = placed.shape, allowed.shape[2]
    load = forecast.mean + RISK * np.sqrt(forecast.variance)
    gpu_load = forecast.mean.sum(axis=1) / gpus
    min_gain = hysteresis * gpu_load
    slots, layers = placed.reshape(count, -1).copy(), np.arange(count)
    counts, is_open = tally(slots, experts), allowed & ~holds(placed, experts)
    left = np.full((count, gpus), np.inf) if gpu_moves is None else gpu_moves.astype(float)

    def size_without_one(load: FloatArray, counts: IntArray) -> FloatArray:
        return np.where(counts > 1, load / np.maximum(counts - 1, 1), np.inf)

    size, grown = load / counts, size_without_one(load, counts)
    by_slot = size[layers[:, None, None], placed]
    tie_break = TIE_BREAK * (by_slot.sum(axis=2, keepdims=True) - by_slot).reshape(slots.shape)
    while max_moves >= 1:
        threshold = np.maximum(grown.min(axis=1) + min_gain, small * gpu_load)
        if not len(layers := np.flatnonzero(size.max(axis=1) > threshold)):
            break
        taker = size[layers].argmax(axis=1)
        cost = grown.take(slots[layers] + experts * layers[:, None])
        is_worthwhile = cost < (size[layers, taker] - min_gain[layers])[:, None]
        has_moves, row = left[layers] > 0, layers[:, None]
        is_target = (is_open[layers, :, taker] & has_moves).repeat(per_gpu, axis=1)
        is_worthwhile &= (allowed[layers, :, taker] & has_moves).repeat(per_gpu, axis=1)
        size[layers, taker] = 0  # An expert that finds no slot is not tried again.
        if not is_worthwhile.any():
            continue
        cost += tie_break[layers]
        freed, is_direct = _cheapest(cost, is_worthwhile & is_target)
        target, is_good = freed, is_direct.copy()
        if is_worthwhile[~is_direct].any():
            # Engines start with all redundant slots on a few GPUs, which soon hold a hot expert.
            # It then displaces an expert of another GPU into the freed slot (an ejection chain).
            spare, has_spare = _cheapest(cost, is_worthwhile)
            is_target &= is_open[row, spare[:, None] // per_gpu, slots[layers]]
            displaced, has_target = _cheapest(tie_break[layers], is_target)
            freed, target = np.where(is_direct, freed, [spare, displaced])
            is_good |= has_spare & has_target
        moves = is_good * (2 - is_direct)
        is_good &= moves.cumsum() <= max_moves
        max_moves -= moves[is_good].sum()
        layers, taker, freed, target = (each[is_good] for each in (layers, taker, freed, target))
        both = layers, np.array([taker, slots[layers, freed]])
        counts[both] += [[1], [-1]]
        size[both] = load[both] / counts[both]
        grown[both] = size_without_one(load[both], counts[both])
        slots[layers, freed] = slots[layers, target]
        slots[layers, target] = taker
        changed = np.array([freed, target])
        is_open[layers, changed // per_gpu, slots[layers, changed]] = False
        left[layers, changed // per_gpu] -= 1  # Once only, if the two slots are the same.
    return slots.reshape(placed.shape)


def _cheapest(cost: FloatArray, is_eligible: BoolArray) -> tuple[IntArray, BoolArray]:
    """Return each row's eligible column of least cost, and whether it has one."""
    return np.where(is_eligible, cost, np.inf).argmin(axis=1), np.asarray(is_eligible.any(axis=1))
