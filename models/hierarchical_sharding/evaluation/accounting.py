"""Communication and memory accounting of one plan, over explicit process groups.

For each set of equally sharded layers, `CostAccumulator.add` builds the groups of the collectives
of a ZeRO step, counts their traffic, and adds the bytes of state and buffers per device.

A degree vector gives the number of shards at each level of the cluster. A collective moves a state
between two degree vectors: an all-gather from the finer sharding (`upper`) to the coarser one
(`lower`), and a reduce-scatter the other way. A child unit of a level is one of the things that it
joins, such as a node of a rack.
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
    """One of `COLLECTIVES`."""
    operation: str
    """`all_gather`, `reduce_scatter` or `all_reduce`."""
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
    """Bytes of state per device; `kept` are gathered parameters held for the backward pass."""
    updated: float = 0.0
    """Parameters that the optimizer of one device updates."""
    gather_buffer: float = 0.0
    scatter_buffer: float = 0.0
    padding: float = 0.0
    """Parameters added so that every state splits evenly."""
    groups: set[bytes] = field(default_factory=set)
    """A key for each distinct partition of the devices into process groups."""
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

        unsharded = (1,) * len(layer.fanout)
        # Kept parameters are already whole in the backward pass, so that all-gather is empty.
        backward_source = unsharded if sharding.keep else sharding.secondary
        # Hybrid sharding gathers replicated weights in two steps: first between the shard groups
        # of the gradients, then inside them. Otherwise the second step has nothing to do.
        is_in_two_steps = self.view.hybrid_rings and sharding.parameters == unsharded
        halfway = sharding.gradients if is_in_two_steps else sharding.parameters

        for collective, operation, lower, upper in (
            ("forward", "all_gather", unsharded, sharding.parameters),
            ("backward", "all_gather", unsharded, backward_source),
            ("gradients", "reduce_scatter", unsharded, sharding.gradients),
            ("sync", "reduce_scatter", sharding.gradients, sharding.optimizer),
            ("sync", "all_reduce", sharding.optimizer, layer.fanout),
            ("update", "all_gather", halfway, sharding.optimizer),
            ("update", "all_gather", sharding.parameters, halfway),
        ):
            self._add_collective(layer, layers, sharding, collective, operation, lower, upper)

    def _add_collective(
        self,
        layer: Layers,
        layers: int,
        sharding: Sharding,
        collective: str,
        operation: str,
        lower: Vector,
        upper: Vector,
    ) -> None:
        """Add a collective between two degree vectors; its buffer is one shard of `lower`."""
        label = self._label(layer, lower, upper)
        if int(label.max()) + 1 == len(label):
            return  # Every group is a single device.

        view = self.view
        # The ZeRO stages below `bucket_stages` send gradient buckets instead of single layers,
        # which changes the latency.
        if zero_stage(sharding) < view.bucket_stages:
            view = view.in_buckets()

        bits = int(getattr(sharding.bits, collective))
        width = view.parameter_bytes if operation == "all_gather" else view.gradient_bytes
        payload = width * layer.parameters / self._shard_count(layer, lower)
        sent = view.wire_share(bits) * payload  # Bytes after quantisation, with its scales.
        traffic = count_traffic(view.machine, label, sent, layer.buckets, operation)

        # Quantisation takes `kernel` seconds per byte, and an all-reduce sends the data twice.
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
        """Add the layers' state per device, and enlarge the buffers that all layers share."""
        view = self.view
        memory = self.total.memory
        total = layers * layer.parameters
        weights = view.parameter_bytes * total
        memory["parameters"] += weights / self._shard_count(layer, sharding.parameters)
        if sharding.secondary != sharding.parameters:
            memory["secondary"] += weights / self._shard_count(layer, sharding.secondary)

        gradient_shards = self._shard_count(layer, sharding.gradients)
        memory["gradients"] += view.gradient_bytes * total / gradient_shards
        optimizer_shards = self._shard_count(layer, sharding.optimizer)
        memory["optimizer"] += view.optimizer_bytes * total / optimizer_shards
        self.total.updated += total / optimizer_shards

        # Two units of parameters are gathered at a time: the current one and the prefetched one.
        if sharding.keep:
            memory["kept"] += weights
        elif self._shard_count(layer, sharding.parameters) > 1:
            buffer = 2 * view.parameter_bytes * layer.unit
            self.total.gather_buffer = max(self.total.gather_buffer, buffer)
        if gradient_shards > 1:
            buffer = view.gradient_bytes * layer.unit
            self.total.scatter_buffer = max(self.total.scatter_buffer, buffer)

        # Each layer is padded to the next multiple of the largest shard count, the optimizer's.
        self.total.padding += layers * (-layer.parameters % optimizer_shards)

    def _shard_count(self, layer: Layers, vector: Vector) -> int:
        """Return the size of a vector's shard groups."""
        label = self._label(layer, (1,) * len(vector), vector)
        return int(np.bincount(label).max())

    def _label(self, layer: Layers, lower: Vector, upper: Vector) -> IntArray:
        """Return each device's group in a collective between two degree vectors, cached."""
        if layer.experts not in self._coordinates:
            self._coordinates[layer.experts] = rank_coordinates(self.view.machine, layer)
        key = (layer.experts, lower, upper)
        if key not in self._labels:
            self._labels[key] = group_labels(self._coordinates[layer.experts], lower, upper)
        return self._labels[key]
