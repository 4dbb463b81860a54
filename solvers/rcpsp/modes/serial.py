"""The serial schedule generation scheme with modes and breaks, and with backtracking.

Each of n activities runs in a given *mode*, which fixes its duration and demands.

The scheme places the activities one by one in order of priority, each as early as its lags, the
free capacity and the resources' breaks allow. That can violate a deadline, or a maximum lag from an
activity that is already placed, the *anchor*. The scheme then undoes placements and repairs:

1. It moves the late activity and its predecessors forward in the order.
2. If that does not suffice for a maximum lag, it delays the anchor.

An arc (source, target, lag, from_end) says that the target starts at least `lag` after the source
starts, or after it ends if `from_end`. A maximum lag is an arc with a negative lag from the later
activity back to the anchor. The order respects all arcs except those that close a cycle.
"""

import bisect
import heapq
from array import array
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.lags import heads
from planner.models.rcpsp.project import NO_START, Project
from planner.solvers.rcpsp.cycle_structures import strong_components

# An attempt is given up after this many repairs of one constraint, or placements.
_MAX_LAG_REPAIRS = 25
_MAX_DEADLINE_REPAIRS = 3
_MAX_PLACEMENTS_PER_ACTIVITY = 40

_MANY_BOUNDARIES = 30
"""Above this many begins and ends of blocked intervals, it pays to merge them with numpy first."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """The starts and ends (n,) of a schedule, or `None` if the attempt failed."""

    start: IntArray | None = None
    end: IntArray | None = None
    blamed: list[int] = field(default_factory=list)
    """The activities whose modes or order caused the failure, if known."""


class SerialScheme:
    """The scheme for a project whose lags have no cycle of positive length.

    With `backwards`, the arcs are reversed and breaks are ignored. The result then serves only as
    an order for the next forward pass, and only if the project `is_reversible`.
    """

    def __init__(self, project: Project, *, backwards: bool = False) -> None:
        self._project = project.without_breaks() if backwards else project
        is_closing = closes_cycle(project)
        self.is_reversible = not (
            is_closing.any() or project.dates.has_windows or project.minimises_tardiness
        )
        """Whether shifting a schedule to its end and back can break no lag and miss no date."""

        # Arcs at each activity, as (other activity, lag, from_end): all that enter it, and those
        # that leave it and close a cycle.
        self._incoming: list[list[tuple[int, int, int]]] = [[] for _ in range(project.activities)]
        self._outgoing_closing: list[list[tuple[int, int, int]]] = [
            [] for _ in range(project.activities)
        ]
        # The acyclic graph that the order respects.
        self._predecessors: list[list[int]] = [[] for _ in range(project.activities)]
        self._successors: list[list[int]] = [[] for _ in range(project.activities)]
        for arc, closes in zip(project.arcs.tolist(), is_closing, strict=True):
            source, target, lag, from_end = arc
            if backwards:
                source, target = target, source
            self._incoming[target].append((source, lag, from_end))
            if closes:
                self._outgoing_closing[source].append((target, lag, from_end))
            else:
                self._predecessors[target].append(source)
                self._successors[source].append(target)

    def place(self, modes: IntArray, priority: list[float], stop: Callable[[], bool]) -> Attempt:
        """Try to schedule the activities in these modes (n,), low priority values (n,) first."""
        project = self._project
        order = self._activity_list(priority)
        release = project.dates.earliest_start.tolist()
        deadline = project.dates.latest_end.tolist()
        mode = modes.tolist()
        profile = _Profile(project)

        # The placed activities are always the first `len(start)` of the order.
        start: dict[int, int] = {}
        end: dict[int, int] = {}
        # The repairs so far by (late activity, anchor), with the anchor `None` for a deadline.
        repairs: Counter[tuple[int, int | None]] = Counter()
        for _ in range(_MAX_PLACEMENTS_PER_ACTIVITY * len(order)):
            if stop():
                break
            activity = order[len(start)]
            ready = self._ready_time(activity, release[activity], start, end)
            start[activity], end[activity] = profile.book(mode[activity], ready)
            if end[activity] >= NO_START:  # The breaks leave this mode no further start.
                return Attempt(blamed=[activity])

            # Go on to the next activity if this one meets its maximum lags and its deadline.
            anchor, required_anchor_start = self._violated_lag(activity, start, end)
            if anchor is None and end[activity] <= deadline[activity]:
                if len(start) == len(order):
                    return Attempt(start=_as_array(start), end=_as_array(end))
                continue

            # Backtrack to the anchor, or for a missed deadline to the very beginning.
            if anchor is None:
                first_undone, max_repairs = 0, _MAX_DEADLINE_REPAIRS
            else:
                first_undone, max_repairs = order.index(anchor), _MAX_LAG_REPAIRS
            undone = order[first_undone : len(start)]
            urgent = self._urgent_among(undone, anchor)

            repairs[activity, anchor] += 1
            if repairs[activity, anchor] > max_repairs:
                return Attempt(blamed=sorted(urgent))

            # Repair 1: place the urgent activities first.
            order[first_undone : len(start)] = _urgent_first(undone, urgent)
            for other in undone:
                profile.cancel(mode[other], start.pop(other), end.pop(other))

            # Repair 2: delay the anchor, if reordering has failed before or has changed nothing.
            has_failed_before = repairs[activity, anchor] > 1
            are_all_urgent = len(urgent) == len(undone)
            if anchor is not None and (has_failed_before or are_all_urgent):
                release[anchor] = required_anchor_start
        return Attempt()

    def place_by_falling_end(
        self, modes: IntArray, previous: Attempt, stop: Callable[[], bool]
    ) -> Attempt:
        """Schedule the activities again, beginning with the last to end. A failure is passed on."""
        if previous.end is None:
            return previous
        return self.place(modes, (-previous.end).tolist(), stop)

    def _activity_list(self, priority: list[float]) -> list[int]:
        """Return the topological order that always takes the lowest priority value next."""
        in_degree = [len(sources) for sources in self._predecessors]
        eligible = sorted(
            (priority[activity], activity) for activity, count in enumerate(in_degree) if count == 0
        )
        order = []
        while eligible:
            _, activity = heapq.heappop(eligible)
            order.append(activity)
            for target in self._successors[activity]:
                in_degree[target] -= 1
                if in_degree[target] == 0:
                    heapq.heappush(eligible, (priority[target], target))
        return order

    def _ready_time(
        self, activity: int, release: int, start: dict[int, int], end: dict[int, int]
    ) -> int:
        """Return the first time from `release` on that the lags from placed activities allow."""
        ready = release
        for source, lag, from_end in self._incoming[activity]:
            if source in start:
                source_time = end[source] if from_end else start[source]
                ready = max(ready, source_time + lag)
        return ready

    def _violated_lag(
        self, activity: int, start: dict[int, int], end: dict[int, int]
    ) -> tuple[int | None, int]:
        """Return an anchor that starts too early for this activity, and the start that it needs.

        If all maximum lags hold, the anchor is `None` and the start is a placeholder.
        """
        for anchor, lag, from_end in self._outgoing_closing[activity]:
            time = end[activity] if from_end else start[activity]
            if anchor in start and start[anchor] < time + lag:
                return anchor, time + lag
        return None, 0

    def _urgent_among(self, undone: list[int], anchor: int | None) -> set[int]:
        """Return the late activity, the anchor, and all that precede them by arcs, in `undone`."""
        late_activity = undone[-1]
        urgent = {late_activity}
        if anchor is not None:
            urgent.add(anchor)
        for activity in reversed(undone):
            if activity in urgent:
                urgent.update(self._predecessors[activity])
        return urgent.intersection(undone)


def _urgent_first(activities: list[int], urgent: set[int]) -> list[int]:
    """Return the urgent activities and then the others, each in their given order."""
    others = [activity for activity in activities if activity not in urgent]
    return [activity for activity in activities if activity in urgent] + others


def _as_array(time_by_activity: dict[int, int]) -> IntArray:
    return np.array([time_by_activity[activity] for activity in range(len(time_by_activity))])


def closes_cycle(project: Project) -> IntArray:
    """Return for each arc whether it closes a cycle; the other arcs form an acyclic graph.

    The activities are ranked by earliest start, and then by duration. An arc closes a cycle if it
    leads to a lower rank within one strongly connected component.
    """
    view = project.relaxed  # The same arcs, with each activity at its shortest duration.
    component = np.zeros(view.activities, np.int64)
    for number, members in enumerate(strong_components(view)):
        component[members] = number

    earliest_start = heads(view).length
    by_start_then_duration = np.lexsort((view.duration, earliest_start))
    rank = by_start_then_duration.argsort()
    source, target, _ = view.arcs.T
    closes: IntArray = (component[source] == component[target]) & (rank[source] > rank[target])
    return closes


class _Profile:
    """The free units of each resource, as a step function of time.

    Row k of `_free_units` holds from `_times[k]` on. The table has a column per resource, and spare
    rows at its end.
    """

    def __init__(self, project: Project) -> None:
        self._project = project
        self._times = array("q", [0])
        max_steps = 2 * project.activities + 1
        self._free_units = np.asfortranarray(np.tile(project.capacity, (max_steps, 1)))

    def book(self, mode: int, ready: int) -> tuple[int, int]:
        """Occupy the first interval from `ready` on in which the mode fits; return its two ends."""
        start, end = self._first_fit(mode, ready)

        # Cancelled bookings leave their steps behind, so the table can fill up.
        if len(self._times) + 2 > len(self._free_units):
            self._free_units = np.asfortranarray(np.vstack([self._free_units, self._free_units]))
        times, free_units = self._times, self._free_units

        # Split the steps at both ends of the interval, and take the units in between.
        for time in (start, end):
            step = bisect.bisect(times, time)
            if times[step - 1] < time:
                free_units[step : len(times) + 1] = free_units[step - 1 : len(times)]
                times.insert(step, time)
        steps = slice(bisect.bisect_left(times, start), bisect.bisect_left(times, end))
        free_units[steps] -= self._project.units_in_use[mode]
        return start, end

    def cancel(self, mode: int, start: int, end: int) -> None:
        """Give back the units that `book` took."""
        steps = slice(bisect.bisect_left(self._times, start), bisect.bisect_left(self._times, end))
        self._free_units[steps] += self._project.units_in_use[mode]

    def _first_fit(self, mode: int, ready: int) -> tuple[int, int]:
        """Return the first start from `ready` on that has enough free units, and its end."""
        # `next_start` moves a start to the first that the breaks allow; `end` includes the pauses.
        project = self._project
        duration = int(project.duration[mode])
        start = ready
        for blocked_from, blocked_until in self._blocked_intervals(mode, ready, duration):
            # Breaks can only delay the end, so look them up only if the mode fits without them.
            if start + duration <= blocked_from:
                start = project.next_start(mode, start)
                if project.end(mode, start) <= blocked_from:
                    break
            start = max(start, blocked_until)

        start = project.next_start(mode, start)
        return start, int(project.end(mode, start))

    def _blocked_intervals(self, mode: int, ready: int, duration: int) -> list[list[int]]:
        """Return the intervals [from, until) that end after `ready` and lack units for the mode."""
        times = self._times
        demand = self._project.units_in_use[mode]
        first_step = bisect.bisect(times, ready) - 1

        # Mark the steps that lack units. The leading false entry makes the first change a begin.
        is_blocked = np.zeros(len(times) - first_step + 1, bool)
        for resource in demand.nonzero()[0].tolist():
            is_blocked[1:] |= self._free_units[first_step : len(times), resource] < demand[resource]

        # The times at which the mark changes alternate between begins and ends of intervals.
        step_times = np.frombuffer(times, np.int64)[first_step:]
        boundaries = step_times[is_blocked[1:] != is_blocked[:-1]]
        if len(boundaries) > _MANY_BOUNDARIES:
            boundaries = _without_short_gaps(boundaries, duration)
        intervals: list[list[int]] = boundaries.reshape(-1, 2).tolist()
        return intervals


def _without_short_gaps(boundaries: IntArray, duration: int) -> IntArray:
    """Merge the intervals whose gap is shorter than `duration`.

    For the duration 3, the boundaries [0, 2, 4, 6, 9, 10] become [0, 6, 9, 10].
    """
    gap_begins, gap_ends = boundaries[1:-1:2], boundaries[2::2]
    is_kept = np.ones(len(boundaries), bool)
    is_kept[1:-1] = (gap_ends - gap_begins >= duration).repeat(2)
    kept: IntArray = boundaries[is_kept]
    return kept
