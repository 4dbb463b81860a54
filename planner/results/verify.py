"""Verifies a stored result without a solver.

1. Check the *seal*, a digest of the whole result, and the digests of its instance and data files.
2. Validate the embedded instance, evaluate the plan and check the certificate.
3. Derive the status, the bound and the gap, and compare each stored field with its new value.

A bound or an infeasibility that only a solver has reported cannot be recomputed. It is accepted if
the result names that solver, and the report lists it as taken on trust.

A result with a false claim is *refuted*, unless its digests are intact and an earlier release made
it. It is then *outdated*.
"""

import time
from pathlib import Path

from planner.catalog import get
from planner.models.base.errors import AuditError, InputError
from planner.models.base.evaluation import PlanWarning, Violation
from planner.models.base.performance import Figure
from planner.results import run_warnings
from planner.results.audit import tolerance_of
from planner.results.claims import range_differs
from planner.results.comparison_values import table_figures
from planner.results.document import UNREADABLE, document, read, seal
from planner.results.field_names import names_of
from planner.results.instance import reload_instance
from planner.results.instance_digests import instance_mismatches
from planner.results.outdated import judge_again
from planner.results.performance import declared_figures, declares_figures, uncompared
from planner.results.reassessment import Reassessment, reassess, still_proves
from planner.results.result import Result
from planner.results.trusted_claims import relies_on_solver, trusted_claims
from planner.results.verification import Verification
from planner.results.version import is_earlier

CLAIMS = {
    "digest-result": ("The file was changed after it was written.", "an edited number"),
    "digest-instance": (
        "The instance is not the one the result was computed for.",
        "an edited rate",
    ),
    "not-computable": (
        "The result cannot be verified: evaluating it fails, or leads to numbers that "
        "are not finite.",
        "sizes of 1e308",
    ),
    "bound-contradicted": (
        "The plan is better than a bound that was said to be proven.",
        "a wrong certificate",
    ),
    "infeasible-contradicted": (
        "There is a plan although it was said to be proven that there is none.",
        "a wrong certificate",
    ),
    "bound-unproved": (
        "The bound has neither a certificate nor a named solver.",
        "`bound_source: solver` without a solver",
    ),
}


def verify(result: Result | str | Path, data_dir: str | Path | None = None) -> Verification:
    """Verify every claim of a result: digests, plan, proof and each metric.

    Parameters
    ----------
    result
        A result, or the path of its file.
    data_dir
        Folder with the data files of the instance; by default that of the result file.

    Returns
    -------
    Verification
        With a violation for each claim that does not hold. Nothing is raised for a result that is
        wrong.

    Raises
    ------
    InputError
        When there is no file, or it holds no JSON object.

    """
    start = time.perf_counter()

    file_violations: list[Violation] = []
    if isinstance(result, Result):
        parsed: Result | None = result
        json_values, _ = document(result)
        if result.sha256 != seal(json_values):
            file_violations.append(_broken_seal())
    else:
        parsed, file_violations = _open(Path(result))
    if parsed is None:
        return Verification(
            ok=False, violations=tuple(file_violations), seconds=time.perf_counter() - start
        )

    verification = _verify_content(parsed, data_dir, file_violations)
    if verification.warnings or verification.violations:
        # These messages are shown with the field names of the user's file.
        verification._names = names_of(parsed)
    return verification.model_copy(update={"seconds": time.perf_counter() - start})


def _open(path: Path) -> tuple[Result | None, list[Violation]]:
    """Return the result in a file (`None` if it is malformed), and the file's violations."""
    file_violations: list[Violation] = []
    try:
        stored = read(path)
        if not stored.is_sealed():
            file_violations.append(_broken_seal())
        return stored.parse(Result), file_violations
    except InputError as error:
        # A file that is no result at all is an error of the input, rather than a refuted result.
        if any(finding.code in UNREADABLE for finding in error.findings):
            raise
        return None, [*file_violations, *_as_violations(error, "result")]


def _verify_content(
    result: Result, data_dir: str | Path | None, file_violations: list[Violation]
) -> Verification:
    """Recompute a result from its instance, plan and certificate, and report what differs."""
    tampering = list(file_violations)
    try:
        instance = reload_instance(result, data_dir)
        tampering += instance_mismatches(result, instance)
        found = reassess(result, instance)
    except InputError as error:
        if error.findings[0].code == "file-encoding":  # An undecodable data file refutes nothing.
            raise
        return _refuted(result, [*tampering, *_as_violations(error, "instance")])
    except AuditError as error:
        violation = Violation(code="not-computable", constraint="result", where=str(error))
        return _refuted(result, [*tampering, violation])

    # Warnings and the likely range of a predicted time are advice, so a change refutes nothing.
    evaluation, checked, claims = found.evaluation, found.checked, found.claims
    warnings = evaluation.warnings if evaluation is not None else ()
    warnings_differ = _warnings_differ(result, warnings)
    warnings_differ |= range_differs(result, evaluation, tolerance_of(get(result.problem)))

    violations = (*tampering, *found.contradictions)
    assessment = found.assessment
    verification = Verification(
        ok=not violations,
        violations=violations,
        plan_holds=None if evaluation is None else not evaluation.violations,
        bound_holds=None if checked is None else still_proves(result, checked, assessment.bound),
        objective=evaluation.objective if evaluation is not None else None,
        figures=_figures(found),
        objective_before=result.objective,
        bound=assessment.bound,
        bound_source=assessment.bound_source,
        bound_scope=assessment.bound_scope,
        gap=assessment.gap,
        warnings=warnings,
        warnings_differ=warnings_differ,
        planner=result.provenance.planner,
        taken_on_trust=tuple(trusted_claims(claims, checked)),
        word_of=result.provenance.solver if relies_on_solver(claims, checked) else None,
        **_header(claims),
    )
    if tampering or not is_earlier(result.provenance.planner):
        return verification

    today = judge_again(result, found)
    return _as_outdated(verification, today) if found.contradictions else verification


def _figures(found: Reassessment) -> tuple[Figure, ...]:
    """Return the plan's row of the answer's table, from recomputed values only."""
    evaluation = found.evaluation
    if evaluation is None or evaluation.violations or evaluation.objective.value is None:
        return ()
    if not declares_figures(found.claims.problem):  # The table then shows the objective.
        return ()

    update = {
        "objective": evaluation.objective,
        "objectives": found.assessment.objectives,
        "metrics": evaluation.metrics,
        "baselines": {},
    }
    recomputed = found.claims.model_copy(update=update)
    recomputed._instance = found.instance
    declared = declared_figures(recomputed)
    return table_figures(uncompared(recomputed, declared), declared)


def _as_outdated(verification: Verification, today: Result) -> Verification:
    """Return the report on an outdated result, with the bound that today's formulas leave."""
    update = {name: getattr(today, name) for name in ("bound", "bound_source", "gap", "warnings")}
    update |= {"outdated": True, "warnings_differ": False, "taken_on_trust": (), "word_of": None}
    return verification.model_copy(update=update)


def _refuted(result: Result, violations: list[Violation]) -> Verification:
    """Return the report on a result that cannot be recomputed."""
    return Verification(ok=False, violations=tuple(violations), **_header(result))


def _warnings_differ(result: Result, recomputed: tuple[PlanWarning, ...]) -> bool:
    """Return whether the evaluator's warnings differ from the ones that the result stores."""
    if "warnings" not in result.model_fields_set:  # Results of earlier versions store none.
        return False

    # Warnings about the run, such as a solver crash, do not come from the evaluator.
    ignored = {*run_warnings.WARNINGS, *run_warnings.ALSO_FROM_BASELINES}
    stored = [warning for warning in result.warnings if warning.code not in ignored]
    return stored != [warning for warning in recomputed if warning.code not in ignored]


def _header(result: Result) -> dict[str, str]:
    """Return the fields that identify a result in its report."""
    return {
        "problem": result.problem,
        "name": result.instance.name,
        "method": result.method,
        "status": result.status,
    }


def _broken_seal() -> Violation:
    where = "the file was changed after it was written"
    return Violation(code="digest-result", constraint="sha256", where=where)


def _as_violations(error: InputError, part: str) -> list[Violation]:
    """Convert the validation errors in one part of a result to violations.

    Their fixes are left out, since they tell an author how to edit a file, and a result is sealed.
    """
    return [
        Violation(
            code=finding.code,
            constraint=f"{part}.{finding.path}" if finding.path else part,
            where=finding.message,
        )
        for finding in error.findings
    ]
