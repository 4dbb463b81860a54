"""Constraint propagation on the start windows of a project that must end by a horizon.

Time is counted in integer *periods*. An activity's *window* runs from its earliest to its latest
start. Three rules shrink the windows:

1. Time lags: an activity cannot start before the earliest start of another plus their lag.
2. Disjunctions: of two activities that cannot overlap, one may be forced to come first.
3. Timetabling: from its latest start to its earliest end, an activity runs for certain. These
   *compulsory parts* use capacity, which can push other activities away.

When nothing changes any more, energetic reasoning looks for an interval with too much work.

No rule removes a schedule that ends by the horizon. So an empty window or an overloaded interval
proves that there is none (destructive bounds: Klein, Scholl 1999).
"""

from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp.cliques import incompatible
from planner.models.rcpsp.lags import NEVER, distances, heads, tails
from planner.models.rcpsp.redundant import cumulative_constraints
from planner.models.rcpsp.view import View

MAX_ACTIVITIES = 400
"""The rules keep tables of all pairs of activities."""
MAX_HORIZON = 2000
"""The longest horizon, since the rules keep tables by period."""
_BATCH_SIZE = 128
"""Beginnings of intervals that energetic reasoning tests in one pass."""


@dataclass(frozen=True, slots=True)
class Frame:
    """The data that stay fixed during propagation, for n activities and r resources."""

    view: View
    horizon: int
    min_lag: IntArray
    """(n, n): at [i, j], the least time from the start of i to that of j that the lags imply.

    It is `NEVER`, a huge negative number, if no path of lags leads from i to j.
    """
    cannot_overlap: NDArray[np.bool_]
    """(n, n): whether two activities can never overlap."""
    demand: IntArray
    """(r, n): demands on the project's resources, and on redundant ones derived from them."""
    capacity: IntArray
    """(r, 1): the units of each resource, as a column that broadcasts over periods."""


@dataclass(frozen=True, slots=True)
class Windows:
    """The earliest and the latest start of every activity, (n,) each, and the orders so far."""

    early: IntArray
    late: IntArray
    min_lag: IntArray = field(repr=False)
    """(n, n): the least time from start to start, by the lags and the orders added since."""

    @property
    def is_empty(self) -> bool:
        """Whether some activity has no start left."""
        return bool((self.early > self.late).any())


def frame(view: View, horizon: int) -> Frame:
    """Return the fixed data of a project that `is_small_enough` and has no positive cycle."""
    resources = cumulative_constraints(view)
    demand = np.array([resource.demand for resource in resources], np.int64)
    capacity = np.array([resource.capacity for resource in resources], np.int64)
    return Frame(
        view=view,
        horizon=horizon,
        min_lag=distances(view),
        cannot_overlap=incompatible(view),
        demand=demand.reshape(-1, view.activities),
        capacity=capacity[:, None],
    )


def is_small_enough(view: View, horizon: int) -> bool:
    """Return whether the project and the horizon are small enough for the rules."""
    return view.activities <= MAX_ACTIVITIES and 0 <= horizon <= MAX_HORIZON


def initial_windows(frame: Frame) -> Windows:
    """Return the initial windows, from the longest paths before and after each activity."""
    early = heads(frame.view).length
    late = frame.horizon - tails(frame.view).length
    return Windows(early, late, frame.min_lag)


def with_order(frame: Frame, windows: Windows, first: int, second: int) -> Windows:
    """Return the windows with the added constraint that `first` ends before `second` starts."""
    min_lag = windows.min_lag
    duration = int(frame.view.duration[first])

    # A longest path from i to j may now use the new arc: i to first, the arc, second to j.
    updated = np.maximum(min_lag, min_lag[:, first, None] + (duration + min_lag[second]))
    # Adding to `NEVER` has changed it slightly, but it still means that there is no path.
    updated[updated < NEVER // 2] = NEVER
    return replace(windows, min_lag=updated)


def propagate(frame: Frame, windows: Windows) -> Windows | None:
    """Apply the rules until nothing changes; return the windows, or `None` on a contradiction."""
    has_positive_cycle = (np.diagonal(windows.min_lag) > 0).any()
    if has_positive_cycle:
        return None

    while True:
        early, late = _apply_lags(windows)
        early, late = _apply_disjunctions(frame, early, late)
        if (early > late).any():
            return None

        early, late = _apply_timetable(frame, early, late)
        narrowed = replace(windows, early=early, late=late)
        if narrowed.is_empty:
            return None

        if (early == windows.early).all() and (late == windows.late).all():
            return None if _has_overloaded_interval(frame, narrowed) else narrowed
        windows = narrowed


def _apply_lags(windows: Windows) -> tuple[IntArray, IntArray]:
    """Return the earliest and latest starts that start[j] >= start[i] + min_lag[i, j] allows."""
    # Both tables are [i, j]. The maximum over i bounds j, and the minimum over j bounds i.
    early = np.maximum(windows.early, (windows.early[:, None] + windows.min_lag).max(axis=0))
    late = np.minimum(windows.late, (windows.late - windows.min_lag).min(axis=1))
    return early, late


def _apply_disjunctions(frame: Frame, early: IntArray, late: IntArray) -> tuple[IntArray, IntArray]:
    """Return the earliest and latest starts after all forced orders of pairs."""
    duration = frame.view.duration
    early_end = early + duration

    # If i and j cannot overlap, and j cannot end by the latest start of i, then i precedes j.
    precedes = frame.cannot_overlap & (early_end > late[:, None])  # [i, j]

    # Then j starts after the earliest end of i, and i ends before the latest start of j.
    not_before = np.where(precedes, early_end[:, None], 0).max(axis=0)
    not_after = np.where(precedes, late - duration[:, None], frame.horizon).min(axis=1)
    return np.maximum(early, not_before), np.minimum(late, not_after)


def _apply_timetable(frame: Frame, early: IntArray, late: IntArray) -> tuple[IntArray, IntArray]:
    """Return the earliest and latest starts, moved past periods that compulsory parts fill."""
    duration = frame.view.duration
    early_end = early + duration

    # The compulsory part is [late, early_end), which is empty for a wide window.
    part_begin = np.minimum(late, early_end)
    spare = _spare_capacity(frame, part_begin, early_end)
    if (spare < 0).any():
        return late + 1, late  # Empty windows signal the contradiction.

    # The two tests below leave out the activity's own compulsory part, since `spare` has already
    # counted its demand there.
    activity, period = _blocked_periods(frame, spare)

    # If the earliest start would use a blocked period, the activity must start after that period.
    blocks_early = (period >= early[activity]) & (period < part_begin[activity])
    new_early = early.copy()
    np.maximum.at(new_early, activity[blocks_early], period[blocks_early] + 1)

    # If the latest start would use a blocked period, the activity must end before that period.
    after_part = np.maximum(late, early_end)
    late_end = late + duration
    blocks_late = (period >= after_part[activity]) & (period < late_end[activity])
    must_end_sooner = activity[blocks_late]
    new_late = late.copy()
    np.minimum.at(new_late, must_end_sooner, period[blocks_late] - duration[must_end_sooner])
    return new_early, new_late


def _blocked_periods(frame: Frame, spare: FloatArray) -> tuple[IntArray, IntArray]:
    """Return, as two arrays, the pairs (activity, period) in which a demand exceeds `spare`."""
    # `exceeds_spare` is [resource, activity, period].
    exceeds_spare = frame.demand.astype(np.int32)[:, :, None] > spare.astype(np.int32)[:, None]
    activity, period = np.divmod(np.flatnonzero(exceeds_spare.any(axis=0)), frame.horizon + 1)
    return activity, period


def _spare_capacity(frame: Frame, begin: IntArray, end: IntArray) -> FloatArray:
    """Return the free units (r, horizon + 1) if each activity runs from `begin` to `end` (n,)."""
    change = _step_changes(frame.demand, begin, end, columns=frame.horizon + 1)
    usage = change.cumsum(axis=1, dtype=np.float64)
    spare: FloatArray = frame.capacity - usage
    return spare


def _step_changes(demand: IntArray, begin: IntArray, end: IntArray, columns: int) -> NDArray[Any]:
    """Return a table (rows, columns) that adds each demand at its begin and removes it at its end.

    `demand` is (rows, n); `begin` and `end` are (rows, n), or (n,) if all rows share them. For
    example, a demand of 2 from 1 to 3 gives the row 0, 2, 0, -2, whose running sum is 0, 2, 2, 0.
    """
    rows = len(demand)
    row_offset = columns * np.arange(rows)[:, None]  # `bincount` needs a flattened table.
    weights = demand.ravel()
    change = np.bincount((row_offset + begin).ravel(), weights, rows * columns)
    change -= np.bincount((row_offset + end).ravel(), weights, rows * columns)
    return change.reshape(rows, columns)


def _has_overloaded_interval(frame: Frame, windows: Windows) -> bool:
    """Return whether some interval [a, b) must hold more work than a resource supplies."""
    candidates = _candidate_beginnings(frame, windows)
    for first in range(0, len(candidates), _BATCH_SIZE):
        resource, begin = candidates[first : first + _BATCH_SIZE].T
        if _excess_work(frame, windows, resource, begin).max() > 0:
            return True
    return False


def _excess_work(
    frame: Frame, windows: Windows, resource: IntArray, begin: IntArray
) -> NDArray[Any]:
    """Return work minus supply in [a, b), with a row per pair (resource, a) and a column per end b.

    1. The least time that an activity spends in [a, b) is a ramp in b (Baptiste, Le Pape, Nuijten
       2001). It rises by one per period from b = max(a, latest start) on, up to the height
       min(duration, earliest end - a). With a = 0, a duration of 3 and a start from 1 to 2, it is
       0, 0, 0, 1, 2, 3, 3 for b = 0, ..., 6.
    2. The work is the sum of the ramps, each times its demand. So its slope rises by that demand
       where a ramp begins, and falls by as much where the ramp ends.
    3. The supply has the capacity as its slope, from a on.
    4. A running sum of these changes gives the slope of work minus supply, and a second its value.
    """
    duration = frame.view.duration
    early_end = windows.early + duration

    # The ramps are [row, activity].
    ramp_begin = np.maximum(windows.late, begin[:, None])
    time_to_early_end = early_end - begin[:, None]
    overlap = np.minimum(duration, time_to_early_end)
    ramp_height = np.maximum(0, overlap)
    ramp_end = ramp_begin + ramp_height

    slope_change = _step_changes(frame.demand[resource], ramp_begin, ramp_end, frame.horizon + 2)
    slope_change[np.arange(len(resource)), begin] -= frame.capacity[resource, 0]
    slope = slope_change.cumsum(axis=1)
    return slope.cumsum(axis=1)


def _candidate_beginnings(frame: Frame, windows: Windows) -> IntArray:
    """Return the pairs (resource, a) for which an interval [a, b) may be overloaded."""
    duration = frame.view.duration

    # Only the earliest starts, latest starts and earliest ends are tried for a.
    is_candidate = np.zeros((len(frame.demand), frame.horizon + 1), dtype=bool)
    is_candidate[:, np.concatenate([windows.early, windows.late, windows.early + duration])] = True

    # A proof needs an interval that is overloaded wherever the activities start. It must then be
    # overloaded in these three trial schedules too, which are cheap to test and leave few pairs.
    for start in (windows.early, windows.late, (windows.early + windows.late) // 2):
        is_candidate &= _begins_overload(_spare_capacity(frame, start, start + duration))
    return np.argwhere(is_candidate)


def _begins_overload(spare: FloatArray) -> NDArray[np.bool_]:
    """Return for each resource and period a whether `spare` has a negative sum over some [a, b).

    Let S(t) be the sum from t to the horizon. The sum over [a, b) is S(a) - S(b), so it is negative
    for some b if S(a) is below the largest later S. For example, the spare units 1, -2, 3 give
    S = 2, 1, 3, so overloaded intervals begin in periods 0 and 1.
    """
    # Both accumulations run from the horizon backwards, so time is reversed and then restored.
    sum_to_horizon = spare[:, ::-1].cumsum(axis=1)
    largest_later_sum: FloatArray = np.maximum.accumulate(sum_to_horizon, axis=1)
    begins_overload: NDArray[np.bool_] = sum_to_horizon < largest_later_sum
    return begins_overload[:, ::-1]
