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

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp.cliques import incompatible
from planner.models.rcpsp.lags import NEVER, distances, heads, tails
from planner.models.rcpsp.redundant import cumulative_constraints
from planner.models.rcpsp.view import View

MAX_ACTIVITIES = 400
"""The rules keep tables of all pairs of activities. A tuning value."""
HORIZON = 2000
"""The longest horizon, since the rules keep tables by period. A tuning value."""
_BATCH_SIZE = 128
"""Beginnings of intervals that energetic reasoning tests in one pass. A tuning value."""


@dataclass(frozen=True, slots=True)
class Frame:
    """The data that stay fixed during propagation, for n activities and r resources."""

    view: View
    horizon: int
    between: IntArray
    """(n, n): at [i, j], the least time from the start of i to that of j that the lags imply.

    It is `NEVER`, a huge negative number, if no path of lags leads from i to j.
    """
    apart: NDArray[np.bool_]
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
    between: IntArray = field(repr=False)
    """(n, n): the least time from start to start, by the lags and the orders added since."""

    @property
    def is_empty(self) -> bool:
        """Whether some activity has no start left."""
        return bool((self.early > self.late).any())


def frame(view: View, horizon: int) -> Frame:
    """Return the fixed data. The lags must have no positive cycle, and `fits(...)` be true."""
    resources = cumulative_constraints(view)
    demand = np.array([resource.demand for resource in resources], np.int64)
    capacity = np.array([resource.capacity for resource in resources], np.int64)
    return Frame(
        view=view,
        horizon=horizon,
        between=distances(view),
        apart=incompatible(view),
        demand=demand.reshape(-1, view.activities),
        capacity=capacity[:, None],
    )


def fits(view: View, horizon: int) -> bool:
    """Return whether the project and the horizon are small enough for the rules."""
    return view.activities <= MAX_ACTIVITIES and 0 <= horizon <= HORIZON


def opening(frame: Frame) -> Windows:
    """Return the initial windows, from the longest paths before and after each activity."""
    # A head is the longest path from time 0 to a start; a tail leads from there to the last end.
    early = heads(frame.view).length
    late = frame.horizon - tails(frame.view).length
    return Windows(early, late, frame.between)


def ordered(frame: Frame, windows: Windows, first: int, second: int) -> Windows:
    """Return the windows with the added constraint that `first` ends before `second` starts."""
    between = windows.between
    duration = int(frame.view.duration[first])

    # A longest path from i to j may now use the new arc: i to first, the arc, second to j.
    updated = np.maximum(between, between[:, first, None] + (duration + between[second]))
    # Adding to `NEVER` has changed it slightly, but it still means that there is no path.
    updated[updated < NEVER // 2] = NEVER
    return replace(windows, between=updated)


def propagate(frame: Frame, windows: Windows) -> Windows | None:
    """Apply the rules until nothing changes; return the windows, or `None` on a contradiction."""
    has_positive_cycle = (np.diagonal(windows.between) > 0).any()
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
    """Return the earliest and latest starts that start[j] >= start[i] + between[i, j] allows."""
    # Both tables are [i, j]. The maximum over i bounds j, and the minimum over j bounds i.
    early = np.maximum(windows.early, (windows.early[:, None] + windows.between).max(axis=0))
    late = np.minimum(windows.late, (windows.late - windows.between).min(axis=1))
    return early, late


def _apply_disjunctions(frame: Frame, early: IntArray, late: IntArray) -> tuple[IntArray, IntArray]:
    """Return the earliest and latest starts after all forced orders of pairs."""
    duration = frame.view.duration
    early_end = early + duration

    # If i and j cannot overlap, and j cannot end by the latest start of i, then i precedes j.
    precedes = frame.apart & (early_end > late[:, None])  # [i, j]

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

    # List the pairs of an activity and a period in which some resource has too little left for it.
    # `exceeds_spare` is [resource, activity, period].
    exceeds_spare = frame.demand.astype(np.int32)[:, :, None] > spare.astype(np.int32)[:, None]
    activity, period = np.divmod(np.flatnonzero(exceeds_spare.any(axis=0)), frame.horizon + 1)

    # A pair matters if the earliest or the latest start would use that period. The activity's own
    # compulsory part is left out, because `spare` has already counted its demand there.
    after_part = np.maximum(late, early_end)
    blocks_early = (period >= early[activity]) & (period < part_begin[activity])
    blocks_late = (period >= after_part[activity]) & (period < (late + duration)[activity])

    new_early, new_late = early.copy(), late.copy()
    np.maximum.at(new_early, activity[blocks_early], period[blocks_early] + 1)
    must_end_sooner = activity[blocks_late]
    np.minimum.at(new_late, must_end_sooner, period[blocks_late] - duration[must_end_sooner])
    return new_early, new_late


def _spare_capacity(frame: Frame, begin: IntArray, end: IntArray) -> FloatArray:
    """Return the free units (r, horizon + 1) if each activity runs from `begin` to `end` (n,)."""
    resources = len(frame.demand)
    periods = frame.horizon + 1

    # `bincount` adds each demand at its begin and removes it at its end, in the flattened table.
    row_offset = periods * np.arange(resources)[:, None]
    demand = frame.demand.ravel()
    change = np.bincount((row_offset + begin).ravel(), demand, resources * periods)
    change -= np.bincount((row_offset + end).ravel(), demand, resources * periods)

    usage = change.reshape(resources, periods).cumsum(axis=1, dtype=np.float64)
    spare: FloatArray = frame.capacity - usage
    return spare


def _has_overloaded_interval(frame: Frame, windows: Windows) -> bool:
    """Return whether some interval [a, b) must hold more work than a resource supplies.

    For a fixed a, the least time that an activity spends in the interval is a ramp in b (Baptiste,
    Le Pape, Nuijten 2001). From b = max(a, latest start) on, it rises by one per period until it
    reaches min(duration, earliest end - a). So two cumulative sums give the work for all b at once.
    """
    duration = frame.view.duration
    early_end = windows.early + duration
    columns = frame.horizon + 2

    candidates = _candidate_beginnings(frame, windows)
    for first in range(0, len(candidates), _BATCH_SIZE):
        resource, begin = candidates[first : first + _BATCH_SIZE].T
        rows = len(resource)

        # The ramps (rows, n), with one row per candidate.
        ramp_begin = np.maximum(windows.late, begin[:, None])
        ramp_height = np.maximum(0, np.minimum(duration, early_end - begin[:, None]))

        # The slope of (work - supply) changes where a ramp begins or ends, and at a, where the
        # supply begins. `bincount` collects these changes in a flattened table (rows, columns).
        row_offset = columns * np.arange(rows)
        ramp_cell = ramp_begin + row_offset[:, None]
        demand = frame.demand[resource].ravel()
        slope_change = np.bincount(ramp_cell.ravel(), demand, rows * columns)
        slope_change -= np.bincount((ramp_cell + ramp_height).ravel(), demand, rows * columns)
        slope_change[row_offset + begin] -= frame.capacity[resource, 0]

        # The first sum gives the slope, and the second (work - supply) for every end b.
        excess_work = slope_change.reshape(rows, columns).cumsum(axis=1).cumsum(axis=1)
        if excess_work.max() > 0:
            return True
    return False


def _candidate_beginnings(frame: Frame, windows: Windows) -> IntArray:
    """Return the pairs (resource, a) for which an interval [a, b) may be overloaded."""
    duration = frame.view.duration

    # Only the earliest starts, latest starts and earliest ends are tried for a.
    is_candidate = np.zeros((len(frame.demand), frame.horizon + 1), dtype=bool)
    is_candidate[:, np.concatenate([windows.early, windows.late, windows.early + duration])] = True

    # A proof needs an interval that is overloaded wherever the activities start. It must then be
    # overloaded in these three trial schedules too, which are cheap to test and leave few pairs.
    for start in (windows.early, windows.late, (windows.early + windows.late) // 2):
        # With time reversed, this sums the spare capacity from each a to the horizon. The interval
        # [a, b) is overloaded if the sum from a is smaller than the sum from b.
        spare_from = _spare_capacity(frame, start, start + duration)[:, ::-1].cumsum(axis=1)
        begins_overload = spare_from < np.maximum.accumulate(spare_from, axis=1)
        is_candidate &= begins_overload[:, ::-1]
    return np.argwhere(is_candidate)
