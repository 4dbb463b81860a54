"""The cases of a study with what is known of each, and the figures that they can be compared by."""

import functools
import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.loading.words import quote, suggest
from planner.models.base.errors import CapabilityError, refuse
from planner.models.base.evaluation import Objective, PlanWarning, Sense
from planner.models.base.measures import Measure, Unit
from planner.models.base.readable import counted, natural_unit
from planner.results import shown
from planner.results.result import Result
from planner.studies import across_cases, views
from planner.studies.advice import faster_with_ecmp
from planner.studies.cases import Base, Variant
from planner.studies.decision import Decision
from planner.studies.headline import findings, headline
from planner.studies.ignored import sweeps, why_ignored
from planner.studies.labels import axis_titles, case_name
from planner.studies.rows import Row, relabelled, unpack
from planner.studies.schedule import Tally
from planner.studies.sheet import Column, cell
from planner.studies.store import Store
from planner.studies.values import magnitude

if TYPE_CHECKING:
    import pandas

    from planner.studies.study import Study

OWN_FIGURES = ("objective", "bound", "gap", "seconds")
"""What cases of every problem can be compared by."""
_SPREAD = re.compile("_(p5|p95|stderr)$")
_PLAIN = Measure(meaning="")


@dataclass(frozen=True, slots=True, eq=False)
class Entry:
    """One case: its number, its label on each axis, and its row, `None` before it has run."""

    number: int
    labels: Mapping[str, str]
    row: Row | None = field(repr=False)
    _store: Store = field(repr=False)
    _base: Base = field(repr=False)
    _variant: Variant = field(repr=False)
    is_outdated: bool = False
    """Whether it was solved with named figures or costs that have changed since."""

    @property
    def warnings(self) -> tuple[PlanWarning, ...]:
        """Those of its result, except replaced defaults, which the study reports once."""
        stored = (self.row and self.row.warnings) or ()
        return tuple(each for each in stored if each.code not in across_cases.ABOUT_INPUT)

    @property
    def shortfall(self) -> str | None:
        """How its plan misses a requirement that is only a warning, as in `overloads a link`."""
        return next(filter(None, (across_cases.UNMET.get(x.code) for x in self.warnings)), None)

    @property
    def status(self) -> str:
        """That of its result; else how it failed, or `unfinished`, or `not run`."""
        if self.row is None:
            return "not run"
        if self.row.stopped_by == "interrupt":
            return "unfinished"
        return self.row.outcome if self.row.has_failed else str(self.row.status)

    @property
    def holds(self) -> bool:
        """Whether it has a plan that keeps every limit."""
        return self.row is not None and self.row.status in ("optimal", "feasible")

    def result(self) -> Result:
        """Return the whole result; raises `CapabilityError` where none is stored."""
        with self._store.reading():
            document = None if self.row is None else self._store.document(self.row.id)
        if document is None:
            why = (
                "only its metrics were stored; run it again with --fresh"
                if self.holds
                else self.status
            )
            raise CapabilityError(f"case {self.number} has no stored result: {why}.")
        changes = dict(self._variant.changes)
        about = {key: changes.get((key,), text) for key, text in self._base.about.items()}
        return relabelled(unpack(document, self._base.read), about)


@dataclass(frozen=True, slots=True)
class Series:
    """A metric or a numeric axis over all cases, by their number; in base units, or `None`."""

    name: str
    label: str
    unit: Unit
    sense: Sense
    values: Sequence[Any]
    errors: Sequence[float | None] = ()
    """The expected relative error of each value; empty unless they are predictions."""
    metrics: Sequence[Mapping[str, Any]] = ()
    """The metrics behind each prediction, which hold its range."""
    is_rate: bool = False
    """Whether the values are inversely proportional to the predicted time."""

    @property
    def sign(self) -> int:
        """The factor that makes less better."""
        return 1 if self.sense == "min" else -1

    def error(self, case: int) -> float:
        """Return the expected error of a value; if that is unknown, the largest of any case."""
        own = self.errors[case] if self.errors else 0.0
        return max(filter(None, self.errors), default=0.0) if own is None else own

    def deviations(self, case: int) -> tuple[float, float]:
        """Return by how much the real value may lie below and above a predicted one."""
        low, high = 1 - self.error(case), 1 + self.error(case)
        if self.metrics and (likely := shown.time_range(self.metrics[case])):
            low, high = (1 / likely.high, 1 / likely.low) if self.is_rate else likely
        value = abs(self.values[case])
        return value * (1 - low), value * (high - 1)

    def is_close(self, case: int, other: int) -> bool:
        """Return whether a value is within the expected error, or rounding, of another."""
        value, reference = self.values[case], self.values[other]
        return bool(abs(value - reference) <= max(self.error(other), 1e-9) * abs(reference))

    def text(self, value: float | None, digits: int = shown.DIGITS) -> str:
        """Return a value with its unit; a prediction never has more than three digits."""
        if value is None or not self.errors:
            return shown.quantity(value, self.unit, digits)
        dimension = shown.dimension_of(self.unit)
        factor, unit = natural_unit(value, dimension) if dimension else (1.0, "")
        return f"{shown.rounded(value / factor, None)} {unit}".strip()

    def with_error(self, case: int, digits: int = shown.DIGITS) -> str:
        """Return the value of a case, a prediction as in `17.4 d (likely 14.8 to 20.7 d)`."""
        value, metrics = self.values[case], self.metrics[case] if self.metrics else {}
        likely = shown.error_words(metrics, lambda ratio: self.text(ratio * value), self.is_rate)
        return self.text(value, digits) + likely

    def cell(self, value: Any) -> str:
        """Return a value for a table."""
        return self.text(value) if self.errors and value is not None else cell(value, self.unit)

    def column(self) -> Column:
        """Return the values as a column of a table."""
        values = self.values
        return Column(self.name, values, self.unit, lambda row: self.cell(values[row]), self.label)


class StudyRun:
    """The cases of a study in their order: `run[12].result()`. Tables are pandas DataFrames."""

    def __init__(
        self,
        study: "Study",
        rows: Sequence[Row | None],
        store: Store,
        bases: Sequence[Base],
        tally: Tally | None,
        outdated: Collection[int] = (),
    ) -> None:
        # A bound for other figures says nothing, so outdated rows share within their version only.
        variants = [
            (
                case.variant,
                study._changing_scheme(case),
                row.version if row and case.number in outdated else None,
            )
            for case, row in zip(study.cases, rows, strict=True)
        ]
        rows = across_cases.with_best_bounds(rows, variants)
        self.study: Study = study
        self.store = store.path
        self.tally = tally
        """What this run did; `None` where the store was only read."""
        self.axes: list[str] = [name for name, labels in study.axes.items() if len(labels) > 1]
        """The axes that vary, `method` and `seed` among them."""
        self.titles: dict[str, str] = axis_titles(study.axes)
        """The display name of each axis."""
        self.rows = [row for row in rows if row is not None]
        self._entries = [
            Entry(
                case.number,
                case.labels,
                row,
                store,
                bases[case.variant.base],
                case.variant,
                is_outdated=case.number in outdated,
            )
            for case, row in zip(study.cases, rows, strict=True)
        ]

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries)

    def __getitem__(self, number: int) -> Entry:
        return self._entries[number]

    def __str__(self) -> str:
        head, lines, left_out = views.view(self).text()
        widths = [max(map(len, column)) for column in zip(head, *lines, strict=True)]
        table = ["  ".join(map(str.ljust, line, widths)).rstrip() for line in (head, *lines)]
        warnings = [f"warning: {each}" for each in self.warnings]
        return "\n".join([self.headline, *warnings, "", *table, left_out, *self.notes]).rstrip()

    def __repr__(self) -> str:
        return f"<StudyRun {self.study.name}: {self.summary}>"

    def _repr_html_(self) -> str:
        """Return the table that Jupyter shows."""
        from planner.results.html import lead, table

        sheet = views.view(self)
        head, lines, left_out = sheet.text()
        caption = f"{self.study.name}: {self.summary}. {' '.join([left_out, *self.notes])}"
        return lead(self.headline, self.warnings) + table(head, lines, caption)

    @property
    def headline(self) -> str:
        """The decision, or else the two extreme cases; and the cases that need attention."""
        return headline(self)

    @property
    def notes(self) -> list[str]:
        """Sentences on the effect of each axis, and on idle GPUs."""
        return [f"{topic}: {'; '.join(lines)}." for topic, lines in findings(self).items()]

    @functools.cached_property
    def decision(self) -> Decision | None:
        """The answer to the study's `choose`; `decision.chosen` is a case number or `None`."""
        choose = self.study.fields.choose
        return None if choose is None else Decision(self, choose)

    @functools.cached_property
    def ignored(self) -> dict[str, str]:
        """The axes that the model ignores, each with the reason."""
        reasons = {name: why_ignored(self, name, sweeps(self, name)) for name in self.axes}
        return {name: reason for name, reason in reasons.items() if reason}

    @functools.cached_property
    def _ecmp_remark(self) -> str:
        return faster_with_ecmp(self)

    def name_of(self, case: int, axes: Sequence[str] | None = None) -> str:
        """Return the display name of a case, by some axes or all that vary."""
        return case_name(self[case].labels, self.axes if axes is None else axes, self.titles)

    @property
    def statuses(self) -> dict[str, int]:
        """How many cases have each status."""
        return dict(Counter(entry.status for entry in self).most_common())

    @property
    def summary(self) -> str:
        """For example `2,049 cases: 2,047 optimal, 2 infeasible`."""
        parts = (f"{count:,} {name.replace('_', ' ')}" for name, count in self.statuses.items())
        text = f"{counted(len(self), 'case')}: {', '.join(parts)}"
        return f"{text}; {self.warned:,} with warnings {views.WARNED}" if self.warned else text

    @property
    def warned(self) -> int:
        """How many cases have a warning."""
        return sum(bool(entry.warnings) for entry in self)

    @functools.cached_property
    def warnings(self) -> tuple[PlanWarning, ...]:
        """The input's warnings, the chosen case's, then one of each kind with its cases."""
        chosen = self.decision.chosen if self.decision else None
        common = across_cases.about_input(self, chosen)
        return (*common, *across_cases.warnings(self._entries, chosen))

    @functools.cached_property
    def metrics(self) -> list[str]:
        """Names of the objectives and metrics that some case has."""
        return list(dict.fromkeys(name for row in self.rows for name in row.metrics))

    @functools.cached_property
    def objectives(self) -> list[Objective]:
        """The objectives of the cases, without values; several if an axis changes the objective."""
        kinds = dict.fromkeys((row.objective_name, row.unit, row.sense) for row in self.rows)
        return [
            Objective(name=name, value=None, unit=unit, sense=sense)
            for name, unit, sense in kinds
            if name is not None
        ]

    def series(self, name: str | None = None) -> Series:
        """Return the objective, or a metric, a numeric axis or one of `OWN_FIGURES` by name.

        `min:` or `max:` before the name overrides which direction is better; for an axis the
        default is `min`. Raises `InputError` (`case-unknown`).
        """
        name, problem = name or "objective", self.study.problem.name
        if name.startswith(("min:", "max:")):
            return replace(self.series(name[4:]), sense="min" if name[:3] == "min" else "max")
        measures = shown.measures_of(problem)
        if name in OWN_FIGURES:
            values = [entry.row and getattr(entry.row, name) for entry in self]
            if name in ("gap", "seconds") or len(self.objectives) != 1:
                return Series(name, name, "s" if name == "seconds" else "1", "min", values)
            first = self.series(self.objectives[0].name)
            return (
                first
                if name == "objective"
                else Series(name, name, first.unit, first.sense, values)
            )
        if name in self.metrics or (name in measures and name not in self.study.axes):
            values = [entry.row and entry.row.metrics.get(name) for entry in self]
            measure = measures.get(name) or measures.get(_SPREAD.sub("", name), _PLAIN)
            unit, sense = measure.unit_in(self.study.instance), measure.sense
            for own in (each for each in self.objectives if each.name == name):
                unit, sense = shown.objective_unit(problem, own), own.sense
            metrics = []
            if measure.is_predicted and shown.ERROR in self.metrics:
                metrics = [x.row.metrics if x.row else {} for x in self]
            errors = [shown.expected_error(each) for each in metrics]
            label = shown.label(name, measures.get(name))
            return Series(name, label, unit, sense, values, errors, metrics, sense == "max")
        if name in self.study.axes:
            return self.axis_series(name)
        fix = suggest(name, [*self.metrics, *OWN_FIGURES, *self.axes], "metrics")
        raise refuse("case-unknown", f"there is no metric {quote(name)}", fix)

    def axis_series(self, name: str) -> Series:
        """Return the values of an axis as numbers, `None` for a non-numeric label."""
        found = [magnitude(entry.labels[name]) for entry in self]
        unit: Unit = next((each[1] for each in found if each and each[1]), "1")
        return Series(name, self.titles[name], unit, "min", [each and each[0] for each in found])

    def to_frame(self) -> "pandas.DataFrame":
        """Return all cases with all metrics; the column names include the units."""
        return views.everything(self).frame()

    def pivot(
        self, rows: str | None = None, columns: str | None = None, value: str | None = None
    ) -> "pandas.DataFrame":
        """Pivot a metric over two axes. Further axes become rows; seeds are averaged."""
        return views.pivot(self, rows, columns, value).frame()

    def best(self, by: str | None = None, value: str | None = None) -> "pandas.DataFrame":
        """Return the best case, or that for each value of the axis `by`; ties are kept."""
        return views.best(self, by, value).frame()

    def pareto(self, x: str, y: str, by: str | None = None) -> "pandas.DataFrame":
        """Return the Pareto front of two metrics, separately for each value of `by`."""
        return views.pareto(self, x, y, by).frame()

    def against(
        self, case: int | Mapping[str, Any] | None = None, value: str | None = None
    ) -> "pandas.DataFrame":
        """Return the differences to a case (the `baseline` if not given), the worst first."""
        return views.against(self, case, value).frame()

    def export(self, path: str | Path) -> None:
        """Write `to_frame` as `.csv`, `.json` or `.parquet`; raises `InputError`."""
        views.everything(self).write(Path(path))
