"""Release times, deadlines and due dates as arrays.

An activity's *time window* is hard: it starts no earlier than `earliest_start` and ends no later
than `latest_end`. Its `due` date is soft: each period of delay adds its `weight` to the weighted
tardiness. `Dates.anchored` turns the windows into time lags, for algorithms that know only lags.
"""

from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.fields import Fields
from planner.models.rcpsp.view import View

OPEN = 2**49
"""Stands for a deadline or a due date that is not given; later than any horizon."""
ORIGIN = "the project's start"
"""The name of the dummy activity that stands for time 0."""


class Dates:
    """The dates of n activities, in periods since the project's start."""

    def __init__(self, instance: Fields) -> None:
        def column(field: str, default: int, *, is_end: bool) -> IntArray:
            times = []
            for activity in instance.activities:
                time = getattr(activity, field)
                times.append(default if time is None else instance.moment(time, is_end=is_end))
            return np.array(times, np.int64)

        # A date before the project's start gives a negative time, which restricts no start.
        self.earliest_start = np.maximum(column("earliest_start", 0, is_end=False), 0)
        self.latest_end = column("latest_end", OPEN, is_end=True)
        self.due = column("due", OPEN, is_end=True)

        weights = np.array([activity.weight for activity in instance.activities])
        self.weight = np.where(self.due < OPEN, weights, 0)
        """(n,): cost per period of tardiness; 0 without a due date."""

        self.has_deadlines = bool((self.latest_end < OPEN).any())
        self.has_windows = self.has_deadlines or bool(self.earliest_start.any())
        self.has_dues = bool((self.due < OPEN).any())

    def tardiness(self, end: Any) -> IntArray:
        """Return the periods (n,) by which the ends (n,) are after the due dates."""
        late: IntArray = np.maximum(end - self.due, 0)
        return late

    def weighted_tardiness(self, end: Any) -> int:
        """Return the weighted tardiness of the ends (n,), in Python integers against overflow."""
        return int(self.tardiness(end).astype(object) @ self.weight.astype(object))

    def deadlines(self, max_tardiness: int) -> IntArray:
        """Return the latest ends (n,) if the weighted tardiness is at most `max_tardiness`."""
        # One activity may use up the whole allowance. The cap keeps the sum within 64 bits.
        max_delay = min(max_tardiness, 2**62) // np.maximum(self.weight, 1)
        return np.minimum(self.latest_end, np.where(self.weight > 0, self.due + max_delay, OPEN))

    def anchored(self, view: View) -> View:
        """Return a view with the time windows as lags to and from an added activity, the origin.

        An arc (i, j, w) says that j starts at least w periods after i.
        """
        if not self.has_windows:
            return view
        origin = view.activities
        arcs = []
        fields = []

        # The origin precedes every activity, even one without a release time.
        for activity, release in enumerate(self.earliest_start.tolist()):
            arcs.append((origin, activity, release))
            fields.append(f"activities[{activity}].earliest_start" if release else "")

        # A deadline is a maximum lag from the origin, and so a backward arc of negative weight.
        for activity in np.flatnonzero(self.latest_end < OPEN).tolist():
            latest_start = int(self.latest_end[activity] - view.duration[activity])
            arcs.append((activity, origin, -latest_start))
            fields.append(f"activities[{activity}].latest_end")

        return replace(
            view,
            names=(*view.names, ORIGIN),
            duration=np.append(view.duration, 0),
            demand=np.pad(view.demand, ((0, 1), (0, 0))),
            arcs=np.vstack([view.arcs, arcs]),
            fields=(*view.fields, *fields),
            has_origin=True,
        )
