"""The conclusion of a study that selects no case: its values along an axis, or its extremes.

For example: `Bus bandwidth: 167 GB/s with 4 spines; 311 GB/s (+86 %) with 8 or 16 spines.`

A *series* is one metric over all cases. An axis either lists failures, beside the *intact* system,
or is a *design* axis, such as the number of spines. The text is built in three steps:

1. The `Outline` divides the cases into *sweeps*, one for each sentence. With both kinds of axis,
   one sweep has the intact cases, and another the failed ones, of which the worst is stated.
2. Each sweep gets a *point* for each value of the axes that the sentence follows.
3. Neighbouring points within 2 % of each other merge into *levels*, and each level gets a clause.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import pairwise

from planner.models.base.readable import counted
from planner.studies.definition.labels import capitalised
from planner.studies.presentation import ranking
from planner.studies.presentation.clauses import clauses, respectively
from planner.studies.presentation.entries import grouped
from planner.studies.presentation.leading_axes import leading_axes
from planner.studies.presentation.levels import (
    TIE_TOLERANCE,
    Level,
    Point,
    abridged,
    extremes,
    levels_of,
)
from planner.studies.presentation.naming import named
from planner.studies.presentation.outline import Outline, Sweep, why_no_value
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

NOTABLE = 0.05
"""The relative change from which a second series, or an optimality gap, is worth stating."""
MOST_SENTENCES = 3
"""Up to this many sweeps all get a sentence."""
MANY_LEVELS = 5
"""A single sentence along a design axis is abridged if it has more levels than this."""
FEW_LEVELS = 3
"""Any other sentence is abridged if it has more levels than this."""


class Conclusion:
    """The conclusion on one series: `text` has the sentences, `case` an example case to export."""

    def __init__(self, table: CaseTable, series: Series) -> None:
        self._table = table
        self.series = series
        self.running = table.running(series)
        """The series if the intact system's plan stays in place after each failure, or `None`."""

        self._outline = outline = Outline(table)
        self.axes = outline.axes
        has_design_axes = bool(outline.design_axes)
        self._ranks_failures = bool(outline.failure_axes) and not has_design_axes
        self.gives_only_extremes = has_design_axes and len(outline.point_axes) > 1
        self.is_sweep = has_design_axes and len(outline.point_axes) == 1
        self.case = _example_case(table, series, outline)

        all_sweeps = outline.sweeps()
        self._sweeps = _stated_sweeps(all_sweeps, self.case)
        self._points = [outline.points(series, sweep) for sweep in self._sweeps]
        self.levels = [self._levels(series, points) for points in self._points]
        """For each sentence, the levels that it states; `None` marks an ellipsis."""

        self._omitted_sweep_count = len(all_sweeps) - len(self._sweeps)
        self.text = " ".join(self._sentences())

    def _sentences(self) -> Iterator[str]:
        for sweep, levels in zip(self._sweeps, self.levels, strict=True):
            yield self._main_sentence(sweep, levels)
        yield from self._without_replanning()
        if self.gives_only_extremes:  # Name the axes that matter most.
            yield from leading_axes(
                self._table, self.series, axes=self._outline.point_axes, points=self._points[0]
            )
        if self._omitted_sweep_count:
            yield self._on_omitted_sweeps(self._omitted_sweep_count)
        yield from self._on_unnamed_cases()

    def contrast(self, other: Series) -> str:
        """Return a sentence on `other` if it changes where this series is flat, or opposes it."""
        for sweep, points in zip(self._sweeps, self._points, strict=True):
            other_points = self._outline.points(other, sweep)
            other_points = [point for point in other_points if point.value is not None]
            if _diverge(self._cost_pairs(points, other, other_points)):
                return self._contrasting_sentence(other, sweep, other_points)
        return ""

    def _cost_pairs(
        self, points: Sequence[Point], other: Series, other_points: Sequence[Point]
    ) -> list[tuple[float, float]]:
        """Return the costs of the main series and of `other`, wherever both have a value.

        A cost is a value times the `sign` of its series, which is -1 where more is better.
        """
        other_values = {self._labels(point): point.value for point in other_points}
        pairs = []
        for point in points:
            other_value = other_values.get(self._labels(point))
            if point.value is not None and other_value is not None:
                pairs.append((self.series.sign * point.value, other.sign * other_value))
        return pairs

    def _labels(self, point: Point) -> tuple[str, ...]:
        return tuple(self._table[point.case].labels[axis] for axis in self._outline.point_axes)

    def _levels(
        self, series: Series, points: Sequence[Point], max_levels: int | None = None
    ) -> list[Level | None]:
        """Merge the points into levels, and return those that the sentence states."""
        if self.gives_only_extremes:
            return extremes(levels_of(points), series)
        if max_levels is None:
            is_only_sentence = len(self._sweeps) == 1
            max_levels = MANY_LEVELS if self.is_sweep and is_only_sentence else FEW_LEVELS
        return abridged(levels_of(points), max_levels, is_ranked=not self._outline.is_numeric)

    def _main_sentence(self, sweep: Sweep, levels: Sequence[Level | None]) -> str:
        """Return a sentence on the main series; only the first names the series and the axis."""
        # `sweep.setting` is what the sweep's cases have in common, as in ` with 8 nodes`.
        if sweep is self._sweeps[0]:
            values = self._clauses(self.series, levels, names_axis=True)
            return f"{self._subject(self.series)}{sweep.setting}: {values}."

        labelled_values = self._clauses(self.series, levels, names_axis=False)
        values = self._without_labels(self.series, levels) or labelled_values
        return f"{capitalised(sweep.setting.strip())}: {values}."

    def _contrasting_sentence(self, other: Series, sweep: Sweep, points: Sequence[Point]) -> str:
        """Return a short sentence on the points of a further series."""
        without_notes = [point._replace(note="") for point in points]
        levels = self._levels(other, without_notes, FEW_LEVELS)
        labelled_values = self._clauses(other, levels, names_axis=False)
        values = self._without_labels(other, levels) or labelled_values

        # The intact sweep has no setting, but needs one here, after the sentence on failures.
        setting = sweep.setting
        if self._outline.varies_design_and_failures and not setting:
            setting = " without a failure"
        return f"{self._subject(other)}{setting}: {values}."

    def _clauses(
        self,
        series: Series,
        levels: Sequence[Level | None],
        *,
        names_axis: bool,
        reference: float | None = None,
    ) -> str:
        """Return each level's value and labels, and its change from `reference` or the first."""
        return clauses(
            self._table,
            series,
            axes=self._outline.point_axes,
            levels=levels,
            reference=reference,
            is_titled=names_axis,
            are_extremes=self.gives_only_extremes,
        )

    def _subject(self, series: Series) -> str:
        subject = series.label
        if series is self.series:
            if series.errors:  # Only the predictions of a cost model have expected errors.
                subject = f"predicted {subject}"
            if self._ranks_failures:
                subject += " with replanning"
        if "seed" in self._table.axes and "seed" not in self.axes:
            subject += " (mean over seeds)"
        return capitalised(subject)

    def _without_labels(self, series: Series, levels: Sequence[Level | None]) -> str:
        """Return the values alone, as in `138 and 230 GB/s respectively`, or else an empty text.

        That is clear only if every sentence on the main series has levels with the same labels.
        """

        def label_sets(sentence: Sequence[Level | None]) -> list[set[tuple[str, ...]]]:
            return [set(map(self._labels, level or ())) for level in sentence]

        if any(label_sets(stated) != label_sets(levels) for stated in self.levels):
            return ""
        return respectively(series, levels)

    def _without_replanning(self) -> Iterator[str]:
        """Yield the sentence on the failures under the intact system's plan."""
        running = self.running
        if running is None:
            return
        pairs = zip(running.values, self.series.values, strict=True)
        if all(math.isclose(old or 0.0, new or 0.0, rel_tol=TIE_TOLERANCE) for old, new in pairs):
            yield "The running routes do as well."
            return

        sweep_with_failures = self._sweeps[-1]
        points = self._outline.points(running, sweep_with_failures)

        # The intact value has been stated already, and serves only as the reference for changes.
        intact_value = next((point.value for point in points if point.is_intact), None)
        all_levels = self._levels(running, points)
        levels = [level for level in all_levels if not (level and level[0].is_intact)]

        values = self._without_labels(running, levels)
        if not values:
            values = self._clauses(running, levels, names_axis=True, reference=intact_value)
        setting = " after the worst failure" if self._outline.varies_design_and_failures else ""
        yield f"With the running routes{setting}: {values}."

    def _on_omitted_sweeps(self, count: int) -> str:
        """Return the sentence that refers to the table for the sweeps that are not stated."""
        # There are many sweeps only if one further axis has a sweep for each of its values.
        (other_axis,) = set(self.axes) - set(self._outline.point_axes)
        return f"The table has {counted(count, 'more value')} of {self._table.titles[other_axis]}."

    def _on_unnamed_cases(self) -> Iterator[str]:
        """Yield sentences on the cases without a valid plan that no earlier sentence names."""
        named_cases = self._named_cases()
        by_reason: dict[str, list[int]] = {}
        for seeds in grouped(self._table, self.axes).values():  # These differ only in their seed.
            if any(entry.number in named_cases for entry in seeds):
                continue

            first = seeds[0]
            has_feasible_plan = any(entry.is_feasible for entry in seeds)
            missed = [entry.missed_requirement for entry in seeds if entry.missed_requirement]
            if not has_feasible_plan:
                by_reason.setdefault(why_no_value(first), []).append(first.number)
            elif missed:
                by_reason.setdefault(f"the plan {missed[0]}", []).append(first.number)

        for reason, cases in by_reason.items():
            yield f"{capitalised(reason)} with {named(self._table, cases, self.axes)}."

    def _named_cases(self) -> set[int]:
        """Return the numbers of the cases that the sentences on the main series name."""
        cases: set[int] = set()
        for levels in self.levels:
            for level in filter(None, levels):
                cases.update(point.case for point in level)

        if not self._outline.varies_design_and_failures:
            return cases

        # The sentence on the worst failure gives its value, but does not say which failure it is.
        return {case for case in cases if self._outline.is_intact(self._table[case])}


def _stated_sweeps(sweeps: list[Sweep], example: int | None) -> list[Sweep]:
    """Return all sweeps if they are few, or else the two ends and that of the example case."""
    if len(sweeps) <= MOST_SENTENCES:
        return sweeps
    first, *inner, last = sweeps
    with_example = [
        sweep for sweep in inner if any(entry.number == example for entry in sweep.entries)
    ]
    return [first, *with_example, last]


def _example_case(table: CaseTable, series: Series, outline: Outline) -> int | None:
    """Return the first intact case near the best value; if only failures vary, the worst one."""
    # The cost of each case: less is better, and a case without a valid plan has infinity.
    costs = ranking.eligible_costs(table, series)
    valid = [case for case, cost in enumerate(costs) if cost < math.inf]
    if not outline.design_axes:
        return _worst_failure(table, valid, costs)
    if all(axis in table.performances.incomparable for axis in outline.design_axes):
        return None  # The cases cannot be ranked, so none is the best.

    intact = [case for case in valid if outline.is_intact(table[case])]
    candidates = intact or valid
    lowest_cost = min((costs[case] for case in candidates), default=math.inf)
    near_best = (
        case for case in candidates if math.isclose(costs[case], lowest_cost, rel_tol=TIE_TOLERANCE)
    )
    return next(near_best, None)


def _worst_failure(table: CaseTable, cases: Sequence[int], costs: Sequence[float]) -> int | None:
    """Return the case with the highest cost; `None` if there are no cases."""
    worst = max(cases, key=costs.__getitem__, default=None)
    # Only a sampled metric comes with a standard error.
    is_sampled = any(name.endswith("_stderr") for name in table.metrics)
    if worst is None or not is_sampled:
        return worst

    # Sampling noise decides among nearly equal failures, so take the first of them.
    for case in cases:
        if not table.is_intact(case) and math.isclose(
            costs[case], costs[worst], rel_tol=TIE_TOLERANCE
        ):
            return case
    return worst


def _diverge(cost_pairs: Sequence[tuple[float, float]]) -> bool:
    """Return whether the second of two costs changes notably where the first does not follow."""
    if not cost_pairs:
        return False

    # Check each step between neighbours, and that from the first point to the last.
    steps = [*pairwise(cost_pairs), (cost_pairs[0], cost_pairs[-1])]
    for (main, other), (next_main, next_other) in steps:
        is_flat = math.isclose(main, next_main, rel_tol=TIE_TOLERANCE)
        is_opposite = (next_main > main) != (next_other > other)
        is_notable = not math.isclose(other, next_other, rel_tol=NOTABLE)
        if is_notable and (is_flat or is_opposite):
            return True
    return False
