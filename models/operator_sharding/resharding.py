"""The evaluator's re-sharding: the fastest path of collectives, tried out on real blocks.

Nothing here is shared with the cost tables. Bytes are counted from the shapes of the blocks that a
device holds before and after a step.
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
from planner.models.operator_sharding.layouts import B, Layout, P, cutters, is_split, text
from planner.models.operator_sharding.view import View

_COLLECTIVES = {
    "SB": "all_gather", "SS": "all_to_all", "PS": "reduce_scatter",
    "PB": "all_reduce", "BS": "slice", "BP": "to_partial",
}  # fmt: skip


class Step(NamedTuple):
    """One collective in all groups along one mesh dimension."""

    collective: str
    dimension: int
    before: Layout
    after: Layout
    sent: float
    """Bytes that each device sends."""
    seconds: float


Path = tuple[Step, ...]


def block_shape(shape: Shape, placement: Layout, sizes: Shape) -> list[int]:
    """Return the shape of what one device holds."""
    block = list(shape)
    for (word, _), size in zip(placement, sizes, strict=True):
        if is_split(word):
            block[int(word[1])] //= size
    return block


class Router:
    """Finds paths by Dijkstra's algorithm, and remembers them for equal tensors."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._paths: dict[object, Path | None] = {}
        self._steps: dict[object, list[Step]] = {}

    def path(self, tensor: Tensor, source: Layout, target: Layout) -> Path | None:
        """Return the fastest path, of equal ones the shortest; `None` where there is none."""
        key = (tensor.shape, tensor.width, source, target)
        if key not in self._paths:
            found = self._paths[key] = self._search(tensor, source, target)
            small = tuple(min(size, 2) for size in self._view.sizes)
            if found and not arrives(found, small):
                raise AuditError(f"cannot reshard from {text(source)} to {text(target)}")
        return self._paths[key]

    def _search(self, tensor: Tensor, source: Layout, target: Layout) -> Path | None:
        queue: list[tuple[float, int, Layout, float, Path]] = [(0.0, 0, source, 0.0, ())]
        done = set()
        while queue:
            _, count, here, seconds, path = heapq.heappop(queue)
            if here == target:
                return path
            if here in done:
                continue
            done.add(here)
            key = (tensor.shape, tensor.width, here)
            if key not in self._steps:
                self._steps[key] = list(self._from(tensor, here))
            for step in self._steps[key]:
                if step.after not in done:
                    total = seconds + step.seconds
                    # So that rounding does not make a longer path look faster.
                    rank = total * (1 + 1e-14 * count)
                    heapq.heappush(queue, (rank, count + 1, step.after, total, (*path, step)))
        return None

    def _from(self, tensor: Tensor, here: Layout) -> Iterator[Step]:
        view, words = self._view, [word for word, _ in here]
        old = block_shape(tensor.shape, here, view.sizes)
        for at, (word, turn) in enumerate(here):
            size, link = view.sizes[at], view.mesh[at]
            if size == 1 or (is_split(word) and turn + 1 < words.count(word)):
                continue
            cuts = [f"S{axis}" for axis, length in enumerate(old) if length % size == 0]
            entries = [B, *((cut, words.count(cut)) for cut in cuts)]
            for entry in entries + [P] * (word == "B" and view.policy.to_partial):
                if entry[0] == word:
                    continue
                after = (*here[:at], entry, *here[at + 1 :])
                new = block_shape(tensor.shape, after, view.sizes)
                rounds = 0 if word == "B" else (size - 1) * (2 if (word, entry) == ("P", B) else 1)
                # A ring of sums passes one chunk per round; otherwise what is missing is sent.
                missing = math.prod(new) - math.prod(map(min, old, new))
                sent = (rounds * math.prod(old) / size if word == "P" else missing) * tensor.width
                seconds = rounds * link.latency + sent / link.bandwidth
                yield Step(_COLLECTIVES[word[0] + entry[0][0]], at, here, after, sent, seconds)


def arrives(path: Sequence[Step], sizes: Shape) -> bool:
    """Return whether the collectives of a path leave every device of a mesh with its block."""
    return _arrives(tuple(step._replace(sent=0.0, seconds=0.0) for step in path), tuple(sizes))


@functools.lru_cache(maxsize=4096)
def _arrives(path: Path, sizes: Shape) -> bool:
    """Try a path out; without its costs it is the same for tensors of any size."""
    seen = [path[0].before, *(step.after for step in path)]
    shape = [
        math.lcm(*(math.prod(sizes[at] for at in cutters(each, f"S{axis}")) for each in seen))
        for axis in range(6)
    ]
    whole = np.arange(1, math.prod(shape) + 1).reshape(shape)
    held = deal(whole, seen[0], sizes)
    for step in path:
        at = step.dimension
        held = _collective(held, at, sizes[at], step.before[at][0], step.after[at][0])
    for at in cutters(seen[-1], "P"):
        held = _collective(held, at, sizes[at], "P", "B")
    due = deal(whole, tuple(B if entry == P else entry for entry in seen[-1]), sizes)
    return all(np.array_equal(held[device], block) for device, block in due.items())


def deal(whole: IntArray, placement: Layout, sizes: Shape) -> dict[Shape, IntArray]:
    """Return the block of each device; partial sums are multiples that add up to the whole."""
    held = {}
    for device in itertools.product(*map(range, sizes)):
        block = whole
        for at, (word, _) in sorted(enumerate(placement), key=lambda item: item[1]):
            if is_split(word):
                block = np.split(block, sizes[at], int(word[1]))[device[at]]
            elif word == "P":
                block = block * (-1 if device[at] else sizes[at])
        held[device] = block
    return held


def _collective(
    held: dict[Shape, IntArray], at: int, size: int, old: str, new: str
) -> dict[Shape, IntArray]:
    after = {}
    for device, block in held.items():
        group = [held[(*device[:at], rank, *device[at + 1 :])] for rank in range(size)]
        if old != "B":
            block = np.sum(group, axis=0) if old == "P" else np.concatenate(group, int(old[1]))
        if is_split(new):
            block = np.split(block, size, int(new[1]))[device[at]]
        after[device] = block * 0 if new == "P" and device[at] else block
    return after
