"""Latency-bandwidth (alpha-beta) model of ring collectives, for all degree vectors at once.

A degree vector s describes a process group with s_l members at level l of the cluster, innermost
first. For a buffer of V bytes, a device receives at level l

    v_l = V / (s_1 ... s_{l-1}) (1 - 1 / s_l)

bytes in s_l - 1 ring steps of an all-gather or a reduce-scatter; an all-reduce does both. Levels
run sequentially or pipelined. A flat ring runs at its slowest link, and a torus on all axes at
once. For the ring costs, see Thakur, Rabenseifner and Gropp 2005, "Optimization of collective
communication operations in MPICH".

In the code, s is a row of `vectors.table`, s_1 ... s_{l-1} is `vectors.inner`, and the group size
is `vectors.product`. A unit of a level is one of its children, such as a node of a rack, and
`machine.fanout` counts them. Like the machine's latencies and rates, it has one entry per level.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.costs.collectives import tree_delay
from planner.models.hierarchical_sharding.hierarchy.divisors import DegreeVectors
from planner.models.hierarchical_sharding.hierarchy.machine import MachineArrays


def collective_times(
    machine: MachineArrays,
    vectors: DegreeVectors,
    volumes: FloatArray,
    buckets: int,
    operation: str,
    strides: IntArray | int = 1,
) -> FloatArray:
    """Return the seconds of a collective, shape (volumes, vectors).

    Parameters
    ----------
    volumes
        Bytes of the gathered buffer; the result has one row for each.
    buckets
        Calls in which a buffer is sent. Every call pays the latency; 0 means no latency.
    operation
        `all_gather`, `reduce_scatter` or `all_reduce`.
    strides
        For each volume, the distance in units of the outermost level between the members of a
        group (1 for neighbours). It matters only if that level is oversubscribed.
    """
    latency = buckets * _latency(machine, vectors, operation)
    if machine.has_curves:
        # The achieved bandwidth is a curve over the size of a call, so price each volume apart.
        calls = max(buckets, 1)
        transfer = _transfer_time(machine, vectors, volumes, calls, operation, strides)
    else:
        seconds_per_byte = _transfer_time(machine, vectors, np.ones(1), 1, operation, strides)
        transfer = volumes[:, None] * seconds_per_byte

    if machine.tree_latency is not None:
        nodes = vectors.table[:, -1]
        on_tree = tree_delay(buckets * np.log2(nodes) * machine.tree_latency, transfer)
        latency = np.where(nodes > 1, np.minimum(latency, on_tree), latency)
    return latency + transfer


def _latency(machine: MachineArrays, vectors: DegreeVectors, operation: str) -> FloatArray:
    """Return the latency of one call, by vector."""
    passes = 2 if operation == "all_reduce" else 1
    if machine.algorithm == "flat_ring":
        # Every ring step waits for the slowest level that the group spans.
        slowest = np.where(vectors.table > 1, machine.latency, 0.0).max(axis=1)
        result: FloatArray = passes * (vectors.product - 1) * slowest
        return result

    steps = (vectors.table - 1.0) * passes  # [vector, level]
    if operation == "all_reduce":
        # At an `in_network` level the switch reduces. That takes one step up to it and one down,
        # however many members there are.
        switched = np.array(machine.in_network) & (vectors.table > 1)
        steps = np.where(switched, 2.0, steps)
    total: FloatArray = steps @ machine.latency
    return total


def _transfer_time(
    machine: MachineArrays,
    vectors: DegreeVectors,
    volumes: FloatArray,
    calls: int,
    operation: str,
    strides: IntArray | int,
) -> FloatArray:
    """Return the time without latency, shape (volumes, vectors)."""
    passes = 2.0 if operation == "all_reduce" else 1.0
    if machine.algorithm == "torus":
        moved = passes * volumes[:, None] * (1 - 1 / vectors.product)
        return moved / _torus_rate(machine, vectors)
    if machine.algorithm == "flat_ring":
        moved = passes * volumes[:, None] * (1 - 1 / vectors.product)
        return moved / _ring_rate(machine, vectors, volumes / calls, operation, strides)

    total = np.zeros((len(volumes), len(vectors)))
    for level in range(len(machine.fanout)):
        degree = vectors.table[:, level]
        buffer = volumes[:, None] / vectors.inner[:, level]
        moved = passes * buffer * (1 - 1 / degree)
        if operation == "all_reduce" and machine.in_network[level]:
            # The switch reduces, so a device receives the buffer at most once.
            max_received = np.where(degree > 1, buffer, 0.0)
            moved = np.minimum(moved, max_received)

        rate = machine.device_rate[level] * _efficiency(
            machine, level, operation, buffer / calls, degree
        )
        seconds = moved / (rate * machine.link_share(level, degree))
        total = np.maximum(total, seconds) if machine.algorithm == "pipelined" else total + seconds
    return total


def _efficiency(
    machine: MachineArrays, level: int, operation: str, size: FloatArray, group: IntArray
) -> FloatArray:
    """Return the achieved fraction of a level's bandwidth, shape (volumes, vectors).

    `size` has that shape and holds the bytes of one call. `group` has each vector's group size.
    """
    efficiency = machine.efficiency[level]
    if efficiency.constant is not None:
        return np.full(size.shape, efficiency.constant)

    achieved = np.ones(size.shape)
    for members in np.unique(group).tolist():
        columns = group == members
        achieved[:, columns] = efficiency.at(operation, size[:, columns], members)
    return achieved


def _torus_rate(machine: MachineArrays, vectors: DegreeVectors) -> FloatArray:
    """Return for each vector the total B/s of the torus axes (the levels) that it spans."""
    # A part of an axis has no wrap-around link, and so half the rate.
    is_full_axis = vectors.table == np.array(machine.fanout)
    axis_rate = np.where(is_full_axis, machine.device_rate, machine.device_rate / 2)
    total_rate = np.where(vectors.table > 1, axis_rate, 0.0).sum(axis=1)

    # A single device moves no bytes; the placeholder only avoids a division by zero.
    return np.where(total_rate > 0, total_rate, 1.0)


def _ring_rate(
    machine: MachineArrays,
    vectors: DegreeVectors,
    sizes: FloatArray,
    operation: str,
    strides: IntArray | int,
) -> FloatArray:
    """Return the bottleneck B/s of a flat ring in rank order, shape (sizes, vectors).

    `sizes` are the bytes of one call, on which the efficiency may depend.
    """
    slowest = np.full((len(sizes), len(vectors)), np.inf)
    call_size = np.broadcast_to(sizes[:, None], slowest.shape)
    group_size = vectors.product.astype(np.int64)

    for level in range(len(machine.fanout)):
        # A ring leaves each unit once. Each group has `inner` members among the unit's `devices`,
        # so `rings` groups share the unit's links. No ring is faster than one device's own link.
        devices = machine.unit_devices[level]
        degree = vectors.table[:, level]
        rings = devices / vectors.inner[:, level]
        rate = np.minimum(machine.unit_bandwidth[level] / rings, machine.device_bandwidth[level])

        # `machine.uplinks` models the switches of the outermost level, if they are oversubscribed.
        if machine.uplinks and level == len(machine.fanout) - 1:
            # `filled` gives their seconds per byte if such groups fill the cluster (pool 0), and
            # every device sends to another unit.
            rank_stride = np.reshape(strides, (-1, 1)) * devices
            seconds_if_all_send = machine.uplinks.filled(
                pool=0, pattern="ring", members=degree, stride=rank_stride
            )

            # Only `rings` of a unit's `devices` send, which shortens that time in proportion.
            # `slowdown` is its ratio to 1 / `device_rate`, the time on the unit's own links.
            slowdown = rate * seconds_if_all_send * rings / devices
            rate = rate / np.maximum(slowdown, 1.0)

        rate = rate * _efficiency(machine, level, operation, call_size, group_size)
        rate = rate * machine.link_share(level, degree)
        slowest = np.where(degree > 1, np.minimum(slowest, rate), slowest)

    # A single device moves no bytes, so any finite rate will do.
    return np.where(np.isinf(slowest), 1.0, slowest)
