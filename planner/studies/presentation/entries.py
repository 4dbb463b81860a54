"""One case of a study as plain data, and groups of cases.

A study varies an instance along *axes*, such as the number of spines, the method and the seed. A
*case* is one combination of their values, and a *label* is such a value as text. The stored `Row`
of a case has its status, objective, bound and metrics.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Self

from planner.models.base.evaluation import PlanWarning
from planner.results.caveats import IN_LIKELY_RANGE
from planner.results.shown import time_range
from planner.studies.definition.cases import Variant
from planner.studies.storage.rows import Row

INPUT_WARNING_CODES = ("default-replaced", "size-overruled")
"""Codes of the warnings that a study reports once, and not for each case."""


@dataclass(frozen=True, slots=True, eq=False)
class Entry:
    """One case: its number, its label on each axis, and its row, `None` before it has run."""

    number: int
    labels: Mapping[str, str]
    row: Row | None = field(repr=False)
    variant: Variant = field(repr=False)
    _shortfalls: Mapping[str, str] = field(repr=False)
    """By the code of a warning, the words for the requirement that the plan then misses."""
    lacks_limits: bool = False
    """Whether it was solved without the limits of `choose` that are now passed to the solver."""

    @property
    def is_outdated(self) -> bool:
        """Whether an earlier release recorded values that today's formulas do not confirm."""
        return self.row is not None and self.row.is_outdated

    @property
    def is_finished(self) -> bool:
        """Whether it has run, and was not interrupted; otherwise nothing is concluded from it."""
        return self.row is not None and self.row.stopped_by != "interrupt"

    def without_provisional_values(self) -> Self:
        """Return the case; if it was interrupted, with only the record of that attempt."""
        row = self.row
        if row is None or self.is_finished:
            return self

        attempt = Row(
            id=row.id,
            problem=row.problem,
            method=row.method,
            seed=row.seed,
            time_limit=row.time_limit,
            outcome="late",
            stopped_by=row.stopped_by,
            origin=row.origin,
            seconds=row.seconds,
            version=row.version,
            finished_at=row.finished_at,
        )
        return replace(self, row=attempt)

    @property
    def warnings(self) -> tuple[PlanWarning, ...]:
        """The warnings of its result, except those about the input, which a study reports once."""
        if self.row is None or not self.row.warnings or not self.is_finished:
            return ()
        return tuple(
            warning for warning in self.row.warnings if warning.code not in INPUT_WARNING_CODES
        )

    @property
    def decisive_warnings(self) -> tuple[PlanWarning, ...]:
        """The `warnings`, without those that only explain the likely range of a prediction."""
        if self.row is None or time_range(self.row.metrics) is None:
            return self.warnings
        return tuple(warning for warning in self.warnings if warning.code not in IN_LIKELY_RANGE)

    @property
    def is_mean_of_draws(self) -> bool:
        """Whether its values average random draws, whose spread further seeds do not show."""
        return self.row is not None and f"{self.row.objective_name}_p5" in self.row.metrics

    @property
    def missed_requirement(self) -> str | None:
        """How its plan misses a requirement that is only a warning, as in `overloads a link`."""
        for warning in self.warnings:
            if warning.code in self._shortfalls:
                return self._shortfalls[warning.code]
        return None

    @property
    def status(self) -> str:
        """The status of its result, or else how it failed, `unfinished` or `not run`."""
        if self.row is None:
            return "not run"
        if not self.is_finished:
            return "unfinished"
        return self.row.outcome if self.row.has_failed else str(self.row.status)

    @property
    def current_status(self) -> str:
        """The `status`, or `outdated` if today's formulas do not confirm it."""
        return "outdated" if self.is_outdated else self.status

    @property
    def is_feasible(self) -> bool:
        """Whether it has finished with a feasible plan."""
        if self.row is None or not self.is_finished:
            return False
        return self.row.status in ("optimal", "feasible")

    @property
    def status_words(self) -> str:
        """The status as people read it."""
        words = "no plan" if self.status == "infeasible" else self.status.replace("_", " ")
        return f"{words}, outdated" if self.is_outdated else words


def grouped(entries: Iterable[Entry], axes: Sequence[str]) -> dict[tuple[str, ...], list[Entry]]:
    """Group cases by their labels on some axes. Without axes, all cases form one group."""
    groups: dict[tuple[str, ...], list[Entry]] = {}
    for entry in entries:
        groups.setdefault(tuple(entry.labels[name] for name in axes), []).append(entry)
    return groups


def sweeps(entries: Iterable[Entry], axis: str) -> list[list[Entry]]:
    """Return the groups of several cases that differ only in an axis."""
    groups: dict[tuple[str, ...], list[Entry]] = {}
    for entry in entries:
        other_labels = tuple(label for name, label in entry.labels.items() if name != axis)
        groups.setdefault(other_labels, []).append(entry)
    return [cases for cases in groups.values() if len(cases) > 1]
