"""Divides the cases of a study into the sentences of its conclusion, and these into points.

A sentence runs *along* some axes, and has a *point* for each combination of their labels. The cases
of one sentence form a `Sweep`. The axes that do not list failures are called *design* axes.

    the study varies              sentences                       each runs along
    only failures                 one                             the failures, from the worst
    only design axes              one                             the design axes
    both                          intact, and the worst failure   the design axes

Along several design axes, a sentence gives only the best and the worst combination. Seeds are
averaged.
"""

from collections.abc import Sequence
from itertools import pairwise
from statistics import fmean
from typing import NamedTuple

from planner.studies.definition.figures import RUNNING
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.levels import Point
from planner.studies.presentation.ranking import rounded
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

MAX_UNSORTED_POINTS = 3
"""Up to this many points on a numeric axis keep the order in which the user has listed them."""


class Sweep(NamedTuple):
    """The cases of one sentence."""

    setting: str
    """What they have in common, as in ` with 8 nodes`."""
    entries: Sequence[Entry]


class Outline:
    """The role of each axis in a conclusion."""

    def __init__(self, table: CaseTable) -> None:
        self._table = table
        # `table.ignored` has the axes that the model ignores. `table.intact` maps each axis of
        # failures to its label at which nothing fails.
        used = [axis for axis in table.axes if axis not in table.ignored]
        self.axes = [axis for axis in used if axis != "seed"] or used
        """The axes that matter. The seed is among them only if nothing else is."""
        self.design_axes = [axis for axis in self.axes if axis not in table.intact]

        failure_axes = [axis for axis in self.axes if axis in table.intact]
        self.along = self._design_axes_to_follow() or failure_axes
        """The axes along which each sentence runs."""
        self.worst_over = failure_axes if self.design_axes else []
        """The axes of failures over which a point takes its worst value."""
        self.is_numeric = len(self.along) == 1 and table.is_numeric(self.along[0])
        """Whether sentences run along one axis of numbers."""

    def _design_axes_to_follow(self) -> list[str]:
        """Return the design axes along which sentences run; usually all of them."""
        # An axis is incomparable if it changes a condition that cases must share to be ranked. If
        # there are only two axes, each of its values gets a sentence along the other axis.
        incomparable = self._table.performances.incomparable
        if len(self.axes) == 2 and any(axis in incomparable for axis in self.design_axes):
            comparable = [axis for axis in self.design_axes if axis not in incomparable]
            return comparable[:1] or self.design_axes[:1]
        return self.design_axes

    def is_intact(self, entry: Entry, axes: Sequence[str]) -> bool:
        """Return whether all these axes list failures, and a case has no failure on any."""
        return all(entry.labels[axis] == self._table.intact.get(axis) for axis in axes)

    def sweeps(self) -> list[Sweep]:
        """Return the cases of each sentence."""
        table = self._table
        if self.worst_over:
            intact = [entry for entry in table if self.is_intact(entry, self.worst_over)]
            failed = [entry for entry in table if not self.is_intact(entry, self.worst_over)]
            sweeps = [Sweep("", intact), Sweep(" after the worst failure and replanning", failed)]
            return [sweep for sweep in sweeps if sweep.entries]

        other_axes = [axis for axis in self.axes if axis not in self.along]
        if not other_axes:
            return [Sweep("", table.entries)]
        return [
            Sweep(f" with {table.name_of(group[0].number, other_axes)}", group)
            for group in grouped(table, other_axes).values()
        ]

    def points(self, series: Series, sweep: Sweep) -> list[Point]:
        """Return the points of a sentence, in the order in which it states them."""

        def badness(point: Point) -> tuple[bool, bool, bool, float]:
            """Worst is no plan, then no value, then a missed requirement, then a poor value."""
            # A shortfall is a missed requirement that is only a warning, such as an overloaded
            # link. `sign` makes less better, and the 0.0 only stands in for a missing value.
            entry = self._table[point.case]
            misses_requirement = bool(entry.shortfall) and _concerns_own_plan(series)
            cost = rounded(series.sign * (point.value or 0.0))
            return entry.status == "infeasible", point.value is None, misses_requirement, cost

        # A point is the mean over the seeds, under the failure for which that mean is worst.
        points = []
        for cases in grouped(sweep.entries, self.along).values():
            seeds_by_failure = grouped(cases, self.worst_over).values()
            means = (self._mean_point(series, seeds) for seeds in seeds_by_failure)
            points.append(max(means, key=badness))

        if not self.design_axes:  # The intact system comes first, and then the worst failure.
            points.sort(key=badness, reverse=True)
            return sorted(points, key=lambda point: not point.is_intact)
        if not self.is_numeric:  # Names have no order of their own, so the best comes first.
            return sorted(points, key=badness)
        return self._in_numeric_order(points)

    def _in_numeric_order(self, points: list[Point]) -> list[Point]:
        """Return the points in ascending order of the axis, unless they are few or descend.

        A long sentence merges or omits neighbouring points, so these must be in order.
        """
        positions = self._table.axis_series(self.along[0]).values  # By case number.
        is_falling = all(positions[a.case] > positions[b.case] for a, b in pairwise(points))
        if len(points) <= MAX_UNSORTED_POINTS or is_falling:
            return points
        return sorted(points, key=lambda point: positions[point.case])

    def _mean_point(self, series: Series, seeds: Sequence[Entry]) -> Point:
        """Return the mean over those seeds of a case that have a feasible plan and a value."""
        first = seeds[0]
        is_intact = bool(self.along) and self.is_intact(first, self.along)
        feasible = [entry.number for entry in seeds if entry.holds]
        usable = [case for case in feasible if series.values[case] is not None]
        if not usable:
            return Point(first.number, None, why_no_value(first), is_intact)

        notes = []
        if _concerns_own_plan(series):
            # A caveat, such as `3 of 7 demands rejected`, qualifies the value. One stands for all
            # seeds, and `max` picks a text that is not empty if there is any.
            notes.append(max(map(self._table.caveat, usable)))
        if len(usable) < len(seeds):
            notes.append(f"only {len(usable):,} of {len(seeds):,} runs")

        mean = fmean(series.values[case] for case in usable)
        return Point(usable[0], mean, ", ".join(filter(None, notes)), is_intact)


def _concerns_own_plan(series: Series) -> bool:
    """Return whether the values are those of each case's own plan, to which its caveats apply.

    The series `running` instead evaluates the intact system's plan after each failure.
    """
    return series.name != RUNNING


def why_no_value(entry: Entry) -> str:
    """Return the words that stand in a sentence in place of a case's value."""
    if entry.holds:  # It has a feasible plan.
        return "no value"
    if entry.status == "violates_limits":
        return "no valid plan"
    if entry.status == "infeasible":
        return "no plan"
    return f"no result ({entry.status_words})"
