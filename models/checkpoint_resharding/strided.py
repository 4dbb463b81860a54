"""Ranges that repeat row after row: what a rank has of a tensor that is cut across its rows."""

from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.checkpoint_resharding.fields import State, Tensor
from planner.models.checkpoint_resharding.ranges import Ranges, expand


@dataclass(frozen=True, eq=False, slots=True)
class Strided:
    """Ranges [start, start + length), each repeated every `stride` parameters.

    All arrays have one entry per range. A range that repeats stays within a row of a tensor (see
    `Rows`) and recurs in the rows below it.
    """

    owner: IntArray
    start: IntArray
    length: IntArray
    repeats: IntArray
    """How often the range occurs, at least 1."""
    stride: IntArray
    """Parameters of a row; not read where `repeats` is 1."""

    def __len__(self) -> int:
        return len(self.owner)

    @classmethod
    def plain(cls, ranges: Ranges) -> "Strided":
        """Return ranges that occur once each."""
        once = np.ones(len(ranges), dtype=np.int64)
        return cls(ranges.owner, ranges.start, ranges.length, repeats=once, stride=0 * once)

    @classmethod
    def together(cls, families: Iterable["Strided"]) -> "Strided":
        """Return the ranges of all families, without the empty ones."""
        parts = [each.take((each.length > 0) & (each.repeats > 0)) for each in families]
        return cls(*(np.concatenate([getattr(x, name) for x in parts]) for name in cls.__slots__))

    @property
    def amount(self) -> IntArray:
        """Parameters of each range with its repeats."""
        return self.length * self.repeats

    def take(self, which: np.ndarray) -> "Strided":
        """Return the ranges at some indices, or where a mask is true."""
        return Strided(*(getattr(self, name)[which] for name in self.__slots__))

    def of(self, owner: IntArray) -> "Strided":
        """Return the same ranges with owner k renamed to `owner[k]`."""
        return Strided(owner[self.owner], self.start, self.length, self.repeats, self.stride)

    def listed(self) -> Ranges:
        """Return every repeat as a range of its own; work and memory grow with the rows."""
        entry, repeat = expand(np.zeros_like(self.repeats), self.repeats)
        start = self.start[entry] + repeat * self.stride[entry]
        return Ranges(self.owner[entry], start, start + self.length[entry])


@dataclass(frozen=True, eq=False, slots=True)
class Rows:
    """The rows in which some parameters lie, one entry per parameter.

    A row is the stretch of a tensor that tensor parallelism divides among its ranks: one part of a
    matrix row under `split: row`, one part of the tensor under `split: column`. Elsewhere every
    parameter is a row of its own.
    """

    start: IntArray
    length: IntArray
    remaining: IntArray
    """Rows from this one to the end of its tensor."""


def row_length(tensor: Tensor) -> int:
    """Return the parameters in a row of a tensor; see `Rows`."""
    divided = tensor.shape[-1] if tensor.split == "row" else tensor.size
    if tensor.split not in ("row", "column") or divided % tensor.parts:
        return 1
    return divided // tensor.parts


def rows_at(state: State, position: IntArray) -> Rows:
    """Return the rows of the parameters at `position`, each from 0 to the size of the state."""
    one = np.ones_like(position)
    rows = Rows(start=position.copy(), length=one, remaining=one.copy())
    begin = 0
    for place, copies in (("first", 1), ("layer", state.layers), ("last", 1)):
        tensors = [tensor for tensor in state.tensors if tensor.place == place]
        if not tensors:
            continue
        edges = np.cumsum([0, *(tensor.size for tensor in tensors)])
        end = begin + copies * int(edges[-1])
        here = (begin <= position) & (position < end)
        in_copy = (position[here] - begin) % edges[-1]
        number = np.searchsorted(edges, in_copy, side="right") - 1
        length = np.array([row_length(tensor) for tensor in tensors])[number]
        column = (in_copy - edges[number]) % length
        rows.start[here] -= column
        rows.length[here] = length
        rows.remaining[here] = (edges[number + 1] - in_copy + column) // length
        begin = end
    return rows
