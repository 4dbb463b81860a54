"""Traffic and time of ring collectives, by counting bytes per device and per link.

A collective runs as one ring per level (sequentially or pipelined), as one flat ring, or over all
axes of a torus. Its time is the latency of the ring steps plus the transfer time of the busiest
link. This is deliberately independent of the closed forms in `costs/collectives.py`.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.evaluation.groups import label_rows
from planner.models.hierarchical_sharding.hierarchy.machine import MachineArrays


@dataclass(frozen=True, slots=True)
class Traffic:
    """The time and the bytes of one collective."""

    seconds: float
    received: FloatArray
    """Maximum bytes received by a device, by level."""
    egress: FloatArray
    """Maximum bytes sent by all devices of a child unit together, by level."""


def count_traffic(
    machine: MachineArrays, label: IntArray, volume: float, buckets: int, operation: str
) -> Traffic:
    """Return the cost of a collective that all groups run concurrently.

    `label` gives the group of each rank. The gathered buffer has `volume` bytes and is sent in
    `buckets` calls.
    """
    if machine.algorithm == "flat_ring":
        return _flat_ring(machine, label, volume, buckets, operation)
    stages = _stages(machine, label, volume, buckets, operation)
    if machine.algorithm == "torus":
        return _torus(machine, label, stages, volume, operation)
    combine = max if machine.algorithm == "pipelined" else sum
    seconds = sum(stage.latency for stage in stages) + combine(
        [stage.transfer_time for stage in stages]
    )
    return Traffic(
        float(seconds),
        np.array([stage.received for stage in stages]),
        np.array([stage.egress for stage in stages]),
    )


@dataclass(frozen=True, slots=True)
class _Stage:
    """One level of a hierarchical collective."""

    latency: float
    transfer_time: float
    received: float
    egress: float
    peers: int


def _stages(
    machine: MachineArrays, label: IntArray, volume: float, buckets: int, operation: str
) -> list[_Stage]:
    """Return the stages of an all-gather, whose chunks grow from the outermost level inwards.

    A reduce-scatter is the same in reverse, and an all-reduce does both.
    """
    rank = np.arange(len(label))
    members = np.bincount(label)[label]
    chunk = volume / members
    stages, in_unit = [], label
    for level in reversed(range(len(machine.fanout))):
        child = rank // machine.unit_devices[level]
        in_child = label_rows(np.stack([in_unit, child % machine.fanout[level]]).T)
        if (in_child == in_unit).all():
            peers = np.ones_like(label)
        else:
            ring = label_rows(np.stack([in_unit, _rank_in_group(in_child)]).T)
            peers = np.bincount(ring)[ring]
        stages.append(_stage(machine, level, (chunk, peers, child), buckets, operation))
        chunk, in_unit = chunk * peers, in_child
    return stages[::-1]


def _stage(
    machine: MachineArrays,
    level: int,
    ring: tuple[FloatArray, IntArray, IntArray],
    buckets: int,
    operation: str,
) -> _Stage:
    """Return one level's cost; `ring` holds each rank's chunk bytes, ring size and child unit."""
    chunk, peers, child = ring
    moved, steps = chunk * (peers - 1), peers - 1
    if operation == "all_reduce":
        moved, steps = 2 * moved, 2 * steps
        if machine.in_network[level]:
            moved = np.where(peers > 1, np.minimum(moved, chunk * peers), 0.0)
            steps = np.where(peers > 1, 2, 0)
    egress = np.bincount(child, weights=moved)
    transfer_time = max(
        float(egress.max()) / float(machine.unit_bandwidth[level]),
        float(moved.max()) / float(machine.device_bandwidth[level]),
    )
    group = int(peers.max())
    size = np.array([float((chunk * peers).max()) / max(buckets, 1)])
    efficiency = float(machine.efficiency[level].at(operation, size, group)[0])
    latency = buckets * float(steps.max()) * float(machine.latency[level])
    return _Stage(
        latency, transfer_time / efficiency, float(moved.max()), float(egress.max()), group
    )


def _rank_in_group(label: IntArray) -> IntArray:
    """Return the index of each rank within its group."""
    order = np.argsort(label, kind="stable")
    first = np.concatenate(([0], np.cumsum(np.bincount(label))))[:-1]
    position = np.empty(len(label), dtype=np.int64)
    position[order] = np.arange(len(label)) - first[label[order]]
    return position


def _torus(
    machine: MachineArrays, label: IntArray, stages: list[_Stage], volume: float, operation: str
) -> Traffic:
    """Use all axes concurrently; a partial axis has no wrap-around link and so half the rate."""
    passes = 2 if operation == "all_reduce" else 1
    members = int(np.bincount(label).max())
    rates = np.array(
        [
            0.0 if stage.peers == 1 else rate if stage.peers == fanout else rate / 2
            for stage, rate, fanout in zip(stages, machine.rate, machine.fanout, strict=True)
        ]
    )
    moved = passes * volume * (members - 1) / members
    received = moved * rates / rates.sum() if rates.any() else rates
    transfer_time = moved / float(rates.sum()) if rates.any() else 0.0
    seconds = sum(stage.latency for stage in stages) + transfer_time
    return Traffic(seconds, received, received)


def _flat_ring(
    machine: MachineArrays, label: IntArray, volume: float, buckets: int, operation: str
) -> Traffic:
    """Use one ring per group, in rank order; rings that leave a unit share its links."""
    passes = 2 if operation == "all_reduce" else 1
    levels, group_size = len(machine.fanout), int(np.bincount(label).max())
    order = np.argsort(label, kind="stable").reshape(-1, group_size)
    successor = np.empty(len(label), dtype=np.int64)
    successor[order.ravel()] = np.roll(order, -1, axis=1).ravel()
    rank, sent = np.arange(len(label)), passes * volume * (group_size - 1) / group_size
    # An edge belongs to the outermost level at which its ends differ.
    edge_level = np.full(len(label), -1)
    for level in range(levels):
        edge_level = np.where(
            rank // machine.unit_devices[level] != successor // machine.unit_devices[level],
            level,
            edge_level,
        )
    received, egress, transfer_time, latency = np.zeros(levels), np.zeros(levels), 0.0, 0.0
    for level in np.unique(edge_level[edge_level >= 0]).tolist():
        edges = edge_level == level
        egress[level] = np.bincount(rank[edges] // machine.unit_devices[level]).max() * sent
        received[level] = sent
        size = np.array([volume / max(buckets, 1)])
        efficiency = float(machine.efficiency[level].at(operation, size, group_size)[0])
        link = max(
            egress[level] / machine.unit_bandwidth[level],
            sent / machine.device_bandwidth[level],
        )
        if machine.uplinks and level == levels - 1:
            link = max(link, sent * machine.uplinks.rings(order))
        transfer_time = max(transfer_time, float(link) / efficiency)
        latency = max(latency, float(machine.latency[level]))
    seconds = passes * buckets * (group_size - 1) * latency + transfer_time
    return Traffic(seconds, received, egress)
