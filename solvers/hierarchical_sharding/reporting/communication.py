"""Table of the collectives of an optimizer step, with their bytes, times and process groups.

A plan shards each *class* of identical layers over the *levels* of a machine, such as the GPUs of a
node and the nodes of a rack. A *child unit* of a level is one of its members, such as a node.

The rows are the collectives that the plan runs. Each runs in many process groups at once, which
together partition the ranks. Collectives with the same partition refer to the same entry of
`CollectiveTable.groups`.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.hierarchical_sharding.evaluate import shares_of
from planner.models.hierarchical_sharding.evaluation.accounting import (
    CollectiveCall,
    CostAccumulator,
)
from planner.models.hierarchical_sharding.evaluation.groups import rank_lists
from planner.models.hierarchical_sharding.evaluation.step_time import PER_MICROBATCH
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import ShardingPlan

WHEN = {
    "forward": "each micro-batch, before the forward pass",
    "backward": "each micro-batch, before the backward pass",
    "gradients": "each micro-batch, after the backward pass",
    "sync": "once per step, before the optimizer",
    "update": "once per step, after the optimizer",
}


@dataclass(frozen=True, slots=True)
class CollectiveRow:
    """One collective of a step. Bytes are one entry per level, innermost first."""

    layer: str
    """Class of layers."""
    layers: int
    """How many layers of the class run it, one after the other."""
    collective: str
    """A key of `WHEN`."""
    operation: str
    """`all_gather`, `reduce_scatter` or `all_reduce`."""
    when: str
    times: int
    """Its repetitions per step: the number of micro-batches, or 1."""
    calls: int
    """Calls per step: `times` * `layers` * the buckets into which each layer splits it."""
    group: int
    """The index of its partition of the ranks in `CollectiveTable.groups`."""
    group_size: int
    groups: int
    """How many groups run it at once."""
    bits: int
    """Bits per transmitted value."""
    buffer_bytes: float
    """Full (gathered) 16-bit buffer of one layer."""
    device_bytes: tuple[float, ...]
    """Maximum bytes a device receives, per repetition and over all layers."""
    unit_bytes: tuple[float, ...]
    """Maximum bytes a child unit sends, per repetition and over all layers."""
    seconds: float
    """Per repetition, over all layers."""
    step_seconds: float
    """Per optimizer step."""


@dataclass(frozen=True, slots=True)
class RankPartition:
    """A partition of the ranks into process groups of equal size."""

    used_by: tuple[str, ...]
    """The collectives that run in these groups."""
    size: int
    count: int
    ranks: IntArray
    """One group per row, ranks in increasing order, shape (count, size)."""


@dataclass(frozen=True, slots=True)
class CollectiveTable:
    """Everything a step communicates."""

    rows: tuple[CollectiveRow, ...]
    groups: tuple[RankPartition, ...]


def collective_table(instance: HierarchicalSharding, plan: ShardingPlan) -> CollectiveTable:
    """Return the collectives of a well-formed plan, in the order of a step.

    The times of the rows add up to the communication time of the plan.
    """
    view = instance.view

    # A share is `count` layers of one class with the same sharding. Adding it to the accumulator
    # records its collectives, each as one `CollectiveCall` with the costs of a single layer.
    accumulator = CostAccumulator(view)
    layers = {layer.name: layer for layer in view.layers}
    for share in shares_of(view, plan):
        accumulator.add(layers[share.layer], share.count, share.sharding)

    calls = sorted(accumulator.total.calls, key=lambda call: list(WHEN).index(call.collective))
    indices, partitions = _partitions(calls)

    # A schedule is a choice of micro-batch size and recomputation.
    microbatches = view.schedules[plan.schedule].microbatches
    rows = [
        _row(call, partition, microbatches) for call, partition in zip(calls, indices, strict=True)
    ]
    return CollectiveTable(tuple(rows), partitions)


def _row(call: CollectiveCall, partition: int, microbatches: int) -> CollectiveRow:
    times = microbatches if call.collective in PER_MICROBATCH else 1
    groups = int(call.label.max()) + 1  # `label` gives each rank's group, numbered from 0.
    return CollectiveRow(
        layer=call.layer.name,
        layers=call.layers,
        collective=call.collective,
        operation=call.operation,
        when=WHEN[call.collective],
        times=times,
        # One layer's collective is split into `buckets` calls, and takes at least one.
        calls=times * call.layers * max(call.layer.buckets, 1),
        group=partition,
        group_size=len(call.label) // groups,
        groups=groups,
        bits=call.bits,
        buffer_bytes=float(call.payload),
        device_bytes=tuple((call.layers * call.traffic.received).tolist()),
        unit_bytes=tuple((call.layers * call.traffic.egress).tolist()),
        seconds=call.layers * call.seconds,
        step_seconds=times * call.layers * call.seconds,
    )


def _partitions(calls: Sequence[CollectiveCall]) -> tuple[list[int], tuple[RankPartition, ...]]:
    """Return the index of each call's partition, and the distinct partitions."""
    index_of_key: dict[bytes, int] = {}
    distinct_ranks: list[IntArray] = []
    used_by: list[list[str]] = []
    indices = []
    for call in calls:
        # The same groups may be numbered in another order, so they are sorted by their first rank.
        ranks = rank_lists(call.label)  # Shape (groups, group size).
        ranks = ranks[np.argsort(ranks[:, 0])]
        key = f"{ranks.shape}".encode() + ranks.tobytes()

        if key not in index_of_key:
            index_of_key[key] = len(distinct_ranks)
            distinct_ranks.append(ranks)
            used_by.append([])
        index = index_of_key[key]
        indices.append(index)
        if call.collective not in used_by[index]:
            used_by[index].append(call.collective)

    partitions = []
    for collectives, ranks in zip(used_by, distinct_ranks, strict=True):
        count, size = ranks.shape
        partitions.append(RankPartition(tuple(collectives), size, count, ranks))
    return indices, tuple(partitions)
