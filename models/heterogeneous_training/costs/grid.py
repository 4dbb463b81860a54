"""Communication time of a grid of stages and replicas on scattered devices, and a lower bound.

The objective is that of DT-FM (Yuan et al. 2022, arXiv 2206.01288, section 3): the slowest gradient
exchange of any stage, plus the time of all stage boundaries.

A device exchanges a share of the gradients with each other replica of its stage, one after the
other; a boundary is as slow as its slowest pair, and is crossed twice.
"""

import math
from collections import Counter
from itertools import product

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.plan import GridPlan

_SHARES = (0.01, 0.25, 0.5, 0.75, 0.99)
"""Weights of the means that `_ring_seconds` tries."""
_MAX_WORK = 3e8
"""Array entries of the bound that joins gradients and boundaries; about a second."""


def pair_costs(scattered: Scattered) -> tuple[FloatArray, FloatArray]:
    """Return the seconds of gradients and of activations, both ways, as `[region, region]`."""
    latency = np.array([region.latency for region in scattered.regions])
    rate = np.array([[x or np.inf for x in region.bandwidth] for region in scattered.regions])
    latency, rate = np.maximum(latency, latency.T), np.minimum(rate, rate.T)
    gradient_time = 2 * (latency + scattered.gradients / scattered.replicas / rate)
    activation_time = 2 * (latency + scattered.activations / rate)
    return gradient_time, activation_time


def stage_seconds(scattered: Scattered, plan: GridPlan) -> tuple[FloatArray, FloatArray]:
    """Return the seconds of each stage's gradients, and of each boundary."""
    index = {region.name: at for at, region in enumerate(scattered.regions)}
    grid = np.array([[index[name] for name in row] for row in plan.regions])
    sync, send = pair_costs(scattered)
    others = sync[grid[:, :, None], grid[:, None, :]] * (1 - np.eye(scattered.replicas))
    return others.sum(axis=2).max(axis=1), send[grid[:-1], grid[1:]].max(axis=1)


def evaluate_grid(scattered: Scattered, plan: GridPlan) -> Evaluation:
    """Return the slowest stage's gradient time plus the time of all boundaries."""
    used = Counter(name for row in plan.regions for name in row)
    over = used - Counter({region.name: region.devices for region in scattered.regions})
    violations = [
        Violation(code="gpus-unavailable", constraint="scattered.regions", where=name, amount=count)
        for name, count in over.items()
    ]
    if [len(row) for row in plan.regions] != [scattered.replicas] * scattered.stages:
        where = f"the grid is not {scattered.stages} by {scattered.replicas}"
        violations.append(Violation(code="plan-shape", constraint="scattered.stages", where=where))
    value, metrics = None, dict[str, Metric]()
    if not violations:
        sync, send = stage_seconds(scattered, plan)
        value = float(sync.max() + send.sum())
        metrics = {"sync_time": float(sync.max()), "boundary_time": float(send.sum())}
    objective = Objective(name="communication_time", value=value, unit="s")
    return Evaluation(objectives=(objective,), metrics=metrics, violations=tuple(violations))


def device_regions(scattered: Scattered) -> IntArray:
    """Return the region of each device."""
    return np.repeat(
        np.arange(len(scattered.regions)), [region.devices for region in scattered.regions]
    )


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
