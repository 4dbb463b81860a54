"""Input fields of checkpoint resharding: the training state, its layouts, devices and bandwidths.

The state is a sequence of parameters, numbered from 0. A *layout* divides it into *shards*, one per
device. The instance gives the old layout and the new one, and the devices of each.
"""

import math
from typing import Annotated, Literal

import numpy as np
from pydantic import Field

from planner.models.base.arrays import IntArray
from planner.models.base.instance import Instance
from planner.models.base.numbers import COUNT, NUMBER
from planner.models.base.quantities import LinkRate, Rate, Size
from planner.models.base.record import Count, Index, Name, Record
from planner.models.base.sidecar import Sidecar
from planner.models.topologies.naming import Naming, Nodes

MAX_PARAMETERS = 10**14
"""A limit that keeps counts exact as floats, and their sums over all shards within 64 bits."""

Parameters = Annotated[float, Field(ge=1, le=MAX_PARAMETERS), COUNT]
"""A number of parameters, which may be written as `1e9` or `7B`."""


class Tensor(Record):
    """A parameter tensor and how tensor parallelism splits it (row-major storage)."""

    name: Name
    """Name used in messages."""
    shape: tuple[Count, ...] = Field(min_length=1, max_length=2)
    """Rows (outputs) and columns (inputs), stored row by row."""
    split: Literal["replicated", "column", "row", "vocabulary"] = "replicated"
    """`replicated`: every rank has all of it. `column`: split along the first axis (the outputs).
    `row`: split along the last axis. `vocabulary`: like `column`, after padding the number of
    rows to a multiple of the layout's `vocabulary_multiple` times its tensor-parallel degree.
    """
    parts: Count = 1
    """Equal sub-tensors concatenated along the split axis, for example 2 for fused gate and up
    projections; every rank has its share of each.
    """
    place: Literal["layer", "first", "last"] = "layer"
    """In every layer, or once on the first or last pipeline stage."""

    @property
    def size(self) -> int:
        """Parameters of one copy, without padding."""
        return math.prod(self.shape)


class State(Record):
    """Training state; exactly one of `parameters`, `size` and `tensors` is given."""

    bytes_per_parameter: Annotated[float, Field(gt=0, le=64), NUMBER] = 12.0
    """Bytes of state per parameter: 12 for a 32-bit weight and both Adam moments. With 1, ranges
    count bytes.
    """
    parameters: Parameters | None = None
    """Number of parameters, for example `7e9`."""
    size: Size | None = None
    """Bytes of the whole state, a multiple of `bytes_per_parameter`."""
    tensors: tuple[Tensor, ...] = Field(default=(), max_length=1_000)
    """The tensors in storage order: those of the first stage, of each layer, and of the last stage.
    """
    layers: Count = 1
    """With `tensors`: number of layers, each of which has every tensor with `place: layer`."""

    def forms(self) -> list[str]:
        """Return which of the three ways to give the state are used."""
        given = {
            "parameters": self.parameters is not None,
            "size": self.size is not None,
            "tensors": bool(self.tensors),
        }
        return [field for field, is_given in given.items() if is_given]

    def count(self) -> float:
        """Return the number of parameters; fractional if the fields imply that."""
        if self.parameters is not None:
            return self.parameters
        if self.size is not None:
            return self.size / self.bytes_per_parameter
        repeats = {"layer": self.layers, "first": 1, "last": 1}
        return float(sum(repeats[tensor.place] * tensor.size for tensor in self.tensors))


COLUMNS = ("shard", "start", "stop")
"""The columns of a table of ranges."""


class FlatLayout(Record):
    """Equal consecutive shards of the flattened state (ZeRO, FSDP); the last may be shorter.

    With P parameters and c = ceil(P / shards), shard k holds the parameters from k x c up to, but
    not including, (k + 1) x c. This is how flat buffers are padded (arXiv 1910.02054); the padding
    is never moved.
    """

    kind: Literal["flat"]
    shards: Count
    """Number of shards, not counting replicas."""
    replicas: Count = 1
    """Replicas of every shard: replica r of shard k is shard r x `shards` + k."""


class Range(Record):
    """Consecutive parameters of one shard."""

    shard: Index
    """Shard index, from 0."""
    start: Index
    """First parameter, counted from 0."""
    stop: Index
    """End of the range (exclusive)."""


class RangesLayout(Record):
    """Shards as lists of ranges; exactly one of `ranges` and `table` is given."""

    kind: Literal["ranges"]
    ranges: tuple[Range, ...] = ()
    """The ranges of a shard must be disjoint, and every parameter must be in some shard."""
    table: Sidecar | None = None
    """A `.csv` or `.npz` file with the columns `shard`, `start` and `stop`."""
    replicas: Count = 1
    """Replicas of every shard: with n listed shards, replica r of shard k is shard r x n + k."""

    def columns(self) -> IntArray:
        """Return one row (shard, start, stop) per range; the table must have been checked."""
        if self.table is None:
            rows = [(entry.shard, entry.start, entry.stop) for entry in self.ranges]
            return np.array(rows, dtype=np.int64).reshape(-1, 3)
        arrays = self.table.content.arrays
        return np.stack([arrays[name].astype(np.int64) for name in COLUMNS], axis=1)


class ParallelLayout(Record):
    """Tensor, pipeline and data parallelism; needs `state.tensors`.

    The rank of pipeline stage p, data-parallel rank d and tensor-parallel rank t is
    (p x data + d) x tensor + t. Each stage has consecutive layers. If the layers do not divide
    evenly, the first stages have one more.
    """

    kind: Literal["parallel"]
    tensor: Count = 1
    """Tensor-parallel (TP) degree; each tensor is split according to its `split`."""
    pipeline: Count = 1
    """Pipeline-parallel (PP) degree."""
    data: Count = 1
    """Data-parallel (DP) degree."""
    zero: bool = False
    """Whether the data-parallel ranks with the same stage and tensor-parallel rank shard their
    flattened state (ZeRO) instead of replicating it.
    """
    vocabulary_multiple: Count = 1
    """Vocabularies are padded to a multiple of this times `tensor`; padding is never moved."""


Layout = Annotated[FlatLayout | RangesLayout | ParallelLayout, Field(discriminator="kind")]
"""Any description of shards."""


class Layouts(Record):
    """The current layout and the target layout."""

    old: Layout
    """The current layout: shard k is on the k-th old device."""
    new: Layout
    """The target layout."""


PREFIX = "device"
"""The start of the generated names if devices are given as a count."""


class Devices(Record):
    """The devices that hold the state now, and those that will.

    A device named in both lists keeps its data. Shard k of the old layout is on the k-th old
    device.
    """

    old: Nodes
    """A count (`device0`, `device1`, ...) or a list of names."""
    new: Nodes
    """A count or a list of names; every new shard and replica needs its own device."""
    per_node: Count | None = None
    """Devices per node. The nodes are filled in order, first with the old devices and then with
    those that are only new. By default each device is its own node.
    """

    def old_names(self) -> Naming:
        """Return the names of the devices that hold the old layout."""
        return Naming(self.old, PREFIX)

    def new_names(self) -> Naming:
        """Return the names of the devices that hold the new layout."""
        return Naming(self.new, PREFIX)


class Rates(Record):
    """Bandwidths; an omitted one is unlimited, or its time is not reported."""

    device_bandwidth: Rate | None = None
    """Full-duplex bandwidth of a device."""
    node_bandwidth: LinkRate | None = None
    """Total NIC bandwidth of a node, per direction; needs `devices.per_node`."""
    storage_bandwidth: Rate | None = None
    """Total bandwidth of the file system, shared by reads and writes."""


class Fields(Instance):
    """The fields of an instance, which its view and its checks read."""

    problem: Literal["checkpoint_resharding"]
    schema_version: Literal[1, 2]
    state: State
    """The training state to reshard."""
    layout: Layouts
    """The sharding before and after."""
    devices: Devices
    """The devices before and after."""
    rates: Rates = Rates()
    """Bandwidths of devices, nodes and storage."""
