"""One case of a study as plain data, and groups of cases."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from planner.models.base.evaluation import PlanWarning
from planner.studies.definition.cases import Variant
from planner.studies.storage.rows import Row

ABOUT_INPUT = ("default-replaced", "size-overruled")
"""Codes of the warnings that a study reports once, and not for each case."""


@dataclass(frozen=True, slots=True, eq=False)
class Entry:
    """One case: its number, its label on each axis, and its row, `None` before it has run."""

    number: int
    labels: Mapping[str, str]
    row: Row | None = field(repr=False)
    variant: Variant = field(repr=False)
    _shortfalls: Mapping[str, str] = field(repr=False)
    is_outdated: bool = False
    """Whether it was solved with named figures or costs that have changed since."""
    lacks_limits: bool = False
    """Whether it was solved without the limits of `choose` that are now passed to the solver."""

    @property
    def warnings(self) -> tuple[PlanWarning, ...]:
        """Those of its result, except replaced defaults, which the study reports once."""
        stored = (self.row and self.row.warnings) or ()
        return tuple(each for each in stored if each.code not in ABOUT_INPUT)

    @property
    def shortfall(self) -> str | None:
        """How its plan misses a requirement that is only a warning, as in `overloads a link`."""
        words = {**self._shortfalls, "result-outdated": "fails verification"}
        return next((words[each.code] for each in self.warnings if each.code in words), None)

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

    @property
    def status_words(self) -> str:
        """The status as people read it."""
        return "no plan" if self.status == "infeasible" else self.status.replace("_", " ")


def grouped(entries: Iterable[Entry], axes: Sequence[str]) -> dict[tuple[str, ...], list[Entry]]:
    """Return cases by their labels on some axes."""
    groups: dict[tuple[str, ...], list[Entry]] = {}
    for entry in entries:
        groups.setdefault(tuple(entry.labels[name] for name in axes), []).append(entry)
    return groups


def sweeps(entries: Iterable[Entry], axis: str) -> list[list[Entry]]:
    """Return the groups of several cases that differ only in an axis."""
    groups: dict[tuple[str, ...], list[Entry]] = {}
    for entry in entries:
        others = tuple(label for name, label in entry.labels.items() if name != axis)
        groups.setdefault(others, []).append(entry)
    return [cases for cases in groups.values() if len(cases) > 1]
