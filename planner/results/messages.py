"""The warnings, violations and reasons for infeasibility that views show for a result.

A *view* is any display of a result, such as the terminal's. Verification checks the codes and
amounts of violations and reasons, but not their text, so views show recomputed text. They fall back
on the stored text only where none can be recomputed.

Messages name the problem's own fields, which the loader may have *derived* from a description of a
cluster, model or job. The functions `derived_...` return them like that. The functions `..._of`
translate the fields to those that the user wrote.
"""

from collections.abc import Sequence
from contextlib import suppress

from planner.catalog import get
from planner.models.base.errors import AuditError, InputError
from planner.models.base.evaluation import PlanWarning, Reason, Violation
from planner.results.field_names import names_of
from planner.results.instance import instance_of
from planner.results.recompute import Findings, recompute, with_diagnosis
from planner.results.records import ResultRecord
from planner.results.shown import time_range
from planner.solvers.contract import Answer, Run

UNVALIDATED = "outside-validated-range"
"""The code of the warning that a predicted time is less certain than usual."""


def as_written[Message: (PlanWarning, Reason, Violation)](
    result: ResultRecord, messages: Sequence[Message]
) -> tuple[Message, ...]:
    """Return warnings, reasons or violations of a result with the fields of the user's file."""
    return names_of(result).messages(messages) if messages else ()


def text_as_written(result: ResultRecord, text: str) -> str:
    """Return a text about a result with the fields of the user's file."""
    if "`" not in text:  # Fields are always in backticks.
        return text

    # Keep the class, since a subclass of `str` marks a text that short answers leave out.
    return type(text)(names_of(result).text(text))


def reasons_of(result: ResultRecord) -> tuple[Reason, ...]:
    """Return the reasons for infeasibility (`result.why`), as recomputed from the certificate."""
    return as_written(result, derived_reasons(result))


def derived_reasons(result: ResultRecord) -> tuple[Reason, ...]:
    """Return why there is no plan: as the certificate proves it, or else as stored."""
    if result.why:
        checked = _findings(result).checked  # What the certificate proves, if it can be checked.
        if checked is not None and checked.infeasible:
            return checked.reasons
    return result.why


def bottleneck_text(reason: Reason) -> str:
    """Return the place of a bottleneck, its cause, and the field to change."""
    text = f"{reason.where}: {reason.message}"

    # `constraint` is the path of an input field or, as in `metrics.NAME`, of a metric.
    is_input_field = not reason.constraint.startswith("metrics.")
    is_named_already = f"`{reason.constraint}" in text
    if is_input_field and not is_named_already:
        text += f" See `{reason.constraint}`."
    return text


def lacks_memory(result: ResultRecord) -> bool:
    """Return whether there is no plan because every layout runs out of memory."""
    return result.is_infeasible and any(reason.code == "nothing-fits" for reason in result.why)


def violations_of(result: ResultRecord) -> tuple[Violation, ...]:
    """Return `result.violations` as recomputed from the plan."""
    evaluation = _findings(result).evaluation if result.violations else None
    recomputed = evaluation.violations if evaluation else ()
    return as_written(result, recomputed or result.violations)


def range_remark(result: ResultRecord) -> str:
    """Return a sentence on why the likely range of a predicted time is wide, or nothing.

    It rewords the warning `UNVALIDATED`, and starts with a space so that it can be appended.
    """
    causes = [warning.message for warning in result.warnings if warning.code == UNVALIDATED]
    if not causes or time_range(result.metrics) is None:
        return ""
    return f" {causes[0].removesuffix('.')}, so its range is wide."


def warnings_of(result: ResultRecord) -> tuple[PlanWarning, ...]:
    """Return the warnings to show."""
    return as_written(result, derived_warnings(result))


def derived_warnings(result: ResultRecord) -> tuple[PlanWarning, ...]:
    """Return the warnings to show, without translating their fields."""
    # The remark on a wide range is shown instead of the warning that it rewords.
    if range_remark(result):
        return tuple(warning for warning in result.warnings if warning.code != UNVALIDATED)
    return result.warnings


def _findings(result: ResultRecord) -> Findings:
    """Return the cached evaluation and certificate check; both are `None` if recomputing fails."""
    if result._findings is None:
        # The certificate is needed here only for its reasons, so it is skipped if there are none.
        certificate = result.certificate if result.why else None
        answer = Answer(plan=result.plan, certificate=certificate)
        with suppress(InputError, AuditError):
            instance = instance_of(result)
            evaluation, checked = recompute(get(result.problem), instance, answer)
            checked = with_diagnosis(instance, answer, checked, Run())
            result._findings = Findings(evaluation=evaluation, checked=checked)
    return result._findings or Findings()
