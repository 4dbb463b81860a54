"""One transformer layer of a split batch, as a cyclic job shop.

A batch is split into p parts (micro-batches), and each part runs the same m operations in every
layer. That gives n = p m *tasks*: task j m + i is operation i of part j. A resource, such as the
network, runs one task at a time. The schedule repeats with every layer, one *period* later.

Every constraint is an arc a -> b with an integer *height* h. It says that task a of any layer ends
before task b starts h layers later:

    start[b] >= start[a] + time[a] - h * period

The arc's *length* is time[a] - h * period. Start times exist if and only if no cycle of arcs has a
positive length. Heights are stored as a matrix [n, n], with infinity where there is no arc.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray

TICKS = 2.0**44
"""Proofs count time in integer ticks, this many per period, so that float sums are exact."""
PERIOD_TOLERANCE = 1e-12
"""Share of the period below which `Layer.earliest_schedule` ignores a delay as rounding error."""


class Schedule(NamedTuple):
    """A cyclic schedule, in seconds."""

    period: float
    start: FloatArray
    """[p, m]: the start of each task in one layer."""


class Layer:
    """The tasks of one layer, with their times, resources and precedence constraints.

    Parameters
    ----------
    times
        Seconds [p, m] of each operation in each part.
    resource
        The index [m] of each operation's resource.
    after
        For each operation, the earlier operations that it depends on.
    """

    def __init__(self, times: FloatArray, resource: IntArray, after: Sequence[list[int]]) -> None:
        self.time_by_part = times
        """[p, m]: seconds by part and operation."""
        self.after = after
        self.time = times.ravel()
        """[n]: seconds of each task."""
        self.resource = np.tile(resource, len(times))
        """[n]: the resource of each task."""
        self.busy = np.bincount(self.resource, self.time)
        """Seconds of work per period, by resource."""
        self.critical_path = _critical_path(times, after)
        self.load = max(float(self.busy.max()), self.critical_path)
        """A lower bound on the period: the busiest resource, or the longest chain in a part."""

    def competing_pairs(self) -> tuple[IntArray, IntArray]:
        """Return the arrays a and b of all ordered pairs of tasks (a, b) that share a resource."""
        shares_resource = self.resource[:, None] == self.resource
        a, b = np.nonzero(shares_resource & ~np.eye(len(self.time), dtype=bool))
        return a, b

    def precedence(self) -> FloatArray:
        """Return the heights [n, n] of the arcs within each part."""
        tasks = len(self.time)
        operations = len(self.after)
        heights = np.full((tasks, tasks), np.inf)

        for first_task in range(0, tasks, operations):
            part = slice(first_task, first_task + operations)
            part_heights = heights[part, part]  # A view [m, m], through which `heights` is written.

            # A part finishes a layer before it begins the next one.
            part_heights[:] = 1
            for operation, predecessors in enumerate(self.after):
                part_heights[predecessors, operation] = 0
        return heights

    def longest_paths(self, period: float) -> tuple[FloatArray, FloatArray]:
        """Return the task times [n] and the longest paths [n, n], both in ticks of `period`.

        The path from a to b is a lower bound on start[b] - start[a]. Times are rounded down, so a
        proof that they admit no schedule also holds for the exact times. `period` must be at least
        `load`, so that there is no positive cycle.
        """
        heights = self.precedence()
        operations = len(self.after)

        # Extra arcs break two symmetries. A part may be shifted by whole periods, so all further
        # parts can begin after task 0 (height 0), and before its run in the next layer (height 1).
        other_first_tasks = slice(operations, None, operations)
        heights[0, other_first_tasks] = 0
        heights[other_first_tasks, 0] = 1

        # Parts with equal times are interchangeable, so they can begin in their listed order.
        equals_next_part = (self.time_by_part[1:] == self.time_by_part[:-1]).all(axis=1)
        first_tasks = operations * np.flatnonzero(equals_next_part)
        heights[first_tasks, first_tasks + operations] = 0

        # Floyd-Warshall on paths[a, b], starting from the arc lengths. A period is `TICKS` long.
        ticks = np.floor(self.time / period * TICKS)
        paths = ticks[:, None] - TICKS * heights
        np.fill_diagonal(paths, 0)
        for via in range(len(ticks)):
            through_via = paths[:, via, None] + paths[via]
            paths = np.maximum(paths, through_via)
        return ticks, paths

    def earliest_schedule(self, draft_start: FloatArray, draft_period: float) -> Schedule:
        """Return the schedule of the shortest period that keeps a draft's order on every resource.

        The draft's starts [n] and period may be in any unit, since only the order is used.
        """
        # Task a must end before the next run of b that the draft starts after a. So the height is
        # the least integer h with draft_start[b] + h * draft_period > draft_start[a].
        heights = self.precedence()
        a, b = self.competing_pairs()
        draft_heights = (draft_start[a] - draft_start[b]) // draft_period + 1
        heights[a, b] = np.minimum(heights[a, b], draft_heights)

        return self._shortest_schedule(heights)

    def _shortest_schedule(self, heights: FloatArray) -> Schedule:
        """Return the earliest starts at the shortest period that arcs of these heights allow.

        That period is the maximum over all cycles of total time / total height. Starting from
        `load`, Bellman-Ford either finds start times, or a positive cycle whose ratio is the next
        period to try.
        """
        tasks = len(self.time)
        period = self.load
        while True:
            # incoming[b, a] is the length of the arc a -> b, and parent[b] the task that last
            # delayed b. Without a positive cycle, the starts settle within n rounds.
            incoming = np.ascontiguousarray(self.time - period * heights.T)
            start = np.zeros(tasks)
            parent = np.arange(tasks)
            for _ in range(2 * tasks):
                via_arc = start + incoming
                latest_predecessor = via_arc.argmax(axis=1)
                earliest = via_arc[np.arange(tasks), latest_predecessor]
                is_delayed = earliest > start + PERIOD_TOLERANCE * period
                if not is_delayed.any():
                    return Schedule(period, start.reshape(self.time_by_part.shape))
                start[is_delayed] = earliest[is_delayed]
                parent[is_delayed] = latest_predecessor[is_delayed]

            # The starts keep growing, so the parents of a delayed task lead into a positive cycle.
            cycle = _cycle_behind(int(is_delayed.argmax()), parent)
            cycle_ratio = float(self.time[cycle].sum() / heights[parent[cycle], cycle].sum())
            period = max(cycle_ratio, period * (1 + PERIOD_TOLERANCE))

    def in_turns(self) -> Schedule:
        """Return the round-robin schedule, which for two halves is dual-batch overlap.

        A *stage* is a run of consecutive operations on one resource. Every part runs its first
        stage in turn, then every part its second stage, and so on. With two parts and the stages
        compute and network, the order is compute 1, compute 2, network 1, network 2.
        """
        parts, operations = self.time_by_part.shape
        resource = self.resource[:operations]
        stage = np.r_[0, np.cumsum(resource[1:] != resource[:-1])]  # [m], counted from 0.
        last_stage = int(stage[-1])

        # A *turn* is one stage of one part. Its operations run in the order of their positions.
        position_in_turn = np.arange(operations)

        # If a layer ends on the resource on which it begins, its last stage shares a turn with the
        # next layer's first stage. Negative positions make it come first in that turn.
        stages_per_period = last_stage + 1
        if last_stage > 0 and resource[-1] == resource[0]:
            stages_per_period = last_stage
            position_in_turn[stage == last_stage] -= operations

        # Positions range from -m to m, so turns that are 2 m apart do not overlap in the draft.
        turn_length = 2.0 * operations
        turn = stage * parts + np.arange(parts)[:, None]  # [p, m]
        draft_start = turn * turn_length + position_in_turn
        return self.earliest_schedule(draft_start.ravel(), stages_per_period * parts * turn_length)


def _critical_path(times: FloatArray, after: Sequence[list[int]]) -> float:
    """Return the seconds of the longest chain of dependent operations in any part."""
    finish_times = times.tolist()
    for finish in finish_times:
        for operation, predecessors in enumerate(after):
            finish[operation] += max([finish[before] for before in predecessors], default=0)
    return float(max(map(max, finish_times)))


def _cycle_behind(task: int, parent: IntArray) -> list[int]:
    """Follow `parent` from a task until a task repeats, and return the tasks of that cycle."""
    walk: list[int] = []
    while task not in walk:
        walk.append(task)
        task = int(parent[task])
    return walk[walk.index(task) :]
