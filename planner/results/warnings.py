"""The warnings of a result, also of one that was stored before results had any."""

from planner.catalog import get
from planner.models.base.errors import AuditError
from planner.models.base.evaluation import PlanWarning
from planner.results.instance import known_instance
from planner.results.recheck import recompute
from planner.results.result import Result
from planner.solvers.contract import Answer

WARNINGS = {
    "result-outdated": (
        "A plan of an earlier version violates a constraint that has been corrected since.",
        "a schedule that misses its rate",
        "Solve the instance again.",
    ),
}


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
    if result.violations or not evaluation.violations:
        return evaluation.warnings
    first = evaluation.violations[0]
    message = f"This plan of an earlier version fails verification ({first.code}). Solve again."
    outdated = PlanWarning(code="result-outdated", field=first.constraint, message=message)
    return (outdated, *evaluation.warnings)
