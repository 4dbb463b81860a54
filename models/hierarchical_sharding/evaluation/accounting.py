"""Communication and memory accounting of one plan, over explicit process groups.

For each set of equally sharded layers, `CostAccumulator.add` builds the groups of the collectives
of a ZeRO step, counts their traffic, and adds the bytes of state and buffers per device.

A collective moves a state between two degree vectors: an all-gather from the `fine` sharding to the
`coarse` one, and a reduce-scatter the other way.

`Layers` is a class of identical layers. Its sizes are those of one layer, and its `fanout` is the
data-parallel degree at each level, which is the finest possible sharding.
"""

from dataclasses import dataclass, field
from functools import partial

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.evaluation.collectives import Traffic, count_traffic
from planner.models.hierarchical_sharding.evaluation.groups import RankPartition, rank_partition
from planner.models.hierarchical_sharding.frameworks.peak_memory import zero_stage
from planner.models.hierarchical_sharding.hierarchy.divisors import Vector
from planner.models.hierarchical_sharding.plan import Sharding
from planner.models.hierarchical_sharding.view import COLLECTIVES, Layers, View


@dataclass(frozen=True, slots=True)
class CollectiveCall:
    """One collective of a set of equally sharded layers."""

    layer: Layers
    """The class of the layers."""
    layers: int
    """How many layers run it, one after the other."""
    collective: str
    """Its role in the step: `forward`, `backward`, `gradients`, `sync` or `update`."""
    operation: str
    """`all_gather`, `reduce_scatter` or `all_reduce`."""
    bits: int
    payload: float
    """Bytes of one layer before quantisation."""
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
    """Maximum bytes a child of each level (such as a node of a rack) sends, by collective."""
    memory: dict[str, float] = field(
        default_factory=lambda: dict.fromkeys(
            ("parameters", "secondary", "gradients", "optimizer", "kept"), 0.0
        )
    )
    """Bytes of state per device; `kept` are gathered parameters held for the backward pass."""
    updated: float = 0.0
    """Parameters that the optimizer of one device updates."""
    gather_buffer: float = 0.0
    """Bytes per device of the all-gather buffer, which all layers share."""
    scatter_buffer: float = 0.0
    """The same for the reduce-scatter buffer."""
    padding: float = 0.0
    """Parameters added so that every state splits evenly."""
    groups: set[bytes] = field(default_factory=set)
    """A key for each distinct partition of the devices into process groups."""
    calls: list[CollectiveCall] = field(default_factory=list)
    """Every collective among more than one device, in order."""
    by_share: list[tuple[float, dict[str, float]]] = field(default_factory=list)
    """For each set of equally sharded layers, its parameters and its part of `seconds`."""

    def __post_init__(self) -> None:
        for table in (self.received, self.egress):
            table.update({name: np.zeros(self.levels) for name in COLLECTIVES})


class CostAccumulator:
    """Sums the costs of layers into `total`, caching their process groups."""

    def __init__(self, view: View) -> None:
        self.view = view
        self.total = PlanCosts(len(view.machine.fanout))

    def add(self, layer: Layers, count: int, sharding: Sharding) -> None:
        """Add `count` layers of a class under a well-formed sharding."""
        self._add_memory(layer, count, sharding)
        first_call = len(self.total.calls)

        record = partial(self._add_collective, layer, count, sharding)
        unsharded = (1,) * len(layer.fanout)
        fully_sharded = layer.fanout

        # The forward pass gathers the parameters. The backward pass gathers them again from their
        # secondary copy, unless they were kept whole.
        backward_source = unsharded if sharding.keep else sharding.secondary
        record("forward", "all_gather", coarse=unsharded, fine=sharding.parameters)
        record("backward", "all_gather", coarse=unsharded, fine=backward_source)

        # Each micro-batch reduces its gradients to their shards. Once per step, these are reduced
        # to the optimizer's shards, and then summed over the replicas of each such shard.
        record("gradients", "reduce_scatter", coarse=unsharded, fine=sharding.gradients)
        record("sync", "reduce_scatter", coarse=sharding.gradients, fine=sharding.optimizer)
        record("sync", "all_reduce", coarse=sharding.optimizer, fine=fully_sharded)

        # The updated parameters are gathered from the optimizer's shards. With `hybrid_rings`, as
        # in HSDP, replicated parameters take two steps: first among the devices that hold the same
        # gradient shard, and then across the gradient shards.
        if self.view.hybrid_rings and sharding.parameters == unsharded:
            record("update", "all_gather", coarse=sharding.gradients, fine=sharding.optimizer)
            record("update", "all_gather", coarse=unsharded, fine=sharding.gradients)
        else:
            record("update", "all_gather", coarse=sharding.parameters, fine=sharding.optimizer)

        seconds = dict.fromkeys(COLLECTIVES, 0.0)
        for call in self.total.calls[first_call:]:
            seconds[call.collective] += count * call.seconds
        self.total.by_share.append((count * layer.parameters, seconds))

    def _add_collective(
        self,
        layer: Layers,
        count: int,
        sharding: Sharding,
        collective: str,
        operation: str,
        coarse: Vector,
        fine: Vector,
    ) -> None:
        """Add a collective between two degree vectors; its buffer is one shard of `coarse`."""
        partition = self._partition(layer, coarse, fine)
        if partition.largest_group == 1:
            return

        view = self._view_for(sharding)
        bits = int(getattr(sharding.bits, collective))
        width = view.parameter_bytes if operation == "all_gather" else view.gradient_bytes
        payload = width * layer.parameters / self._shard_count(layer, coarse)
        sent = view.wire_share(bits) * payload  # Bytes after quantisation, with its scales.
        # A layer's collective is split into `layer.buckets` calls, each of which pays the latency.
        machine = view.machine_for(operation)
        traffic = count_traffic(machine, partition.labels, sent, layer.buckets, operation)

        # Data is quantised each time that it is sent, which is twice in an all-reduce.
        seconds_per_byte = getattr(view.precision.kernel, collective) if bits < 16 else 0.0
        passes = 2 if operation == "all_reduce" else 1
        seconds = traffic.seconds + passes * seconds_per_byte * payload

        self.total.seconds[collective] += count * seconds
        self.total.received[collective] += count * traffic.received
        self.total.egress[collective] += count * traffic.egress
        self.total.groups.add(partition.digest)
        self.total.calls.append(
            CollectiveCall(
                layer,
                count,
                collective,
                operation,
                bits,
                payload,
                partition.labels,
                traffic,
                seconds,
            )
        )

    def _view_for(self, sharding: Sharding) -> View:
        """Return the instance, with the latencies that apply to the collectives of a sharding."""
        # The ZeRO stages below `bucket_stages` send gradient buckets instead of single layers.
        sends_buckets = zero_stage(sharding) < self.view.bucket_stages
        return self.view.in_buckets() if sends_buckets else self.view

    def _add_memory(self, layer: Layers, count: int, sharding: Sharding) -> None:
        """Add the layers' state per device, and enlarge the buffers that all layers share."""
        view = self.view
        memory = self.total.memory
        parameters = count * layer.parameters
        weight_bytes = view.parameter_bytes * parameters
        memory["parameters"] += weight_bytes / self._shard_count(layer, sharding.parameters)
        if sharding.secondary != sharding.parameters:
            memory["secondary"] += weight_bytes / self._shard_count(layer, sharding.secondary)

        gradient_shards = self._shard_count(layer, sharding.gradients)
        memory["gradients"] += view.gradient_bytes * parameters / gradient_shards
        optimizer_shards = self._shard_count(layer, sharding.optimizer)
        memory["optimizer"] += view.optimizer_bytes * parameters / optimizer_shards
        self.total.updated += parameters / optimizer_shards

        # Parameters that are not kept are gathered in units of up to `layer.largest_unit`
        # parameters. Two units are in memory at a time: the current one and the prefetched one.
        if sharding.keep:
            memory["kept"] += weight_bytes
        elif self._shard_count(layer, sharding.parameters) > 1:
            buffer = 2 * view.parameter_bytes * layer.largest_unit
            self.total.gather_buffer = max(self.total.gather_buffer, buffer)
        if gradient_shards > 1:
            buffer = view.gradient_bytes * layer.largest_unit
            self.total.scatter_buffer = max(self.total.scatter_buffer, buffer)

        # Each layer is padded to the next multiple of the largest shard count, the optimizer's.
        self.total.padding += count * (-layer.parameters % optimizer_shards)

    def _shard_count(self, layer: Layers, vector: Vector) -> int:
        """Return the size of a vector's shard groups."""
        return self._partition(layer, (1,) * len(vector), vector).largest_group

    def _partition(self, layer: Layers, coarse: Vector, fine: Vector) -> RankPartition:
        """Return the groups of a collective between two degree vectors."""
        return rank_partition(self.view.machine.fanout, layer.experts, coarse, fine)
