"""The choices of a decision: groups of cases that are judged together.

The user cannot choose the seed, nor a value on an *adverse* axis, such as which link fails. So the
cases that differ only in these form one *choice*, which has the number of its first case. The value
of a choice is the mean over the seeds, at the worst values of the adverse axes.

For example, 3 numbers of spines, 10 failures and 5 seeds give 150 cases, but 3 choices.
"""

from collections.abc import Sequence
from dataclasses import replace
from statistics import fmean

from planner.studies.definition.fields import Choose
from planner.studies.definition.labels import scenario_axes
from planner.studies.presentation.entries import Entry, grouped, sweeps
from planner.studies.presentation.ignored import why_ignored
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable


class Choices:
    """The cases of a table, grouped into choices."""

    def __init__(self, table: CaseTable, choose: Choose) -> None:
        self.table = table
        adverse = scenario_axes(table.study) if choose.worst_over is None else choose.worst_over
        self.adverse_axes = [axis for axis in table.axes if axis in adverse]

        choosable = [axis for axis in table.study.axes if axis not in ("seed", *self.adverse_axes)]
        self.varied_axes = [axis for axis in choosable if axis in table.axes]
        self.effective_axes = [axis for axis in self.varied_axes if axis not in table.ignored_axes]
        """The axes that can be chosen, vary, and are not ignored by the model."""

        # If nothing varies, the single choice still needs an axis by which to name it.
        self.axes = self.effective_axes or self.varied_axes or choosable[:1] or ["method"]
        """The axes that tell the choices apart."""

        self.members = {group[0].number: group for group in grouped(table, self.axes).values()}
        """The cases of each choice."""

    def pooled(self, metric: str | Series) -> Series:
        """Return a series with the value of each choice at its number, and `None` elsewhere."""
        series = self.table.compared_series(metric) if isinstance(metric, str) else metric
        values: list[float | None] = [None] * len(self.table)

        # A series has this name only if it mixes different objectives, which cannot be compared.
        if series.name != "objective":
            for choice, members in self.members.items():
                values[choice] = self._worst_mean(series, members)

        for axis in set(series.sources) & set(self.axes):
            for choice in self._choices_that_ignore(axis):
                values[choice] = None
        return replace(series, values=values)

    def _worst_mean(self, series: Series, members: Sequence[Entry]) -> float | None:
        """Return the value of a choice; `None` unless each case has a feasible plan and a value."""
        has_numbers = all(isinstance(series.values[entry.number], int | float) for entry in members)
        if not has_numbers or not all(entry.is_feasible for entry in members):
            return None

        means = [
            fmean(series.values[entry.number] for entry in seeds)
            for seeds in grouped(members, self.adverse_axes).values()
        ]
        return max(means) if series.sense == "min" else min(means)

    def _choices_that_ignore(self, axis: str) -> list[int]:
        """Return the choices whose value on an axis is meaningless, as the model does not use it.

        The model may ignore an axis only for some values of the other axes.
        """
        ignoring = []
        for sweep in sweeps(self.table, axis):
            choices = [entry.number for entry in sweep if entry.number in self.members]
            if choices and why_ignored(self.table.study, axis, [sweep]):
                ignoring += choices
        return ignoring

    def worst_member(self, choice: int, costs: Sequence[float]) -> int:
        """Return the first seed of the adverse values at which a choice has its highest cost."""

        def mean_cost(seeds: Sequence[Entry]) -> float:
            return fmean(costs[entry.number] for entry in seeds)

        # `max` keeps the first of a tie. The intact case comes first, but must lose a tie, since
        # advice on its plan may not survive a failure.
        groups = grouped(self.members[choice], self.adverse_axes).values()
        worst_seeds = max(reversed(groups), key=mean_cost)
        return worst_seeds[0].number
