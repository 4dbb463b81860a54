"""Exact dynamic program for a grid of scattered devices in few regions.

The rows of the grid are pipeline stages of `scattered.replicas` devices, each of which is paired
with a device of the next stage. A boundary between two stages takes the time of its slowest pair.
The objective is the slowest gradient exchange within any stage, plus the times of all boundaries.

Devices of one region are interchangeable, so a stage is described by its *mix*: its device count in
each region. For each limit on the gradient time, the program finds the sequence of mixes within
that limit that has the least total boundary time. It extends partial sequences (*labels*) one
stage at a time, and keeps the cheapest label for each last mix and set of remaining devices.
"""

import math
from collections.abc import Callable
from itertools import combinations_with_replacement
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.grid import pair_costs
from planner.models.heterogeneous_training.input.machines import Scattered

# Limits on time and memory, beyond which the program gives up.
MAX_LABELS = 1_000_000
_MAX_EXTENSIONS = 10 * MAX_LABELS  # Pairs of a label and a next mix, in one stage.
_MAX_WORK = 200 * MAX_LABELS  # In all; an extension counts 1, and a new label 20 more.
_MAX_REGIONS = 10
_MAX_ENUMERATED = 10_000  # Mixes, including those for which a region has too few devices.
_MAX_MIXES = 1_500
_MAX_HALL_TESTS = 1e9


class _MixTables(NamedTuple):
    """The possible mixes of a stage, and their times in seconds."""

    mixes: IntArray
    """Device counts as `[mix, region]`."""
    sync_times: FloatArray
    """The gradient exchange of each mix."""
    boundary_times: FloatArray
    """The slowest link between two stages in their best matching, as `[mix, next mix]`."""


def _mix_tables(scattered: Scattered) -> _MixTables | None:
    """Return the tables of all mixes, or `None` if they would be too large."""
    regions = len(scattered.regions)
    if regions > _MAX_REGIONS:
        return None
    if math.comb(regions + scattered.replicas - 1, regions - 1) > _MAX_ENUMERATED:
        return None

    devices = [region.devices for region in scattered.regions]
    multisets = combinations_with_replacement(range(regions), scattered.replicas)
    mixes = np.array([np.bincount(multiset, minlength=regions) for multiset in multisets])
    mixes = mixes[(mixes <= devices).all(axis=1)]

    # The seconds of a gradient exchange and of a send between two devices, as [region, region].
    sync, send = pair_costs(scattered)

    # `_boundary_times` makes one test for each two mixes, set of regions and distinct send time.
    hall_tests = len(mixes) ** 2 * 2**regions * len(np.unique(send))
    if len(mixes) > _MAX_MIXES or hall_tests > _MAX_HALL_TESTS:
        return None

    # A device exchanges gradients with each other device of its stage in turn, and the stage
    # waits for the slowest of the regions that it uses.
    other_devices = mixes[:, None, :] - np.eye(regions)  # [mix, own region, other region]
    seconds_by_region = (other_devices * sync).sum(axis=2)
    sync_times = np.where(mixes > 0, seconds_by_region, 0).max(axis=1)
    return _MixTables(mixes, sync_times, _boundary_times(mixes, send))


def _boundary_times(mixes: IntArray, send: FloatArray) -> FloatArray:
    """Return for each two mixes the least time within which their devices can all be paired.

    Take a time t, and a set S of regions. The *senders* are the first mix's devices in S. The
    *receivers* are the second mix's devices that some region of S reaches within t. By Hall's
    theorem, all devices can be paired within t exactly if senders <= receivers for every S.
    """
    # All non-empty sets of regions as 0/1 rows, from the bits of the numbers 1, 2, 3, ...
    regions = len(send)
    region_sets = (np.arange(1, 2**regions)[:, None] >> np.arange(regions)) & 1
    senders = (region_sets @ mixes.T).astype(np.int16)  # [set, mix]

    # The thresholds descend, so each pair of mixes ends with the lowest one that suffices.
    thresholds = np.unique(send)[::-1]
    times = np.full((len(mixes), len(mixes)), thresholds[0])
    for threshold in thresholds[1:]:
        is_reachable = (region_sets @ (send <= threshold)) > 0  # [set, region]
        receivers = (is_reachable @ mixes.T).astype(np.int16)  # [set, mix]
        meets_hall = senders[:, :, None] <= receivers[:, None, :]  # [set, mix, next mix]
        has_matching = meets_hall.all(axis=0)
        times[has_matching] = threshold
    return times


def best_mixes_below(
    scattered: Scattered, cutoff: float, tick: Callable[[], None] = lambda: None
) -> tuple[float, IntArray | None] | None:
    """Return the optimal time and its mixes as `[stage, region]`, if that time is below `cutoff`.

    The result is `(cutoff, None)` if no grid is faster, and `None` if the program is too large to
    finish. `tick` is called once per stage, and may raise an exception to stop the search.
    """
    tables = _mix_tables(scattered)
    if tables is None:
        return None

    devices = np.array([region.devices for region in scattered.regions])
    best_mixes = None
    work = 0
    for sync_limit in np.unique(tables.sync_times):
        allowed = np.flatnonzero(tables.sync_times <= sync_limit)
        mixes = tables.mixes[allowed]
        boundary_times = tables.boundary_times[np.ix_(allowed, allowed)]

        # One row per label: its mix in each stage so far, its unused devices, and its time. That
        # time is the limit on the gradient exchange, plus the boundaries so far.
        paths = np.arange(len(mixes))[:, None]
        unused = devices - mixes
        costs = np.full(len(mixes), sync_limit)

        # `later_stages` counts those that remain after the one that is appended.
        for later_stages in reversed(range(scattered.stages - 1)):
            tick()
            extensions = len(costs) * len(mixes)
            work += extensions
            if extensions > _MAX_EXTENSIONS or work > _MAX_WORK:
                return None

            # Append each mix to each label, unless even the fastest later boundaries are too slow.
            extended_costs = costs[:, None] + boundary_times[paths[:, -1]]  # [label, next mix]
            lower_bounds = extended_costs + later_stages * boundary_times.min()
            parent, next_mix = np.nonzero(lower_bounds < cutoff)
            work += 20 * len(parent)
            if len(parent) > MAX_LABELS:
                return None

            unused = unused[parent] - mixes[next_mix]
            costs = extended_costs[parent, next_mix]
            keep = _cheapest_per_state(unused, next_mix, costs)
            paths = np.column_stack([paths[parent[keep]], next_mix[keep]])
            unused = unused[keep]
            costs = costs[keep]

        if len(costs) and costs.min() < cutoff:
            cutoff = float(costs.min())  # From here on, a grid must beat the best one found.
            best_mixes = mixes[paths[costs.argmin()]]
    return cutoff, best_mixes


def _cheapest_per_state(unused: IntArray, last_mix: IntArray, costs: FloatArray) -> IntArray:
    """Return the index of the cheapest feasible label for each state (unused devices, last mix)."""
    feasible = np.flatnonzero((unused >= 0).all(axis=1))
    by_cost = feasible[np.argsort(costs[feasible], kind="stable")]

    # Viewed as one string of bytes, 2 per entry, a row is a single key. `unique` finds its first
    # occurrence, which is the cheapest.
    states = np.column_stack([unused, last_mix])[by_cost].astype(np.int16)
    _, first_occurrences = np.unique(states.view(f"V{2 * states.shape[1]}"), return_index=True)
    return np.asarray(by_cost[first_occurrences])
