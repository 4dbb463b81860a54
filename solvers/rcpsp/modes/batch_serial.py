"""The serial generation scheme with modes and breaks, vectorised over many schedules.

There are n activities and p schedules. The scheme takes the activities in order of priority, and
starts each as early as its arcs (precedences and lags), the breaks and the free capacity allow. One
iteration places the next activity of all p schedules.
"""

from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp.project import Project
from planner.solvers.rcpsp.batch_generation import (
    BatchGenerator,
    Word,
    pack_resources,
    predecessors,
    true_runs,
)


class Schedules(NamedTuple):
    """Several schedules, as three arrays (p, n)."""

    modes: IntArray
    start: IntArray
    end: IntArray


class _FreeUnits(NamedTuple):
    """The free units of several resources, packed into the bit fields of one integer *word*.

    Each field has a set *guard* bit above it, which a subtraction clears if the demand is too
    large. With 2 units free, the bits are 1|10. Taking 1 unit leaves 1|01, but taking 3 gives 0|11.
    """

    table: NDArray[Any]
    """(p, periods): the word of each schedule and period."""
    guard: Any
    """The word with only its guard bits set."""
    demand: NDArray[Any]
    """(modes, 1): the demands of each mode, packed likewise."""
    windows: NDArray[Any]
    """Row s * periods + t is a writeable view of `table[s, t : t + max_length]`."""


def _all_free(word: Word, size: int, periods: int, max_length: int) -> _FreeUnits:
    """Return the free units of `size` empty schedules."""
    table = np.full((size, periods), word.capacity)
    windows = sliding_window_view(table.ravel(), max_length, writeable=True)
    return _FreeUnits(table=table, guard=word.guard, demand=word.demand[:, None], windows=windows)


class SerialGenerator:
    """The tables of the scheme for one project and one direction of time.

    Parameters
    ----------
    arcs
        Rows (source, target, lag, whether the lag counts from the source's end), without a cycle.
    horizon
        An activity that cannot end before the horizon both starts and ends at the horizon.
    mirror_at
        If given, time runs backwards from this period. Lags between starts are then inexact, so
        the resulting schedules serve only to order the activities.
    """

    def __init__(
        self, project: Project, arcs: IntArray, horizon: int, mirror_at: int | None = None
    ) -> None:
        activities = project.activities
        self._horizon = horizon

        # The *lookup* mode * (horizon + 1) + t indexes both arrays. They give the mode's first
        # start from period t on that the breaks allow, and the end that follows from it.
        self._next_start, self._next_end = np.hstack(
            [_next_starts(project, mode, horizon, mirror_at) for mode in range(project.total_modes)]
        )
        self._max_length = max(1, int((self._next_end - self._next_start).max()))

        source, target, lag, from_end = arcs.T
        if mirror_at is not None:
            source, target = target, source
        graph = replace(project.relaxed, arcs=np.column_stack([source, target, lag]))
        self._activity_lists = BatchGenerator(graph).activity_lists
        """Turns priorities (p, n) into orders (p, n) in which sources precede their targets."""

        # `serial` keeps all times in one table: rows 0 to n - 1 are the starts, row n is time 0,
        # and the other n rows are the ends. Each arc counts its lag from one of these rows.
        self._first_end_row = activities + 1
        source_row = np.where(from_end, self._first_end_row + source, source)
        by_row = replace(project.relaxed, arcs=np.column_stack([source_row, target, lag]))
        self._source_rows, self._lags = predecessors(by_row)
        """(n, arcs per activity): the arcs into each activity, padded with arcs from time 0."""

        # An activity's last arc is always from time 0, so it can enforce the earliest start.
        if mirror_at is None:
            self._lags[:, -1] = project.dates.earliest_start

        # Pack the renewable resources into integer words, with one entry of demand per mode.
        demand = np.where(project.usable[:, None], project.units_in_use, 0)[:, project.renewable]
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
        source_offsets = self._source_rows.T * size  # Where each row begins in the flat `times`.
        lags = self._lags.T.copy()

        periods = horizon + self._max_length + 2
        window_periods = np.arange(self._max_length)
        free_units = [_all_free(word, size, periods, self._max_length) for word in self._words]

        last_end = 0
        for activity in self._activity_lists(priority).T.copy():
            # `activity` (p,) is the next activity of each schedule. Find when its lags allow it.
            mode = modes[schedules, activity]
            source_time = times.take(source_offsets.take(activity, 1) + schedules)
            ready = (source_time + lags.take(activity, 1)).max(axis=0)
            release_time = release[schedules, activity]
            released = np.maximum(ready, release_time)
            ready = np.minimum(released, horizon)

            lookup = self._first_fit(free_units, schedules, mode, ready, last_end)
            starts, ends = self._next_start[lookup], self._next_end[lookup]

            # Take the units from the start to the end, and record both times.
            is_running = window_periods < (ends - starts)[:, None]
            for word in free_units:
                word.windows[schedules * periods + starts] -= word.demand.take(mode, 0) * is_running
            times[activity, schedules] = starts
            times[self._first_end_row + activity, schedules] = ends
            last_end = max(last_end, int(ends.max()))
        return Schedules(modes, times[:activities].T.copy(), times[self._first_end_row :].T.copy())

    def _first_fit(
        self,
        free_units: list[_FreeUnits],
        schedules: IntArray,
        mode: IntArray,
        ready: IntArray,
        last_end: int,
    ) -> IntArray:
        """Return the lookup (p,) of the first start from `ready` on at which each `mode` fits.

        A *run* is a maximal interval of periods with enough free units. Take a mode of length 3
        that is ready at 1, with the runs [0, 3) and [5, 9). The starts tried are 1 and 5. The first
        would end at 4, after its run, so the mode starts at 5.
        """
        mode_offset = mode * (self._horizon + 1)

        # 1. Choose the periods to scan. All units are free from `last_end` on, so a start there
        # always fits. The last period scanned is in no run, so add a margin of two periods.
        scan_begin = int(ready.min())
        scan_end = int(self._next_end[mode_offset + np.maximum(ready, last_end)].max()) + 2
        scan_length = scan_end - scan_begin

        # 2. Mark the periods in which subtracting the demand leaves all guard bits set.
        has_capacity = np.ones((len(schedules), scan_length), np.bool_)
        for word in free_units:
            units_left = word.table[:, scan_begin:scan_end] - word.demand.take(mode, 0)
            has_capacity &= (units_left & word.guard) == word.guard

        # 3. List the runs of all schedules, and convert their flat positions to periods.
        flat_begin, flat_end = true_runs(has_capacity)
        run_schedule = flat_begin // scan_length
        flat_to_period = scan_begin - run_schedule * scan_length
        run_begin = flat_begin + flat_to_period
        run_end = flat_end + flat_to_period

        # 4. Try the first start in each run, and keep each schedule's first run that holds it.
        run_ready = ready[run_schedule]
        run_lookup = mode_offset[run_schedule] + np.maximum(run_begin, run_ready)
        is_long_enough = self._next_end[run_lookup] <= run_end
        first_run = run_schedule[is_long_enough].searchsorted(schedules)
        lookup: IntArray = run_lookup[is_long_enough][first_run]
        return lookup


def _next_starts(project: Project, mode: int, horizon: int, mirror_at: int | None) -> IntArray:
    """Return for each period up to `horizon` the mode's next start that breaks allow, and its end.

    The result is (2, horizon + 1).
    """
    times = np.arange(horizon + 1)
    start = times[project.break_violation(mode, times) == 0]  # The starts that no break forbids.
    end = project.end(mode, start)
    if mirror_at is not None:
        # The mirrored horizon reaches back before period 0, where there are no breaks.
        negative_starts = np.arange(mirror_at - horizon, 0)
        start = np.r_[negative_starts, start]
        end = np.r_[negative_starts + project.duration[mode], end]

        # Mirroring turns ends into starts, and reverses their order.
        start, end = mirror_at - end[::-1], mirror_at - start[::-1]

    # Keep the options within the horizon, and add a last one for an activity that does not fit.
    is_inside = (start >= 0) & (end < horizon)
    start = np.append(start[is_inside], horizon)
    end = np.append(end[is_inside], horizon)
    next_option = start.searchsorted(times)
    return np.array([start[next_option], end[next_option]])
