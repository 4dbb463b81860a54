"""The headline of a study: its decision or its conclusion, and what qualifies that."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise

from planner.api.request import AUTO
from planner.models.base.readable import counted
from planner.solvers.headline import joined
from planner.studies.presentation import views
from planner.studies.presentation.advice import left_out
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.columns import rounded
from planner.studies.presentation.conclusion import NOTABLE, Conclusion
from planner.studies.presentation.decision import Decision
from planner.studies.presentation.entries import Entry, sweeps
from planner.studies.presentation.levels import NEAR, named
from planner.studies.presentation.table import CaseTable

WIDE_GAP = 0.25
"""Optimality gap above which the headline always states it."""


def headline(answer: Answer) -> str:
    """Return the answer of a study, followed by what qualifies it."""
    return " ".join([lead(answer), *remarks(answer)])


def lead(answer: Answer) -> str:
    """Return the decision or the conclusion, or why there is none."""
    table = answer.table
    if not table.rows:
        return "The study has not been run."
    if crash := _crash(table):
        return crash
    sentences = []
    if {"not run", "unfinished"} & table.statuses.keys():
        sentences.append("The study is incomplete, so this may change.")
    if not any(entry.holds for entry in table):
        limited = ""
        if answer.decision and answer.decision.infeasible_under_limits():
            limited = answer.decision.without_plan()
        sentences.append(f"No case has a feasible plan{limited}.")
    elif answer.decision:
        sentences.append(answer.decision.answer())
    elif answer.conclusion:
        # An axis that the model ignores may be the very question.
        sentences += _ignored(table)
        sentences += dict.fromkeys(table.performances.incomparable.values())
        sentences.append(answer.conclusion.text)
    else:
        sentences.append("The cases have different objectives, so they are not ranked.")
    return " ".join(sentences)


def _crash(table: CaseTable) -> str:
    """Return the commonest error if all cases that ran crashed: feasibility is then unknown."""
    rows = [entry.row for entry in table if entry.row]
    if not rows or any(row.outcome != "crashed" for row in rows):
        return ""
    errors = Counter(views.error_line(row.message or "") for row in rows)
    [(error, count)] = errors.most_common(1)
    which = "Every case" if len(rows) == len(table) else "Every case that ran"
    share = "" if count == len(rows) else f", {count:,} of them with this error"
    return f"{which} crashed{share}: {error.rstrip('.')}."


def remarks(answer: Answer) -> list[str]:
    """Return the sentences that qualify the `lead`."""
    table = answer.table
    sentences = []
    if answer.decision:
        # A decision for the most or the least of an axis does not rank the cases by their figure.
        goal = answer.decision.goal.name
        sentences += [why for axis, why in table.performances.incomparable.items() if axis != goal]
        sentences += _on_decision(answer.decision)
    elif answer.conclusion and any(entry.holds for entry in table):
        sentences += map(answer.conclusion.contrast, answer.contrasts)
        sentences.append(_beaten(table, answer.conclusion))
        sentences += _without_effect(table, answer.conclusion)
        sentences += _precision(table, answer.conclusion)
    else:
        sentences += [*_ignored(table), _counts(table)]
    sentences += _limitations(table)
    sentences += left_out(table, answer.compared)
    return list(dict.fromkeys(filter(None, sentences)))


def _limitations(table: CaseTable) -> Iterator[str]:
    """Yield what the searches did not try, lest a poor case read as the best that is possible."""
    limitation = table.study.problem.model.limitation
    if limitation is None:
        return
    objective = table.objectives[0].name if len(table.objectives) == 1 else None
    for entry in table:
        if entry.row and (entry.holds or entry.status == "infeasible"):
            yield limitation(objective, entry.row.metrics)


def _ignored(table: CaseTable) -> list[str]:
    return [f"The model ignores `{axis}`: {reason}." for axis, reason in table.ignored.items()]


def _on_decision(decision: Decision) -> Iterator[str]:
    """Yield why a case was chosen, the axes that do not matter, and the cases without a plan."""
    table = decision.cases
    yield from decision.remarks()
    yield from _ignored(table)
    metrics = [table.series(each.name) for each in decision.compared if each.name in table.metrics]
    if not (metrics and decision.known):
        metrics = table.performances.figures[:1]
    costs = [views.costs(table, each) for each in metrics]
    axes = [name for name in table.axes if name not in ("seed", *table.ignored)]
    for axis in axes:
        values = [{cost[x.number] for x in own} for own in sweeps(table, axis) for cost in costs]
        values = [each for each in values if each != {math.inf}]
        if values and all(len(each) == 1 for each in values):
            labels = joined([each.label for each in metrics])
            yield f"The values tried for `{axis}` all give the same {labels}."
    if any(entry.holds for entry in table):
        yield from _on_infeasible_cases(decision, axes)
    yield _counts(table)


def _on_infeasible_cases(decision: Decision, axes: Sequence[str]) -> Iterator[str]:
    """Yield the cases without a plan; a limit of `choose` is named only where it was passed on."""
    table = decision.cases
    limited = decision.infeasible_under_limits()
    if limited:
        cases = named(table, limited, axes or ["method"])
        yield f"With {cases}, there is no plan{decision.without_plan()}."

    others = [x.number for x in table if x.status == "infeasible" and x.number not in limited]
    if others and table.intact:
        yield f"No plan with {named(table, others, axes)}."


def _beaten(table: CaseTable, conclusion: Conclusion) -> str:
    """Return a sentence on the cases in which current practice is better than the plan."""
    performances = table.performances
    if not performances.has_baseline(conclusion.series):
        return ""
    cases = list(range(len(table)))
    if not performances.compare_if_few():
        cases = [] if conclusion.case is None else [conclusion.case]
        performances.compare(cases)
    better = {}
    for case in cases:
        usual = performances.practice(case)
        if usual and not usual.is_tie and usual.gain is not None and usual.gain < 1 - NEAR:
            better[case] = usual.name
    if not better:
        return ""
    names = " or ".join(dict.fromkeys(better.values()))
    if not conclusion.axes:
        return f"The plan loses to {names}."
    return f"With {named(table, list(better), conclusion.axes)}, the plan loses to {names}."


def _without_effect(table: CaseTable, conclusion: Conclusion) -> Iterator[str]:
    """Yield a sentence for each axis along which no metric changes, lest it read as a finding."""

    def outcome(entry: Entry) -> object:
        metrics = entry.row.metrics if entry.row else {}
        figure = conclusion.series.values[entry.number]
        return entry.holds, rounded(figure), {name: rounded(x) for name, x in metrics.items()}

    for axis in conclusion.axes:
        if axis in ("method", "seed", "instance", *table.intact):
            continue
        groups = [cases for cases in sweeps(table, axis) if any(x.holds for x in cases)]
        if groups and all(outcome(a) == outcome(b) for x in groups for a, b in pairwise(x)):
            yield f"`{axis}` changes no metric here: it is unused, overridden or not binding."


def _precision(table: CaseTable, conclusion: Conclusion) -> Iterator[str]:
    """Yield why a stated difference may not be real: the model's error, or the optimality gap."""
    steps = []
    for levels in conclusion.levels:
        values = [level[0].value for level in levels if level and level[0].value]
        steps += [abs(new / old - 1) for old, new in pairwise(values)]
    smallest = min((step for step in steps if step > NEAR), default=math.inf)
    error = max(filter(None, conclusion.series.errors), default=0.0)
    if error > smallest:
        yield f"Differences under {100 * error:.0f} % are uncertain."
    searched = [x.row for x in table if x.row and x.holds and x.labels["method"] == AUTO]
    gap = max((row.gap or 0.0 for row in searched), default=0.0)
    # Below the stated differences, the line `proof` says enough.
    if gap > (min(WIDE_GAP, smallest) if math.isfinite(smallest) else NOTABLE):
        yield f"Optimality gaps reach {100 * gap:.0f} %."


def _counts(table: CaseTable) -> str:
    """Return how many cases are infeasible, failed or unfinished."""
    kinds = Counter(_kind(table, entry) for entry in table if not entry.holds)
    parts = [f"{count:,} {kind}" for kind, count in kinds.most_common()]
    return f"Of {counted(len(table), 'case')}: {joined(parts)}." if parts and table.rows else ""


def _kind(table: CaseTable, entry: Entry) -> str:
    if entry.status == "refused" and len(table.axes) > 1:
        return "refused"  # An invalid combination is a finding rather than a failure.
    if entry.row is not None and entry.row.has_failed:
        return "failed"
    return "violating constraints" if entry.status == "violates_limits" else entry.status
