"""Verifies a stored result without a solver.

Checks the digests, validates the embedded instance, evaluates the plan, checks the certificate, and
compares the stored values with the recomputed ones.
"""

import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from planner.catalog import get
from planner.models.base.errors import AuditError, InputError
from planner.models.base.evaluation import CheckedBound, Evaluation, Violation
from planner.models.base.instance import Instance, digest
from planner.results import run_warnings
from planner.results.assessment import Assessment, assess
from planner.results.claims import compare, mismatch, range_differs
from planner.results.document import UNREADABLE, document, read, seal
from planner.results.field_names import names_of
from planner.results.instance import reload_instance
from planner.results.judge import tolerance_of
from planner.results.recompute import recompute
from planner.results.result import Result
from planner.results.verification import PERFORMANCE, UNDIGESTED_INPUT, Verification
from planner.solvers.contract import Answer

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
        found: Result | None = result
        if result.sha256 != seal(document(result)[0]):
            file_violations.append(_broken_seal())
    else:
        found, file_violations = _open(Path(result))
    if found is None:
        return Verification(
            ok=False, violations=tuple(file_violations), seconds=time.perf_counter() - start
        )
    verification = _verify_content(found, data_dir, file_violations)
    if verification.warnings or verification.violations:
        verification._names = names_of(found)
    return verification.model_copy(update={"seconds": time.perf_counter() - start})


def _open(path: Path) -> tuple[Result | None, list[Violation]]:
    """Return the typed result where it has one, and what is wrong with the file itself."""
    file_violations: list[Violation] = []
    try:
        stored = read(path)
        if not stored.is_sealed():
            file_violations.append(_broken_seal())
        return stored.parse(Result), file_violations
    except InputError as error:
        if any(finding.code in UNREADABLE for finding in error.findings):
            raise
        return None, [*file_violations, *_as_violations(error, "result")]


def _verify_content(
    result: Result, data_dir: str | Path | None, file_violations: list[Violation]
) -> Verification:
    violations = list(file_violations)
    try:
        instance = reload_instance(result, data_dir)
        violations += _instance_mismatches(result, instance)
        evaluation, checked, assessment = _recompute(result, instance)
    except InputError as error:
        violations += _as_violations(error, "instance")
        return Verification(ok=False, violations=tuple(violations), **_header(result))
    except AuditError as error:
        violations.append(Violation(code="not-computable", constraint="result", where=str(error)))
        return Verification(ok=False, violations=tuple(violations), **_header(result))
    warnings = evaluation.warnings if evaluation is not None else ()
    stored = tuple(each for each in result.warnings if each.code not in run_warnings.WARNINGS)
    warnings_differ = "warnings" in result.model_fields_set and stored != warnings
    result = _completed(result, evaluation, checked, assessment)
    tolerance = tolerance_of(get(result.problem))
    warnings_differ |= range_differs(result, evaluation, tolerance)
    violations += compare(result, evaluation, checked, assessment, tolerance)
    violations += _unsupported_claims(result, checked)
    return Verification(
        ok=not violations,
        violations=tuple(violations),
        objective=evaluation.objective if evaluation is not None else None,
        bound=assessment.bound,
        bound_source=assessment.bound_source,
        bound_scope=assessment.bound_scope,
        gap=assessment.gap,
        warnings=warnings,
        warnings_differ=warnings_differ,
        planner=result.provenance.planner,
        taken_on_trust=tuple(_trusted_claims(result, checked)),
        word_of=result.provenance.solver if _relies_on_solver(result, checked) else None,
        **_header(result),
    )


def _recompute(
    result: Result, instance: Instance
) -> tuple[Evaluation | None, CheckedBound | None, Assessment]:
    problem = get(result.problem)
    answer = Answer(plan=result.plan, certificate=result.certificate)
    evaluation, checked = recompute(problem, instance, answer)
    assessment = assess(
        evaluation,
        checked,
        tolerance=result.gap_tolerance,
        solver_bound=result.bound if result.bound_source == "solver" else result.solver_bound,
        solver_scope=result.bound_scope if result.solver_bound is None else None,
        claims_infeasible=result.status == "infeasible" and result.certificate is None,
    )
    return evaluation, checked, assessment


def _completed(
    result: Result,
    evaluation: Evaluation | None,
    checked: CheckedBound | None,
    assessment: Assessment,
) -> Result:
    """Fill in the fields that an interrupted verification left open, so that they compare equal.

    Actual claims are kept, and so is the status if the plan turns out to be infeasible.
    """
    is_unfinished = not result.verified and result.status in ("feasible", "unknown")
    if not is_unfinished or assessment.status == "violates_limits":
        return result
    found: dict[str, object] = {"status": assessment.status, "verified": assessment.verified}
    if result.objective is None and evaluation is not None:
        found["objective"] = evaluation.objective
    if result.bound is None or result.bound_source == "solver":
        names = ("bound", "bound_source", "bound_verified", "bound_scope", "solver_bound")
        found |= {name: getattr(assessment, name) for name in names}
        found |= {"objectives": assessment.objectives, "gap": assessment.gap}
    if checked is not None and checked.infeasible:
        found["why"] = checked.reasons
    return result.model_copy(update=found)


def _instance_mismatches(result: Result, instance: Instance) -> Iterator[Violation]:
    """Yield mismatches in the name, the version and the digests of the instance.

    The digest is that of the data in the result: a later version may write the same instance in
    another form.
    """
    record = result.instance
    for field, claimed, key in (
        ("problem", result.problem, "problem"),
        ("instance.name", record.name, "name"),
        ("instance.schema_version", record.schema_version, "schema_version"),
    ):
        if claimed != record.data.get(key):
            yield mismatch("instance", field, claimed, record.data.get(key))
    yield from _sidecar_digests(record.sidecars, instance.sidecar_digests())
    if record.sha256 != digest({"data": record.data, "sidecars": record.sidecars}):
        where = "the instance is not the one this result was computed for"
        yield Violation(code="digest-instance", constraint="instance.sha256", where=where)
    elif record.written_sha256 not in (None, record.with_written_digest().written_sha256):
        where = "the input as written is not the one this result was computed for"
        yield Violation(code="digest-instance", constraint="instance.written", where=where)


def _sidecar_digests(claimed: Mapping[str, str], found: Mapping[str, str]) -> Iterator[Violation]:
    for file in sorted(claimed.keys() | found.keys()):
        if claimed.get(file) != found.get(file):
            yield Violation(code="digest-sidecar", constraint="instance.sidecars", where=file)


def _is_unproved_infeasible(result: Result, checked: CheckedBound | None) -> bool:
    """Return whether a result says, without a proof, that there is no plan."""
    return result.status == "infeasible" and (checked is None or not checked.infeasible)


def _relies_on_solver(result: Result, checked: CheckedBound | None) -> bool:
    return result.bound_source == "solver" or _is_unproved_infeasible(result, checked)


def _unsupported_claims(result: Result, checked: CheckedBound | None) -> Iterator[Violation]:
    """Yield the claims that have neither a certificate nor a named solver."""
    where = "neither a certificate nor a solver stands for it"
    if (result.solver_bound is None) != (not result.solver_bound_by):
        yield Violation(code="bound-unproved", constraint="solver_bound", where=where)
    if result.provenance.solver:
        return
    if result.bound_source == "solver":
        yield Violation(code="bound-unproved", constraint="bound", where=where)
    if _is_unproved_infeasible(result, checked):
        yield Violation(code="infeasible-unproved", constraint="certificate", where=where)


def _trusted_claims(result: Result, checked: CheckedBound | None) -> Iterator[str]:
    """Yield the claims that cannot be recomputed."""
    solver = result.provenance.solver or "no named solver"
    if result.bound_source == "solver":
        yield f"the bound, reported by {solver}"
    if result.solver_bound is not None:
        yield f"the tighter bound {result.solver_bound!r}, reported by {result.solver_bound_by}"
    if _is_unproved_infeasible(result, checked):
        yield f"infeasibility, reported by {solver}"
    if result.why and (checked is None or not checked.infeasible):
        yield "the reasons, which have no proof"
    if result.is_extended:
        yield "the changes to the model, which are not stored"
    if result.baselines:
        yield "the values of the baselines, whose plans are not stored"
    if result.stored_performance is not None:
        yield PERFORMANCE
    if result.instance.written is not None and result.instance.written_sha256 is None:
        yield UNDIGESTED_INPUT


def _header(result: Result) -> dict[str, str]:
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
    """Convert the validation errors in one part of a result to violations."""
    return [
        Violation(
            code=finding.code,
            constraint=f"{part}.{finding.path}" if finding.path else part,
            where=f"{finding.message}. {finding.fix}",
        )
        for finding in error.findings
    ]
