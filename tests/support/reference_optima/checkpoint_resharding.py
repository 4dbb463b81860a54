"""Brute-force optimum of small instances, for tests.

It tries every placement of the shards on distinct devices. Overlaps are computed range by range,
so that the result does not depend on `overlaps.py`.
"""

import itertools
import math

import numpy as np

from planner.models.checkpoint_resharding.instance import CheckpointResharding

MAX_PLACEMENTS = 50_000


def optimum(instance: CheckpointResharding) -> float | None:
    """Return the fewest bytes that any placement moves.

    Returns `None` if there are too many placements, or fewer devices than shards.
    """
    view = instance.view
    shards = view.shard_count
    devices = view.new_devices.tolist()
    if shards > len(devices) or math.perm(len(devices), shards) > MAX_PLACEMENTS:
        return None

    overlap = np.zeros((shards, len(devices)), dtype=np.int64)
    for shard in range(shards):
        overlap[shard] = [_overlap(instance, shard, device) for device in devices]

    # Each row of `placements` gives every shard a column of `overlap`.
    placements = np.array(list(itertools.permutations(range(len(devices)), shards)), dtype=np.int64)
    max_kept = overlap[np.arange(shards), placements].sum(axis=1).max()
    return (view.total - int(max_kept)) * view.weight


def _overlap(instance: CheckpointResharding, shard: int, device: int) -> int:
    """Return how many parameters of a shard a device already holds."""
    wanted, held = instance.view.wanted, instance.view.held
    shard_ranges = np.flatnonzero(wanted.owner == shard).tolist()
    device_ranges = np.flatnonzero(held.owner == device).tolist()

    total = 0
    for shard_range, device_range in itertools.product(shard_ranges, device_ranges):
        start = max(int(wanted.start[shard_range]), int(held.start[device_range]))
        stop = min(int(wanted.stop[shard_range]), int(held.stop[device_range]))
        total += max(0, stop - start)
    return total
