"""Audit of a method's answer: a false claim is a defect of the method, and raises `AuditError`.

The `answer` holds the method's own claims. They are compared with three independent findings:
`evaluation` has the plan's objective and violations, `checked` is the check of the certificate,
and `assessment` has the status that follows from both. `evaluation` and `checked` are `None` if
there was no plan or no certificate, or if its check did not finish.
"""

from planner.catalog import Problem
from planner.models.base.errors import AuditError
from planner.models.base.evaluation import (
    CheckedBound,
    Evaluation,
    Violation,
)
from planner.models.base.rounding import COMBINATORIAL, CONTINUOUS
from planner.results.assessment import Assessment, matches
from planner.solvers.contract import Answer

_MAX_NAMED_VIOLATIONS = 5
"""The violations that the message of an `AuditError` lists before it only counts the rest."""


def tolerance_of(problem: Problem) -> float:
    """Return the relative tolerance for comparing a claimed value with the recomputed one."""
    return COMBINATORIAL if problem.combinatorial else CONTINUOUS


def is_unproved_infeasible(assessment: Assessment) -> bool:
    """Return whether infeasibility is claimed without a verified certificate."""
    return assessment.status == "infeasible" and not assessment.verified


def audit(
    problem: Problem,
    answer: Answer,
    evaluation: Evaluation | None,
    checked: CheckedBound | None,
    assessment: Assessment,
    *,
    method: str,
    may_break_limits: bool,
) -> None:
    """Raise `AuditError` for anything in the answer that does not hold.

    `may_break_limits` allows an infeasible plan, as a baseline or a user may give one.
    """
    if checked is not None and checked.violations:
        raise _defect(method, "gave a certificate that does not hold", checked.violations)
    if assessment.conflicts:
        raise _defect(method, "gave a plan and a proof that contradict", assessment.conflicts)
    if is_unproved_infeasible(assessment) and not answer.solver:
        where = "neither a certificate nor a solver stands for it"
        wrong = Violation(code="infeasible-unproved", constraint="certificate", where=where)
        raise _defect(method, "says that there is no plan", (wrong,))

    if evaluation is None:
        return
    if evaluation.violations:
        if may_break_limits:
            return
        raise _defect(method, "gave a plan that violates constraints", evaluation.violations)

    value = evaluation.objective.value
    claimable = [value] if evaluation.surrogate is None else [value, evaluation.surrogate]
    is_true = any(matches(answer.objective, each, tolerance_of(problem)) for each in claimable)
    if answer.objective is not None and not is_true:
        claim = f"{evaluation.objective.name}: {answer.objective!r} claimed, {value!r} recomputed"
        wrong = Violation(code="objective-mismatch", constraint="objective", where=claim)
        raise _defect(method, "claimed a wrong objective", (wrong,))


def _defect(method: str, what: str, violations: tuple[Violation, ...]) -> AuditError:
    """Return the error for a method's false claim; `what` continues the words `the method`."""
    named = violations[:_MAX_NAMED_VIOLATIONS]
    details = "; ".join(f"[{violation.code}] {violation.where}" for violation in named)
    if len(violations) > len(named):
        details += f" and {len(violations) - len(named)} more"
    return AuditError(
        f"the method `{method}` {what}: {details}. This is a defect of the method; "
        "nothing of its answer was kept."
    )
