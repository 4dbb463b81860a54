"""Shapes: reservation tables that say when a protocol holds qubits of which pool."""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray

Levels = dict[int, list[IntArray]]
"""Per pool: entry l lists the intervals (k, 2) in which more than l qubits are held."""


@dataclass(frozen=True, slots=True)
class Shape:
    """What one repetition occupies: segment i holds one qubit of `pool[i]` in [begin, end).

    Segments are half-open, in slots from the start of the protocol; touching is allowed. Two
    segments of one pool at the same time hold two of its qubits.
    """

    length: int
    """Slots from the start to the end of the protocol."""
    pool: IntArray
    """(segments,)."""
    begin: IntArray
    end: IntArray
    lanes: int = 1
    """Parallel copies of the protocol; the segments of one lane follow those of the lane before."""

    def with_lanes(self, lanes: int) -> "Shape":
        """Return what that many copies occupy if they start together."""
        pool, begin, end = (np.tile(column, lanes) for column in (self.pool, self.begin, self.end))
        return Shape(self.length, pool, begin, end, self.lanes * lanes)

    def load(self, capacity: IntArray) -> float:
        """Return the slots per qubit that one repetition takes of its busiest pool."""
        return float((self.busy(len(capacity)) / np.maximum(capacity, 1)).max())

    def busy(self, pools: int) -> IntArray:
        """Return the qubit-slots that one repetition takes of each pool, (pools,)."""
        return np.bincount(self.pool, self.end - self.begin, minlength=pools).astype(np.int64)

    def profile(self, pools: IntArray, slots: int) -> IntArray:
        """Return the resource profile (pools, slots); `pools` is a sorted superset of its own."""
        change = np.zeros((len(pools), slots + 1), dtype=np.int64)
        row = np.searchsorted(pools, self.pool)
        np.add.at(change, (row, self.begin), 1)
        np.add.at(change, (row, self.end), -1)
        return np.cumsum(change, axis=1)[:, :-1]


def levels_of(shape: Shape) -> Levels:
    """Return the level sets of a shape's resource profile; see `Levels`."""
    pools = np.unique(shape.pool)
    counts = np.zeros((len(pools), shape.length + 2), dtype=np.int64)
    counts[:, 1:-1] = shape.profile(pools, shape.length)
    return {
        pool: [np.flatnonzero(np.diff(held > level)).reshape(-1, 2) for level in range(held.max())]
        for pool, held in zip(pools.tolist(), counts, strict=True)
    }


def peak_use(shape: Shape, pools: int) -> np.ndarray[tuple[int], np.dtype[np.int64]]:
    """Return the most qubits that one repetition holds of each pool at once, (pools,)."""
    pool, step = np.tile(shape.pool, 2), np.repeat([1, -1], len(shape.pool))
    # Sweep the events of one pool after another, releases before acquisitions. The running sum
    # returns to zero after each pool, so one cumulative sum serves all.
    order = np.lexsort((step, np.concatenate([shape.begin, shape.end]), pool))
    peak = np.zeros(pools, dtype=np.int64)
    np.maximum.at(peak, pool[order], np.cumsum(step[order]))
    return peak


def max_lanes(shape: Shape, capacity: IntArray) -> int:
    """Return how many copies of a shape the pools can hold at once."""
    return int((capacity[shape.pool] // peak_use(shape, len(capacity))[shape.pool]).min())


def ragged_arange(count: IntArray) -> IntArray:
    """Return 0 ... count[0] - 1, 0 ... count[1] - 1, and so on, in one array."""
    before = np.repeat(np.cumsum(count) - count, count)
    indices: IntArray = np.arange(int(count.sum())) - before
    return indices
