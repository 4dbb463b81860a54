"""Recomputation of a stored result by today's formulas, and the claims that this contradicts."""

from contextlib import suppress
from dataclasses import dataclass

from planner.catalog import get
from planner.loading.changes.written import unabridged
from planner.loading.migration import withdrawn_metrics
from planner.loading.validation.notes import without_notes
from planner.loading.validation.validate import validate
from planner.models.base.errors import AuditError, InputError
from planner.models.base.evaluation import CheckedBound, Evaluation, Violation
from planner.models.base.instance import Instance
from planner.models.base.rounding import COMBINATORIAL
from planner.models.constraints.fields import constraints_of
from planner.results.assessment import Assessment, assess, matches
from planner.results.audit import tolerance_of
from planner.results.claims import compare
from planner.results.recompute import recompute
from planner.results.result import Result
from planner.results.trusted_claims import unsupported_claims
from planner.results.version import is_earlier
from planner.solvers.contract import Answer

_PREDICTING_MEMORY = ("heterogeneous_training", "hierarchical_sharding")
"""The problems that predict the memory of a training job."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reassessment:
    """What today's formulas give for the plan and the certificate of a result."""

    instance: Instance
    evaluation: Evaluation | None
    """`None` without a plan."""
    checked: CheckedBound | None
    """`None` without a certificate."""
    assessment: Assessment
    """The status and the bound that follow from these two, and from the solver's reports."""
    claims: Result
    """The result as it was compared; see `_claims`."""
    contradictions: tuple[Violation, ...]


def reassess(result: Result, instance: Instance) -> Reassessment:
    """Recompute a result on its loaded instance; raises `AuditError` as `recompute` does."""
    problem = get(result.problem)
    if is_earlier(result.provenance.planner):
        instance = _with_memory_of_today(result, instance)

    answer = Answer(plan=result.plan, certificate=result.certificate)
    evaluation, checked = recompute(problem, instance, answer)

    # A solver's reports are read back from the result. Its bound is stored in `bound` if the result
    # relies on it, and in `solver_bound` if it stands beside a proven bound. In the second case,
    # `bound_scope` belongs to the proven bound.
    solver_bound = result.bound if result.bound_source == "solver" else result.solver_bound
    solver_scope = result.bound_scope if result.solver_bound is None else None
    has_added_rows = result.is_extended or bool(constraints_of(instance))
    assessment = assess(
        evaluation,
        checked,
        tolerance=result.gap_tolerance,
        solver_bound=solver_bound,
        solver_scope=solver_scope,
        claims_infeasible=result.status == "infeasible" and result.certificate is None,
        is_extended=has_added_rows and result.bound_source == "solver",
    )

    claims = _claims(result, evaluation, checked, assessment)
    mismatches = compare(claims, evaluation, checked, assessment, tolerance_of(problem))
    return Reassessment(
        instance=instance,
        evaluation=evaluation,
        checked=checked,
        assessment=assessment,
        claims=claims,
        contradictions=(*mismatches, *unsupported_claims(claims, checked)),
    )


def still_proves(result: Result, checked: CheckedBound, bound: float | None) -> bool:
    """Return whether a result's certificate is valid, and `bound` as strong as the recorded one."""
    if checked.violations:
        return False

    # A proof of infeasibility is stronger than any bound.
    if checked.infeasible:
        return True
    if result.is_infeasible and result.verified:
        return False

    # A solver-reported bound may exceed what the certificate proved.
    before = result.checked_bound if result.bound_source == "solver" else result.bound
    if before is None or result.objective is None:  # There is nothing to compare with.
        return True
    if bound is None:
        return False

    is_stronger = bound > before if result.objective.sense == "min" else bound < before
    return is_stronger or matches(bound, before, COMBINATORIAL)  # Equal up to rounding error.


def _with_memory_of_today(result: Result, stored: Instance) -> Instance:
    """Return the instance on which a plan has today's memory, and today's limit if it exceeds that.

    A sharding stores its activations in bytes, so only its input shows their corrections.
    """
    if result.problem not in _PREDICTING_MEMORY or result.plan is None or result.violations:
        return stored

    record = result.instance
    with suppress(InputError, AuditError), without_notes():  # The input may name a data file.
        today = validate(unabridged(record.written, record.data))._prepared_as(record.data)
        if today == stored:
            return stored

        evaluation, _ = recompute(get(result.problem), today, Answer(plan=result.plan))
        assert evaluation is not None

        # A sharding names its schedule by an index, which today's list may give to another one.
        if evaluation.metrics.get("schedule") != result.metrics.get("schedule"):
            return stored
        if any(violation.code == "memory-over-limit" for violation in evaluation.violations):
            return today
        if evaluation.metrics.get("memory") != result.metrics.get("memory"):
            return stored._with_activations_of(today)
    return stored


def _claims(
    result: Result,
    evaluation: Evaluation | None,
    checked: CheckedBound | None,
    assessment: Assessment,
) -> Result:
    """Return the result without withdrawn metrics, and with the fields that its check left open.

    A time limit or an interrupt may have ended the check when the result was made. Such a result
    lacks its objective or its proven bound, which must not count as a false claim.
    """
    if evaluation is not None and is_earlier(result.provenance.planner):
        withdrawn = set(withdrawn_metrics(result.problem)) - evaluation.metrics.keys()
        metrics = {name: value for name, value in result.metrics.items() if name not in withdrawn}
        result = result.model_copy(update={"metrics": metrics})

    is_unfinished = not result.verified and result.status in ("feasible", "unknown")
    if not is_unfinished:
        return result

    # An infeasible plan must be refuted, so its stored status stays.
    if assessment.status == "violates_limits":
        return result

    update: dict[str, object] = {"status": assessment.status, "verified": assessment.verified}
    if result.objective is None and evaluation is not None:
        update["objective"] = evaluation.objective

    lacks_proven_bound = result.bound is None or result.bound_source == "solver"
    if lacks_proven_bound:
        names = ("bound", "bound_source", "bound_verified", "bound_scope", "solver_bound")
        update |= {name: getattr(assessment, name) for name in names}
        update |= {"objectives": assessment.objectives, "gap": assessment.gap}

    if checked is not None and checked.infeasible:
        update["why"] = checked.reasons
    return result.model_copy(update=update)
