"""A metric of a study as an array to plot, and the captions that all plots share.

Only cases with a feasible plan have a value, and only those whose plan runs have a time. The others
are NaN, and each plot marks them in its own way.
"""

import math
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.quantities import DURATION, PERCENT
from planner.models.base.readable import counted
from planner.pictures import charts
from planner.pictures.style import RED, short, text
from planner.results.shown import dimension_of, measures_of
from planner.studies.definition.figures import FIGURE
from planner.studies.presentation.entries import Entry
from planner.studies.presentation.proofs import UNPROVED, is_proved, method_changes
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

NARROW = 4.6
"""Width in inches at which the text of a plot is still legible on a phone."""


class Spread(NamedTuple):
    """The mean over some seeds, and their 5th and 95th percentile."""

    mean: float
    low: float
    high: float


@dataclass(frozen=True, slots=True)
class PlottedMetric:
    """One metric of the cases in `table`.

    `series` has its name, label and unit, and `values` [cases] the numbers to plot.
    """

    table: CaseTable
    series: Series
    values: FloatArray
    omitted: frozenset[int] = frozenset()
    """Unfinished cases, and those with another objective, which have their own plots."""

    @classmethod
    def of(cls, table: CaseTable, name: str | None) -> "PlottedMetric":
        """Return the metric of a name, by default the objective."""
        series = table.compared_series(name)
        values = [
            value if entry.is_feasible and isinstance(value, int | float) else None
            for entry, value in zip(table, series.values, strict=True)
        ]
        for case in without_time(table, series):
            values[case] = None
        unfinished = frozenset(entry.number for entry in table if not entry.is_finished)
        return cls(table, series, np.array(values, float), omitted=unfinished)

    @classmethod
    def with_objective(cls, table: CaseTable, name: str) -> "PlottedMetric":
        """Return an objective over the cases that optimise it."""
        metric = cls.of(table, name)
        other_cases = [
            entry.number
            for entry in table
            if entry.row and entry.row.objective_name not in (name, None)
        ]
        metric.values[other_cases] = np.nan
        return replace(metric, omitted=metric.omitted.union(other_cases))

    @property
    def has_values(self) -> bool:
        """Whether there is anything to draw."""
        return not np.isnan(self.values).all()

    @property
    def scale(self) -> charts.Scale:
        """The label and the unit for an axis of a plot."""
        return short(self.series.label, max_length=40), self.series.unit

    def text(self, value: float) -> str:
        """Return a value for a caption or a table; a dash for NaN."""
        return self.series.text(float(value)) if math.isfinite(value) else text(None)

    def mark_limit(self, draw_line: Callable[..., object]) -> None:
        """Draw the 100 % line of a utilisation, if some case reaches half of it."""
        # The problem's declaration of the metric, whose `limit` is the value at 100 % of capacity.
        measure = measures_of(self.table.study.problem.name).get(self.series.name)
        is_dimensionless = self.series.unit in ("1", PERCENT)
        if measure is None or measure.limit is None or not is_dimensionless:
            return

        limit = measure.limit
        if np.nanmax(self.values) >= limit / 2:
            draw_line(limit, color=RED, linestyle="--", linewidth=1, label="100 % of capacity")

    def spread(self, seeds: Sequence[Entry]) -> Spread:
        """Return the spread of those seeds that have a value; NaN if none has."""
        values = [self.values[entry.number] for entry in seeds]
        known = [value for value in values if not np.isnan(value)]
        if not known:
            return Spread(np.nan, np.nan, np.nan)
        mean = float(np.mean(known))
        if len(known) == 1 or any(entry.is_mean_of_draws for entry in seeds):
            return Spread(mean, mean, mean)

        low, high = np.percentile(known, [5, 95])
        return Spread(mean, low, high)

    def baseline(self) -> "PlottedMetric | None":
        """Return the same metric for each case's best baseline plan; `None` if there is none."""
        series = self.table.performances.baseline_if_few(self.series)
        if series is None:
            return None

        baseline = replace(self, series=series, values=np.array(series.values, float))
        return baseline if baseline.has_values else None

    def caption(self, mark: str, axes: Sequence[str]) -> str:
        """Return what a mark, such as a `bar`, stands for if the marks differ on some axes."""
        is_mean = any(axis not in axes for axis in self.table.seed_axes)
        meaning = "the mean over a case's seeds" if is_mean else "a case"
        return f"Each {mark} is {meaning}{caveats(self.table)}."


def without_time(table: CaseTable, series: Series) -> set[int]:
    """Return the cases whose plan does not run, if the series is a time or stands for one."""
    ranking_names = {FIGURE, table.performances.figure_name}
    ranking_names |= {objective.name for objective in table.objectives}
    if series.name not in ranking_names and dimension_of(series.unit) != DURATION:
        return set()
    fatal = table.study.problem.fatal_shortfalls
    return {entry.number for entry in table if any(each.code in fatal for each in entry.warnings)}


def why_no_value(entry: Entry) -> str:
    """Return the words that stand in a plot in place of a case's value; empty if there are none."""
    if entry.is_feasible:
        return entry.missed_requirement or ""
    return entry.status.replace("_", " ")


def caveats(table: CaseTable) -> str:
    """Return how many cases are unproved, without a plan or warned of, as the end of a sentence."""
    # `is_proved` means optimal by a verified proof. Any other optimal case rests on the solver.
    words = {"optimal": "optimal by a solver-reported bound", "feasible": UNPROVED}
    counts = Counter(
        words.get(entry.current_status, entry.current_status.replace("_", " "))
        for entry in table
        if not is_proved(entry)
    )
    if table.warned:  # The number of cases with a warning.
        counts["with warnings"] = table.warned
    if not counts:
        return ""

    # `method_changes` adds a clause if `auto` picked different methods for different cases.
    summary = ", ".join(f"{count:,} {kind}" for kind, count in counts.items())
    return "; ".join([f"; among {counted(len(table), 'case')}: {summary}", *method_changes(table)])
