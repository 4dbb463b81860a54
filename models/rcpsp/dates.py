"""Release times, deadlines and due dates as arrays, and time windows as lags."""

from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.fields import Fields
from planner.models.rcpsp.view import View

OPEN = 2**49
"""Stands for a deadline or a due date that is not given; later than any horizon."""
ORIGIN = "the project's start"


class Dates:
    """The dates of n activities, in periods since the project's start."""

    def __init__(self, instance: Fields) -> None:
        def column(field: str, default: int) -> IntArray:
            given = (getattr(activity, field) for activity in instance.activities)
            is_end = field != "earliest_start"
            times = [default if t is None else instance.moment(t, is_end=is_end) for t in given]
            return np.array(times, np.int64)

        self.earliest_start = np.maximum(column("earliest_start", 0), 0)
        self.latest_end = column("latest_end", OPEN)
        self.due = column("due", OPEN)
        self.weight = np.array([each.weight for each in instance.activities]) * (self.due < OPEN)
        """(n,): cost per period of tardiness; 0 without a due date."""
        self.has_deadlines = bool((self.latest_end < OPEN).any())
        self.has_windows = self.has_deadlines or bool(self.earliest_start.any())
        self.has_dues = bool((self.due < OPEN).any())

    def tardiness(self, end: Any) -> IntArray:
        """Return the periods (n,) by which the ends (n,) are after the due dates."""
        late: IntArray = np.maximum(end - self.due, 0)
        return late

    def weighted_tardiness(self, end: Any) -> int:
        """Return the objective of the ends (n,), added up without overflow."""
        return int(self.tardiness(end).astype(object) @ self.weight.astype(object))

    def deadlines(self, most: int) -> IntArray:
        """Return the latest ends (n,) in a plan whose weighted tardiness is at most `most`."""
        affordable = self.due + min(most, 2**62) // np.maximum(self.weight, 1)
        return np.minimum(self.latest_end, np.where(self.weight > 0, affordable, OPEN))

    def anchored(self, view: View) -> View:
        """Return a view with the time windows as lags to and from an added origin."""
        if not self.has_windows:
            return view
        origin = view.activities
        arcs = []
        fields = []
        for activity, release in enumerate(self.earliest_start.tolist()):
            arcs.append((origin, activity, release))
            fields.append(f"activities[{activity}].earliest_start" if release else "")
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
