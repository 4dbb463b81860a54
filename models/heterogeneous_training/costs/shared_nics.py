"""Contention of a pipeline's sends for ports: the NICs of a node, or the uplinks of a switch.

A stage boundary loads the ports at both its ends equally, since activations go one way and their
gradients the other. Boundaries that use the same port are assumed to send at the same time, so each
takes as long as all of them together. That is cautious where they happen to take turns.
"""

import functools
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.network import (
    Network,
    Place,
    Send,
    facing,
    stage_pairs,
)
from planner.models.heterogeneous_training.input.machines import Cluster


class _Load(NamedTuple):
    """The ports that a boundary uses; a node has one on each of its fabrics."""

    ports: IntArray
    per_byte: FloatArray
    """Seconds of each port per byte that a replica sends."""


class SharedNics:
    """The loads that stage placements put on the ports of an instance."""

    def __init__(self, network: Network, clusters: Sequence[Cluster]) -> None:
        self._network, self._clusters = network, clusters
        self._first_port: dict[tuple[int, str], int] = {}
        self._port_count = 0
        for index, cluster in enumerate(clusters):
            for fabric in network.nics[index]:
                self._first_port[index, fabric] = self._port_count
                self._port_count += max(cluster.nodes, 1)
        self._cached_load = functools.lru_cache(maxsize=16_384)(self._load)
        self._cached_times = functools.lru_cache(maxsize=4_096)(self._times)

    def sends(
        self, places: Sequence[Place], chunks: int, *, is_blocking: bool
    ) -> list[Send | None]:
        """Return `Network.sends`, each slowed to the pace of its busiest port."""
        sends = self._network.sends(places, chunks)
        if sends:
            for boundary, busy in enumerate(self._cached_times(tuple(places), chunks, is_blocking)):
                send = sends[boundary]
                if send and busy > send.busy:
                    sends[boundary] = send._replace(busy=busy)
        return sends

    def _times(self, places: tuple[Place, ...], chunks: int, is_blocking: bool) -> list[float]:
        """Return for each boundary the s/B of its busiest port."""
        pairs = stage_pairs(places, is_interleaved=chunks > 1)
        loads = [self._cached_load(*pair) for pair in pairs]
        boundary = np.repeat(np.arange(len(loads)), [len(load.ports) for load in loads])
        port = np.concatenate([load.ports for load in loads])
        own = np.concatenate([load.per_byte for load in loads])
        if chunks > 1:  # In one of the turns, the last stage sends nothing to the first.
            own[boundary == len(loads) - 1] *= 1 - 1 / chunks
        total = np.bincount(port, own)[port].astype(float)
        if is_blocking:
            # A stage exchanges with its two neighbours in turn, so these never compete.
            order = np.lexsort((boundary, port))
            is_adjacent = (np.diff(port[order]) == 0) & (np.diff(boundary[order]) == 1)
            before, after = order[:-1][is_adjacent], order[1:][is_adjacent]
            total[before] -= own[after]
            total[after] -= own[before]
        busiest = np.zeros(len(loads))
        np.maximum.at(busiest, boundary, total)
        return list(busiest.tolist())

    def _load(self, sender: Place, receiver: Place) -> _Load:
        """Return the load of the replicas whose two stages lie in different NVLink domains."""
        per_byte = np.zeros(self._port_count)
        for a, b in facing(sender, receiver):
            hop = self._network.hop((a.cluster, b.cluster))
            if hop is None:
                continue
            ends = self._network.remote_replicas(sender, a, receiver, b)
            for part, gpus, rate in zip((a, b), ends, hop.cards, strict=True):
                cluster = self._clusters[part.cluster]
                # A plan that exceeds its cluster is timed too, beside its violation.
                nodes = gpus.ravel() // cluster.gpus_per_node % max(cluster.nodes, 1)
                ports = self._first_port[part.cluster, hop.fabric] + nodes
                np.add.at(per_byte, ports, 1 / (gpus.shape[1] * rate))
        per_byte = np.concatenate([per_byte, *self._network.uplink_loads(sender, receiver)])
        used = np.flatnonzero(per_byte)
        return _Load(used, per_byte[used])
