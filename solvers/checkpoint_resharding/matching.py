"""Maximum-weight bipartite matching of shards and devices, by SciPy (Jonker and Volgenant 1987).

Devices are identified here by their *position* in the list of new devices.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.checkpoint_resharding.overlaps import Overlaps

UNMATCHED = -1

DENSE_SHARE = 0.25
"""Above this share of overlapping pairs, a dense table is faster than a sparse graph."""
MAX_DENSE_CELLS = 2**26
"""The size of the largest dense table: 512 MiB of floats."""


def max_weight_matching(overlaps: Overlaps, shards: int, devices: int) -> IntArray:
    """Return the position of each shard's device; `UNMATCHED` for a shard that keeps nothing."""
    cells = shards * devices
    is_dense = len(overlaps.amount) > DENSE_SHARE * cells
    if is_dense and cells <= MAX_DENSE_CELLS:
        return _dense_matching(overlaps, shards, devices)
    return _sparse_matching(overlaps, shards, devices)


def _dense_matching(overlaps: Overlaps, shards: int, devices: int) -> IntArray:
    from scipy.optimize import linear_sum_assignment

    table = np.zeros((shards, devices))
    table[overlaps.shard, overlaps.position] = overlaps.amount
    shard, position = linear_sum_assignment(table, maximize=True)
    match: IntArray = np.where(table[shard, position] > 0, position, UNMATCHED).astype(np.int64)
    return match


def _sparse_matching(overlaps: Overlaps, shards: int, devices: int) -> IntArray:
    from scipy.sparse import csr_array
    from scipy.sparse.csgraph import min_weight_full_bipartite_matching

    # SciPy matches every shard, so each one also gets a dummy device with an overlap of zero.
    all_shards = np.arange(shards)
    row = np.concatenate([overlaps.shard, all_shards])
    column = np.concatenate([overlaps.position, devices + all_shards])

    # SciPy minimises, so an edge costs `offset - overlap`. The offset keeps all costs positive,
    # because a stored zero would count as a missing edge.
    offset = float(overlaps.amount.max(initial=0)) + 1.0
    cost = np.concatenate([offset - overlaps.amount, np.full(shards, offset)])

    graph = csr_array((cost, (row, column)), shape=(shards, devices + shards))
    _, matched_column = min_weight_full_bipartite_matching(graph)
    position = matched_column.astype(np.int64)
    match: IntArray = np.where(position < devices, position, UNMATCHED)
    return match


def place_unmatched_shards(match: IntArray, devices: int) -> IntArray:
    """Complete a matching to a placement: unmatched shards take the unused devices in order."""
    unused_devices = np.setdiff1d(np.arange(devices), match)
    unmatched_shards = np.flatnonzero(match == UNMATCHED)

    placement = match.copy()
    placement[unmatched_shards] = unused_devices[: len(unmatched_shards)]
    return placement
