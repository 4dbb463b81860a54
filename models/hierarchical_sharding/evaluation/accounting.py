"""Communication and memory accounting of one plan, over explicit process groups.

For each set of equally sharded layers, `CostAccumulator.add` builds the groups of the collectives
of a ZeRO step, counts their traffic, and adds the bytes of state and buffers per device.
"""

from dataclasses import dataclass, field

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.evaluation.collectives import Traffic, count_traffic
from planner.models.hierarchical_sharding.evaluation.groups import (
    RankCoordinates,
    by_first_device,
    group_labels,
    rank_coordinates,
)
from planner.models.hierarchical_sharding.frameworks.peak_memory import zero_stage
from planner.models.hierarchical_sharding.hierarchy.divisors import Vector
from planner.models.hierarchical_sharding.plan import Sharding
from planner.models.hierarchical_sharding.view import COLLECTIVES, Layers, View


@dataclass(frozen=True, slots=True)
class CollectiveCall:
    """One collective of a set of equally sharded layers."""

    layer: Layers
    layers: int
    """How many layers run it, one after the other."""
    collective: str
    operation: str
    bits: int
    payload: float
    """Bytes of 16-bit payload of one layer."""
    label: IntArray
    """Group of each device."""
    traffic: Traffic
    """Traffic of one layer."""
    seconds: float
    """Time for one layer, quantisation included."""


@dataclass(slots=True)
class PlanCosts:
    """Totals over all layers; `forward`, `backward` and `gradients` are per micro-batch."""

    levels: int
    seconds: dict[str, float] = field(default_factory=lambda: dict.fromkeys(COLLECTIVES, 0.0))
    received: dict[str, FloatArray] = field(default_factory=dict)
    """Maximum bytes a device receives at each level, by collective."""
    egress: dict[str, FloatArray] = field(default_factory=dict)
    """Maximum bytes a child unit sends at each level, by collective."""
    memory: dict[str, float] = field(
        default_factory=lambda: dict.fromkeys(
            ("parameters", "secondary", "gradients", "optimizer", "kept"), 0.0
        )
    )
    updated: float = 0.0
    """Parameters that the optimizer of one device updates."""
    gather_buffer: float = 0.0
    scatter_buffer: float = 0.0
    padding: float = 0.0
    """Parameters added so that every state splits evenly."""
    groups: set[bytes] = field(default_factory=set)
    """Every group of more than one device in use."""
    calls: list[CollectiveCall] = field(default_factory=list)
    """Every collective among more than one device, in order."""

    def __post_init__(self) -> None:
        for table in (self.received, self.egress):
            table.update({name: np.zeros(self.levels) for name in COLLECTIVES})


class CostAccumulator:
    """Sums the costs of layers into `total`, caching their process groups."""

    def __init__(self, view: View) -> None:
        self.view = view
        self.total = PlanCosts(len(view.machine.fanout))
        self._coordinates: dict[tuple[int, ...], RankCoordinates] = {}
        self._labels: dict[tuple[object, ...], IntArray] = {}

    def add(self, layer: Layers, layers: int, sharding: Sharding) -> None:
        """Add `layers` layers of a class under a well-formed sharding."""
        self._add_memory(layer, layers, sharding)
        s, ones = sharding, (1,) * len(layer.fanout)
        is_in_two_steps = self.view.hybrid_rings and s.parameters == ones
        through = s.gradients if is_in_two_steps else s.parameters
        for collective, operation, span in (
            ("forward", "all_gather", (ones, s.parameters)),
            ("backward", "all_gather", (ones, ones if s.keep else s.secondary)),
            ("gradients", "reduce_scatter", (ones, s.gradients)),
            ("sync", "reduce_scatter", (s.gradients, s.optimizer)),
            ("sync", "all_reduce", (s.optimizer, layer.fanout)),
            ("update", "all_gather", (through, s.optimizer)),
            ("update", "all_gather", (s.parameters, through)),
        ):
            self._add_collective(layer, layers, s, collective, span, operation)

    def _add_collective(
        self,
        layer: Layers,
        layers: int,
        sharding: Sharding,
        collective: str,
        span: tuple[Vector, Vector],
        operation: str,
    ) -> None:
        """Add a collective between the two degree vectors of `span`, on a shard of the first."""
        label = self._label(layer, *span)
        if int(label.max()) + 1 == len(label):
            return  # Every group is a single device.
        view, bits = self.view, int(getattr(sharding.bits, collective))
        if zero_stage(sharding) < view.bucket_stages:
            view = view.in_buckets()
        width = view.parameter_bytes if operation == "all_gather" else view.gradient_bytes
        payload = width * layer.parameters / self._shard_count(layer, span[0])
        sent = view.wire_share(bits) * payload
        traffic = count_traffic(view.machine, label, sent, layer.buckets, operation)
        kernel = getattr(view.precision.kernel, collective) if bits < 16 else 0.0
        passes = 2 if operation == "all_reduce" else 1
        seconds = traffic.seconds + passes * kernel * payload
        self.total.seconds[collective] += layers * seconds
        self.total.received[collective] += layers * traffic.received
        self.total.egress[collective] += layers * traffic.egress
        self.total.groups.add(by_first_device(label).astype("<i8").tobytes())
        self.total.calls.append(
            CollectiveCall(
                layer, layers, collective, operation, bits, payload, label, traffic, seconds
            )
        )

    def _add_memory(self, layer: Layers, layers: int, sharding: Sharding) -> None:
        view, total, memory = self.view, layers * layer.parameters, self.total.memory
        weights = view.parameter_bytes * total
        memory["parameters"] += weights / self._shard_count(layer, sharding.parameters)
        if sharding.secondary != sharding.parameters:
            memory["secondary"] += weights / self._shard_count(layer, sharding.secondary)
        gradient_shards = self._shard_count(layer, sharding.gradients)
        memory["gradients"] += view.gradient_bytes * total / gradient_shards
        optimizer_shards = self._shard_count(layer, sharding.optimizer)
        memory["optimizer"] += view.optimizer_bytes * total / optimizer_shards
        self.total.updated += total / optimizer_shards
        if sharding.keep:
            memory["kept"] += weights
        elif self._shard_count(layer, sharding.parameters) > 1:
            buffer = 2 * view.parameter_bytes * layer.unit
            self.total.gather_buffer = max(self.total.gather_buffer, buffer)
        if gradient_shards > 1:
            buffer = view.gradient_bytes * layer.unit
            self.total.scatter_buffer = max(self.total.scatter_buffer, buffer)
        self.total.padding += layers * (-layer.parameters % optimizer_shards)

    def _shard_count(self, layer: Layers, vector: Vector) -> int:
        """Return the size of a vector's shard groups."""
        label = self._label(layer, (1,) * len(vector), vector)
        return int(np.bincount(label).max())

    def _label(self, layer: Layers, lower: Vector, upper: Vector) -> IntArray:
        if layer.experts not in self._coordinates:
            self._coordinates[layer.experts] = rank_coordinates(self.view.machine, layer)
        key = (layer.experts, lower, upper)
        if key not in self._labels:
            self._labels[key] = group_labels(self._coordinates[layer.experts], lower, upper)
        return self._labels[key]
