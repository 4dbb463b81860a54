"""`StudyRun`: the cases of a study with their stored results, as the Python API returns them.

A case is one variant of the instance, solved by one method with one seed. Its row holds its status
and metrics; its whole result stays in the store until it is asked for. Tables and texts are
computed in `planner.studies.presentation`, to which most members of `StudyRun` delegate.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from planner.models.base.errors import CapabilityError, InputError
from planner.models.base.evaluation import Objective, PlanWarning
from planner.results.outdated import as_judged_today
from planner.results.result import Result
from planner.results.writing.notebook import as_html
from planner.results.writing.text import as_text
from planner.studies.definition.cases import Base, Variant
from planner.studies.presentation import across_cases, entries, layout, views
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.columns import everything
from planner.studies.presentation.conclusion import Conclusion
from planner.studies.presentation.decision import Decision
from planner.studies.presentation.headline import headline, notes
from planner.studies.presentation.pending_gains import warn_of_pending_gains, with_gains
from planner.studies.presentation.performances import Performances
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import Column, Sheet
from planner.studies.presentation.table import CaseTable
from planner.studies.running.baselines import Baselines
from planner.studies.running.performances import StoredPerformances
from planner.studies.running.schedule import Tally
from planner.studies.storage.rows import Row, relabelled, unpack
from planner.studies.storage.store import Store

if TYPE_CHECKING:
    import pandas

    from planner.studies.study import Study


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class Entry(entries.Entry):
    """A case with access to its stored result."""

    _store: Store = field(repr=False)
    _base: Base = field(repr=False)

    def result(self) -> Result:
        """Return the whole result; raises `CapabilityError` where none is stored."""
        with self._store.reading():
            document = None if self.row is None else self._store.document(self.row.id)
        if document is None:
            reason = self.status
            if self.is_feasible:
                reason = "only its metrics were stored; run it again with --fresh"
            raise CapabilityError(f"case {self.number} has no stored result: {reason}.")

        # Cases that differ only in name, description or source share one stored result, so these
        # texts are replaced by those of this case. `about` has them for the study's base instance,
        # and `changes` has the variant's overrides, by the path of each field.
        changes = dict(self.variant.changes)
        about = {key: changes.get((key,), text) for key, text in self._base.about.items()}
        return relabelled(unpack(document, self._base.read), about)


class _SolvedInstance(NamedTuple):
    """Identifies the instance that a row was solved for; a bound is valid only for that one."""

    variant: Variant
    changing_scheme: str | None
    """The case's method if it changes the instance before solving it, as some baselines do."""
    lone_row: str | None
    """The key of the row, if catalog data or formulas have changed since it was stored."""
    lacks_limits: bool
    """Whether the row was solved without the limits that the study now passes to the solver."""


class StudyRun:
    """The cases of a study in their order: `run[12].result()`. Tables are pandas DataFrames."""

    def __init__(
        self,
        study: "Study",
        rows: Sequence[Row | None],
        store: Store,
        bases: Sequence[Base],
        tally: Tally | None,
        unlimited: Collection[int] = (),
    ) -> None:
        # `rows` has `None` for a case that has not run. `bases` are the instances that are varied.
        # The `unlimited` cases were solved without the limits that are now passed to the solver.
        solved_instances = [
            _SolvedInstance(
                variant=case.variant,
                changing_scheme=study._changing_scheme(case),
                lone_row=row.id if row and not row.shares_bounds else None,
                lacks_limits=case.number in unlimited,
            )
            for case, row in zip(study.cases, rows, strict=True)
        ]
        # Methods that solved the same instance share the best of their bounds.
        rows = across_cases.with_best_bounds(rows, solved_instances)

        self.study: Study = study
        self.store = store.path
        self.tally: Tally | None = tally
        """What this run did; `None` where the store was only read."""
        self._entries = [
            Entry(
                number=case.number,
                labels=case.labels,
                row=row,
                variant=case.variant,
                _shortfalls=study.problem.shortfalls,
                lacks_limits=case.number in unlimited,
                _store=store,
                _base=bases[case.variant.base],
            )
            for case, row in zip(study.cases, rows, strict=True)
        ]

        # A baseline solves a case by current practice, such as ECMP, for comparison. Baselines run
        # only when the table first needs them.
        baselines = Baselines(store, study._batch(), study._baseline_workers)
        performances = StoredPerformances(study.cases, rows, baselines, tally, study._display)
        self.table = CaseTable(
            study,
            self._entries,
            result_of=self._result_of,
            source=performances,
            run_again=study._run_again(store),
        )
        self.answer = Answer(self.table)
        self.axes: list[str] = self.table.axes
        """The axes that vary, `method` and `seed` among them."""
        self.titles: dict[str, str] = self.table.titles
        """The display name of each axis."""
        self.rows = self.table.rows

    def _result_of(self, case: int) -> Result:
        return as_judged_today(self[case].result())

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries)

    def __getitem__(self, number: int) -> Entry:
        return self._entries[number]

    def __str__(self) -> str:
        return as_text(layout.write_study, self.answer)

    def __repr__(self) -> str:
        return f"<StudyRun {self.study.name}: {self.summary}>"

    def _repr_html_(self) -> str:
        """Return the table that Jupyter shows."""
        return as_html(layout.write_study, self.answer)

    @property
    def headline(self) -> str:
        """The decision or the conclusion, in one sentence."""
        return headline(self.answer)

    @property
    def notes(self) -> list[str]:
        """Sentences on the effect of each further axis, and on what qualifies the headline."""
        return notes(self.answer)

    @property
    def decision(self) -> Decision | None:
        """The answer to the study's `choose`; `decision.chosen` is a case number or `None`."""
        return self.answer.decision

    @property
    def conclusion(self) -> Conclusion | None:
        """The table in words, for `show.value` or the main metric; `None` if neither compares."""
        return self.answer.conclusion

    @property
    def ignored(self) -> dict[str, str]:
        """The axes that the model ignores, each with the reason."""
        return self.table.ignored_axes

    @property
    def performances(self) -> Performances:
        """The main metric, short plan and comparison with current practice, by case number."""
        # The *figure* is the metric by which practitioners compare plans for this problem.
        return self.table.performances

    @property
    def intact(self) -> dict[str, str]:
        """The axes that list failures, each with its label of the case without any."""
        return self.table.intact_labels

    def label(self, axis: str, case: int) -> str:
        """Return the value of a case on an axis as people read it: `intact` instead of `[]`."""
        return self.table.label(axis, case)

    def name_of(self, case: int, axes: Sequence[str] | None = None) -> str:
        """Return the display name of a case, by some axes or all that vary."""
        return self.table.name_of(case, axes)

    @property
    def statuses(self) -> dict[str, int]:
        """How many cases have each status."""
        return self.table.statuses

    @property
    def summary(self) -> str:
        """For example `2,049 cases: 2,047 optimal, 2 infeasible`."""
        return self.table.summary

    @property
    def warned(self) -> int:
        """How many cases have a warning."""
        return self.table.warned

    @property
    def warnings(self) -> tuple[PlanWarning, ...]:
        """The input's warnings, the chosen case's, then one of each kind with its cases."""
        return self.answer.warnings

    @property
    def metrics(self) -> list[str]:
        """Names of the objectives and metrics that some case has."""
        return self.table.metrics

    @property
    def objectives(self) -> list[Objective]:
        """The objectives of the cases, without values; several if an axis changes the objective."""
        return self.table.objectives

    def series(self, name: str | None = None) -> Series:
        """Return the objective, or the main metric, any other metric or a numeric axis by name.

        `figure` is what the problem's field compares, `baseline` its value under current practice,
        and `gain` their ratio; the last two run the baselines of all cases, unless they are stored.
        `min:` or `max:` before the name overrides which direction is better; for an axis the
        default is `min`. Raises `InputError` (`case-unknown`).
        """
        return self.table.series(name)

    def axis_series(self, name: str) -> Series:
        """Return the values of an axis as numbers, `None` for a non-numeric label."""
        return self.table.axis_series(name)

    def to_frame(self) -> "pandas.DataFrame":
        """Return all cases with all metrics; the column names include the units.

        With over 200 cases, gains may be blank, with a warning, until `series("gain")` is called.
        """
        return self._frame(self._exported_sheet)

    def _exported_sheet(self) -> Sheet:
        """Return all cases with all metrics and, after `choose`, the verdict on their choice."""
        sheet = everything(self.table)
        try:
            decision = self.decision
        except (InputError, CapabilityError):
            return sheet  # No case has the metrics of `choose` yet.
        if decision is None:
            return sheet

        # The seeds and failures of a choice share the verdict that its first case holds.
        by_choice = decision.verdicts()
        verdicts = list(by_choice)
        for choice, members in decision.choices.members.items():
            for entry in members:
                verdicts[entry.number] = by_choice[choice] if entry.is_finished else entry.status
        return replace(sheet, columns=[*sheet.columns, Column("verdict", verdicts)])

    def _frame(self, make_sheet: Callable[[], Sheet]) -> "pandas.DataFrame":
        sheet = with_gains(self.table, make_sheet)
        warn_of_pending_gains(self.table, sheet)
        return sheet.frame()

    def pivot(
        self, rows: str | None = None, columns: str | None = None, value: str | None = None
    ) -> "pandas.DataFrame":
        """Pivot a metric over two axes. Further axes become rows; seeds are averaged."""
        return views.pivot(self.table, rows, columns, value).frame()

    def best(self, by: str | None = None, value: str | None = None) -> "pandas.DataFrame":
        """Return the best case, or that for each value of the axis `by`; ties are kept."""
        return self._frame(lambda: views.best(self.table, by, value))

    def pareto(self, x: str, y: str, by: str | None = None) -> "pandas.DataFrame":
        """Return the Pareto front of two metrics, separately for each value of `by`."""
        return self._frame(lambda: views.pareto(self.table, x, y, by))

    def against(
        self, case: int | Mapping[str, Any] | None = None, value: str | None = None
    ) -> "pandas.DataFrame":
        """Return the differences to a case (the `baseline` if not given), the worst first."""
        return self._frame(lambda: views.against(self.table, case, value))

    def export(self, path: str | Path) -> None:
        """Write `to_frame` as .csv, .json or .parquet; raises `CapabilityError` and `InputError`.

        The first is for another suffix, and the second for a file that cannot be written.
        """
        sheet = with_gains(self.table, self._exported_sheet)
        sheet.write(Path(path))
        warn_of_pending_gains(self.table, sheet)
