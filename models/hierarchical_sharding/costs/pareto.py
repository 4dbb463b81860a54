"""Incremental Pareto front of memory and time, by sorting on memory and sweeping.

A front is a `Points` with increasing memory and decreasing time. Values within `TIE_RTOL`
count as equal.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.view import TIE_RTOL


@dataclass(frozen=True, slots=True)
class Points:
    """Plans as points in the plane of memory and time; every column has one entry per plan."""

    memory: FloatArray
    """Bytes per device."""
    time: FloatArray
    """Seconds."""
    plan: IntArray
    """Position of the sharding in the enumeration that produced it."""
    variant: IntArray
    """Index of its schedule, `keep` setting and framework among the enumeration's variants."""

    def __len__(self) -> int:
        return len(self.memory)

    def take(self, rows: slice | IntArray | NDArray[np.bool_]) -> "Points":
        """Return the selected rows."""
        return Points(self.memory[rows], self.time[rows], self.plan[rows], self.variant[rows])

    def fitting(self, limit: float | None) -> "Points":
        """Return the points within a memory limit. Of a front, the last of them is the fastest."""
        return self if limit is None else self.take(self.memory <= limit * (1 + TIE_RTOL))


NO_POINTS = Points(np.zeros(0), np.zeros(0), np.zeros(0, np.int64), np.zeros(0, np.int64))


def join_points(*batches: Points) -> Points:
    """Return the concatenation of batches of points."""
    columns = [
        np.concatenate([getattr(batch, name) for batch in batches]) for name in Points.__slots__
    ]
    return Points(*columns)


def merge_front(front: Points, points: Points) -> Points:
    """Return the front of both arguments. A point of `front` wins a tie with a new one."""
    # A new point must beat the fastest point of the front that needs no more memory, if any.
    smaller_count = np.searchsorted(front.memory, points.memory * (1 + TIE_RTOL), side="right")
    time_to_beat = np.append(np.inf, front.time * (1 - TIE_RTOL))[smaller_count]
    improving = np.flatnonzero(points.time < time_to_beat)
    if not len(improving):
        return front

    # In order of memory, a point is on the exact front if it is faster than all before it.
    merged = join_points(front, points.take(improving))
    memory, time = merged.memory, merged.time
    by_memory = np.argsort(memory)
    exact_front = by_memory[running_minima(time[by_memory])]

    # The exact front is short; a second sweep over it applies the tolerance.
    survivors: list[int] = []
    for row in exact_front.tolist():
        if survivors and time[row] >= time[survivors[-1]] * (1 - TIE_RTOL):
            continue  # It is no faster than the previous point.
        while survivors and memory[row] <= memory[survivors[-1]] * (1 + TIE_RTOL):
            survivors.pop()  # The previous point is slower, and no smaller.
        survivors.append(row)
    return merged.take(np.array(survivors))


def running_minima(values: FloatArray) -> IntArray:
    """Return the positions of the values that are smaller than all before them."""
    minimum_so_far = np.minimum.accumulate(values)
    is_new_minimum = np.append(True, values[1:] < minimum_so_far[:-1])
    return np.flatnonzero(is_new_minimum)
