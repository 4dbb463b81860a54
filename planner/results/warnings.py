"""The warnings of a result, also of one that was stored before results had any."""

from collections.abc import Iterable

from planner.catalog import get
from planner.models.base.errors import AuditError
from planner.models.base.evaluation import PlanWarning
from planner.models.base.rounding import CONTINUOUS
from planner.results.figures import matches
from planner.results.instance import known_instance
from planner.results.recheck import recompute
from planner.results.result import Result
from planner.results.shown import judged
from planner.solvers.contract import Answer

WARNINGS = {
    "result-outdated": (
        "A plan of an earlier version fails verification, because its evaluation was corrected.",
        "a schedule that misses its rate",
        "Solve the instance again.",
    ),
}

OUTDATED = "result-outdated"


def warnings_of(result: Result) -> tuple[PlanWarning, ...]:
    """Return the stored warnings; for an older result, those found by evaluating its plan."""
    if "warnings" in result.model_fields_set or result.plan is None:
        return result.warnings
    instance = known_instance(result)
    if instance is None:
        return ()
    try:
        evaluation, _ = recompute(get(result.problem), instance, Answer(plan=result.plan))
    except AuditError:
        return ()
    assert evaluation is not None
    value = evaluation.objective.value
    if evaluation.violations and not result.violations:
        first = evaluation.violations[0]
        field = first.constraint
        cause = f"[{first.code}] {first.where.removesuffix('; solve again')}"
    elif result.value is not None and not matches(result.value, value, CONTINUOUS):
        field = "instance"
        cause = f"its objective is {judged(value, result.problem, evaluation.objective)}"
    else:
        return evaluation.warnings
    message = f"This plan of an earlier version fails verification: {cause}. Solve again."
    return (PlanWarning(code=OUTDATED, field=field, message=message), *evaluation.warnings)


def is_outdated(warnings: Iterable[PlanWarning]) -> bool:
    """Return whether the warnings say that a stored plan no longer verifies."""
    return any(each.code == OUTDATED for each in warnings)
