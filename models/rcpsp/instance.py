"""The instance of project scheduling: its fields, with what is computed from them."""

import functools
from collections.abc import Iterator, Sequence

from planner.models.base.errors import Issue
from planner.models.base.readable import counted
from planner.models.rcpsp.fields import Fields
from planner.models.rcpsp.project import Project
from planner.models.rcpsp.validation import find_issues
from planner.models.rcpsp.view import View


class Rcpsp(Fields):
    """Schedule the activities to minimise the makespan or the weighted tardiness.

    Time is counted from 0 in integer periods of any length.
    """

    @functools.cached_property
    def project(self) -> Project:
        """The instance as arrays, with its modes, budgets and breaks."""
        return Project(self)

    @property
    def view(self) -> View:
        """The instance as single-mode arrays; with modes, budgets or breaks, a relaxation of it.

        Time windows add a dummy activity for time 0; see `View.has_origin`.
        """
        return self.project.anchored

    def part(self, members: Sequence[int]) -> Project:
        """Return the project of some activities alone, with the relations between them."""
        names = {self.activities[member].name for member in members}

        activities = []
        for activity in self.activities:
            if activity.name in names:
                successors = tuple(name for name in activity.successors if name in names)
                activities.append(activity.model_copy(update={"successors": successors}))

        lags = tuple(lag for lag in self.time_lags if {lag.source, lag.target} <= names)
        return Project(self.model_copy(update={"activities": tuple(activities), "time_lags": lags}))

    def _unused(self) -> Iterator[tuple[str, str]]:
        for index, activity in enumerate(self.activities):
            for name in activity.demand:
                if activity.modes and all(name in mode.demand for mode in activity.modes):
                    yield f'activities[{index}].demand["{name}"]', "every mode has its own"

    def summary(self) -> str:
        """Return one line that counts activities, resources and lags."""
        successors = sum(len(activity.successors) for activity in self.activities)
        modes = sum(len(activity.modes) for activity in self.activities)

        counts = [counted(len(self.activities), "activity", "activities")]
        if modes:
            counts.append(counted(modes, "mode"))
        counts.append(counted(len(self.resources), "resource"))
        counts.append(counted(successors, "precedence"))
        counts.append(counted(len(self.time_lags), "time lag"))
        return ", ".join(counts)

    def cross_check(self) -> Iterator[Issue]:
        """Yield errors that concern several entities; see `validation`."""
        yield from find_issues(self)
