"""EPLB: greedy replication of experts, then longest-processing-time (LPT) packing onto GPUs.

LPT (Graham, 1969) is restricted here to bins with equally many items. Every function solves n
independent problems at once, one per row. There are L layers, E experts, and G GPUs of c slots.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import View


def replicate(weights: FloatArray, width: int, max_replicas: int) -> tuple[IntArray, FloatArray]:
    """Return the expert and the load of each of `width` replicas, both [n, width].

    Each extra replica goes to the expert with the highest load per replica, up to `max_replicas`.
    This minimises the load of the heaviest replica.
    """
    rows, experts = np.arange(len(weights)), weights.shape[1]
    owner = np.tile(np.arange(width), (len(rows), 1))
    replicas, priority = np.ones_like(weights), weights.copy()
    for slot in range(experts, width):
        owner[:, slot] = hot = priority.argmax(axis=1)
        replicas[rows, hot] = count = replicas[rows, hot] + 1
        priority[rows, hot] = np.where(count < max_replicas, weights[rows, hot] / count, -1)
    return owner, np.take_along_axis(weights / replicas, owner, axis=1)


def longest_first(loads: FloatArray, bins: int, speed: FloatArray | None = None) -> IntArray:
    """Pack `loads` [n, items] by LPT; return the items in each bin [n, bins, size].

    Heaviest first, each item goes to the lightest bin that is not full, or with `speed` [n, bins]
    to the one that would finish it first. Ties go to the lowest index.
    """
    count, items = loads.shape
    size, order = items // bins, np.argsort(-loads, axis=1, kind="stable")
    if size == 1 and speed is None:
        return np.tile(np.arange(items), (count, 1))[:, :, None]
    total, filled = (
        np.zeros(count * bins, dtype=loads.dtype),
        np.zeros(count * bins, dtype=np.int64),
    )
    table, row_offset = total.reshape(count, bins), np.arange(count) * bins
    # A bin's last item makes its load infinite, so that it is not chosen again.
    closing = np.append(np.zeros(size - 1), np.inf).astype(loads.dtype)
    packed = np.empty((count * bins, size), dtype=np.int64)
    for item, load in zip(order.T, np.take_along_axis(loads, order, axis=1).T, strict=True):
        target = row_offset + (table if speed is None else (table + load[:, None]) / speed).argmin(
            axis=1
        )
        rank = filled[target]
        packed[target, rank], filled[target] = item, rank + 1
        total[target] += load + closing[rank]
    return packed.reshape(count, bins, size)


def pick(values: IntArray, places: IntArray) -> IntArray:
    """Return the `values` [n, m] at `places` [n, G, c], row by row."""
    return values[np.arange(len(values))[:, None, None], places]


def eplb_placement(view: View, loads: FloatArray) -> IntArray:
    """Return `eplb` for `loads` [L, E] on an instance's GPUs, ignoring speeds, pins and moves."""
    groups, nodes = (view.groups, view.nodes) if view.groups else (1, 1)
    return eplb(loads, view.gpus, view.slots, groups, nodes)


def eplb(loads: FloatArray, gpus: int, slots: int, groups: int = 1, nodes: int = 1) -> IntArray:
    """Return [L, G, c] as DeepSeek's EPLB (github.com/deepseek-ai/EPLB) places `loads` [L, E].

    It packs groups onto nodes, replicates experts within each node, and packs the replicas onto
    GPUs. Like the original, it computes in single precision.
    """
    weights: FloatArray = loads.astype("float32")
    layers, experts = weights.shape
    node_groups = longest_first(weights.reshape(layers, groups, -1).sum(axis=2), nodes)
    members = np.arange(experts).reshape(groups, -1)[node_groups].reshape(layers * nodes, -1)
    local = np.take_along_axis(weights.repeat(nodes, axis=0), members, axis=1)
    owner, per_replica = replicate(local, gpus * slots // nodes, gpus * slots + 1)
    return pick(members, pick(owner, longest_first(per_replica, gpus // nodes))).reshape(
        layers, gpus, -1
    )
