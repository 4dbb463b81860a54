"""A lower bound on the communication time of a grid, from each device's nearest neighbours.

In DT-FM's model (Yuan et al. 2022), a plan is a grid of devices with one row per stage and one
column per pipeline. With D pipelines, a stage has D replicas, and a boundary between two stages has
D pairs of devices. The time of a plan is the sum of two terms, which are first bounded separately:

- The slowest gradient exchange. A device exchanges with the D - 1 other replicas of its stage in
  sequence, which takes at least as long as with its D - 1 nearest neighbours.
- The total time of the boundaries, each as slow as its slowest pair. The k fastest boundaries have
  k D pairs, which lie along the pipelines and so form a forest. No forest of n edges has a longest
  edge below the n-th shortest edge of a minimum spanning tree. So the k-th fastest boundary takes
  at least as long as the (k D)-th shortest edge of that tree.

If the grid needs every device, a joint bound is tried too. For any two devices x and y, the
pipeline of x meets the stage of y in some device z. So the time is at least the minimum over z of
the boundary time of a pipeline with x and z, plus the gradient time of a stage with z and y. The
devices of one *region* have the same links, so this is computed per region.
"""

import math
from itertools import product

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.costs.grid import device_regions, pair_costs
from planner.models.heterogeneous_training.input.machines import Scattered

_MEAN_WEIGHTS = (0.01, 0.25, 0.5, 0.75, 0.99)
"""Weights of the means that `_stage_bounds` tries. Any are valid; these are tuning values."""

_MAX_WORK = 3e8
"""The joint bound is skipped above this many array entries, which take about a second."""


def neighbour_bound(scattered: Scattered) -> float:
    """Return a lower bound in seconds on every grid; infinite if there are too few devices."""
    region_of = device_regions(scattered)
    replicas = scattered.replicas
    needed_devices = scattered.stages * replicas
    if len(region_of) < needed_devices:
        return math.inf

    # The seconds of gradients and of activations, as `[device, device]`.
    sync, send = (matrix[np.ix_(region_of, region_of)] for matrix in pair_costs(scattered))

    # At best, the grid uses the devices whose nearest neighbours are closest.
    np.fill_diagonal(sync, np.inf)
    neighbour_times = np.sort(sync, axis=1)[:, : replicas - 1].sum(axis=1)
    sync_bound = np.sort(neighbour_times)[needed_devices - 1]

    # The D-th, 2 D-th, ... shortest edges of the tree bound the boundaries, the fastest first.
    tree_edges = sorted(_spanning_tree_edges(send))
    boundary_bounds = tree_edges[replicas - 1 :: replicas][: scattered.stages - 1]
    separate_bound = float(sync_bound + sum(boundary_bounds))

    regions = len(scattered.regions)
    work = regions**2 * (scattered.stages * regions + len(_MEAN_WEIGHTS) * len(region_of))
    if len(region_of) > needed_devices or work > _MAX_WORK:
        return separate_bound

    # The joint bound, over the regions that have devices: max over x and y of min over z.
    with_devices = np.ix_(np.unique(region_of), np.unique(region_of))
    pipeline_times = _pipeline_bounds(scattered, boundary_bounds)[with_devices]  # [x, z]
    stage_times = _stage_bounds(scattered, float(sync_bound))[with_devices]  # [z, y]
    joint_bound = float(_min_plus_product(pipeline_times, stage_times).max())
    return max(separate_bound, joint_bound)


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

    # A hop needs a device in the region that it enters, or a second one to stay in its region.
    devices = np.array([region.devices for region in scattered.regions])
    send[devices < np.where(is_same_region, 2, 1)] = np.inf

    # `walk` is the length of the shortest walk, first for h = 0. Each pass of the loop adds a hop,
    # which leaves one boundary fewer off the walk.
    walk = np.where(is_same_region, 0.0, np.inf)
    bounds = walk + sum(boundary_bounds)
    for off_walk_count in reversed(range(len(boundary_bounds))):
        walk = _min_plus_product(walk, send)

        # The maximum keeps the total from falling below the sum of all `boundary_bounds`.
        on_walk_time = np.maximum(walk, sum(boundary_bounds[off_walk_count:]))
        bounds = np.minimum(bounds, on_walk_time + sum(boundary_bounds[:off_walk_count]))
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
        bounds[region] = np.maximum(bounds[region], sync[region] + to_others)

    # Within one region, the two devices may be the same.
    np.fill_diagonal(bounds, sync_bound)
    return bounds
