"""Divides the cases of a study into the sentences of its conclusion, and these into points.

A study of `spines: [4, 8]` and of link failures gets two sentences, with two points each:

    Bus bandwidth: 167 GB/s with 4 spines; 311 GB/s (+86 %) with 8 spines.
    After the worst failure and replanning: 138 and 230 GB/s respectively.

Here `spines` is a *design* axis, and the failed link is a *failure* axis. With only one kind of
axis there is usually one sentence, which has a point for each design or for each failure. Seeds
are averaged.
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


class _Badness(NamedTuple):
    """How bad a point is. An earlier field outweighs all later ones."""

    is_infeasible: bool
    lacks_value: bool
    misses_requirement: bool
    cost: float


class Outline:
    """The role of each axis in a conclusion: `axes` consists of design axes and failure axes."""

    def __init__(self, table: CaseTable) -> None:
        self._table = table
        self.axes = [axis for axis in table.axes if axis not in table.ignored_axes]
        if "seed" in self.axes and len(self.axes) > 1:
            self.axes.remove("seed")

        self.design_axes = [axis for axis in self.axes if not table.lists_failures(axis)]
        self.failure_axes = [axis for axis in self.axes if table.lists_failures(axis)]
        self.varies_design_and_failures = bool(self.design_axes and self.failure_axes)

        self.point_axes = self._choose_point_axes()
        """The axes that tell the points of a sentence apart; `spines` in the example."""
        self.is_numeric = len(self.point_axes) == 1 and table.is_numeric(self.point_axes[0])

    def _choose_point_axes(self) -> list[str]:
        if not self.design_axes:
            return self.failure_axes

        # If the cases cannot be ranked along one of two axes, each of its values gets a sentence.
        incomparable = self._table.performances.incomparable
        if len(self.axes) == 2 and any(axis in incomparable for axis in self.design_axes):
            comparable = [axis for axis in self.design_axes if axis not in incomparable]
            return comparable[:1] or self.design_axes[:1]
        return self.design_axes

    def is_intact(self, entry: Entry) -> bool:
        """Return whether nothing has failed in a case."""
        return all(
            entry.labels[axis] == self._table.intact_labels[axis] for axis in self.failure_axes
        )

    def sweeps(self) -> list[Sweep]:
        """Return the cases of each sentence."""
        table = self._table
        if self.varies_design_and_failures:
            intact = [entry for entry in table if self.is_intact(entry)]
            failed = [entry for entry in table if not self.is_intact(entry)]
            sweeps = [Sweep("", intact), Sweep(" after the worst failure and replanning", failed)]
            return [sweep for sweep in sweeps if sweep.entries]

        other_axes = [axis for axis in self.axes if axis not in self.point_axes]
        if not other_axes:
            return [Sweep("", table.entries)]
        return [
            Sweep(f" with {table.name_of(group[0].number, other_axes)}", group)
            for group in grouped(table, other_axes).values()
        ]

    def points(self, series: Series, sweep: Sweep) -> list[Point]:
        """Return the points of a sentence, in the order in which it states them."""

        def badness(point: Point) -> _Badness:
            entry = self._table[point.case]
            return _Badness(
                is_infeasible=entry.status == "infeasible",
                lacks_value=point.value is None,
                misses_requirement=bool(entry.missed_requirement) and _concerns_own_plan(series),
                cost=0.0 if point.value is None else rounded(series.sign * point.value),
            )

        # A point is the mean over the seeds, under the failure for which that mean is worst.
        points = []
        for cases in grouped(sweep.entries, self.point_axes).values():
            seeds_by_failure = grouped(cases, self.failure_axes).values()
            means = (self._mean_point(series, seeds) for seeds in seeds_by_failure)
            points.append(max(means, key=badness))

        if not self.design_axes:
            intact = [point for point in points if point.is_intact]
            failed = [point for point in points if not point.is_intact]
            return intact + sorted(failed, key=badness, reverse=True)
        if not self.is_numeric:  # Names have no order of their own, so the best comes first.
            return sorted(points, key=badness)
        return self._in_numeric_order(points)

    def _in_numeric_order(self, points: list[Point]) -> list[Point]:
        """Return the points in ascending order of the axis, unless they are few or descend.

        A long sentence merges or omits neighbouring points, so these must be in order.
        """
        positions = self._table.axis_series(self.point_axes[0]).values  # By case number.
        is_falling = all(positions[a.case] > positions[b.case] for a, b in pairwise(points))
        if len(points) <= MAX_UNSORTED_POINTS or is_falling:
            return points
        return sorted(points, key=lambda point: positions[point.case])

    def _mean_point(self, series: Series, seeds: Sequence[Entry]) -> Point:
        """Return the mean over those seeds of a case that have a feasible plan and a value."""
        first = seeds[0]
        ranks_failures = bool(self.failure_axes) and not self.design_axes
        is_intact = ranks_failures and self.is_intact(first)
        feasible = [entry.number for entry in seeds if entry.is_feasible]
        usable = [case for case in feasible if series.values[case] is not None]
        if not usable:
            return Point(first.number, value=None, note=why_no_value(first), is_intact=is_intact)

        notes = []
        representative = usable[0]
        if _concerns_own_plan(series):
            flawed = (case for case in usable if self._table[case].missed_requirement)
            representative = next(flawed, representative)
            notes.append(self._table.caveat_of_seeds(usable))
        if len(usable) < len(seeds):
            notes.append(f"only {len(usable):,} of {len(seeds):,} runs")

        mean = fmean(series.values[case] for case in usable)
        note = ", ".join(filter(None, notes))
        return Point(representative, value=mean, note=note, is_intact=is_intact)


def _concerns_own_plan(series: Series) -> bool:
    """Return whether the values are those of each case's own plan, to which its caveats apply.

    The series `running` instead evaluates the intact system's plan after each failure.
    """
    return series.name != RUNNING


def why_no_value(entry: Entry) -> str:
    """Return the words that stand in a sentence in place of a case's value."""
    if entry.is_feasible:
        return "no value"
    if entry.status == "violates_limits":
        return "no valid plan"
    if entry.status == "infeasible":
        return "no plan"
    return f"no result ({entry.status_words})"
