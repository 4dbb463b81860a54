"""What is said of an outdated result: its release, what it recorded, what holds, and the remedy."""

import shlex
from collections.abc import Sequence

from planner.models.base.evaluation import Metric, Violation
from planner.results import shown
from planner.results.instance import known_instance
from planner.results.result import Result
from planner.results.wording import status_words
from planner.results.writing.commands import path_argument

OUTDATED = "result-outdated"
SOLVE_AGAIN = "Solve the instance again."
"""The remedy for a result that has no file."""

# For each warning code: its meaning, an example, and the fix.
WARNINGS = {
    "result-outdated": (
        "An earlier release made the result, and today's formulas contradict one of its claims.",
        "a training plan from before further activations were counted",
        "Solve the instance again.",
    ),
}


def contradicted(recorded: Result, today: Result, contradictions: Sequence[Violation]) -> str:
    """Return a sentence on the weightiest difference between a result and today's judgement."""
    before, now = _difference(recorded, today, contradictions)
    return f"Release {recorded.provenance.planner} recorded {before}; by today's formulas, {now}."


def unverifiable(recorded: Result) -> str:
    """Return a sentence on why today's formulas cannot be applied to a result."""
    cause = "its instance no longer loads"
    if recorded.instance.sidecars:
        cause = "its data files are missing or have changed"
    return (
        f"Release {recorded.provenance.planner} recorded these values, which cannot be verified "
        f"because {cause}."
    )


def remedy(result: Result) -> str:
    """Return how to solve a result again; `planner solve` needs its data files beside it."""
    file = result._file
    if file is None or not all((file.parent / name).exists() for name in result.instance.sidecars):
        return SOLVE_AGAIN
    return f"Solve it again with `planner solve {shlex.quote(path_argument(file))}`."


def _difference(
    recorded: Result, today: Result, contradictions: Sequence[Violation]
) -> tuple[str, str]:
    """Return what was recorded, as the object of a sentence, and what holds today, as a clause."""
    if recorded.is_infeasible and today.is_infeasible:
        return "why there is no plan", "there is still none, but for another reason"
    if recorded.is_infeasible:
        return "that there is no plan", "that is not proved"
    if today.violations and not recorded.violations:
        worst = _worst(today.violations)
        amount = shown.excess(today.problem, worst)
        broken = f"violates `{worst.constraint}`"
        if worst.code == "memory-over-limit":
            broken = "exceeds its memory limit"
        violation = f"the plan {broken}{amount} ({worst.where})"
        return f"a feasible plan with {_objective_words(recorded)}", violation

    fields = [violation.constraint for violation in contradictions]
    if "objective.value" in fields and today.value is not None:
        value = shown.judged(today.value, today.problem, today.objective)
        return _objective_words(recorded), f"it is {value}{_change(recorded.value, today.value)}"
    if metric := _most_changed_metric(recorded, today, fields):
        return _metric_difference(recorded, today, metric)
    if recorded.bound is not None and recorded.bound != today.bound:
        return _bound_difference(recorded, today)

    first = contradictions[0]
    status = status_words(recorded.status, recorded.bound_scope)
    return f"the status {status}", f"`{first.constraint}` does not hold ({first.where})"


def _worst(violations: Sequence[Violation]) -> Violation:
    """Return the largest violation of the first kind that has an amount, as units may differ."""
    measured = [violation for violation in violations if violation.amount is not None]
    if not measured:
        return violations[0]
    comparable = [violation for violation in measured if violation.code == measured[0].code]
    return max(comparable, key=lambda violation: violation.amount or 0.0)


def _objective_words(result: Result) -> str:
    if result.objective is None:
        return "no objective"
    label = shown.objective_label(result.problem, result.objective)
    return f"{label} {shown.judged(result.value, result.problem, result.objective)}"


def _most_changed_metric(recorded: Result, today: Result, fields: Sequence[str]) -> str | None:
    """Return the contradicted metric that says most to a reader, if today has it too."""
    measures = shown.measures_of(today.problem)

    def rank(name: str) -> tuple[bool, bool, bool, float]:
        measure = measures.get(name)
        can_be_limited = measure is not None and measure.limit_field is not None
        is_single_value = not isinstance(today.metrics[name], list)
        change = _relative_change(recorded.metrics[name], today.metrics[name])
        return can_be_limited, measure is not None, is_single_value, abs(change or 0.0)

    names = [name for name in today.metrics if f"metrics.{name}" in fields]
    return max(names, key=rank, default=None)


def _metric_difference(recorded: Result, today: Result, name: str) -> tuple[str, str]:
    measure = shown.measures_of(today.problem).get(name)
    instance = known_instance(today)
    before, now = recorded.metrics[name], today.metrics[name]
    is_index = measure is not None and measure.names is not None and isinstance(now, int)
    change = "" if is_index else _change(before, now)
    return (
        f"{shown.label(name, measure)} {shown.metric(before, measure, instance)}",
        f"it is {shown.metric(now, measure, instance)}{change}",
    )


def _bound_difference(recorded: Result, today: Result) -> tuple[str, str]:
    before = f"the bound {shown.judged(recorded.bound, recorded.problem, recorded.objective)}"
    if today.bound is None:
        return before, "no bound is proved"
    now = shown.judged(today.bound, today.problem, today.objective)
    return before, f"it is {now}{_change(recorded.bound, today.bound)}"


def _change(before: Metric, now: Metric) -> str:
    """Return a change as in `, 0.02 % more`, since rounded values may look the same."""
    change = _relative_change(before, now)
    if not change:
        return ""
    words = f"{shown.percent(abs(change))} {'more' if change > 0 else 'less'}"
    if change > 1:
        words = f"{shown.number(1 + change, 2)} times as much"
    return f", up to {words}" if isinstance(before, list) else f", {words}"


def _relative_change(before: Metric, now: Metric) -> float | None:
    """Return the signed change of a number, or the largest one in a list; else `None`."""
    if isinstance(before, list) and isinstance(now, list) and len(before) == len(now):
        changes = filter(None, map(_relative_change, before, now))
        return max(changes, key=abs, default=None)
    if isinstance(before, bool) or not before:
        return None
    if not isinstance(before, int | float) or not isinstance(now, int | float):
        return None
    return (now - before) / abs(before)
