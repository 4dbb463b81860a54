"""The warnings, violations and reasons that views show for a result.

`verify` checks the codes and amounts of violations and reasons, but not their text, so views show
recomputed text. They fall back on the stored text only where none can be recomputed. Either way,
they name the fields of the user's file; see `field_names`.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

from planner.catalog import get
from planner.models.base.errors import AuditError, InputError
from planner.models.base.evaluation import PlanWarning, Reason, Violation
from planner.models.base.rounding import CONTINUOUS
from planner.results.assessment import matches
from planner.results.field_names import Message, names_of
from planner.results.instance import instance_of
from planner.results.recompute import Findings, recompute
from planner.results.records import ResultRecord
from planner.results.shown import judged, time_range
from planner.solvers.contract import Answer

WARNINGS = {
    "result-outdated": (
        "A plan of an earlier version fails verification, because its evaluation was corrected.",
        "a schedule that misses its rate",
        "Solve the instance again.",
    ),
}

OUTDATED = "result-outdated"
UNVALIDATED = "outside-validated-range"


def as_written(result: ResultRecord, messages: Sequence[Message]) -> tuple[Message, ...]:
    """Return warnings, reasons or violations of a result with the fields of the user's file."""
    return names_of(result).messages(messages) if messages else ()


def text_as_written(result: ResultRecord, text: str) -> str:
    """Return a text about a result with the fields of the user's file, in the same type of text."""
    return type(text)(names_of(result).text(text)) if "`" in text else text


def reasons_of(result: ResultRecord) -> tuple[Reason, ...]:
    """Return `result.why` as recomputed from the certificate."""
    return as_written(result, derived_reasons(result))


def derived_reasons(result: ResultRecord) -> tuple[Reason, ...]:
    """Return `reasons_of` with the fields that a result stores."""
    checked = _findings(result).checked if result.why else None
    return checked.reasons if checked is not None and checked.infeasible else result.why


def bottleneck_text(reason: Reason) -> str:
    """Return the place of a bottleneck, its cause, and the field to change."""
    text = f"{reason.where}: {reason.message}"
    # Metrics are no field that anybody can change.
    if reason.constraint.startswith("metrics.") or f"`{reason.constraint}" in text:
        return text
    return f"{text} See `{reason.constraint}`."


def lacks_memory(result: ResultRecord) -> bool:
    """Return whether there is no plan because every layout runs out of memory."""
    return result.is_infeasible and any(reason.code == "nothing-fits" for reason in result.why)


def violations_of(result: ResultRecord) -> tuple[Violation, ...]:
    """Return `result.violations` as recomputed from the plan."""
    evaluation = _findings(result).evaluation if result.violations else None
    recomputed = evaluation.violations if evaluation else ()
    return as_written(result, recomputed or result.violations)


def range_remark(result: ResultRecord) -> str:
    """Return why a range is wide, for a headline; it takes the place of that warning."""
    reasons = [each.message for each in result.warnings if each.code == UNVALIDATED]
    is_wide = reasons and time_range(result.metrics)
    return f" {reasons[0].removesuffix('.')}, so its range is wide." if is_wide else ""


def warnings_of(result: ResultRecord) -> tuple[PlanWarning, ...]:
    """Return the warnings to show; for an older result, those found by evaluating its plan."""
    return as_written(result, derived_warnings(result))


def derived_warnings(result: ResultRecord) -> tuple[PlanWarning, ...]:
    """Return `warnings_of` with the fields that a result stores."""
    if range_remark(result):
        return tuple(each for each in result.warnings if each.code != UNVALIDATED)
    if "warnings" in result.model_fields_set or result.plan is None:
        return result.warnings
    evaluation = _findings(result).evaluation
    if evaluation is None:
        return ()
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


def _findings(result: ResultRecord) -> Findings:
    """Evaluate the plan once, and check the certificate if there are reasons to recompute."""
    if result._findings is None:
        answer = Answer(plan=result.plan, certificate=result.certificate if result.why else None)
        with suppress(InputError, AuditError):
            evaluation, checked = recompute(get(result.problem), instance_of(result), answer)
            result._findings = Findings(evaluation=evaluation, checked=checked)
    return result._findings or Findings()
