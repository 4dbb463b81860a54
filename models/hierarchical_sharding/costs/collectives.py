"""Latency-bandwidth (alpha-beta) model of ring collectives, for all degree vectors at once.

For a buffer of V bytes over a group with s_l members at level l, a device receives at level l

    v_l = V / (s_1 ... s_{l-1}) (1 - 1 / s_l)

bytes in s_l - 1 ring steps of an all-gather or a reduce-scatter; an all-reduce does both. Levels
run sequentially or pipelined. A flat ring runs at its slowest link, and a torus on all axes at
once. For the ring costs, see Thakur, Rabenseifner and Gropp 2005, "Optimization of collective
communication operations in MPICH".
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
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

    `operation` is `all_gather`, `reduce_scatter` or `all_reduce`. Each buffer of `volumes` bytes
    is sent in `buckets` calls, and every call pays the latency; zero buckets mean no latency.
    `strides` has for each volume the distance between a group's units of the outermost level.
    """
    latency = buckets * _latency(machine, vectors, operation)
    sizes, calls = (volumes, max(buckets, 1)) if machine.has_curves else (np.ones(1), 1)
    seconds = _transfer_time(machine, vectors, sizes, calls, operation, strides)
    return latency + (seconds if machine.has_curves else volumes[:, None] * seconds)


def _latency(machine: MachineArrays, vectors: DegreeVectors, operation: str) -> FloatArray:
    """Return the latency of one call, by vector."""
    passes = 2 if operation == "all_reduce" else 1
    if machine.algorithm == "flat_ring":
        slowest = np.where(vectors.table > 1, machine.latency, 0.0).max(axis=1)
        result: FloatArray = passes * (vectors.product - 1) * slowest
        return result
    steps = (vectors.table - 1.0) * passes
    if operation == "all_reduce":
        # Up to the switch and down again, however many members there are.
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
        degree, inner = vectors.table[:, level], vectors.inner[:, level]
        buffer = volumes[:, None] / inner
        moved = passes * buffer * (1 - 1 / degree)
        if operation == "all_reduce" and machine.in_network[level]:
            moved = np.minimum(moved, np.where(degree > 1, buffer, 0.0))
        rate = machine.rate[level] * _efficiency(machine, level, operation, buffer / calls, degree)
        seconds = moved / rate
        total = np.maximum(total, seconds) if machine.algorithm == "pipelined" else total + seconds
    return total


def _efficiency(
    machine: MachineArrays, level: int, operation: str, size: FloatArray, group: IntArray
) -> FloatArray:
    efficiency = machine.efficiency[level]
    if efficiency.constant is not None:
        return np.full(size.shape, efficiency.constant)
    achieved = np.ones(size.shape)
    for members in np.unique(group).tolist():
        achieved[:, group == members] = efficiency.at(operation, size[:, group == members], members)
    return achieved


def _torus_rate(machine: MachineArrays, vectors: DegreeVectors) -> FloatArray:
    """Return the total rate of the axes in use; a partial axis has no wrap-around link."""
    is_full_axis = vectors.table == np.array(machine.fanout)
    axis = np.where(is_full_axis, machine.rate, machine.rate / 2)
    used = np.where(vectors.table > 1, axis, 0.0).sum(axis=1)
    return np.where(used > 0, used, 1.0)


def _ring_rate(
    machine: MachineArrays,
    vectors: DegreeVectors,
    sizes: FloatArray,
    operation: str,
    strides: IntArray | int,
) -> FloatArray:
    """Return the bottleneck rate of a flat ring in rank order, shape (sizes, vectors).

    A ring leaves each unit once, so all groups with a member in a unit share its links.
    """
    slowest = np.full((len(sizes), len(vectors)), np.inf)
    for level in range(len(machine.fanout)):
        rings = machine.unit_devices[level] / vectors.inner[:, level]
        rate = np.minimum(machine.unit_bandwidth[level] / rings, machine.device_bandwidth[level])
        if machine.uplinks and level == len(machine.fanout) - 1:
            devices = machine.unit_devices[level]
            stride = np.reshape(strides, (-1, 1)) * devices
            if_all_send = machine.uplinks.filled(0, "ring", vectors.table[:, level], stride)
            rate = rate / np.maximum(rate * if_all_send * rings / devices, 1.0)
        group = vectors.product.astype(np.int64)
        size = np.broadcast_to(sizes[:, None], slowest.shape)
        rate = rate * _efficiency(machine, level, operation, size, group)
        slowest = np.where(vectors.table[:, level] > 1, np.minimum(slowest, rate), slowest)
    return np.where(np.isinf(slowest), 1.0, slowest)
