"""The answer of a study as data: its decision or its conclusion, and the table that shows it.

A study with the field `choose` has a *decision*: the best case within some limits. Otherwise the
answer is a *conclusion*, which states how one metric varies over the cases. By default that metric
is the *figure*, by which practitioners compare plans, such as bus bandwidth. Further metrics are
stated only if they behave differently, and are then called *contrasts*.

A `Series` has one metric's value for each case. A `Sheet` is a table for programs, with an optional
`display` that people see instead.
"""

import functools
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import PlanWarning
from planner.studies.definition.figures import BASELINE, FIGURE
from planner.studies.presentation import across_cases, failure_tables, pivots, ranking, views
from planner.studies.presentation.case_answers import partial_metrics, varying_metrics
from planner.studies.presentation.conclusion import Conclusion
from planner.studies.presentation.decision import Decision
from planner.studies.presentation.levels import TIE_TOLERANCE
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import Sheet
from planner.studies.presentation.table import CaseTable
from planner.studies.presentation.training import idle_gpus, run_totals

GRID_COLUMNS = 6
"""Two axes are shown as a grid if one of them has at most this many values."""


class Answer:
    """What a table of cases says about the metric named `value`.

    By default, that is the metric in the study's section `show`, or else the figure.
    """

    def __init__(self, table: CaseTable, value: str | None = None) -> None:
        self.table = table
        self._show = table.study.fields.show
        self.value = value or self._show.value

    @functools.cached_property
    def decision(self) -> Decision | None:
        """The answer to the study's `choose`."""
        choose = self.table.study.fields.choose
        return None if choose is None else Decision(self.table, choose)

    @functools.cached_property
    def conclusion(self) -> Conclusion | None:
        """The table in words; `None` if the cases have no comparable value."""
        for name in filter(None, (self.value, FIGURE)):
            with suppress(CapabilityError):
                return Conclusion(self.table, ranking.comparable(self.table, name))
        return None

    @property
    def case(self) -> int | None:
        """The chosen case, or else the conclusion's example."""
        if self.decision:
            return self.decision.chosen
        return self.conclusion.case if self.conclusion else None

    @property
    def compared(self) -> list[Series]:
        """The series on which the answer rests."""
        if self.decision:
            return self.decision.compared
        return [self.conclusion.series] if self.conclusion else []

    @functools.cached_property
    def contrasts(self) -> list[Series]:
        """Further series that do not follow the conclusion's, and so get a sentence each."""
        conclusion = self.conclusion
        if self.decision or conclusion is None:
            return []

        contrasts = _diverging(conclusion, self._usual_candidates(conclusion))
        if contrasts or not _is_flat(conclusion.series):
            return contrasts

        # A flat figure must not suggest that nothing changes, so look for any metric that does.
        return _diverging(conclusion, self._other_metrics(conclusion.series))[:1]

    def _usual_candidates(self, conclusion: Conclusion) -> Iterator[Series]:
        """Yield the baseline, and then the cost of a training run or else the rates per GPU."""
        # In a mere ranking of cases, some pair nearly always diverges in a baseline or a rate.
        series = conclusion.series

        baseline = self._common_baseline(series)
        compares_methods = "method" in self.table.axes  # Such a study needs no further baseline.
        if baseline is not None and conclusion.is_sweep and not compares_methods:
            yield replace(baseline, label=f"{series.label} under {baseline.label}")

        if "cost" in run_totals(self.table):
            yield self.table.series("cost")
        elif conclusion.is_sweep:
            yield from self._rates_per_gpu(series)

    def _common_baseline(self, series: Series) -> Series | None:
        """Return a series under current practice, if that is the same method in every case."""
        performances = self.table.performances
        baseline = performances.baseline_if_few(series)
        names = performances.baseline_names(range(len(self.table)))
        return baseline if len(names) == 1 else None

    def _rates_per_gpu(self, series: Series) -> Iterator[Series]:
        """Yield the figures that give a rate, such as tokens per second, for one GPU."""
        if series.sense != "max":
            return
        if any(map(idle_gpus, self.table)):
            return  # Such a rate leaves out idle GPUs, and so would favour a case that has some.

        for figure in self.table.performances.figures:
            if figure.name.endswith("_per_gpu") and figure.unit == series.unit:
                yield figure

    def _other_metrics(self, series: Series) -> list[Series]:
        """Return the further numeric metrics that could be stated beside a series."""
        further_figures = self.table.performances.figures[1:]
        others = further_figures or varying_metrics(self.table)

        # A partial metric, such as a time without start-up, would seem to contradict the figure.
        misleading = partial_metrics(self.table)
        # A second rate in the same unit, such as goodput with its surplus, would read as a gain.
        for other in others:
            if other.unit == series.unit and other.sense == "max":
                misleading.add(other.name)
        return [other for other in others if other.name not in misleading and other.is_numeric]

    @functools.cached_property
    def warnings(self) -> tuple[PlanWarning, ...]:
        """The warnings about the input, those of the chosen case, and then one per code.

        Each of the last kind stands for all the cases that have a warning with its code.
        """
        chosen = self.decision.chosen if self.decision else None
        about_input = across_cases.about_input(self.table, chosen)
        return (*about_input, *across_cases.warnings(self.table, chosen))

    def sheet(self) -> Sheet:
        """Return the table that the study asks for with `choose`, `show` and `baseline`."""
        table = self.table
        show = self._show
        is_default_value = self.value == show.value
        if self.decision is not None and is_default_value:
            return self.decision.table()
        if show.pareto:
            return views.pareto(table, *show.pareto, show.by)
        if self.value is None and len(table.objectives) > 1:
            # Cases with different objectives cannot be compared, so they are only listed.
            return self.cases()
        if show.rows or show.columns:
            return self.pivot(show.rows, show.columns)
        if show.by:
            return views.best(table, show.by, self.value)
        if table.study.fields.baseline:  # The study names a case to compare the others with.
            return self.against(None)

        # Programs get all cases, while people get a more compact table if there is one.
        sheet = self.cases()
        return replace(sheet, display=self._grid() or self._failures() or sheet.display)

    def cases(self) -> Sheet:
        """Return every case, with all that the headline states."""
        named_cases = _first_cases_of_levels(self.conclusion) if self.conclusion else set()
        return views.cases(self.table, self.value, stated=self.contrasts, named_cases=named_cases)

    def pivot(self, rows: str | None, columns: str | None) -> Sheet:
        """Return a pivot table. By default, people see the figure, and programs the objective."""
        sheet = views.pivot(self.table, rows, columns, self.value)
        return replace(sheet, display=pivots.grid(self.table, rows, columns, self.value))

    def against(self, case: int | Mapping[str, Any] | None) -> Sheet:
        """Return the differences from a case; `None` means the study's `baseline`, or case 0.

        By default, people see the figure, and programs the objective.
        """
        sheet = views.against(self.table, case, self.value)
        if self.value is not None:
            return sheet
        return replace(sheet, display=views.against(self.table, case, FIGURE).display)

    def _failures(self) -> Sheet | None:
        """Return one row for each outcome of a failure, the worst first, if nothing else varies."""
        table = self.table
        if self.conclusion is None or len(table.axes) != 1:
            return None
        if not table.lists_failures(table.axes[0]):
            return None
        return failure_tables.failures(table, self.conclusion.series, self.contrasts)

    def _grid(self) -> Sheet | None:
        """Return the cases as a grid, with means over seeds, if that shows all of the headline."""
        # A cell holds only one metric and its baseline. It has no space for another contrast, or
        # for the duration and cost of a training run (`run_totals`).
        table = self.table
        if run_totals(table) or any(series.name != BASELINE for series in self.contrasts):
            return None

        axes = [axis for axis in table.axes if axis != "seed"]
        if rows_and_columns := self._grid_axes(axes):
            row_axis, column_axis = rows_and_columns
            grid = pivots.grid(table, row_axis, column_axis, self.value)
            return failure_tables.without_repeats(grid) if table.lists_failures(row_axis) else grid

        # A grid with the default rows and columns is still worthwhile if it averages seeds.
        if axes and "seed" in table.axes:
            return pivots.grid(table, row_axis=None, column_axis=None, metric=self.value)
        return None

    def _grid_axes(self, axes: Sequence[str]) -> tuple[str, str] | None:
        """Return the axes of the rows and the columns, if there are two and one is short enough."""
        if len(axes) != 2:
            return None

        length = {axis: len(self.table.study.axes[axis]) for axis in axes}
        design_axes = [axis for axis in axes if not self.table.lists_failures(axis)]
        preferred = max(design_axes or axes, key=lambda axis: length[axis])  # For the rows.
        (other,) = set(axes) - {preferred}
        if length[other] <= GRID_COLUMNS:
            return preferred, other
        if length[preferred] <= GRID_COLUMNS:
            return other, preferred
        return None


def _diverging(conclusion: Conclusion, candidates: Iterable[Series]) -> list[Series]:
    """Return the candidates for which the conclusion has a contrasting sentence."""
    return [series for series in candidates if conclusion.contrast(series)]


def _first_cases_of_levels(conclusion: Conclusion) -> set[int]:
    """Return the first case of each level: a group of nearly equal values that a clause states."""
    cases = set()
    for sentence in conclusion.levels:
        for level in filter(None, sentence):  # `None` stands for an ellipsis.
            cases.add(min(point.case for point in level))
    return cases


def _is_flat(series: Series) -> bool:
    """Return whether a series has values, and all of them are nearly equal."""
    values = [value for value in series.values if value is not None]
    return bool(values) and math.isclose(min(values), max(values), rel_tol=TIE_TOLERANCE)
