"""The headline of a study: its decision or its best case, and the cases that need attention."""

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from planner.models.base.errors import CapabilityError
from planner.models.base.readable import counted
from planner.results import shown
from planner.solvers.headline import joined
from planner.studies import views
from planner.studies.effects import effects
from planner.studies.training import idle_gpus

if TYPE_CHECKING:
    from planner.studies.run import Entry, Series, StudyRun


def headline(run: "StudyRun") -> str:
    """Return the answer of a study, followed by what qualifies it."""
    return " ".join([answer(run), *remarks(run, with_warnings=run.decision is None)])


def answer(run: "StudyRun") -> str:
    """Return the decision; without `choose`, the best and the worst case."""
    is_partial = run.decision and {"not run", "unfinished"} & run.statuses.keys()
    start = "The study is incomplete, so this may change. " if is_partial else ""
    if not any(entry.holds for entry in run):
        return f"{start}No case has a feasible plan." if run.rows else "The study has not been run."
    return start + run.decision.answer() if run.decision else _extremes(run)


def remarks(run: "StudyRun", *, with_warnings: bool = False) -> list[str]:
    """Return sentences on the decision, and on cases without a plan or with warnings."""
    choice = run.decision.remarks() if run.decision else ()
    return list(filter(None, (*choice, _fatal(run), _counts(run, with_warnings=with_warnings))))


def findings(run: "StudyRun") -> dict[str, list[str]]:
    """Return lines by topic: the effect of each axis, and idle GPUs unless the table has them."""
    compared = run.decision.compared if run.decision else filter(None, [_ranked_by(run)])
    found = {f"Effect on {each.label}": list(effects(run, each)) for each in compared}
    if run.decision is None:
        found["Idle GPUs"] = list(_idle(run))
    return {topic: lines for topic, lines in found.items() if lines}


def _idle(run: "StudyRun") -> Iterator[str]:
    """Yield each count of idle GPUs, with the labels that its cases share."""
    for count in sorted(set(map(idle_gpus, run)) - {0}):
        cases = [entry for entry in run if idle_gpus(entry) == count]
        shared = [axis for axis in run.axes if len(views.grouped(cases, [axis])) == 1]
        which = f" with {run.name_of(cases[0].number, shared)}" if shared else ""
        yield f"{count:,} in {counted(len(cases), 'case')}{which}"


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
    ends = best[0].number, worst[0].number
    best_value, worst_value = map(series.with_error, ends)
    if len(best) == len(known):
        which = _cases(run, best) if len(best) == 1 else f"all {len(best):,} feasible cases"
        return f"The {series.label} is {best_value} ({which})."
    if best_value == worst_value:
        best_value, worst_value = (series.with_error(case, shown.MORE_DIGITS) for case in ends)
    rest = [case for case, cost in enumerate(costs) if costs[ends[0]] < cost < math.inf]
    close = sum(series.is_close(case, ends[0]) for case in rest) if series.errors else 0
    within = f", with {counted(close, 'more case')} within the expected error" if close else ""
    return (
        f"Best: {series.label} {best_value} ({_cases(run, best)}){within}. "
        f"Worst{' feasible' * (len(known) < len(run))}: {worst_value} ({_cases(run, worst)})."
    )


def _cases(run: "StudyRun", tied: Sequence["Entry"]) -> str:
    """Return the first of equally good cases by its labels, and the count of the others."""
    first, *others = tied
    if len(run.axes) == 1 and 1 < len(tied) <= views.NAMED_TIES:
        [axis] = run.axes
        *most, last = (entry.labels[axis] for entry in tied)
        return f"{run.titles[axis]} = {', '.join(most)} or {last}"
    labels = [
        f"{run.titles[axis]} = {first.labels[axis]}" for axis in run.axes if axis in first.labels
    ]
    name = ", ".join(labels) or f"case {first.number}"
    if len(labels) > 2:  # Too long to read with the title of each axis.
        name = run.name_of(first.number)
    return f"{name}; tied with {counted(len(others), 'other')}" if others else name


def _counts(run: "StudyRun", *, with_warnings: bool) -> str:
    """Return how many cases are infeasible, failed, unfinished or have warnings."""
    kinds = Counter(_kind(entry) for entry in run if not entry.holds)
    parts = [f"{count:,} {kind}" for kind, count in kinds.most_common()]
    codes = {warning.code for entry in run for warning in entry.warnings}
    if run.warned and with_warnings:
        which = f"the warning `{min(codes)}`" if len(codes) == 1 else "warnings"
        parts.append(f"{run.warned:,} with {which}")
    return f"Of {counted(len(run), 'case')}: {joined(parts)}." if parts and run.rows else ""


def _kind(entry: "Entry") -> str:
    if entry.row is not None and entry.row.has_failed:
        return "failed"
    return "violating constraints" if entry.status == "violates_limits" else entry.status
