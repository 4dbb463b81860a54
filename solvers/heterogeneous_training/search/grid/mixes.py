"""Exact dynamic program for a grid of scattered devices in few regions.

Devices of one region are interchangeable, so a pipeline stage is a mix: a device count per region.
For each threshold on the gradient time of a stage, the program finds the sequence of mixes with the
least total boundary time. Its state is the last mix and the devices left.
"""

import math
from collections.abc import Callable
from itertools import combinations_with_replacement

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.grid import pair_costs
from planner.models.heterogeneous_training.input.machines import Scattered

MAX_LABELS = 1_000_000
_MAX_REGIONS, _MAX_ENUMERATED, _MAX_MIXES, _MAX_HALL_TESTS = 10, 10_000, 1_500, 1e9


def _mixes(scattered: Scattered) -> tuple[IntArray, FloatArray, FloatArray] | None:
    """Return each mix of regions in a stage, its gradient time, and the best boundary of each two.

    Two mixes can be matched within a time if every set of regions has enough partners (Hall).
    """
    size = len(scattered.regions)
    devices = [region.devices for region in scattered.regions]
    if size > _MAX_REGIONS or math.comb(size + scattered.replicas - 1, size - 1) > _MAX_ENUMERATED:
        return None
    picks = combinations_with_replacement(range(size), scattered.replicas)
    mixes = np.array([np.bincount(pick, minlength=size) for pick in picks])
    mixes = mixes[(mixes <= devices).all(axis=1)]
    sync, send = pair_costs(scattered)
    thresholds = np.unique(send)[::-1]
    if len(mixes) > _MAX_MIXES or len(mixes) ** 2 * 2**size * len(thresholds) > _MAX_HALL_TESTS:
        return None
    boundary = np.full((len(mixes),) * 2, thresholds[0])
    sets = np.arange(1, 2**size)[:, None] >> np.arange(size) & 1
    for threshold in thresholds[1:]:
        need, partners = (
            (x @ mixes.T).astype(np.int16) for x in (sets, sets @ (send <= threshold) > 0)
        )
        boundary[(need[:, :, None] <= partners[:, None, :]).all(axis=0)] = threshold
    others = ((mixes[:, None, :] - np.eye(size)) * sync).sum(axis=2)
    return mixes, np.where(mixes > 0, others, 0).max(axis=1), boundary


def best_mixes_below(
    scattered: Scattered, value: float, tick: Callable[[], None] = lambda: None
) -> tuple[float, IntArray | None] | None:
    """Return the least time below `value` with its mixes `[stage, region]`, else `value` alone.

    Tries every sequence of mixes; returns `None` where they are too many.
    """
    if (tables := _mixes(scattered)) is None:
        return None
    mixes, sync, boundary = tables
    devices = np.array([region.devices for region in scattered.regions])
    best, work = None, 0
    for threshold in np.unique(sync):
        allowed = np.flatnonzero(sync <= threshold)
        steps = boundary[np.ix_(allowed, allowed)]
        path = np.arange(len(allowed))[:, None]
        left = devices - mixes[allowed]
        cost = np.full(len(allowed), threshold)
        for stages_left in reversed(range(scattered.stages - 1)):
            tick()
            work += len(cost) * len(allowed)
            if len(cost) * len(allowed) > 10 * MAX_LABELS or work > 200 * MAX_LABELS:
                return None
            longer = cost[:, None] + steps[path[:, -1]]
            parent, new = np.nonzero(longer + stages_left * steps.min() < value)
            work += 20 * len(parent)
            if len(parent) > MAX_LABELS:
                return None
            left, cost = left[parent] - mixes[allowed[new]], longer[parent, new]
            keep = np.flatnonzero((left >= 0).all(axis=1))
            keep = keep[np.argsort(cost[keep], kind="stable")]
            labels = np.column_stack([left, new])[keep].astype(np.int16)
            keep = keep[np.unique(labels.view(f"V{2 * labels.shape[1]}"), return_index=True)[1]]
            path = np.column_stack([path[parent[keep]], new[keep]])
            left = left[keep]
            cost = cost[keep]
        if len(cost) and cost.min() < value:
            value, best = float(cost.min()), mixes[allowed[path[cost.argmin()]]]
    return value, best
