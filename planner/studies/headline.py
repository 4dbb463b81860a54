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
from planner.studies.advice import startup_remark
from planner.studies.effects import effects
from planner.studies.ignored import sweeps
from planner.studies.labels import capitalised
from planner.studies.training import idle_gpus, run_totals

if TYPE_CHECKING:
    from planner.studies.run import Entry, Series, StudyRun


def headline(run: "StudyRun") -> str:
    """Return the answer of a study, followed by what qualifies it."""
    return " ".join([answer(run), *remarks(run, with_warnings=run.decision is None)])


def answer(run: "StudyRun") -> str:
    """Return the decision; without `choose`, the two extreme cases."""
    is_partial = run.decision and {"not run", "unfinished"} & run.statuses.keys()
    start = "The study is incomplete, so this may change. " if is_partial else ""
    if not any(entry.holds for entry in run):
        return f"{start}No case has a feasible plan." if run.rows else "The study has not been run."
    if run.decision:
        return start + run.decision.answer()
    if series := _ranked_by(run):
        return extremes(run, series)
    return "The cases have different objectives, so they are not ranked."


def leading_case(run: "StudyRun") -> int | None:
    """Return the case that the answer names first, unless there is none to recommend."""
    if run.decision:
        return run.decision.chosen
    series = _ranked_by(run)
    costs = views.eligible_costs(run, series) if series else [math.inf]
    return costs.index(min(costs)) if min(costs) < math.inf else None


def remarks(run: "StudyRun", *, with_warnings: bool = False) -> list[str]:
    """Return sentences on the decision, and on cases without a plan or with warnings."""
    choice = run.decision.remarks() if run.decision else _on_ranking(run)
    counts = _counts(run, with_warnings=with_warnings)
    sentences = (*choice, *_without_effect(run), run._ecmp_remark, _fatal(run), counts)
    return list(filter(None, (*sentences, startup_remark(run))))


def _without_effect(run: "StudyRun") -> Iterator[str]:
    """Yield a sentence for each axis that the model ignores, or along which nothing changes."""
    names = [x.name for x in run.decision.compared if x.name in run.metrics] if run.decision else []
    metrics = [run.series(name) for name in names if run.decision and run.decision.known]
    metrics = metrics or list(filter(None, [_ranked_by(run)]))
    costs = [views.costs(run, each) for each in metrics]
    for axis in run.axes:
        values = [{cost[x.number] for x in cases} for cases in sweeps(run, axis) for cost in costs]
        values = [each for each in values if each != {math.inf}]
        if axis in run.ignored:
            yield f"The model ignores `{axis}`: {run.ignored[axis]}."
        elif axis != "seed" and values and all(len(each) == 1 for each in values):
            labels = joined([each.label for each in metrics])
            yield f"The values tried for `{axis}` all give the same {labels}."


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
    for name in (views.default_value(run), None):
        try:
            return views.comparable(run, name)
        except CapabilityError:
            continue
    return None


def extremes(run: "StudyRun", series: "Series") -> str:
    """Return the two ends of a metric. Neither is called best: an axis may change the workload."""
    costs = views.costs(run, series)
    known = [cost for cost in costs if cost < math.inf]
    if not known:
        return f"No case has a value of {series.label}."
    eligible = views.eligible_costs(run, series)
    least = min(eligible)
    if least == math.inf:
        span = dict.fromkeys(series.with_error(costs.index(x)) for x in (min(known), max(known)))
        reasons = " or ".join(dict.fromkeys(x.shortfall for x in run if x.shortfall))
        caveat = f", but every plan {reasons}" if reasons else ""
        return f"The {series.label} is {' to '.join(span)}{caveat}."
    best = [entry for entry in run if eligible[entry.number] == least]
    worst = [entry for entry in run if costs[entry.number] == max(known)]
    ends = best[0].number, worst[0].number
    best_value, worst_value = map(series.with_error, ends)
    if least == max(known):
        which = f"all {len(best):,} feasible cases" if 1 < len(best) == len(known) else ""
        return f"The {series.label} is {best_value} ({which or _cases(run, best)})."
    if best_value == worst_value:
        best_value, worst_value = (series.with_error(case, shown.MORE_DIGITS) for case in ends)
    rest = [case for case, cost in enumerate(eligible) if least < cost < math.inf]
    close = sum(series.is_close(case, ends[0]) for case in rest) if series.errors else 0
    within = f", with {counted(close, 'more case')} within the expected error" if close else ""
    opposite = "Highest" if series.sense == "min" else "Lowest"
    return (
        f"{capitalised(views.better(series))}: {best_value} ({_cases(run, best)}){within}. "
        f"{opposite}{' feasible' * (len(known) < len(run))}: {worst_value} ({_cases(run, worst)})."
    )


def _on_ranking(run: "StudyRun") -> Iterator[str]:
    """Yield what qualifies the leading case: unequal work, its cost, and cases passed over."""
    if titles := [run.titles[name] for name in views.workload_axes(run)]:
        yield f"Cases that differ in {joined(titles)} do different work."
    if (series := _ranked_by(run)) and (leading := leading_case(run)) is not None:
        if series.name != "cost" and "cost" in run_totals(run):
            yield extremes(run, run.series("cost"))
        costs = views.costs(run, series)
        ahead = (x for x in run if costs[x.number] <= costs[leading])
        yield from views.passed_over(
            {run.name_of(x.number): x.shortfall for x in ahead if x.shortfall}
        )


def _cases(run: "StudyRun", tied: Sequence["Entry"]) -> str:
    """Return the first of equally good cases by its labels, and the count of the others."""
    axes = [name for name in run.axes if name not in run.ignored]
    tied = [same[0] for same in views.grouped(tied, axes).values()]
    first, *others = tied
    if len(axes) == 1 and 1 < len(tied) <= views.NAMED_TIES:
        [axis] = axes
        *most, last = (entry.labels[axis] for entry in tied)
        return f"{run.titles[axis]} = {', '.join(most)} or {last}"
    labels = [f"{run.titles[axis]} = {first.labels[axis]}" for axis in axes]
    name = ", ".join(labels) or f"case {first.number}"
    if len(labels) > 2:  # Too long to read with the title of each axis.
        name = run.name_of(first.number, axes)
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
