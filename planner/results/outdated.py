"""Results of earlier releases, judged again by today's formulas.

Such a result is *outdated* if today's formulas contradict one of its claims. Its recorded fields
never change. Views and exports take a second result instead, which exists only in memory: it has
the same plan with today's figures, and keeps the certificate only if that still passes its check.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from planner.models.base.errors import AuditError, InputError, OutdatedError
from planner.models.base.evaluation import PlanWarning
from planner.results import run_warnings
from planner.results.assessment import assess
from planner.results.claims import RUN_METRICS
from planner.results.instance import known_instance
from planner.results.messages import text_as_written
from planner.results.outdated_words import OUTDATED, SOLVE_AGAIN, contradicted, remedy, unverifiable
from planner.results.reassessment import Reassessment, reassess
from planner.results.result import Result
from planner.results.version import is_earlier

_ASSESSED = (
    *("status", "verified", "objectives", "gap"),
    *("bound", "bound_source", "bound_verified", "bound_scope", "solver_bound", "checked_bound"),
)
"""The fields that a result takes from its `Assessment` under the same name."""

_FROM_BASELINES = ("baseline-advised", "ecmp-single-connection", "tcp-rate-assumed")
"""The stored warnings that the baselines give again, if they still apply."""


def as_judged_today(result: Result) -> Result:
    """Return the result that views and exports show; that of this release is returned itself."""
    if result._is_judged_again or not is_earlier(result.provenance.planner):
        return result

    today: Result | None = result._memo.judged_again
    if today is not None:
        return today

    # A failure stands until the instance is loaded with other data files.
    instance = known_instance(result)
    unverified: Result | None = result._memo.unverified
    if unverified is not None and unverified._instance is instance:
        return unverified

    if instance is not None and instance.sidecar_digests() == result.instance.sidecars:
        with suppress(InputError, AuditError):
            return judge_again(result, reassess(result, instance))
    return _unverified(result)


def _unverified(result: Result) -> Result:
    """Return a result that cannot be recomputed, as if it were outdated, and cache that."""
    unverified = result.model_copy(update={"verified": False, "bound_verified": False})
    unverified = _as_outdated(unverified, unverifiable(result), SOLVE_AGAIN)
    unverified._is_judged_again = True
    result._memo.unverified = unverified
    return unverified


def judge_again(result: Result, found: Reassessment) -> Result:
    """Return an earlier release's result with today's figures, and cache that in the result."""
    evaluation = found.evaluation
    update: dict[str, Any] = {
        "stored_performance": None,  # Verification does not cover baselines, so they run again.
        "warnings": tuple(_warnings(result, found)),
    }
    if evaluation is not None:
        of_run = {name: value for name, value in result.metrics.items() if name in RUN_METRICS}
        update["objective"] = evaluation.objective
        update["metrics"] = {**of_run, **evaluation.metrics}
        update["violations"] = evaluation.violations
    if found.contradictions:
        update |= _remaining_proof(result, found)

    today = found.claims.model_copy(update=update)
    today._is_judged_again = True
    today._instance = found.instance
    today._findings = None
    if found.contradictions:
        cause = contradicted(result, today, found.contradictions)
        today = _as_outdated(today, cause, remedy(result))

    result._memo.judged_again = today
    return today


def _as_outdated(today: Result, cause: str, fix: str) -> Result:
    """Return a copy of a result that says why it is outdated, also in its first warning."""
    warning = PlanWarning(code=OUTDATED, field="", message=f"{cause} {fix}")
    outdated = today.model_copy(update={"warnings": (warning, *today.warnings)})
    outdated._why_outdated = cause
    return outdated


def why_outdated(result: Result) -> str | None:
    """Return why a result is outdated, without a remedy; `None` if it is not."""
    return as_judged_today(result)._why_outdated


def outdated_notice(result: Result) -> str | None:
    """Return why a result is outdated, and how to solve it again; `None` if it is not."""
    today = as_judged_today(result)
    for warning in today.warnings:
        if warning.code == OUTDATED:
            return text_as_written(today, warning.message)
    return None


def below_banner(result: Result) -> Result:
    """Return the result for a page whose banner says that it is outdated, without that warning."""
    today = as_judged_today(result)
    if today._why_outdated is None:
        return today
    others = tuple(warning for warning in today.warnings if warning.code != OUTDATED)
    return today.model_copy(update={"warnings": others})


def holds_today(result: Result) -> bool:
    """Return whether a result is not outdated, or its plan is known to be feasible today."""
    today = as_judged_today(result)
    return today._why_outdated is None or (today.verified and not today.violations)


def require_feasible_today(result: Result) -> None:
    """Raise `OutdatedError` unless the result `holds_today`."""
    if not holds_today(result):
        raise OutdatedError(outdated_notice(result))


def _remaining_proof(result: Result, found: Reassessment) -> dict[str, Any]:
    """Return the status and the bound of an outdated result.

    What a solver or a baseline has reported was computed with other formulas, and is dropped.
    """
    checked = found.checked
    assessment = assess(found.evaluation, checked, tolerance=result.gap_tolerance)
    if checked is not None and (checked.violations or assessment.conflicts):
        checked = None
        assessment = assess(found.evaluation, None, tolerance=result.gap_tolerance)

    return {
        **{name: getattr(assessment, name) for name in _ASSESSED},
        "certificate": None if checked is None else result.certificate,
        "why": checked.reasons if checked is not None and checked.infeasible else (),
        "solver_bound_by": None,
        "baselines": {},
    }


def _warnings(result: Result, found: Reassessment) -> Iterator[PlanWarning]:
    """Yield the recorded warnings about the input and the run, and today's about the plan."""
    for warning in result.warnings:
        if warning.code in run_warnings.WARNINGS and warning.code not in _FROM_BASELINES:
            yield warning
    if found.evaluation is not None:
        yield from found.evaluation.warnings
