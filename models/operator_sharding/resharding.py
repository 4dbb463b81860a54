"""The fastest sequence of collectives between two placements, by Dijkstra's algorithm.

A placement has one entry (symbol, order) per mesh dimension. The symbol `S<axis>` splits that axis
of the tensor, `B` replicates the tensor, and `P` holds partial sums. The order numbers the splits
of one axis from 0: in (("S0", 1), ("S0", 0)), mesh dimension 1 splits the rows, and dimension 0
splits each share again. The constants `B` and `P` are the entries ("B", 0) and ("P", 0).

One ring collective changes the entry of one mesh dimension. A device's *block* is the part of the
tensor that it holds. Bytes are counted from the shapes of blocks, and every path is tested by
running its collectives on small arrays.
"""

import functools
import heapq
import itertools
import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import AuditError
from planner.models.operator_sharding.graph import Shape, Tensor
from planner.models.operator_sharding.layouts import (
    B,
    Layout,
    P,
    dimensions_with,
    is_split,
    split_axis,
    symbols,
    text,
)
from planner.models.operator_sharding.view import View

_COLLECTIVES = {
    "SB": "all_gather", "SS": "all_to_all", "PS": "reduce_scatter",
    "PB": "all_reduce", "BS": "slice", "BP": "to_partial",
}  # fmt: skip
"""The collective by the initials of the old and the new symbol."""
_STEP_PENALTY = 1e-14
"""Relative penalty per step, so that rounding does not make a longer path look faster."""
_MAX_AXES = 6
"""The most axes that the input allows a tensor to have."""

_Blocks = dict[Shape, IntArray]
"""The block of each device, by the device's coordinates in the mesh."""


class Step(NamedTuple):
    """One collective, which runs in all groups of devices along one mesh dimension."""

    collective: str
    dimension: int
    before: Layout
    after: Layout
    sent: float
    """Bytes that each device sends."""
    seconds: float


Path = tuple[Step, ...]


def block_shape(shape: Shape, placement: Layout, mesh_sizes: Shape) -> list[int]:
    """Return the shape of one device's block."""
    block = list(shape)
    for (symbol, _), size in zip(placement, mesh_sizes, strict=True):
        if is_split(symbol):
            block[split_axis(symbol)] //= size
    return block


class Router:
    """Finds the fastest paths, and caches them by the tensor's shape and element size."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._paths: dict[object, Path | None] = {}
        self._steps: dict[object, list[Step]] = {}

    def path(self, tensor: Tensor, source: Layout, target: Layout) -> Path | None:
        """Return the fastest path, or `None` if there is none. Ties go to fewer steps."""
        key = (tensor.shape, tensor.width, source, target)  # The width is in bytes per element.
        if key not in self._paths:
            path = self._paths[key] = self._search(tensor, source, target)

            # `view.sizes` has the devices along each mesh dimension. The test uses at most two.
            test_mesh = tuple(min(size, 2) for size in self._view.sizes)
            if path and not arrives(path, test_mesh):
                raise AuditError(f"cannot reshard from {text(source)} to {text(target)}")
        return self._paths[key]

    def _search(self, tensor: Tensor, source: Layout, target: Layout) -> Path | None:
        # An entry is (penalised seconds, number of steps, placement, seconds, path).
        queue: list[tuple[float, int, Layout, float, Path]] = [(0.0, 0, source, 0.0, ())]
        settled = set()
        while queue:
            _, step_count, placement, seconds, path = heapq.heappop(queue)
            if placement == target:
                return path
            if placement in settled:
                continue
            settled.add(placement)

            key = (tensor.shape, tensor.width, placement)
            if key not in self._steps:
                self._steps[key] = list(self._steps_from(tensor, placement))
            for step in self._steps[key]:
                if step.after not in settled:
                    total = seconds + step.seconds
                    penalised = total * (1 + _STEP_PENALTY * step_count)
                    entry = (penalised, step_count + 1, step.after, total, (*path, step))
                    heapq.heappush(queue, entry)
        return None

    def _steps_from(self, tensor: Tensor, placement: Layout) -> Iterator[Step]:
        """Yield every single collective that can be applied to a placement."""
        view = self._view
        mesh_symbols = symbols(placement)
        block = block_shape(tensor.shape, placement, view.sizes)

        for dimension, (symbol, order) in enumerate(placement):
            size = view.sizes[dimension]
            if size == 1:
                continue
            # Only the last split of an axis can be undone, as only its blocks are adjacent.
            if is_split(symbol) and order + 1 < mesh_symbols.count(symbol):
                continue

            # A new split must be even, and comes after the existing splits of its axis.
            splits = [f"S{axis}" for axis, length in enumerate(block) if length % size == 0]
            new_entries = [B, *((split, mesh_symbols.count(split)) for split in splits)]
            # Few frameworks can turn a replica into a partial sum, so the user must allow it.
            if symbol == "B" and view.policy.to_partial:
                new_entries.append(P)

            for new_symbol, new_order in new_entries:
                if new_symbol != symbol:
                    after = list(placement)
                    after[dimension] = (new_symbol, new_order)
                    yield self._step(tensor, block, dimension, before=placement, after=tuple(after))

    def _step(
        self, tensor: Tensor, block: list[int], dimension: int, before: Layout, after: Layout
    ) -> Step:
        """Return the collective along `dimension`; `block` is the block shape before it."""
        link = self._view.mesh[dimension]
        old_symbol, _ = before[dimension]
        new_symbol, _ = after[dimension]
        collective = _COLLECTIVES[old_symbol[0] + new_symbol[0]]

        # A ring over the `link.size` devices of this dimension pays the latency once per round.
        if old_symbol == "B":  # Every device already has all the data.
            rounds = 0
        elif collective == "all_reduce":
            rounds = 2 * (link.size - 1)
        else:
            rounds = link.size - 1

        if old_symbol == "P":
            # A ring reduction passes one of `link.size` chunks of the block in each round.
            elements = rounds * math.prod(block) / link.size
        else:
            # A device receives the part of its new block that its old block does not overlap.
            new_block = block_shape(tensor.shape, after, self._view.sizes)
            overlap = map(min, block, new_block)
            elements = math.prod(new_block) - math.prod(overlap)

        sent = elements * tensor.width
        seconds = rounds * link.latency + sent / link.bandwidth
        return Step(collective, dimension, before=before, after=after, sent=sent, seconds=seconds)


def arrives(path: Sequence[Step], mesh_sizes: Shape) -> bool:
    """Return whether the collectives of a path leave every device with the right block."""
    # Without its costs, a path is the same cache key for tensors of any size.
    without_costs = tuple(step._replace(sent=0.0, seconds=0.0) for step in path)
    return _arrives(without_costs, tuple(mesh_sizes))


@functools.lru_cache(maxsize=4096)
def _arrives(path: Path, mesh_sizes: Shape) -> bool:
    placements = [path[0].before, *(step.after for step in path)]
    target = placements[-1]

    def shards(placement: Layout, axis: int) -> int:
        """Return into how many shards a placement splits an axis of the tensor."""
        splitters = dimensions_with(placement, f"S{axis}")
        return math.prod(mesh_sizes[dimension] for dimension in splitters)

    # Take the smallest tensor that all these placements split evenly, with distinct elements.
    shape = [
        math.lcm(*(shards(placement, axis) for placement in placements))
        for axis in range(_MAX_AXES)
    ]
    tensor = np.arange(1, math.prod(shape) + 1).reshape(shape)

    blocks = deal(tensor, placements[0], mesh_sizes)
    for step in path:
        old_symbol, _ = step.before[step.dimension]
        new_symbol, _ = step.after[step.dimension]
        blocks = _run_collective(blocks, mesh_sizes, step.dimension, old_symbol, new_symbol)

    # The terms of a partial sum are not unique, so compare their totals.
    for dimension in dimensions_with(target, "P"):
        blocks = _run_collective(blocks, mesh_sizes, dimension, old_symbol="P", new_symbol="B")
    reduced_target = tuple(B if entry == P else entry for entry in target)
    expected = deal(tensor, reduced_target, mesh_sizes)
    return all(np.array_equal(blocks[device], block) for device, block in expected.items())


def deal(tensor: IntArray, placement: Layout, mesh_sizes: Shape) -> _Blocks:
    """Distribute a tensor over the devices, and return their blocks."""
    # Sorting by (symbol, order) applies the splits of each axis in their order.
    dimensions = sorted(range(len(placement)), key=placement.__getitem__)

    blocks = {}
    for device in itertools.product(*map(range, mesh_sizes)):
        block = tensor
        for dimension in dimensions:
            symbol, _ = placement[dimension]
            size = mesh_sizes[dimension]
            rank = device[dimension]
            if is_split(symbol):
                block = np.split(block, size, split_axis(symbol))[rank]
            elif symbol == "P":
                # Make partial sums: the factors size, -1, ..., -1 of the ranks add up to 1.
                block = block * (size if rank == 0 else -1)
        blocks[device] = block
    return blocks


def _run_collective(
    blocks: _Blocks, mesh_sizes: Shape, dimension: int, old_symbol: str, new_symbol: str
) -> _Blocks:
    """Return the blocks after one mesh dimension changes from one symbol to another."""
    size = mesh_sizes[dimension]
    new_blocks = {}
    for device, block in blocks.items():
        rank = device[dimension]
        group = [
            blocks[(*device[:dimension], peer, *device[dimension + 1 :])] for peer in range(size)
        ]

        # Assemble the data of the whole group.
        if old_symbol == "P":
            block = np.sum(group, axis=0)
        elif is_split(old_symbol):
            block = np.concatenate(group, split_axis(old_symbol))

        # Keep this device's share of it. Of a new partial sum, the first device holds everything.
        if is_split(new_symbol):
            block = np.split(block, size, split_axis(new_symbol))[rank]
        elif new_symbol == "P" and rank > 0:
            block = block * 0
        new_blocks[device] = block
    return new_blocks
