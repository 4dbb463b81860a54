"""Shapes: reservation tables that say when a protocol holds qubits of which pool.

A repetition is one run of a protocol, and its shape is all that a scheduler needs to know about it.
The resource profile of a shape is the number of qubits held, by pool and time slot. `capacity` is
the number of qubits in each pool.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray

Levels = dict[int, list[IntArray]]
"""Level sets of a resource profile. `levels[pool][l]` has one row (begin, end) for each maximal
interval in which more than l qubits of the pool are held. If four slots hold 1, 2, 0 and 1 qubits,
level 0 has the rows (0, 2) and (3, 4), and level 1 has the row (1, 2)."""


@dataclass(frozen=True, slots=True)
class Shape:
    """What one repetition occupies: segment i holds one qubit of `pool[i]` in [begin, end).

    Segments are half-open, in slots from the start of the protocol; touching is allowed. Two
    segments of one pool at the same time hold two of its qubits.
    """

    length: int
    """Slots from the start to the end of the protocol."""
    pool: IntArray
    """(segments,), as are `begin` and `end`."""
    begin: IntArray
    end: IntArray
    lanes: int = 1
    """Parallel copies of the protocol; the segments of one lane follow those of the lane before."""

    def with_lanes(self, lanes: int) -> "Shape":
        """Return what that many copies occupy if they start together."""
        pool, begin, end = (np.tile(column, lanes) for column in (self.pool, self.begin, self.end))
        return Shape(self.length, pool, begin, end, self.lanes * lanes)

    def load(self, capacity: IntArray) -> float:
        """Return the busy slots per qubit of the busiest pool: the maximum of busy / capacity."""
        return float((self.qubit_slots(len(capacity)) / np.maximum(capacity, 1)).max())

    def qubit_slots(self, pools: int) -> IntArray:
        """Return the qubit-slots that one repetition takes of each pool, (pools,)."""
        return np.bincount(self.pool, self.end - self.begin, minlength=pools).astype(np.int64)

    def profile(self, pools: IntArray, slots: int) -> IntArray:
        """Return the qubits held in each of `pools` and each slot, (len(pools), slots).

        `pools` must be sorted, and contain every pool that the shape uses.
        """
        # Mark where each segment takes and releases its qubit, and sum over time.
        change = np.zeros((len(pools), slots + 1), dtype=np.int64)
        row = np.searchsorted(pools, self.pool)
        np.add.at(change, (row, self.begin), 1)
        np.add.at(change, (row, self.end), -1)
        return np.cumsum(change, axis=1)[:, :-1]


def levels_of(shape: Shape) -> Levels:
    """Return the level sets of a shape's resource profile; see `Levels`."""
    # An empty slot on either side ensures that every interval visibly begins and ends.
    pools = np.unique(shape.pool)
    padded = np.zeros((len(pools), shape.length + 2), dtype=np.int64)
    padded[:, 1:-1] = shape.profile(pools, shape.length)

    levels: Levels = {}
    for pool, in_use in zip(pools.tolist(), padded, strict=True):
        levels[pool] = []
        for level in range(in_use.max()):
            # The use crosses the level upwards and downwards in turn, at each begin and end.
            crossings = np.flatnonzero(np.diff(in_use > level))
            levels[pool].append(crossings.reshape(-1, 2))
    return levels


def peak_use(shape: Shape, pools: int) -> np.ndarray[tuple[int], np.dtype[np.int64]]:
    """Return the most qubits that one repetition holds of each pool at once, (pools,)."""
    # Each segment gives two events: it takes a qubit (+1), and releases it (-1).
    pool = np.tile(shape.pool, 2)
    slot = np.concatenate([shape.begin, shape.end])
    step = np.repeat([1, -1], len(shape.pool))

    # Sweep the events of one pool after another, releases before acquisitions. The running sum
    # returns to zero after each pool, so one cumulative sum serves all.
    order = np.lexsort((step, slot, pool))
    peak = np.zeros(pools, dtype=np.int64)
    np.maximum.at(peak, pool[order], np.cumsum(step[order]))
    return peak


def max_lanes(shape: Shape, capacity: IntArray) -> int:
    """Return how many copies of a shape the pools can hold at once."""
    peak = peak_use(shape, len(capacity))
    # Indexing by `shape.pool` leaves out the unused pools, whose peak is 0.
    return int((capacity[shape.pool] // peak[shape.pool]).min())


def ragged_arange(count: IntArray) -> IntArray:
    """Return 0 ... count[0] - 1, 0 ... count[1] - 1, and so on, in one array."""
    before = np.repeat(np.cumsum(count) - count, count)
    indices: IntArray = np.arange(int(count.sum())) - before
    return indices
