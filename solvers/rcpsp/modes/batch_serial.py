"""The serial generation scheme with modes and breaks, vectorised over many schedules.

There are n activities and p schedules. The scheme takes the activities in order of priority, and
starts each as early as its arcs (precedences and lags), the breaks and the free capacity allow. One
iteration places the next activity of all p schedules.

To test several resources at once, their units are packed into bit fields of integer *words*. Each
field has a *guard* bit above it, which a subtraction clears if the demand exceeds the free units.
"""

from dataclasses import replace
from typing import NamedTuple

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp.project import Project
from planner.solvers.rcpsp.batch_generation import (
    BatchGenerator,
    pack_resources,
    predecessors,
    true_runs,
)


class Schedules(NamedTuple):
    """Several schedules, as three arrays (p, n)."""

    modes: IntArray
    start: IntArray
    end: IntArray


class SerialGenerator:
    """The tables of the scheme for one project and one direction of time.

    `arcs` (k, 4) are acyclic, as rows (source, target, lag, whether the lag counts from the end).
    An activity that cannot end before `horizon` starts and ends there. With `mirror_at`, time runs
    backwards from that period. Lags between starts are then inexact, so that gives only an order.
    """

    def __init__(
        self, project: Project, arcs: IntArray, horizon: int, mirror_at: int | None = None
    ) -> None:
        activities = len(project.first)
        self._horizon = horizon

        # Entry mode * (horizon + 1) + t has the mode's first start from t on, and its end.
        self._next_start, self._next_end = np.hstack(
            [_next_starts(project, mode, horizon, mirror_at) for mode in range(len(project.owner))]
        )
        self._max_length = max(1, int((self._next_end - self._next_start).max()))

        source, target, lag, from_end = arcs.T
        if mirror_at is not None:
            source, target = target, source
        graph = replace(project.relaxed, arcs=np.column_stack([source, target, lag]))
        self._activity_lists = BatchGenerator(graph).lists
        """Turns priorities (p, n) into orders (p, n) in which sources precede their targets."""

        # The table `times` of `serial` has a row for each start, a row of zeros, and a row for each
        # end. `predecessors` pads with the zero row, whose lag can therefore be the release time.
        source_row = np.where(from_end, activities + 1 + source, source)
        by_row = replace(project.relaxed, arcs=np.column_stack([source_row, target, lag]))
        self._source_rows, self._lags = predecessors(by_row)
        if mirror_at is None:
            self._lags[:, -1] = project.dates.earliest_start

        # Pack the renewable resources into integer words, with one entry of demand per mode.
        demand = np.where(project.usable[:, None], project.held, 0)[:, project.renewable]
        capacity = project.capacity[project.renewable]
        self._words = pack_resources(
            replace(project.relaxed, duration=project.duration, demand=demand, capacity=capacity)
        )

    def serial(self, modes: IntArray, priority: FloatArray, release: IntArray) -> Schedules:
        """Place the activities by rising priority, none before its release. Arrays are (p, n)."""
        size, activities = modes.shape
        horizon = self._horizon
        schedules = np.arange(size)
        times = np.zeros((2 * activities + 1, size), np.int64)
        source_offsets = self._source_rows.T * size  # Positions in the flattened `times`.
        lags = self._lags.T.copy()

        # Each word has a table (p, periods) of free units. `windows[s * periods + t]` is a view of
        # that table, for schedule s and the periods from t on.
        periods = horizon + self._max_length + 2
        window_periods = np.arange(self._max_length)
        tables = []
        for word in self._words:
            free_units = np.full((size, periods), word.capacity)
            windows = sliding_window_view(free_units.ravel(), self._max_length, writeable=True)
            tables.append((free_units, word.guard, word.demand[:, None], windows))

        last_end = 0
        for activity in self._activity_lists(priority).T.copy():
            # `activity` (p,) is the next activity of each schedule. Find when its lags allow it.
            mode = modes[schedules, activity]
            mode_offset = mode * (horizon + 1)
            source_time = times.take(source_offsets.take(activity, 1) + schedules)
            ready = (source_time + lags.take(activity, 1)).max(axis=0)
            ready = np.minimum(np.maximum(ready, release[schedules, activity]), horizon)

            # All resources are free from `last_end` on, so every activity fits before `end`.
            # A demand fits in a period if subtracting it leaves the word's guard bits set.
            begin = int(ready.min())
            end = int(self._next_end[mode_offset + np.maximum(ready, last_end)].max()) + 2
            has_capacity = np.ones((size, end - begin), np.bool_)
            for free_units, guard, demand, _ in tables:
                has_capacity &= (free_units[:, begin:end] - demand.take(mode, 0)) & guard == guard

            # Try the first start in each run of periods with capacity, and take each schedule's
            # first run that is long enough.
            run_begin, run_end = true_runs(has_capacity)  # Positions in the flattened table.
            schedule = run_begin // (end - begin)  # By run.
            flat_to_period = begin - schedule * (end - begin)  # Position + this = period.
            entry = mode_offset[schedule] + np.maximum(run_begin + flat_to_period, ready[schedule])
            is_long_enough = self._next_end[entry] <= run_end + flat_to_period
            first_run = schedule[is_long_enough].searchsorted(schedules)
            chosen = entry[is_long_enough][first_run]
            starts, ends = self._next_start[chosen], self._next_end[chosen]

            is_running = window_periods < (ends - starts)[:, None]
            for _, _, demand, windows in tables:
                windows[schedules * periods + starts] -= demand.take(mode, 0) * is_running
            times[activity, schedules] = starts
            times[activities + 1 + activity, schedules] = ends
            last_end = max(last_end, int(ends.max()))
        return Schedules(modes, times[:activities].T.copy(), times[activities + 1 :].T.copy())


def _next_starts(project: Project, mode: int, horizon: int, mirror_at: int | None) -> IntArray:
    """Return for each period up to `horizon` the mode's next start that breaks allow, and its end.

    The result is (2, horizon + 1).
    """
    times = np.arange(horizon + 1)
    start = times[project.missed(mode, times) == 0]  # The starts that no break forbids.
    end = project.end(mode, start)
    if mirror_at is not None:
        # The mirrored horizon reaches back before period 0, where there are no breaks.
        negative_starts = np.arange(mirror_at - horizon, 0)
        start = np.r_[negative_starts, start]
        end = np.r_[negative_starts + project.duration[mode], end]
        start, end = mirror_at - end[::-1], mirror_at - start[::-1]

    # The last option is for an activity that does not fit.
    is_inside = (start >= 0) & (end < horizon)
    start = np.append(start[is_inside], horizon)
    end = np.append(end[is_inside], horizon)
    next_option = start.searchsorted(times)
    return np.array([start[next_option], end[next_option]])
