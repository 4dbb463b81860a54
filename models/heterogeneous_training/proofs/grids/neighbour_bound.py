"""A lower bound on the communication time of a grid, from each device's nearest neighbours."""

import math
from itertools import product

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.costs.grid import device_regions, pair_costs
from planner.models.heterogeneous_training.input.machines import Scattered

_SHARES = (0.01, 0.25, 0.5, 0.75, 0.99)
"""Weights of the means that `_ring_seconds` tries."""

_MAX_WORK = 3e8
"""Array entries of the bound that joins gradients and boundaries; about a second."""


def neighbour_bound(scattered: Scattered) -> float:
    """Return a bound from each device's nearest neighbours; infinite with too few devices.

    With D replicas, the pairs of any k boundaries are a forest of k D edges, so the slowest of them
    is no faster than edge k D of a minimum spanning tree.
    """
    region_of, replicas, needed = (
        device_regions(scattered),
        scattered.replicas,
        scattered.stages * scattered.replicas,
    )
    if len(region_of) < needed:
        return math.inf
    sync, send = (each[np.ix_(region_of, region_of)] for each in pair_costs(scattered))
    np.fill_diagonal(sync, np.inf)
    nearest = np.sort(np.sort(sync, axis=1)[:, : replicas - 1].sum(axis=1))[needed - 1]
    # Prim's algorithm.
    tree, distance, device = [], np.full(len(region_of), np.inf), 0
    for _ in range(len(region_of) - 1):
        send[:, device] = distance[device] = np.inf
        distance = np.minimum(distance, send[device])
        device = int(distance.argmin())
        tree.append(distance[device])
    boundaries = sorted(tree)[replicas - 1 :: replicas][: scattered.stages - 1]
    separate_bound = float(nearest + sum(boundaries))
    work = len(scattered.regions) ** 2 * (
        scattered.stages * len(scattered.regions) + len(_SHARES) * len(region_of)
    )
    if len(region_of) > needed or work > _MAX_WORK:
        return separate_bound
    # With no device to spare, the pipeline of any x meets the stage of any y in some device z.
    present = np.ix_(np.unique(region_of), np.unique(region_of))
    pipeline = _walk_seconds(scattered, boundaries)[present]
    stage = _ring_seconds(scattered, float(nearest))[present]
    return max(
        separate_bound, *(float((row[:, None] + stage).min(axis=0).max()) for row in pipeline)
    )


def _walk_seconds(scattered: Scattered, boundaries: list[float]) -> FloatArray:
    """Return the least time of all boundaries if a pipeline has devices of two regions.

    `boundaries` are rising lower bounds on the sorted boundaries; the result is `[region, region]`.
    """
    send = pair_costs(scattered)[1]
    devices = np.array([region.devices for region in scattered.regions])
    # A hop needs a second device.
    send[devices <= np.eye(len(send))] = np.inf
    walk = np.where(np.eye(len(send), dtype=bool), 0.0, np.inf)
    least = walk + sum(boundaries)
    for others in reversed(range(len(boundaries))):
        walk = np.array([(row[:, None] + send).min(axis=0) for row in walk])
        on_walk = np.maximum(walk, sum(boundaries[others:]))
        least = np.minimum(least, on_walk + sum(boundaries[:others]))
    return least


def _ring_seconds(scattered: Scattered, base_bound: float) -> FloatArray:
    """Return the least time of gradients if a stage has devices of two regions.

    The slower of the two devices takes at least any weighted mean of their times.
    """
    sync, region_of = pair_costs(scattered)[0], device_regions(scattered)
    least = np.full(sync.shape, base_bound if scattered.replicas > 1 else np.inf)
    first = np.minimum(region_of.searchsorted(np.arange(len(sync))), len(region_of) - 1)
    for region, share in product(range(len(sync)), _SHARES if scattered.replicas > 1 else ()):
        means = share * sync[region, region_of] + (1 - share) * sync[:, region_of]
        means[:, first[region]] = means[np.arange(len(sync)), first] = np.inf
        others = np.sort(means, axis=1)[:, : scattered.replicas - 2].sum(axis=1)
        least[region] = np.maximum(least[region], sync[region] + others)
    np.fill_diagonal(least, base_bound)
    return least
