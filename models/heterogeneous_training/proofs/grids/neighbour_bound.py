"""A lower bound on the communication time of a grid, from each device's nearest neighbours.

In DT-FM's model (Yuan et al. 2022), a plan is a grid of devices with one row per stage and one
column per pipeline. With D pipelines, a stage has D replicas, and a boundary between two stages has
D pairs of devices. The devices of one *region* have the same links. A plan's time is the sum of:

- The slowest gradient exchange (`sync`). A device exchanges with the D - 1 other replicas of its
  stage, one after another.
- The total time of the boundaries (`send`), each as slow as its slowest pair.

The two terms are bounded separately and, if the grid needs every device, also jointly.
"""

import math
from itertools import product

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.costs.grid import device_regions, pair_costs
from planner.models.heterogeneous_training.input.machines import Scattered

_MEAN_WEIGHTS = (0.01, 0.25, 0.5, 0.75, 0.99)
"""Weights of the means that `_stage_bounds` tries. Any are valid."""

_MAX_ENTRIES = 3e8
"""The joint bound is skipped above this many array entries, which take about a second."""


def neighbour_bound(scattered: Scattered) -> float:
    """Return a lower bound in seconds on every grid; infinite if there are too few devices."""
    region_of = device_regions(scattered)
    devices = len(region_of)
    needed_devices = scattered.stages * scattered.replicas
    if devices < needed_devices:
        return math.inf

    # `pair_costs` gives the seconds to exchange gradients, and activations, as `[region, region]`.
    # Here both are expanded to `[device, device]`.
    sync, send = (matrix[np.ix_(region_of, region_of)] for matrix in pair_costs(scattered))
    sync_bound = _sync_bound(sync, scattered.replicas, needed_devices)
    boundary_bounds = _boundary_bounds(send, scattered.replicas, scattered.stages)
    separate_bound = float(sync_bound + sum(boundary_bounds))

    if devices > needed_devices or _joint_bound_entries(scattered, devices) > _MAX_ENTRIES:
        return separate_bound
    return max(separate_bound, _joint_bound(scattered, sync_bound, boundary_bounds))


def _sync_bound(sync: FloatArray, replicas: int, needed_devices: int) -> float:
    """Return a lower bound on the slowest gradient exchange; overwrites the matrix's diagonal."""
    # At best, a device exchanges with its D - 1 nearest neighbours.
    np.fill_diagonal(sync, np.inf)
    best_times = np.sort(sync, axis=1)[:, : replicas - 1].sum(axis=1)

    # At best, the grid uses the devices with the lowest such times, and waits for the last of them.
    return float(np.sort(best_times)[needed_devices - 1])


def _boundary_bounds(send: FloatArray, replicas: int, stages: int) -> list[float]:
    """Return lower bounds on the fastest boundary, the second fastest, and so on.

    1. The k fastest boundaries have k D pairs. These lie along the pipelines, so form a forest.
    2. By Kruskal's algorithm, the longest edge of a forest with n edges is at least as long as the
       n-th shortest edge of a minimum spanning tree.
    3. So the k-th fastest boundary takes at least as long as the tree's (k D)-th shortest edge.

    For 3 stages with D = 2, the tree edges 1, 2, 4, 7, 9 give the bounds 2 and 7.
    """
    tree_edges = sorted(_spanning_tree_edges(send))
    return [tree_edges[k * replicas - 1] for k in range(1, stages)]


def _spanning_tree_edges(lengths: FloatArray) -> list[float]:
    """Return the edge lengths of a minimum spanning tree (Prim); overwrites the matrix."""
    edges = []
    distance_to_tree = np.full(len(lengths), np.inf)
    newest = 0

    for _ in range(len(lengths) - 1):
        # Infinite distances keep a device of the tree from being chosen again.
        lengths[:, newest] = np.inf
        distance_to_tree[newest] = np.inf

        distance_to_tree = np.minimum(distance_to_tree, lengths[newest])
        newest = int(distance_to_tree.argmin())
        edges.append(distance_to_tree[newest])
    return edges


def _joint_bound(scattered: Scattered, sync_bound: float, boundary_bounds: list[float]) -> float:
    """Return a lower bound on the sum of both terms, for a grid that uses every device.

    1. Take any two devices x and y. The pipeline of x meets the stage of y in some device z.
    2. The plan takes at least the boundary time of a pipeline with x and z, plus the gradient time
       of a stage with z and y.
    3. As z is not known, take the minimum over z. That holds for all x and y, so take the maximum.

    Only the regions of x, y and z matter.
    """
    occupied_regions = np.unique(device_regions(scattered))
    occupied_pairs = np.ix_(occupied_regions, occupied_regions)
    pipeline_times = _pipeline_bounds(scattered, boundary_bounds)[occupied_pairs]  # [x, z]
    stage_times = _stage_bounds(scattered, sync_bound)[occupied_pairs]  # [z, y]
    return float(_min_plus_product(pipeline_times, stage_times).max())


def _joint_bound_entries(scattered: Scattered, devices: int) -> int:
    """Return roughly how many array entries `_joint_bound` computes."""
    regions = len(scattered.regions)
    pipeline_entries = scattered.stages * regions**3
    stage_entries = len(_MEAN_WEIGHTS) * regions**2 * devices
    return pipeline_entries + stage_entries


def _min_plus_product(first: FloatArray, second: FloatArray) -> FloatArray:
    """Return the matrix whose entry i, j is the minimum over k of `first[i, k] + second[k, j]`."""
    return np.array([(row[:, None] + second).min(axis=0) for row in first])


def _pipeline_bounds(scattered: Scattered, boundary_bounds: list[float]) -> FloatArray:
    """Return a bound on the total boundary time if one pipeline has devices of two given regions.

    The result is `[region, region]`. `boundary_bounds` are lower bounds on the fastest boundary,
    the second fastest, and so on.

    If the two devices are h stages apart, the h boundaries between them take at least as long as
    the shortest walk of h hops between their regions. The other boundaries are at best the fastest
    ones. As h is not known, the bound is the minimum over all h.
    """
    _, send = pair_costs(scattered)
    is_same_region = np.eye(len(send), dtype=bool)

    # A hop needs a device in the region that it enters, or two if it stays within a region.
    devices_in_target = np.array([region.devices for region in scattered.regions])
    devices_for_hop = np.where(is_same_region, 2, 1)
    send[devices_in_target < devices_for_hop] = np.inf  # The axes are [source, target region].

    shortest_walk = np.where(is_same_region, 0.0, np.inf)  # For h = 0.
    bounds = shortest_walk + sum(boundary_bounds)
    for hops in range(1, len(boundary_bounds) + 1):
        shortest_walk = _min_plus_product(shortest_walk, send)

        # The sum is least if the walk, which may be slow anyway, takes the h slowest boundaries.
        off_walk_time = sum(boundary_bounds[:-hops])
        on_walk_time = np.maximum(shortest_walk, sum(boundary_bounds[-hops:]))
        bounds = np.minimum(bounds, on_walk_time + off_walk_time)
    return bounds


def _stage_bounds(scattered: Scattered, sync_bound: float) -> FloatArray:
    """Return a bound on the gradient time if one stage has devices of two given regions.

    The result is `[region, region]`, and is at least the general `sync_bound`.

    The two devices a and b exchange with each other, and with the D - 2 other devices c of their
    stage. The slower of the two takes at least the mean of their times, for any weight w in [0, 1]:

        sync(a, b) + sum over c of (w sync(a, c) + (1 - w) sync(b, c)).

    At best, the devices c are those with the D - 2 smallest terms in this sum.
    """
    sync, _ = pair_costs(scattered)
    if scattered.replicas == 1:  # A stage of one device cannot be in two regions.
        return np.where(np.eye(len(sync), dtype=bool), sync_bound, np.inf)

    regions = np.arange(len(sync))
    region_of = device_regions(scattered)

    # Devices are numbered region by region, so a binary search finds the first of each.
    # The minimum keeps the index valid for a region without devices, which the caller ignores.
    first_device = np.minimum(region_of.searchsorted(regions), len(region_of) - 1)

    bounds = np.full(sync.shape, sync_bound)
    for region, weight in product(range(len(sync)), _MEAN_WEIGHTS):
        # The terms of the sum for a device a in `region`, as `[region of b, device c]`.
        means = weight * sync[region, region_of] + (1 - weight) * sync[:, region_of]

        # Device c is neither a nor b, which are taken to be the first of their regions.
        means[:, first_device[region]] = np.inf
        means[regions, first_device] = np.inf

        to_others = np.sort(means, axis=1)[:, : scattered.replicas - 2].sum(axis=1)
        known_bounds = bounds[region]
        gradient_time = sync[region] + to_others
        bounds[region] = np.maximum(known_bounds, gradient_time)

    # Within one region, the two devices may be the same.
    np.fill_diagonal(bounds, sync_bound)
    return bounds
