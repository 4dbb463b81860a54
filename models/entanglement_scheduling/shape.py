"""Rigid shapes: which pools of qubits a protocol holds, and when, counted from its start."""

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
        pool, begin, end = (np.tile(each, lanes) for each in (self.pool, self.begin, self.end))
        return Shape(self.length, pool, begin, end, self.lanes * lanes)

    def load(self, capacity: IntArray) -> float:
        """Return the slots per qubit that one repetition takes of its busiest pool."""
        return float((self.busy(len(capacity)) / np.maximum(capacity, 1)).max())

    def busy(self, pools: int) -> IntArray:
        """Return the qubit-slots that one repetition takes of each pool, (pools,)."""
        import numpy as np

        return np.bincount(self.pool, self.end - self.begin, minlength=pools).astype(np.int64)


def levels_of(shape: Shape) -> Levels:
    """Return when a shape holds how many qubits of each pool."""
    found: Levels = {}
    for pool in np.unique(shape.pool).tolist():
        mine = shape.pool == pool
        change = np.zeros(shape.length + 2, dtype=np.int64)
        np.add.at(change, shape.begin[mine] + 1, 1)
        np.add.at(change, shape.end[mine] + 1, -1)
        count = np.cumsum(change)
        found[pool] = [
            np.flatnonzero(np.diff((count > level).astype(np.int8))).reshape(-1, 2)
            for level in range(int(count.max()))
        ]
    return found


def most_used(shape: Shape, pools: int) -> np.ndarray[tuple[int], np.dtype[np.int64]]:
    """Return the most qubits that one repetition holds of each pool at once, (pools,)."""
    pool, step = np.tile(shape.pool, 2), np.repeat([1, -1], len(shape.pool))
    # Pool by pool, at each slot what ends before what begins; after a pool nothing is held.
    order = np.lexsort((step, np.concatenate([shape.begin, shape.end]), pool))
    peak = np.zeros(pools, dtype=np.int64)
    np.maximum.at(peak, pool[order], np.cumsum(step[order]))
    return peak


def most_lanes(shape: Shape, capacity: IntArray) -> int:
    """Return how many copies of a shape the pools can hold at once."""
    return int((capacity[shape.pool] // most_used(shape, len(capacity))[shape.pool]).min())
