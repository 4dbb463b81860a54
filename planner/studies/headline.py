"""The headline of a study: its best and worst case, and the cases that need attention."""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from planner.models.base.errors import CapabilityError
from planner.models.base.readable import counted
from planner.results import shown
from planner.solvers.headline import joined
from planner.studies import views

if TYPE_CHECKING:
    from planner.studies.run import Entry, Series, StudyRun

NAMED_TIES = 3
"""Equally good cases of a study with one axis that are all named."""


def headline(run: "StudyRun") -> str:
    """Return the best and the worst case with their values, and the counts of the others."""
    return " ".join(filter(None, (_extremes(run), _fatal(run), _counts(run))))


def _fatal(run: "StudyRun") -> str:
    """Return the failures of a scenario that leave no plan: they are worse than any ranked case."""
    axes = run.study.fields.axes.values()
    has_scenario = any(isinstance(axis, Mapping) and "scenario" in axis for axis in axes)
    infeasible = [entry for entry in run if entry.status == "infeasible"]
    if not has_scenario or not infeasible or not any(entry.holds for entry in run):
        return ""
    return f"Infeasible: {_cases(run, infeasible)}."


def _ranked_by(run: "StudyRun") -> "Series | None":
    """Return the metric that the study shows, else the objective; `None` if neither ranks."""
    for name in (run.study.fields.show.value, None):
        try:
            return views.comparable(run, name)
        except CapabilityError:
            continue
    return None


def _extremes(run: "StudyRun") -> str:
    if not any(entry.holds for entry in run):
        return "No case has a feasible plan." if run.rows else "The study has not been run."
    series = _ranked_by(run)
    if series is None:
        return "The cases have different objectives, so they are not ranked."
    costs = views.costs(run, series)
    known = [cost for cost in costs if cost < math.inf]
    if not known:
        return f"No case has a value of {series.label}."
    best, worst = (
        [entry for entry in run if costs[entry.number] == cost] for cost in (min(known), max(known))
    )
    values = [series.values[tied[0].number] for tied in (best, worst)]
    best_value, worst_value = (shown.quantity(each, series.unit) for each in values)
    if len(best) == len(known):
        which = _cases(run, best) if len(best) == 1 else f"all {len(best):,} feasible cases"
        return f"The {series.label} is {best_value} ({which})."
    if best_value == worst_value:
        best_value, worst_value = (
            shown.quantity(each, series.unit, shown.MORE_DIGITS) for each in values
        )
    return (
        f"Best: {series.label} {best_value} ({_cases(run, best)}). "
        f"Worst{' feasible' * (len(known) < len(run))}: {worst_value} ({_cases(run, worst)})."
    )


def _cases(run: "StudyRun", tied: Sequence["Entry"]) -> str:
    """Return the first of equally good cases by its labels, and the count of the others."""
    first, *others = tied
    if len(run.axes) == 1 and 1 < len(tied) <= NAMED_TIES:
        [axis] = run.axes
        *most, last = (entry.labels[axis] for entry in tied)
        return f"{axis} = {', '.join(most)} or {last}"
    labels = [f"{axis} = {first.labels[axis]}" for axis in run.axes if axis in first.labels]
    name = ", ".join(labels) or f"case {first.number}"
    return f"{name}; tied with {counted(len(others), 'other')}" if others else name


def _counts(run: "StudyRun") -> str:
    """Return how many cases are infeasible, failed, unfinished or have warnings."""
    kinds = Counter(_kind(entry) for entry in run if not entry.holds)
    parts = [f"{count:,} {kind}" for kind, count in kinds.most_common()]
    codes = {warning.code for entry in run for warning in entry.warnings}
    if run.warned:
        which = f"the warning `{min(codes)}`" if len(codes) == 1 else "warnings"
        parts.append(f"{run.warned:,} with {which}")
    return f"Of {counted(len(run), 'case')}: {joined(parts)}." if parts and run.rows else ""


def _kind(entry: "Entry") -> str:
    if entry.row is not None and entry.row.has_failed:
        return "failed"
    return "violating constraints" if entry.status == "violates_limits" else entry.status
