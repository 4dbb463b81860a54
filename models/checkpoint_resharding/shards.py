"""The parameter ranges that each shard of a layout holds.

Parameters are numbered in storage order: the tensors before the layers (`place: first`), the
tensors of each layer (`layer`), and those after the layers (`last`). A layout is *flat* (equal
consecutive shards), an explicit list of ranges, or *parallel*. A parallel layout has the degrees
`pipeline`, `tensor` and `data`, and the switch `zero`. It takes three steps:

1. Pipeline parallelism gives each stage some consecutive layers.
2. Tensor parallelism (TP) gives each rank of a stage a *slice* of every tensor. The rank keeps its
   slices back to back in a flat *buffer*.
3. Data parallelism (DP) replicates each buffer, or with ZeRO divides it into equal *chunks*.

A slice may consist of the same columns of many rows, so the results are `Strided` ranges.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.checkpoint_resharding.fields import (
    FlatLayout,
    Layout,
    ParallelLayout,
    State,
    Tensor,
)
from planner.models.checkpoint_resharding.ranges import (
    Ranges,
    coalesce,
    enumerate_ranges,
    equal_pieces,
    replicate,
)
from planner.models.checkpoint_resharding.strided import Strided


def count_shards(layout: Layout) -> int:
    """Return the number of shards of a layout, including replicas."""
    if isinstance(layout, ParallelLayout):
        return layout.tensor * layout.pipeline * layout.data
    if isinstance(layout, FlatLayout):
        return layout.shards * layout.replicas

    # The layout lists its ranges, and `columns()` has a row (shard, start, stop) for each.
    shard, _, _ = layout.columns().T
    return int(shard.max(initial=-1) + 1) * layout.replicas


def layout_ranges(state: State, layout: Layout, parameters: int) -> Strided:
    """Return the ranges of all shards of a layout; the owner of a range is its shard."""
    if isinstance(layout, ParallelLayout):
        return parallel_ranges(state, layout)

    if isinstance(layout, FlatLayout):
        distinct_shards = layout.shards
        ranges = equal_pieces(parameters, layout.shards)
    else:
        distinct_shards = count_shards(layout) // layout.replicas
        shard, start, stop = layout.columns().T
        ranges = coalesce(Ranges(shard, start, stop))
    return Strided.plain(replicate(ranges, distinct_shards, layout.replicas))


@dataclass(frozen=True, slots=True)
class TensorSplit:
    """A tensor, reshaped to [rows, axis_length, entry_size] so that TP divides the middle axis.

    A 4 x 6 matrix is [1, 4, 6] if TP divides its first axis, and [4, 6, 1] if it divides the last.
    A *row* is a run of storage of which every rank gets one piece. It need not be a row of the
    matrix: two ranks get 12 parameters each of one row in the first case, and 3 each of four rows
    in the second.
    """

    rows: int
    axis_length: int
    entry_size: int
    """The number of parameters at one index of the divided axis."""
    padded_length: int
    """The length of the divided axis including padding."""
    ways: int
    """The number of slices; 1 if every rank holds the whole tensor."""

    @property
    def slice_size(self) -> int:
        """The number of parameters of one rank, including padding."""
        return self.rows * self.padded_length // self.ways * self.entry_size


def split_tensor(tensor: Tensor, layout: ParallelLayout) -> TensorSplit:
    """Return how TP splits a tensor, whose shape is (outputs, inputs) or (outputs,).

    As in Megatron-LM, `split: column` divides the outputs and `split: row` the inputs (the name is
    unrelated to `TensorSplit.rows`). The TP degree must divide that axis. `split: vocabulary` pads
    the outputs, and then divides them.
    """
    outputs = tensor.shape[0]
    inputs = tensor.size // outputs
    ways = layout.tensor

    # A vocabulary is padded even for a single rank.
    if tensor.split == "vocabulary":
        multiple = layout.vocabulary_multiple * ways
        padded = (outputs + multiple - 1) // multiple * multiple  # Rounded up to a multiple.
        return TensorSplit(
            rows=1, axis_length=outputs, entry_size=inputs, padded_length=padded, ways=ways
        )

    if tensor.split == "replicated" or ways == 1:
        size = tensor.size
        return TensorSplit(rows=1, axis_length=size, entry_size=1, padded_length=size, ways=1)

    # A fused tensor, such as the gate and up projections, has several `parts` along the divided
    # axis. Every rank gets a slice of each part, so each part counts as a row of the `TensorSplit`.
    divides_outputs = tensor.split == "column" or len(tensor.shape) == 1
    if divides_outputs:
        rows = tensor.parts
        axis_length = outputs // tensor.parts
        entry_size = inputs
    else:
        rows = outputs * tensor.parts
        axis_length = inputs // tensor.parts
        entry_size = 1
    return TensorSplit(rows, axis_length, entry_size, padded_length=axis_length, ways=ways)


def count_pieces(state: State, layout: ParallelLayout) -> int:
    """Return an upper bound on the layout's number of strided ranges, without building them."""
    tensors = sum(state.layers if tensor.place == "layer" else 1 for tensor in state.tensors)
    if layout.zero:
        # The end of a chunk may split a range into four: the rows above it, the two parts of its
        # own row, and the rows below it. So each chunk adds at most three ranges.
        chunks_per_tensor_rank = layout.pipeline * layout.data
        return (tensors + 3 * chunks_per_tensor_rank) * layout.tensor
    return tensors * layout.tensor * layout.data


class _Copies(NamedTuple):
    """Where the copies of a tensor lie: one entry per layer, or one if it is outside the layers."""

    stage: IntArray
    offset: IntArray
    """The start of the copy in its stage's buffer."""


class _Slices(NamedTuple):
    """Slices of tensors, with one entry per TP rank and copy of a tensor."""

    stage: IntArray
    tensor_rank: IntArray
    start: IntArray
    """The first parameter in storage order."""
    width: IntArray
    """The number of parameters that the slice has of each row, without padding."""
    rows: IntArray
    stride: IntArray
    """The number of parameters in a whole row."""
    buffer_offset: IntArray
    """The start of the slice in the rank's buffer."""


class _Holdings(NamedTuple):
    """Which DP rank holds which part of a slice; `start` and `stop` count within the slice."""

    slice_index: IntArray
    data_rank: IntArray
    start: IntArray
    stop: IntArray


def parallel_ranges(state: State, layout: ParallelLayout) -> Strided:
    """Return the ranges of all ranks of a parallel layout; the owner of a range is its rank."""
    slices = _tensor_slices(state, layout)
    if layout.zero:
        held = _divide_among_data_ranks(slices, _chunk_sizes(state, layout))
    else:
        held = _replicate_on_data_ranks(slices, layout.data)
    held_slices = _Slices(*(field[held.slice_index] for field in slices))

    # Ranks are numbered by stage, then by DP rank, and then by TP rank.
    tensor_group = held_slices.stage * layout.data + held.data_rank
    rank = tensor_group * layout.tensor + held_slices.tensor_rank
    return _in_storage(held_slices, Ranges(rank, held.start, held.stop))


def _replicate_on_data_ranks(slices: _Slices, data_ranks: int) -> _Holdings:
    """Give every DP rank the whole of every slice."""
    size = slices.rows * slices.width
    slice_index, data_rank = np.divmod(np.arange(len(size) * data_ranks), data_ranks)
    return _Holdings(slice_index, data_rank, start=np.zeros_like(data_rank), stop=size[slice_index])


def _divide_among_data_ranks(slices: _Slices, chunk_by_stage: IntArray) -> _Holdings:
    """Give DP rank k the part of each slice that lies in chunk k of the buffer.

    With chunks of 10, a slice of 8 at offset 7 gives [0, 3) to DP rank 0, and [3, 8) to rank 1.
    """
    size = slices.rows * slices.width
    chunk_size = chunk_by_stage[slices.stage]
    first_rank = slices.buffer_offset // chunk_size
    last_rank = (slices.buffer_offset + size - 1) // chunk_size
    slice_index, data_rank = enumerate_ranges(first_rank, last_rank + 1)

    start_in_buffer = data_rank * chunk_size[slice_index]
    start_in_slice = start_in_buffer - slices.buffer_offset[slice_index]
    stop_in_slice = start_in_slice + chunk_size[slice_index]
    return _Holdings(
        slice_index,
        data_rank,
        start=start_in_slice.clip(min=0),
        stop=stop_in_slice.clip(max=size[slice_index]),
    )


def _tensor_slices(state: State, layout: ParallelLayout) -> _Slices:
    """Return the slices of all tensors, for all stages and TP ranks."""
    # Storage is laid out like the buffer of a single stage that holds every tensor whole.
    stored_copies = _locate_copies(state, [tensor.size for tensor in state.tensors], stages=1)
    buffered_copies = _locate_copies(state, _slice_sizes(state, layout), stages=layout.pipeline)

    groups = []
    for tensor, stored, buffered in zip(state.tensors, stored_copies, buffered_copies, strict=True):
        split = split_tensor(tensor, layout)
        for tensor_rank in range(layout.tensor):
            slices = _slices_of_rank(split, tensor_rank, stored.offset, buffered)
            if slices is not None:
                groups.append(slices)

    # Concatenate the groups field by field.
    return _Slices(*(np.concatenate(column) for column in zip(*groups, strict=True)))


def _slices_of_rank(
    split: TensorSplit, tensor_rank: int, storage_start: IntArray, buffered: _Copies
) -> _Slices | None:
    """Return a TP rank's slices of all copies of one tensor; `None` if it gets only padding.

    `storage_start` has the start of each copy. An *entry* is an index of the divided axis.
    """
    entries_per_rank = split.padded_length // split.ways
    first_entry = tensor_rank * entries_per_rank if split.ways > 1 else 0
    unpadded_entries = max(0, min(split.axis_length - first_entry, entries_per_rank))
    width = unpadded_entries * split.entry_size
    if not width:
        return None

    count = len(buffered.stage)
    return _Slices(
        stage=buffered.stage,
        tensor_rank=np.full(count, tensor_rank, dtype=np.int64),
        start=storage_start + first_entry * split.entry_size,
        width=np.full(count, width, dtype=np.int64),
        rows=np.full(count, split.rows, dtype=np.int64),
        stride=np.full(count, split.axis_length * split.entry_size, dtype=np.int64),
        buffer_offset=buffered.offset,
    )


def _in_storage(slices: _Slices, held: Ranges) -> Strided:
    """Convert ranges to storage order; range k of `held` counts from the start of slice k.

    Each range becomes up to three: the end of a row, some whole rows, and the start of a row. In a
    slice of width 10, the range [7, 34) has the head [7, 10), the rows [10, 30) and the tail
    [30, 34).
    """
    width = slices.width

    def storage_position(offset: IntArray) -> IntArray:
        row = offset // width
        column = offset % width
        return slices.start + row * slices.stride + column

    def in_one_row(start: IntArray, stop: IntArray) -> Strided:
        first = storage_position(start)
        return Strided.plain(Ranges(held.owner, first, first + stop - start))

    # The whole rows lie between the range's first and last row boundary. A range that contains no
    # boundary, such as [3, 8), is all head: its whole rows and its tail are empty.
    start_rounded_up = (held.start + width - 1) // width * width
    stop_rounded_down = held.stop // width * width
    whole_start = np.minimum(start_rounded_up, held.stop)
    whole_stop = np.maximum(stop_rounded_down, whole_start)
    whole_rows = Strided(
        owner=held.owner,
        start=storage_position(whole_start),
        length=width,
        repeats=(whole_stop - whole_start) // width,
        stride=slices.stride,
    )

    head = in_one_row(held.start, whole_start)
    tail = in_one_row(whole_stop, held.stop)
    return Strided.concatenate([head, whole_rows, tail])


def _locate_copies(state: State, sizes: list[int], *, stages: int) -> Iterator[_Copies]:
    """Yield the copies of each tensor in turn, if a copy of tensor k takes `sizes[k]` of a buffer.

    A stage's buffer holds its layers in order. The `first` tensors precede the layers of the first
    stage, and the `last` tensors follow those of the last stage.
    """
    stage_edges = _stage_edges(state.layers, stages)
    first_size = _size_at(state, sizes, "first")
    layer_size = _size_at(state, sizes, "layer")

    # The stage of each layer, and where the layer starts in that stage's buffer.
    layer = np.arange(state.layers, dtype=np.int64)
    layer_stage = np.searchsorted(stage_edges, layer, side="right") - 1
    layer_offset = (layer - stage_edges[layer_stage]) * layer_size
    layer_offset[layer_stage == 0] += first_size

    layers_of_last_stage = int(stage_edges[-1] - stage_edges[-2])
    last_offset = layers_of_last_stage * layer_size
    if stages == 1:  # The last stage is also the first.
        last_offset += first_size

    # Where the next tensor of each place starts. Each tensor advances this by its own size.
    next_copies = {
        "first": _Copies(stage=np.array([0]), offset=np.array([0])),
        "layer": _Copies(stage=layer_stage, offset=layer_offset),
        "last": _Copies(stage=np.array([stages - 1]), offset=np.array([last_offset])),
    }
    for tensor, size in zip(state.tensors, sizes, strict=True):
        copies = next_copies[tensor.place]
        yield copies
        next_copies[tensor.place] = _Copies(copies.stage, copies.offset + size)


def _chunk_sizes(state: State, layout: ParallelLayout) -> IntArray:
    """Return the size [stages] of a ZeRO chunk: the buffer over the DP degree, rounded up."""
    sizes = _slice_sizes(state, layout)
    layers_per_stage = np.diff(_stage_edges(state.layers, layout.pipeline))
    buffer_size: IntArray = layers_per_stage * _size_at(state, sizes, "layer")
    buffer_size[0] += _size_at(state, sizes, "first")
    buffer_size[-1] += _size_at(state, sizes, "last")

    chunk_size: IntArray = np.maximum(1, (buffer_size + layout.data - 1) // layout.data)
    return chunk_size


def _stage_edges(layers: int, stages: int) -> IntArray:
    """Return the first layer of each stage, and then `layers`; early stages take the remainder."""
    layers_per_stage, remainder = divmod(layers, stages)
    stage = np.arange(stages + 1, dtype=np.int64)
    return stage * layers_per_stage + np.minimum(stage, remainder)


def _slice_sizes(state: State, layout: ParallelLayout) -> list[int]:
    """Return the size of one slice of each tensor, including padding."""
    return [split_tensor(tensor, layout).slice_size for tensor in state.tensors]


def _size_at(state: State, sizes: list[int], place: str) -> int:
    """Return the sum of `sizes` over the tensors at one place: `first`, `layer` or `last`."""
    pairs = zip(sizes, state.tensors, strict=True)
    return sum(size for size, tensor in pairs if tensor.place == place)
