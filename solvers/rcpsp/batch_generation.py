"""The serial schedule generation scheme, vectorised over a population of schedules.

The serial scheme takes the activities in order of priority, and starts each as early as its
predecessors and the free capacity allow. Here, step k places the k-th activity of all p schedules
at once. Arrays of shape (p, n) have one row per schedule and one column per activity.

To test several resources in one operation, their free units share an integer *word*. Each resource
has a bit field, with a *guard bit* above it that is set. Subtracting a word of demands borrows from
a guard bit exactly if that resource has too few units. So a demand fits if all guard bits stay set
(Lamport 1975, "Multiple byte processing with full-word instructions"). With 2 units free, the bits
are 1|10. Taking 1 unit leaves 1|01, but taking 3 gives 0|11.
"""

from typing import Any, NamedTuple

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp.lags import sufficient_horizon
from planner.models.rcpsp.view import View

_WORD_BITS = 64


class Word(NamedTuple):
    """Several resources, packed into the bit fields of one integer."""

    capacity: Any
    """The capacities, with all guard bits set."""
    guard: Any
    """The guard bits alone."""
    demand: NDArray[Any]
    """(n,): the demands of each activity."""


class BatchGenerator:
    """Turns priorities (p, n) into schedules (p, n).

    Each row (source, target, lag) of `view.arcs` says that the target starts at least `lag` periods
    after the source starts. These arcs must form no cycle.
    """

    def __init__(self, view: View) -> None:
        self._duration = view.duration
        self._max_duration = max(1, int(view.duration.max()))
        # `serial` looks beyond the makespan, so its tables need a margin.
        self._periods = sufficient_horizon(view) + 2 * self._max_duration + 3
        self._words = pack_resources(view)
        self._is_running = np.arange(self._max_duration) < view.duration[:, None]
        """(n, maximum duration): whether an activity still runs so many periods after its start."""

        source, target, _ = view.arcs.T
        self._predecessors, self._lags = predecessors(view)
        self._in_degree = np.bincount(target, minlength=view.activities)

        # Group the activities by their depth, the most arcs on a path that leads to them.
        depth = np.zeros(view.activities, np.int64)
        while (is_too_shallow := depth[source] >= depth[target]).any():
            depth[target[is_too_shallow]] += 1
        self._levels = [np.flatnonzero(depth == level) for level in range(1, depth.max() + 1)]

    def activity_lists(self, priority: FloatArray) -> IntArray:
        """Return activity lists (p, n): by rising priority value, but predecessors first."""
        # `key` is (n + 1, p). Its last row is the dummy activity that pads `_predecessors`.
        key = np.vstack([priority.T, np.full(len(priority), -np.inf)])

        # Level by level, raise each key to just above the keys of the activity's predecessors.
        for level in self._levels:
            # `before` is (activities of the level, predecessors); `key[before]` adds the axis p.
            before = self._predecessors[level, : self._in_degree[level].max()]
            after_predecessors = np.nextafter(key[before].max(axis=1), np.inf)
            level_key = key[level]
            key[level] = np.maximum(level_key, after_predecessors)
        return np.argsort(key[:-1].T, axis=1, kind="stable")

    def serial(self, priority: FloatArray) -> IntArray:
        """Return the starts (p, n) of the serial scheme, in the order of `activity_lists`."""
        size, activities = priority.shape
        schedules = np.arange(size)

        # The start of activity i in schedule s is at i * p + s. The dummy activity n starts at 0.
        start = np.zeros((activities + 1) * size, np.int64)
        # Both are (k, n), with the k incoming arcs of each activity in its column.
        predecessor_offsets = self._predecessors.T.copy() * size
        lags = self._lags.T.copy()

        # Each word has a table (p, periods) of free units. `windows[s * periods + t]` is a view of
        # that table, for schedule s and the periods from t on. `tables` serves to test a demand,
        # and `bookings` to subtract an activity's usage (n, maximum duration) from a window.
        tables = []
        bookings = []
        for word in self._words:
            free_units = np.full((size, self._periods), word.capacity)
            windows = sliding_window_view(free_units.ravel(), self._max_duration, writeable=True)
            tables.append((free_units, word.guard, word.demand[:, None]))
            bookings.append((windows, word.demand[:, None] * self._is_running))
        window_offsets = schedules * self._periods

        last_end = 0
        for activity in self.activity_lists(priority).T.copy():
            # `activity` (p,) is the next activity of each schedule. Find when its lags allow it.
            duration = self._duration[activity]
            arc_count = self._in_degree[activity].max() + 1  # Includes an arc from the dummy.
            # Taking the columns `activity` gives arrays (arc_count, p).
            predecessor_start = start[predecessor_offsets[:arc_count].take(activity, 1) + schedules]
            ready = (predecessor_start + lags[:arc_count].take(activity, 1)).max(axis=0)

            # All resources are free from `last_end` on, so every activity fits before `end`.
            begin = int(ready.min())
            end = max(last_end, int(ready.max())) + self._max_duration + 1
            # fits[s, t]: whether schedule s has the units for its activity in period begin + t.
            fits = np.ones((size, end - begin), np.bool_)
            for free_units, guard, demand in tables:
                fits &= (free_units[:, begin:end] - demand.take(activity, 0)) & guard == guard
            earliest = begin + _first_run(fits, ready - begin, duration)

            for windows, usage in bookings:
                windows[window_offsets + earliest] -= usage.take(activity, 0)
            start[activity * size + schedules] = earliest
            last_end = max(last_end, int((earliest + duration).max()))
        return start.reshape(-1, size)[:-1].T.copy()


def _first_run(fits: NDArray[np.bool_], ready: IntArray, length: IntArray) -> IntArray:
    """Return each row's first column from `ready` on where `length` true values begin.

    `fits` is (p, periods), and every row must have such a column. The other arrays are (p,).
    The row 1 1 1 0 1 1 1 0 with `ready` 1 and `length` 3 gives 4.
    """
    # Positions count through the flattened table.
    width = fits.shape[1]
    row_offset = np.arange(0, fits.size, width)
    run_begin, run_end = true_runs(fits)
    row = run_begin // width

    # Each run offers one start. Take each row's first offer that leaves enough of its run.
    starts = np.maximum(run_begin, (row_offset + ready)[row])
    starts = starts[starts + length[row] <= run_end]
    column: IntArray = starts[starts.searchsorted(row_offset)] - row_offset
    return column


def true_runs(fits: NDArray[np.bool_]) -> tuple[IntArray, IntArray]:
    """Return where the runs of true values begin and end (exclusive) in the flattened table.

    The last column of `fits` is set to false, so that no run continues into the next row.
    """
    fits[:, -1] = False
    flat = fits.ravel()
    differs_from_previous = flat.copy()
    differs_from_previous[1:] ^= flat[:-1]
    edges = differs_from_previous.nonzero()[0]
    return edges[::2], edges[1::2]


def predecessors(view: View) -> tuple[IntArray, IntArray]:
    """Return the sources (n, k) and weights (n, k) of the arcs into each activity.

    A weight is a lag, and k is the largest in-degree plus one. Every row is filled up with arcs of
    weight 0 from a dummy activity n, which starts at 0.
    """
    by_target = np.argsort(view.arcs[:, 1], kind="stable")
    source, target, weight = view.arcs[by_target].T

    # An arc's column is its rank among the arcs with the same target.
    column = np.arange(len(target)) - np.searchsorted(target, target)
    max_in_degree = column.max(initial=-1) + 1
    sources = np.full((view.activities, max_in_degree + 1), view.activities)
    weights = np.zeros_like(sources)
    sources[target, column] = source
    weights[target, column] = weight
    return sources, weights


def pack_resources(view: View) -> list[Word]:
    """Pack the resources, in order, into words of fewer than 64 bits."""
    # `demands` is (n, resources). An activity without duration occupies nothing.
    demands = np.where(view.duration[:, None] > 0, view.demand, 0)

    words: list[Word] = []
    for capacity, demand in zip(view.capacity.tolist(), demands.T, strict=True):
        field_bits = capacity.bit_length() + 1
        guard_bit = 1 << (field_bits - 1)
        if not words or words[-1].guard.bit_length() + field_bits >= _WORD_BITS:
            words.append(Word(capacity=0, guard=0, demand=np.zeros_like(demand)))
        # Shift the word's earlier fields to the left, and put this resource into the low bits.
        words[-1] = Word(
            capacity=words[-1].capacity << field_bits | guard_bit | capacity,
            guard=words[-1].guard << field_bits | guard_bit,
            demand=words[-1].demand << field_bits | demand,
        )

    # The narrowest integer type gives the smallest tables.
    narrow_words = []
    for word in words:
        dtype = np.min_scalar_type(word.capacity).type
        narrow_words.append(
            Word(dtype(word.capacity), dtype(word.guard), word.demand.astype(dtype))
        )
    return narrow_words
