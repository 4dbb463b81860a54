"""The conclusion of a study without `choose`: its values along an axis, or its extremes.

Only the user knows whether an axis is a purchase, a workload or a risk. So no case is recommended,
and a case without a plan keeps its place among the others.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import pairwise
from statistics import fmean
from typing import NamedTuple

from planner.models.base.readable import counted
from planner.studies.definition.figures import RUNNING
from planner.studies.definition.labels import capitalised
from planner.studies.presentation import views
from planner.studies.presentation.columns import rounded
from planner.studies.presentation.effects import leading_axes
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.levels import (
    NEAR,
    Level,
    Point,
    abridged,
    clauses,
    extremes,
    levels_of,
    named,
    respectively,
)
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

NOTABLE = 0.05
"""Relative change of a second series, or optimality gap, from which it is stated."""
MOST_SENTENCES = 3
MOST_LEVELS = {1: 5, 2: 3, 3: 3}
"""By the number of sentences: the levels beyond which each is abridged."""
FEW_LEVELS = 3
"""The same for a second series, and for ranked failures."""


class Sweep(NamedTuple):
    """The cases of one sentence."""

    setting: str
    """What they have in common, as in ` with 8 nodes`."""
    entries: Sequence[Entry]


class Conclusion:
    """The sentences on a series in `text`, and in `case` an example to describe and export."""

    def __init__(self, table: CaseTable, series: Series) -> None:
        self._table = table
        self.series = series
        self.running = table.running(series)
        """The series if the intact system's plan stays in place after each failure."""
        used = [name for name in table.axes if name not in table.ignored]
        self.axes = [name for name in used if name != "seed"] or used
        self._free = [name for name in self.axes if name not in table.intact]
        failures = [name for name in self.axes if name in table.intact]
        self._worst_over = failures if self._free else []
        incomparable = table.performances.incomparable
        if not self._free:
            self._along = failures
        elif len(self.axes) == 2 and incomparable.keys() & set(self._free):
            # Cases that differ in such an axis must not be ranked, so each value gets a sentence.
            self._along = [min(self._free, key=lambda axis: axis in incomparable)]
        else:
            self._along = self._free
        self.is_summary = len(self._along) > 1 and bool(self._free)
        """Whether sentences give only the best and the worst combination of several axes."""
        self.is_sweep = len(self._along) == 1 and bool(self._free)
        """Whether sentences follow one axis, instead of ranking failures or combinations."""
        self._is_numeric = len(self._along) == 1 and table.is_numeric(self._along[0])
        self.case = self._example()
        self._settings = self._all_sweeps()
        self._sweeps = self._stated_sweeps()
        self._points = [self._points_of(series, sweep) for sweep in self._sweeps]
        self.levels = [self._levels(series, points) for points in self._points]
        """For each sentence, the levels that it states."""
        pairs = zip(self._sweeps, self.levels, strict=True)
        sentences = [self._sentence(series, sweep, levels) for sweep, levels in pairs]
        sentences += self._without_replanning()
        if self.is_summary:
            sentences += leading_axes(table, series, self._along, self._points[0])
        self.text = " ".join([*sentences, *self._omissions()])

    def contrast(self, other: Series) -> str:
        """Return a sentence on a series that moves where this one is level, or against it."""
        for sweep, points in zip(self._sweeps, self._points, strict=True):
            theirs = [x for x in self._points_of(other, sweep) if x.value is not None]
            by_labels = {self._labels(point): point.value for point in theirs}
            both = [(point.value, by_labels.get(self._labels(point))) for point in points]
            costs = [
                (self.series.sign * own, other.sign * value)
                for own, value in both
                if own is not None and value is not None
            ]
            if _diverge(costs):
                plain = [point._replace(note="") for point in theirs]
                levels = self._levels(other, plain, FEW_LEVELS)
                return self._sentence(other, sweep, levels)
        return ""

    def _without_replanning(self) -> Iterator[str]:
        """Yield the sentence on the failures under the intact system's plan."""
        if self.running is None:
            return
        pairs = zip(self.running.values, self.series.values, strict=True)
        if all(math.isclose(kept or 0.0, new or 0.0, rel_tol=NEAR) for kept, new in pairs):
            yield "The running routes do as well."
            return
        points = self._points_of(self.running, self._sweeps[-1])
        reference = next((point.value for point in points if point.is_intact), None)
        levels = [x for x in self._levels(self.running, points) if not (x and x[0].is_intact)]
        values = self._in_parallel(self.running, levels) or clauses(
            self._table, self.running, self._along, levels, reference, are_extremes=self.is_summary
        )
        setting = " after the worst failure" if self._worst_over else ""
        yield f"With the running routes{setting}: {values}."

    def _labels(self, point: Point) -> tuple[str, ...]:
        return tuple(self._table[point.case].labels[axis] for axis in self._along)

    def _example(self) -> int | None:
        """Return the first intact case near the best value, or else the worst failure."""
        costs = views.eligible_costs(self._table, self.series)
        valid = [case for case, cost in enumerate(costs) if cost < math.inf]
        if not self._free:
            return self._worst(valid, costs)
        if set(self._free) <= self._table.performances.incomparable.keys():
            return None
        intact = [case for case in valid if self._is_intact(self._table[case], self._worst_over)]
        candidates = intact or valid
        best = min((costs[case] for case in candidates), default=math.inf)
        return next((x for x in candidates if math.isclose(costs[x], best, rel_tol=NEAR)), None)

    def _worst(self, cases: Sequence[int], costs: Sequence[float]) -> int | None:
        """Return the case of the highest cost; of sampled failures, the first that is near it."""
        worst = max(cases, key=costs.__getitem__, default=None)
        if worst is None or not any(name.endswith("_stderr") for name in self._table.metrics):
            return worst
        failures = (case for case in cases if not self._table.is_intact(case))
        near = (x for x in failures if math.isclose(costs[x], costs[worst], rel_tol=NEAR))
        return next(near, worst)

    def _is_intact(self, entry: Entry, axes: Sequence[str]) -> bool:
        return all(entry.labels[axis] == self._table.intact.get(axis) for axis in axes)

    def _all_sweeps(self) -> list[Sweep]:
        table = self._table
        if self._worst_over:
            intact = [entry for entry in table if self._is_intact(entry, self._worst_over)]
            failed = [entry for entry in table if not self._is_intact(entry, self._worst_over)]
            sweeps = [Sweep("", intact), Sweep(" after the worst failure and replanning", failed)]
            return [sweep for sweep in sweeps if sweep.entries]
        others = [name for name in self.axes if name not in self._along]
        if not others:
            return [Sweep("", table.entries)]
        groups = grouped(table, others).values()
        return [Sweep(f" with {table.name_of(x[0].number, others)}", x) for x in groups]

    def _stated_sweeps(self) -> list[Sweep]:
        """Return all sweeps if they are few, or else the ends and that with the best value."""
        if len(self._settings) <= MOST_SENTENCES:
            return self._settings
        first, *inner, last = self._settings
        best = [x for x in inner if any(entry.number == self.case for entry in x.entries)]
        return [first, *best, last]

    def _points_of(self, series: Series, sweep: Sweep) -> list[Point]:
        """Return a point for each value of the axis. Numbers keep their order; names are ranked."""

        def harm(point: Point) -> tuple[bool, bool, bool, float]:
            entry = self._table[point.case]
            cost = rounded(series.sign * (point.value or 0.0))
            falls_short = bool(entry.shortfall) and series.name != RUNNING
            return entry.status == "infeasible", point.value is None, falls_short, cost

        points = []
        for cases in grouped(sweep.entries, self._along).values():
            failures = grouped(cases, self._worst_over).values()
            points.append(max((self._point(series, seeds) for seeds in failures), key=harm))
        if not self._free:
            points.sort(key=harm, reverse=True)
            return sorted(points, key=lambda point: not point.is_intact)
        if not self._is_numeric:
            return sorted(points, key=harm)
        positions = self._table.axis_series(self._along[0]).values
        is_falling = all(positions[a.case] > positions[b.case] for a, b in pairwise(points))
        if len(points) > FEW_LEVELS and not is_falling:  # Ranges and ellipses need an order.
            points.sort(key=lambda point: positions[point.case])
        return points

    def _point(self, series: Series, seeds: Sequence[Entry]) -> Point:
        first = seeds[0]
        is_intact = bool(self._along) and self._is_intact(first, self._along)
        known = [x.number for x in seeds if x.holds and series.values[x.number] is not None]
        if not known:
            return Point(first.number, None, _why_no_value(first), is_intact)
        # Caveats concern the case's own plan, not the running one.
        notes = [] if series.name == RUNNING else [max(map(self._table.caveat, known))]
        if len(known) < len(seeds):
            notes.append(f"only {len(known):,} of {len(seeds):,} runs")
        mean = fmean(series.values[case] for case in known)
        return Point(known[0], mean, ", ".join(filter(None, notes)), is_intact)

    def _levels(
        self, series: Series, points: Sequence[Point], most: int | None = None
    ) -> list[Level | None]:
        if self.is_summary:
            return extremes(levels_of(points), series)
        if most is None:
            most = MOST_LEVELS[len(self._sweeps)] if self.is_sweep else FEW_LEVELS
        return abridged(levels_of(points), most, is_ranked=not self._is_numeric)

    def _in_parallel(self, series: Series, levels: Sequence[Level | None]) -> str:
        """Return only the values, if every sentence on the figure divides the axis in this way."""

        def division(levels: Sequence[Level | None]) -> list[set[tuple[str, ...]]]:
            return [set(map(self._labels, level or ())) for level in levels]

        if any(division(stated) != division(levels) for stated in self.levels):
            return ""
        return respectively(series, levels)

    def _sentence(self, series: Series, sweep: Sweep, levels: Sequence[Level | None]) -> str:
        is_first = series is self.series and sweep is self._sweeps[0]
        values = clauses(
            self._table,
            series,
            self._along,
            levels,
            is_titled=is_first,
            are_extremes=self.is_summary,
        )
        if not is_first:
            values = self._in_parallel(series, levels) or values
        if series is self.series and not is_first:
            return f"{capitalised(sweep.setting.strip())}: {values}."
        subject = series.label
        if series.errors and series is self.series:
            subject = f"predicted {subject}"
        if series is self.series and self._along and not self._free:
            subject += " with replanning"
        if "seed" in self._table.axes and "seed" not in self.axes:
            subject += " (mean over seeds)"
        setting = sweep.setting
        if self._worst_over and not is_first:  # It may follow a sentence on failures.
            setting = setting or " without a failure"
        return f"{capitalised(subject)}{setting}: {values}."

    def _omissions(self) -> Iterator[str]:
        """Yield sentences on the sweeps that are left out, and on unnamed cases without a plan."""
        table = self._table
        if count := len(self._settings) - len(self._sweeps):
            (axis,) = set(self.axes) - set(self._along)
            yield f"The table has {counted(count, 'more value')} of {table.titles[axis]}."
        stated = {x.case for levels in self.levels for level in filter(None, levels) for x in level}
        unnamed: dict[str, list[int]] = {}
        for seeds in grouped(table, self.axes).values():
            first = seeds[0]
            is_stated = any(entry.number in stated for entry in seeds)
            # A sentence on the worst failure does not say which that is.
            if is_stated and self._is_intact(first, self._worst_over):
                continue
            if not any(entry.holds for entry in seeds):
                unnamed.setdefault(_why_no_value(first), []).append(first.number)
            elif first.shortfall:
                unnamed.setdefault(f"the plan {first.shortfall}", []).append(first.number)
        for reason, cases in unnamed.items():
            yield f"{capitalised(reason)} with {named(table, cases, self.axes)}."


def _why_no_value(entry: Entry) -> str:
    if entry.holds:
        return "no value"
    if entry.status == "violates_limits":
        return "no valid plan"
    return "no plan" if entry.status == "infeasible" else f"no result ({entry.status_words})"


def _diverge(costs: Sequence[tuple[float, float]]) -> bool:
    """Return whether the second of two costs changes notably where the first does not follow."""
    if not costs:
        return False
    for (own, other), (next_own, next_other) in [*pairwise(costs), (costs[0], costs[-1])]:
        is_level = math.isclose(own, next_own, rel_tol=NEAR)
        is_opposite = (next_own > own) != (next_other > other)
        if (is_level or is_opposite) and not math.isclose(other, next_other, rel_tol=NOTABLE):
            return True
    return False
