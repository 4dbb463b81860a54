"""Strided ranges: the same columns in many consecutive rows of a tensor.

Parameters are numbered in storage order, tensor by tensor and row by row. If tensor parallelism
splits a matrix along its last axis, a rank holds a short range of every row. For example, the left
half of a matrix with 3 rows of 4 parameters is [0, 2), [4, 6) and [8, 10). One strided range
describes all three: start 0, length 2, 3 repeats and stride 4.
"""

from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.checkpoint_resharding.fields import State, Tensor
from planner.models.checkpoint_resharding.ranges import Ranges, enumerate_ranges


@dataclass(frozen=True, eq=False, slots=True)
class Strided:
    """Ranges [start, start + length), each repeated every `stride` parameters.

    All arrays have one entry per range. A range that repeats stays within a row of a tensor (see
    `Rows`) and recurs in the rows below it.
    """

    owner: IntArray
    """The shard or device to which the range belongs."""
    start: IntArray
    length: IntArray
    repeats: IntArray
    """How often the range occurs, at least 1."""
    stride: IntArray
    """The length of a row; ignored where `repeats` is 1."""

    def __len__(self) -> int:
        return len(self.owner)

    @classmethod
    def plain(cls, ranges: Ranges) -> "Strided":
        """Return ranges that occur once each."""
        repeats = np.ones(len(ranges), dtype=np.int64)
        return cls(ranges.owner, ranges.start, ranges.length, repeats, np.zeros_like(repeats))

    @classmethod
    def concatenate(cls, groups: Iterable["Strided"]) -> "Strided":
        """Return the ranges of all groups, without the empty ranges."""
        non_empty = [group.take((group.length > 0) & (group.repeats > 0)) for group in groups]
        columns = {}
        for name in cls.__slots__:
            columns[name] = np.concatenate([getattr(group, name) for group in non_empty])
        return cls(**columns)

    @property
    def amount(self) -> IntArray:
        """The number of parameters in each range, including its repeats."""
        return self.length * self.repeats

    def take(self, selection: np.ndarray) -> "Strided":
        """Return the ranges at some indices, or where a mask is true."""
        return Strided(*(getattr(self, name)[selection] for name in self.__slots__))

    def with_owners(self, new_owner: IntArray) -> "Strided":
        """Return the same ranges, with owner k renamed to `new_owner[k]`."""
        return Strided(new_owner[self.owner], self.start, self.length, self.repeats, self.stride)

    def unrolled(self) -> Ranges:
        """Return every repeat as a range of its own; work and memory grow with the rows."""
        entry, repeat = enumerate_ranges(np.zeros_like(self.repeats), self.repeats)
        start = self.start[entry] + repeat * self.stride[entry]
        return Ranges(self.owner[entry], start, start + self.length[entry])


@dataclass(frozen=True, eq=False, slots=True)
class Rows:
    """The rows in which some parameters lie, with one entry per parameter.

    Here a *row* is a stretch of consecutive parameters of which each tensor-parallel rank gets one
    slice. A tensor may be fused from several equal `parts`, which are split separately. So:

    - With `split: row`, which divides the last axis, a row is one part of a matrix row.
    - With `split: column`, which divides the first axis, a row is one whole part of the tensor.
    - In other tensors no range repeats, and every parameter counts as a row of its own.
    """

    start: IntArray
    """The first parameter of the row."""
    length: IntArray
    remaining: IntArray
    """The number of rows from this one to the end of its tensor, including this one."""


def row_length(tensor: Tensor) -> int:
    """Return the number of parameters in a row of a tensor; see `Rows`."""
    if tensor.split not in ("row", "column"):
        return 1

    length_of_all_parts = tensor.shape[-1] if tensor.split == "row" else tensor.size
    if length_of_all_parts % tensor.parts:
        # Unequal parts are valid only without tensor parallelism, and then no range repeats.
        return 1
    return length_of_all_parts // tensor.parts


def rows_at(state: State, position: IntArray) -> Rows:
    """Return the row in which each of the parameters numbered `position` lies.

    `state` describes the model's tensors and layers. A position may also be the number of all its
    parameters, which is one past the last.
    """
    # A position outside all tensors remains a row of its own.
    rows = Rows(
        start=position.copy(), length=np.ones_like(position), remaining=np.ones_like(position)
    )

    # Storage has three sections: the tensors before the layers, a copy of the layer's tensors for
    # each layer, and the tensors after the layers. A tensor's `place` names its section.
    section_start = 0
    for place, copies in (("first", 1), ("layer", state.layers), ("last", 1)):
        tensors = [tensor for tensor in state.tensors if tensor.place == place]
        if not tensors:
            continue

        # In one copy, tensor k reaches from `tensor_edges[k]` up to `tensor_edges[k + 1]`.
        tensor_edges = np.cumsum([0, *(tensor.size for tensor in tensors)])
        copy_size = int(tensor_edges[-1])
        section_stop = section_start + copies * copy_size
        in_section = (section_start <= position) & (position < section_stop)

        # These arrays have an entry per position in the section. `column` is its offset in its row.
        offset_in_copy = (position[in_section] - section_start) % copy_size
        tensor_index = np.searchsorted(tensor_edges, offset_in_copy, side="right") - 1
        length = np.array([row_length(tensor) for tensor in tensors])[tensor_index]
        column = (offset_in_copy - tensor_edges[tensor_index]) % length
        row_start_to_tensor_end = tensor_edges[tensor_index + 1] - offset_in_copy + column

        rows.start[in_section] -= column
        rows.length[in_section] = length
        rows.remaining[in_section] = row_start_to_tensor_end // length
        section_start = section_stop
    return rows
