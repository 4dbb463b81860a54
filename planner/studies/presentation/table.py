"""The table of a study's cases, from which its headline, tables and plots are made.

A case is one combination of the values of the study's axes. `CaseTable` names the cases, and gives
any metric as a `Series` over all of them. The *figure* is the metric by which practitioners compare
plans, such as bus bandwidth.

An axis may list failures, such as lost links. One of its values is the *intact* system. Each
failure is replanned, but it may also have *running* values: what the intact system's plan
achieves after the failure if nobody replans.
"""

import functools
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from planner.loading.words import quote, suggest
from planner.models.base.errors import refuse
from planner.models.base.evaluation import Objective, Sense
from planner.models.base.measures import Measure, split_item
from planner.models.base.quantities import Dimension
from planner.models.base.readable import counted
from planner.results import shown
from planner.results.result import Result
from planner.studies.definition.definition import Definition
from planner.studies.definition.figures import FIGURE, NAMES, OWN_FIGURES, PRICE, RUNNING
from planner.studies.definition.labels import (
    axis_titles,
    case_name,
    display_labels,
    intact_cases,
    intact_labels,
    seed_axes,
)
from planner.studies.definition.question import sum_names
from planner.studies.definition.suggestions import suggest_metric
from planner.studies.definition.values import magnitude
from planner.studies.presentation.captions import item_captions
from planner.studies.presentation.entries import Entry, grouped, sweeps
from planner.studies.presentation.ignored import why_ignored
from planner.studies.presentation.performances import Performances, PerformanceSource
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import WARNED
from planner.studies.presentation.weighted_sum import Term, weighted_sum
from planner.studies.storage.rows import Running

_SPREAD_SUFFIX = re.compile("_(p5|p95|stderr)$")
"""Marks a percentile or the standard error of a sampled metric, as in `makespan_p95`."""
_UNDECLARED_MEASURE = Measure(meaning="")


class CaseTable:
    """The cases of a study in their order, with their labels and metrics.

    Each case is an `Entry`. Its `labels` give its value on each axis as text, and its `row` is the
    stored outcome, or `None` until it has run.

    Whole results and baselines are too costly to hold for thousands of cases, so they are requested
    by case number from `result_of` and `source`.
    """

    def __init__(
        self,
        study: Definition,
        entries: Sequence[Entry],
        result_of: Callable[[int], Result],
        source: PerformanceSource,
        run_again: str = "Run the study again",
    ) -> None:
        self.study = study
        self.run_again = run_again
        """The sentence that says how to replace stored rows, without its full stop."""
        self.entries = [entry.without_provisional_values() for entry in entries]
        self.result_of = result_of
        self._source = source
        # Parses a label such as `16 GB` to (value, dimension), or to `None` if it is no number.
        self._magnitude = functools.cache(magnitude)
        self.captions = functools.cache(functools.partial(item_captions, study))
        """For a kind of item, what people read in place of generated names such as `demand0`."""
        self.axes = [name for name, labels in study.axes.items() if len(labels) > 1]
        """The axes that vary, `method` and `seed` among them."""
        self.titles = axis_titles(study.axes, study.instance._written)
        self.rows = [entry.row for entry in self.entries if entry.row is not None]
        self.measures = shown.measures_of(study.problem.name)
        """The unit, label and direction of each metric that the problem declares."""
        # A caveat is a function that turns the metrics of a case into a remark.
        self._caveats = {
            name: measure.caveat for name, measure in self.measures.items() if measure.caveat
        }

    def __len__(self) -> int:
        return len(self.entries)

    def __iter__(self) -> Iterator[Entry]:
        return iter(self.entries)

    def __getitem__(self, number: int) -> Entry:
        return self.entries[number]

    @functools.cached_property
    def performances(self) -> Performances:
        """The figure, the short plan and the comparison with current practice, by case number."""
        design_axes = [axis for axis in self.axes if not self.lists_failures(axis)]
        return Performances(
            problem=self.study.problem.name,
            entries=self.entries,
            objective=self.series(),
            design_axes=design_axes,
            source=self._source,
        )

    def caveat(self, case: int) -> str:
        """Return what the figure of a feasible case hides, as in `3 of 7 demands rejected`."""
        entry = self[case]
        if entry.row is None or not entry.is_feasible:
            return ""

        metrics = entry.row.metrics
        declared = [
            describe(metrics) for name, describe in self._caveats.items() if name in metrics
        ]
        return ", ".join(filter(None, [entry.missed_requirement, *declared]))

    def caveat_of_seeds(self, cases: Sequence[int]) -> str:
        """Return the caveat that some seeds share, or else how many of them have one."""
        caveats = list(map(self.caveat, cases))
        if len(set(caveats)) == 1:
            return caveats[0]

        stated = list(filter(None, caveats))
        subject = stated[0] if len(set(stated)) == 1 else "shortfalls"
        return f"{subject} in {len(stated):,} of {len(cases):,} runs"

    def with_marks(self, text: str, cases: Sequence[int]) -> str:
        """Return the text of a cell, marked if one of its cases is outdated or has a warning."""
        if any(self[case].is_outdated for case in cases):
            text = ", ".join(filter(None, [text, "outdated"]))
        if not self.marked.isdisjoint(cases):
            text += f" {WARNED}"
        return text.strip()

    def running_caveat(self, cases: Sequence[int]) -> str:
        """Return how the intact system's plan misses a requirement after some failures."""
        failovers = [self.failovers[case] for case in cases if case in self.failovers]
        return max((failover.missed_requirement for failover in failovers), default="")

    @functools.cached_property
    def ignored_axes(self) -> dict[str, str]:
        """The axes that the model ignores, each with the reason."""
        # A sweep is a group of cases that differ only in the given axis.
        reasons = {name: why_ignored(self.study, name, sweeps(self, name)) for name in self.axes}
        return {name: reason for name, reason in reasons.items() if reason}

    @functools.cached_property
    def intact_labels(self) -> dict[str, str]:
        """The axes that list failures, each with its label of the case without any."""
        return intact_labels(self.study)

    @functools.cached_property
    def seed_axes(self) -> list[str]:
        """The varying axes that only set seeds, of the method or in the instance."""
        seeds = seed_axes(self.study)
        return [axis for axis in self.axes if axis in seeds]

    @functools.cached_property
    def is_complete(self) -> bool:
        """Whether every case has finished."""
        return all(entry.is_finished for entry in self)

    def lists_failures(self, axis: str) -> bool:
        """Return whether the values of an axis are failures, such as lost links."""
        return axis in self.intact_labels

    @functools.cached_property
    def failovers(self) -> dict[int, Running]:
        """The running values of each case with a failure, where they are known."""
        failovers = {}
        for failed_case, intact_case in intact_cases(self.study).items():
            failed_row = self[failed_case].row
            intact_row = self[intact_case].row
            if failed_row is None or intact_row is None:
                continue
            if not self[failed_case].is_finished or not self[intact_case].is_finished:
                continue

            # Stored running values count only if they belong to the intact case's present plan.
            running = failed_row.running_under(intact_row)
            if running and running.values:
                failovers[failed_case] = running
        return failovers

    def is_baseline(self, case: int) -> bool:
        """Return whether a case was solved by a method that imitates current practice."""
        row = self[case].row
        methods = self.study.problem.solver.methods
        baselines = {method.name for method in methods if method.proves == "baseline"}
        return row is not None and row.method in baselines

    def is_intact(self, case: int) -> bool:
        """Return whether nothing has failed in a case."""
        return all(self[case].labels[axis] == label for axis, label in self.intact_labels.items())

    def running(self, series: Series) -> Series | None:
        """Return a series without replanning after failures; `None` if no failure has a value."""
        name = series.name
        if name == FIGURE:  # Running values are stored under the figure's specific name.
            name = self.performances.figure_name or name
        after_failure = {
            case: failover.values[name]
            for case, failover in self.failovers.items()
            if name in failover.values
        }
        if not after_failure:
            return None

        values = [
            planned if self.is_intact(case) else after_failure.get(case)
            for case, planned in enumerate(series.values)
        ]
        return replace(
            series, name=RUNNING, label=f"{series.label} without replanning", values=values
        )

    def are_comparable(self, case: int, other: int | None) -> bool:
        """Return whether two cases agree on every axis that changes the figure's conditions."""
        if other is None:
            return True
        axes = self.performances.incomparable
        return all(self[case].labels[axis] == self[other].labels[axis] for axis in axes)

    @functools.cached_property
    def display_labels(self) -> dict[str, dict[str, str]]:
        """For each axis, how its labels are shown."""
        return {
            axis: display_labels(labels, self.titles[axis], is_failure=self.lists_failures(axis))
            for axis, labels in self.study.axes.items()
        }

    def label(self, axis: str, case: int) -> str:
        """Return the value of a case on an axis as people read it: `intact` instead of `[]`."""
        label = self[case].labels[axis]
        return self.display_labels[axis].get(label, label)

    def name_of(self, case: int, axes: Sequence[str] | None = None) -> str:
        """Return the display name of a case, by some axes or all that vary."""
        axes = self.axes if axes is None else axes
        labels = {axis: self.label(axis, case) for axis in (*axes, "method")}

        # Without the title of its axis, a failed part would read as a part that is present.
        failure_axes = [axis for axis in axes if self.lists_failures(axis)]
        failed = [
            axis for axis in failure_axes if self[case].labels[axis] != self.intact_labels[axis]
        ]
        return case_name(labels, axes, self.titles, titled=failed)

    @property
    def statuses(self) -> dict[str, int]:
        """How many cases have each status."""
        return dict(Counter(entry.status for entry in self).most_common())

    @property
    def summary(self) -> str:
        """For example `2,049 cases: 2,047 optimal, 2 infeasible`."""
        counts = Counter(entry.current_status for entry in self)
        parts = (f"{count:,} {name.replace('_', ' ')}" for name, count in counts.most_common())
        text = f"{counted(len(self), 'case')}: {', '.join(parts)}"
        return f"{text}; {self.warned:,} with warnings {WARNED}" if self.warned else text

    @property
    def warned(self) -> int:
        """How many cases have a warning."""
        return sum(bool(entry.warnings) for entry in self)

    @functools.cached_property
    def marked(self) -> set[int]:
        """The cases with a decisive warning that not every case with a plan has."""
        codes = {
            entry.number: {warning.code for warning in entry.decisive_warnings}
            for entry in self
            if entry.is_feasible
        }
        shared = set.intersection(*codes.values()) if codes else set()
        return {case for case, own in codes.items() if own != shared}

    @functools.cached_property
    def metrics(self) -> list[str]:
        """Names of the objectives and metrics that some case has."""
        return list(self._metric_names)

    @functools.cached_property
    def _metric_names(self) -> dict[str, None]:
        """`metrics` as an ordered set; with thousands of demands, a list is too slow to search."""
        names = dict.fromkeys(name for row in self.rows for name in row.metrics)

        # An axis such as `fidelity` keeps its name, and the worst item's value gives way.
        for axis in self.study.axes:
            if axis in self.measures and self.measures[axis].itemised:
                names.pop(axis, None)
        return names

    @functools.cached_property
    def objectives(self) -> list[Objective]:
        """The objectives of the cases, without values; several if an axis changes the objective."""
        kinds = dict.fromkeys((row.objective_name, row.unit, row.sense) for row in self.rows)
        return [
            Objective(name=name, value=None, unit=unit, sense=sense)
            for name, unit, sense in kinds
            if name is not None
        ]

    def checked_axis(self, name: str) -> str:
        """Return a name that the user has given; raises `InputError` unless it is an axis."""
        if name not in self.study.axes:
            fix = suggest(name, self.study.axes, "axes")
            raise refuse("case-unknown", f"there is no axis {quote(name)}", fix)
        return name

    def ordered_groups(self, axes: Sequence[str]) -> dict[tuple[str, ...], list[Entry]]:
        """Return the cases by their labels on some axes, sorted as the study lists these labels."""
        positions = {
            axis: {label: index for index, label in enumerate(self.study.axes[axis])}
            for axis in axes
        }

        def order(labels: tuple[str, ...]) -> list[int]:
            return [positions[axis][label] for axis, label in zip(axes, labels, strict=True)]

        groups = grouped(self, axes)
        return {labels: groups[labels] for labels in sorted(groups, key=order)}

    def is_numeric(self, axis: str) -> bool:
        """Return whether every value of an axis is a number or a quantity."""
        return all(map(self._magnitude, self.study.axes[axis]))

    def axis_series(self, name: str) -> Series:
        """Return the values of an axis as numbers, `None` for a non-numeric label.

        The unit "1" stands for plain numbers, here and in all other series.
        """
        values = []
        axis_dimension: Dimension | None = None
        for entry in self:
            value, dimension = self._magnitude(entry.labels[name]) or (None, None)
            values.append(value)
            axis_dimension = axis_dimension or dimension
        unit = axis_dimension or "1"
        return Series(name, self.titles[name], unit, sense="min", values=values, is_fixed=True)

    def series(self, name: str | None = None) -> Series:
        """Return a metric, an axis or another quantity over all cases; by default the objective.

        `min:` or `max:` before the name overrides which direction is better. Raises `InputError`
        for an unknown name.
        """
        name = name or "objective"
        if name.startswith("min:"):
            return replace(self.series(name.removeprefix("min:")), sense="min")
        if name.startswith("max:"):
            return replace(self.series(name.removeprefix("max:")), sense="max")

        if name in OWN_FIGURES:  # `objective`, `bound`, `gap` and `seconds`.
            return self._row_series(name)
        if name in sum_names(self.study.fields, self.study.problem.name):
            return self._sum_series()
        # An axis may have the name of a metric. The metric wins only if some case has it.
        if name in self._metric_names or (name in self.measures and name not in self.study.axes):
            return self._metric_series(name)
        if name in self.study.axes:
            return self.axis_series(name)
        if self._may_still_get(name):
            return self._metric_series(name)
        if name == RUNNING:
            label = "figure without replanning"
            unknown = Series(name, label, unit="1", sense="min", values=[None] * len(self))
            return self.running(self.performances.main_figure) or unknown
        if name in NAMES:  # `figure`, `baseline` or `gain`.
            return self.performances.series(name)
        figure_names = self.study.problem.model.figure_names
        if name in figure_names:
            return self.performances.figure(name)

        known = [*NAMES, *figure_names, *self.metrics, *OWN_FIGURES, *self.axes, *self.measures]
        fix = suggest_metric(self.study.problem.name, name, known)
        raise refuse("case-unknown", f"there is no metric {quote(name)}", fix)

    def _sum_series(self) -> Series:
        """Return the study's goal, which is a weighted sum."""
        fields = self.study.fields
        sense: Sense = "max" if fields.choose and fields.choose.maximise else "min"
        total = weighted_sum(self.terms, sense, [entry.is_finished for entry in self])
        if total.is_fixed and PRICE in sum_names(fields, self.study.problem.name):
            return replace(total, name=PRICE, label=PRICE)
        return total

    @functools.cached_property
    def terms(self) -> list[Term]:
        """The terms of the study's goal, if that is a weighted sum; raises `InputError`."""
        choose = self.study.fields.choose
        if choose is None:
            return []

        terms = []
        for name in choose.weights:
            series = self.series(name)
            # The unit of a figure is unknown until some case has a value.
            has_values = any(value is not None for value in series.values)
            weight = self.study.threshold(choose.goal_key, name, series.unit) if has_values else 0.0
            terms.append(Term(series, weight))
        return terms

    def _may_still_get(self, name: str) -> bool:
        """Return whether a name is that of an item which the cases so far cannot rule out."""
        _, item = split_item(name, self.measures)
        knows_all_items = self.is_complete and any(entry.is_feasible for entry in self)
        is_recorded_earlier = any(entry.is_outdated for entry in self)
        return bool(item) and (is_recorded_earlier or not knows_all_items)

    def compared_series(self, name: str | None = None) -> Series:
        """Return a `series` as cases are compared by it: slots of unequal length become a time."""
        return self.performances.in_common_unit(self.series(name))

    def _row_series(self, name: str) -> Series:
        """Return `objective`, `bound`, `gap` or `seconds`, which every stored row has."""
        values = [getattr(entry.row, name) if entry.row else None for entry in self]
        if name == "seconds":
            return Series(name, label=name, unit="s", sense="min", values=values)
        # A gap has no unit, and different objectives have no common one.
        if name == "gap" or len(self.objectives) != 1:
            return Series(name, label=name, unit="1", sense="min", values=values)

        objective = self.series(self.objectives[0].name)
        if name == "objective":
            return objective
        return Series(name, label=name, unit=objective.unit, sense=objective.sense, values=values)

    def _metric_series(self, name: str) -> Series:
        """Return a metric over all cases, with its declared unit and direction."""
        # A percentile or a standard error has the unit of the metric that it describes.
        metric, item = split_item(name, self.measures)
        base_name = _SPREAD_SUFFIX.sub("", name)
        measure = self.measures.get(metric) or self.measures.get(base_name, _UNDECLARED_MEASURE)
        label = shown.label(name, self.measures.get(name))
        values = [entry.row.metrics.get(name) if entry.row else None for entry in self]
        declared_unit = measure.unit_in(self.study.instance)
        series = Series(
            name, label, declared_unit, measure.sense, values, is_fixed=measure.is_fixed
        )
        if itemised := measure.itemised:
            item = self.captions(itemised).get(item, item) if item else item
            return replace(series, label=itemised.label(item), if_zero=itemised.zero_clause(item))

        objective = next((each for each in self.objectives if each.name == name), None)
        is_sampled = f"{name}_p5" in self._metric_names
        if objective is not None:
            unit = shown.objective_unit(self.study.problem.name, objective)
            series = replace(series, unit=unit, sense=objective.sense)
        elif not is_sampled and name == self.performances.figure_name:
            # The figure may be scored on held-out data, so it replaces the metric of the same
            # name. A sampled metric is left alone, because only the rows hold its mean.
            figure = self.performances.main_figure
            series = replace(series, label=figure.label, values=figure.values)

        # A predicted metric also carries the expected error of each value.
        return series.predicted(self.entries) if measure.is_predicted else series
