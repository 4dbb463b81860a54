"""EPLB: greedy replication of experts, then longest-processing-time (LPT) packing onto GPUs.

EPLB is DeepSeek's expert-parallel load balancer (github.com/deepseek-ai/EPLB). It fills the c slots
of G GPUs with replicas of E experts, in each of L layers. An expert's replicas share its load
equally. LPT (Graham, 1969) is restricted here to bins with equally many items.

`replicate` and `longest_first` solve n independent problems at once, one per row.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import View


def replicate(weights: FloatArray, width: int, max_replicas: int) -> tuple[IntArray, FloatArray]:
    """Return the expert and the load of each of `width` replicas, both [n, width].

    `weights` [n, E] are the experts' loads. Every expert gets one replica. Each further one goes
    to the expert with the highest load per replica, up to `max_replicas`. This minimises the load
    of the heaviest replica.
    """
    row_count, experts = weights.shape
    rows = np.arange(row_count)
    # The first E replicas are the experts themselves. The loop overwrites the other entries.
    replica_experts = np.tile(np.arange(width), (row_count, 1))
    counts = np.ones_like(weights)
    priority = weights.copy()

    for replica in range(experts, width):
        busiest = priority.argmax(axis=1)
        replica_experts[:, replica] = busiest
        new_count = counts[rows, busiest] + 1
        counts[rows, busiest] = new_count
        load_per_replica = weights[rows, busiest] / new_count
        # The priority -1 is below every load, so an expert at the limit is passed over.
        priority[rows, busiest] = np.where(new_count < max_replicas, load_per_replica, -1)

    return replica_experts, np.take_along_axis(weights / counts, replica_experts, axis=1)


def longest_first(loads: FloatArray, bins: int, speed: FloatArray | None = None) -> IntArray:
    """Pack `loads` [n, items] by LPT; return the items in each bin [n, bins, items per bin].

    Heaviest first, each item goes to the lightest bin that is not full. With `speed` [n, bins] it
    goes to the bin that would finish it first. Ties go to the lowest index.
    """
    row_count, items = loads.shape
    bin_size = items // bins
    if bin_size == 1 and speed is None:  # With one item per equal bin, every packing is as good.
        return np.tile(np.arange(items), (row_count, 1))[:, :, None]

    # The bins of all rows are numbered consecutively. `load_by_row` is a view of `bin_load`.
    first_bin = np.arange(row_count) * bins
    bin_load = np.zeros(row_count * bins, dtype=loads.dtype)
    load_by_row = bin_load.reshape(row_count, bins)
    filled = np.zeros(row_count * bins, dtype=np.int64)
    packed = np.empty((row_count * bins, bin_size), dtype=np.int64)
    # A bin's last item makes its load infinite, so that the bin is not chosen again.
    full_penalty = np.append(np.zeros(bin_size - 1), np.inf).astype(loads.dtype)

    order = np.argsort(-loads, axis=1, kind="stable")
    sorted_loads = np.take_along_axis(loads, order, axis=1)
    # Each iteration packs the next heaviest item of every row, so `item` and `load` are [n].
    for item, load in zip(order.T, sorted_loads.T, strict=True):
        finish_time = load_by_row if speed is None else (load_by_row + load[:, None]) / speed
        target = first_bin + finish_time.argmin(axis=1)
        position = filled[target]
        packed[target, position] = item
        filled[target] = position + 1
        bin_load[target] += load + full_penalty[position]

    return packed.reshape(row_count, bins, bin_size)


def take_by_row(values: IntArray, indices: IntArray) -> IntArray:
    """Return [n, G, c]: the entries of `values` [n, m] at `indices` [n, G, c], row by row."""
    return values[np.arange(len(values))[:, None, None], indices]


def eplb_placement(view: View, loads: FloatArray) -> IntArray:
    """Return `eplb` for `loads` [L, E] on an instance's GPUs, ignoring speeds, pins and moves."""
    if view.confined_groups:
        return eplb(loads, view.gpus, view.slots, view.confined_groups, view.nodes)
    return eplb(loads, view.gpus, view.slots)


def eplb(loads: FloatArray, gpus: int, slots: int, groups: int = 1, nodes: int = 1) -> IntArray:
    """Return the expert in each slot [L, G, c], as EPLB places experts with `loads` [L, E].

    The experts form `groups` equal ranges, each of which stays on one of the `nodes`. Like the
    original, this computes in single precision, and may put two replicas of an expert on one GPU.
    """
    weights: FloatArray = loads.astype("float32")
    layers, experts = weights.shape

    # Pack the groups onto the nodes. From here on, each node of each layer is one row.
    group_loads = weights.reshape(layers, groups, -1).sum(axis=2)
    node_groups = longest_first(group_loads, nodes)  # [L, nodes, groups per node]
    group_experts = np.arange(experts).reshape(groups, -1)  # [groups, experts per group]
    node_experts = group_experts[node_groups].reshape(layers * nodes, -1)  # [row, experts per node]
    node_weights = np.take_along_axis(weights.repeat(nodes, axis=0), node_experts, axis=1)

    # Replicate the experts within each node, and pack the replicas onto its GPUs.
    no_limit = gpus * slots + 1
    replica_experts, replica_loads = replicate(node_weights, gpus * slots // nodes, no_limit)
    slot_replicas = longest_first(replica_loads, gpus // nodes)  # [row, GPUs per node, c]

    # Translate each slot's replica into its expert within the node, and then within the model.
    local_experts = take_by_row(replica_experts, slot_replicas)
    return take_by_row(node_experts, local_experts).reshape(layers, gpus, -1)
