"""The answer of a study as data: its decision or its conclusion, and the table that shows it."""

import functools
import math
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import PlanWarning
from planner.studies.definition.figures import BASELINE, FIGURE
from planner.studies.presentation import across_cases, views
from planner.studies.presentation.columns import partial_metrics, varying
from planner.studies.presentation.conclusion import Conclusion
from planner.studies.presentation.decision import Decision
from planner.studies.presentation.levels import NEAR
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import Sheet
from planner.studies.presentation.table import CaseTable
from planner.studies.presentation.training import idle_gpus, run_totals

GRID_COLUMNS = 6
"""Values of the shorter of two axes up to which they are shown as a grid."""


class Answer:
    """What a table of cases says about `value`: by default `show.value`, or else the figure."""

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
                return Conclusion(self.table, views.comparable(self.table, name))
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
        series = conclusion.series
        found = list(filter(conclusion.contrast, self._companions(conclusion)))
        values = [value for value in series.values if value is not None]
        if found or not values or not math.isclose(min(values), max(values), rel_tol=NEAR):
            return found
        # A level figure must not suggest that nothing changes.
        others = self.table.performances.figures[1:] or varying(self.table)
        hidden = partial_metrics(self.table)
        # A second rate in the same unit, such as goodput with its surplus, would read as a gain.
        hidden |= {x.name for x in others if (x.unit, x.sense) == (series.unit, "max")}
        moving = (x for x in others if x.name not in hidden and x.is_numeric)
        return list(filter(conclusion.contrast, moving))[:1]

    def _companions(self, conclusion: Conclusion) -> Iterator[Series]:
        """Yield the baseline of its series, and the cost or else the rate per GPU.

        In a ranking, some pair of cases nearly always diverges, so only the cost is stated.
        """
        series = conclusion.series
        table = self.table
        performances = table.performances
        if performances.has_baseline(series) and performances.compare_if_few():
            usual = performances.baseline(series)
            # Different baselines make no curve, and methods are each other's baselines.
            is_single = len(performances.baseline_names(range(len(table)))) == 1
            if conclusion.is_sweep and is_single and "method" not in table.axes:
                yield replace(usual, label=f"{series.label} under {usual.label}")
        if "cost" in run_totals(table):
            yield table.series("cost")
        # A rate per GPU leaves out the idle ones, and so would favour a case that has some.
        elif conclusion.is_sweep and series.sense == "max" and not any(map(idle_gpus, table)):
            rates = (each for each in performances.figures if each.name.endswith("_per_gpu"))
            yield from (each for each in rates if each.unit == series.unit)

    @functools.cached_property
    def warnings(self) -> tuple[PlanWarning, ...]:
        """The input's warnings, the chosen case's, then one of each kind with its cases."""
        chosen = self.decision.chosen if self.decision else None
        common = across_cases.about_input(self.table, chosen)
        return (*common, *across_cases.warnings(self.table, chosen))

    def sheet(self) -> Sheet:
        """Return the table that the study asks for with `choose`, `show` and `baseline`."""
        table = self.table
        show = self._show
        if self.decision is not None and self.value == show.value:
            return self.decision.table()
        if show.pareto:
            return views.pareto(table, *show.pareto, show.by)
        if self.value is None and len(table.objectives) > 1:
            return self.cases()
        if show.rows or show.columns:
            return self.pivot(show.rows, show.columns)
        if show.by:
            return views.best(table, show.by, self.value)
        if table.study.fields.baseline:
            return self.against(None)
        sheet = self.cases()
        return replace(sheet, display=self._grid() or self._failures() or sheet.display)

    def cases(self) -> Sheet:
        """Return every case, with all that the headline states."""
        sentences = self.conclusion.levels if self.conclusion else []
        levels = [level for sentence in sentences for level in sentence if level]
        named = {min(point.case for point in level) for level in levels}
        return views.cases(self.table, self.value, self.contrasts, named)

    def pivot(self, rows: str | None, columns: str | None) -> Sheet:
        """Return a pivot table: by default of the figure for people, and of the objective else."""
        sheet = views.pivot(self.table, rows, columns, self.value)
        return replace(sheet, display=views.grid(self.table, rows, columns, self.value))

    def against(self, case: int | Mapping[str, Any] | None) -> Sheet:
        """Return the differences from a case, with the defaults of `pivot`."""
        sheet = views.against(self.table, case, self.value)
        if self.value is not None:
            return sheet
        return replace(sheet, display=views.against(self.table, case, FIGURE).display)

    def _failures(self) -> Sheet | None:
        """Return one row for each outcome of a failure, the worst first, if nothing else varies."""
        table = self.table
        if self.conclusion is None or len(table.axes) != 1 or table.axes[0] not in table.intact:
            return None
        return views.failures(table, self.conclusion.series, self.contrasts)

    def _grid(self) -> Sheet | None:
        """Return the cases as a grid, with means over seeds, if that shows all of the headline."""
        table = self.table
        if run_totals(table) or any(each.name != BASELINE for each in self.contrasts):
            return None
        axes = [name for name in table.axes if name != "seed"]
        axes.sort(key=lambda name: (name in table.intact, -len(table.study.axes[name])))
        if len(axes) == 2:
            for rows, columns in (axes, reversed(axes)):
                if len(table.study.axes[columns]) <= GRID_COLUMNS:
                    grid = views.grid(table, rows, columns, self.value)
                    return views.without_repeats(grid) if rows in table.intact else grid
        if axes and "seed" in table.axes:
            return views.grid(table, None, None, self.value)
        return None
