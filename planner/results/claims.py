"""Field-by-field comparison of a stored result with the recomputed values."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping

from planner.models.base.evaluation import (
    CheckedBound,
    Evaluation,
    Metric,
    Objective,
    Violation,
)
from planner.models.costs.uncertainty import RANGE_METRICS
from planner.results.assessment import Assessment, is_better, matches
from planner.results.records import BoundedObjective
from planner.results.result import Result

CLAIMS = {
    "instance-mismatch": (
        "The name, problem or version of the instance is wrong.",
        "another `problem`",
    ),
    "bound-mismatch": (
        "The claimed bound, its source or the class of plans it is valid for does not "
        "follow from the certificate.",
        "`bound: 2.0`",
    ),
    "gap-mismatch": ("The gap does not follow from objective and bound.", "`gap: 0`"),
    "metric-mismatch": ("A metric is not what the plan evaluates to.", "`parts: 3`"),
    "status-mismatch": ("The status does not follow from plan and bound.", "`optimal` with a gap"),
    "verified-mismatch": ("`verified` is wrong.", "`verified: true`"),
    "violations-mismatch": ("The listed violations are not the ones found.", "one left out"),
    "why-mismatch": (
        "The codes or constraints of the reasons are not those that the certificate proves.",
        "one left out",
    ),
    "baseline-mismatch": (
        "A stored baseline measures a different objective, or is better than the proven bound.",
        "`ecmp: 1.0` with a bound of 2.0",
    ),
}

RUN_METRICS = frozenset({"changed_parts"})
"""Counts about the run, which cannot be recomputed from a result; `None` if unknown."""


def compare(
    result: Result,
    evaluation: Evaluation | None,
    checked: CheckedBound | None,
    assessment: Assessment,
    tolerance: float,
) -> Iterator[Violation]:
    """Yield a violation for every field of `result` that differs from its recomputed value."""
    if checked is not None:
        yield from checked.violations
    yield from assessment.conflicts
    yield from _objectives(result, assessment.objectives, tolerance)
    yield from _bound(result, assessment, tolerance)
    yield from _metrics(result.metrics, evaluation.metrics if evaluation else {}, tolerance)
    yield from _violations(result, evaluation, tolerance)
    yield from _status(result, assessment)
    yield from _reasons(result, checked)
    yield from _baselines(result, evaluation, assessment)


def range_differs(result: Result, evaluation: Evaluation | None, tolerance: float) -> bool:
    """Return whether the likely range of a time has changed; like a warning, it is only advice."""
    found = evaluation.metrics if evaluation else {}
    return any(
        not _same_metric(result.metrics[name], found[name], tolerance)
        for name in RANGE_METRICS.keys() & result.metrics.keys() & found.keys()
    )


def mismatch(what: str, field: str, claimed: object, recomputed: object) -> Violation:
    """Return the violation for a claim that differs from what was recomputed."""
    where = f"{claimed!r} claimed, {recomputed!r} recomputed"
    amount = None
    if isinstance(claimed, int | float) and isinstance(recomputed, int | float):
        amount = _difference(claimed, recomputed)
    return Violation(code=f"{what}-mismatch", constraint=field, where=where, amount=amount)


def _difference(a: float, b: float) -> float | None:
    """Return |a - b|, or `None` if it overflows, as it may in an edited file."""
    try:
        difference = abs(float(a) - float(b))
    except OverflowError:
        return None
    return difference if math.isfinite(difference) else None


def _objectives(
    result: Result, recomputed: tuple[BoundedObjective, ...], tolerance: float
) -> Iterator[Violation]:
    first: Objective | None = recomputed[0] if recomputed else None
    yield from _objective("objective", result.objective, first, tolerance)
    if len(result.objectives) != len(recomputed):
        names = [found.name for found in result.objectives], [found.name for found in recomputed]
        yield mismatch("objective", "objectives", *names)
        return
    for position, (claimed, found) in enumerate(zip(result.objectives, recomputed, strict=True)):
        field = f"objectives[{position}]"
        yield from _objective(field, claimed, found, tolerance)
        if not matches(claimed.bound, found.bound, tolerance):
            yield mismatch("bound", f"{field}.bound", claimed.bound, found.bound)
        for name in ("bound_source", "bound_verified"):
            if getattr(claimed, name) != getattr(found, name):
                values = getattr(claimed, name), getattr(found, name)
                yield mismatch("bound", f"{field}.{name}", *values)


def _objective(
    field: str, claimed: Objective | None, found: Objective | None, tolerance: float
) -> Iterator[Violation]:
    if claimed is None or found is None:
        if claimed is not found:
            names = [None if which is None else which.name for which in (claimed, found)]
            yield mismatch("objective", field, *names)
        return
    for name in ("name", "unit", "sense"):
        if getattr(claimed, name) != getattr(found, name):
            yield mismatch(
                "objective", f"{field}.{name}", getattr(claimed, name), getattr(found, name)
            )
    if not matches(claimed.value, found.value, tolerance):
        yield mismatch("objective", f"{field}.value", claimed.value, found.value)


def _bound(result: Result, assessment: Assessment, tolerance: float) -> Iterator[Violation]:
    if not matches(result.bound, assessment.bound, tolerance):
        yield mismatch("bound", "bound", result.bound, assessment.bound)
    if result.bound_source != assessment.bound_source:
        yield mismatch("bound", "bound_source", result.bound_source, assessment.bound_source)
    if result.bound_verified != assessment.bound_verified:
        yield mismatch("bound", "bound_verified", result.bound_verified, assessment.bound_verified)
    # Results of earlier versions lack `bound_scope` and `checked_bound`.
    is_stored = "bound_scope" in result.model_fields_set
    if is_stored and result.bound_scope != assessment.bound_scope:
        yield mismatch("bound", "bound_scope", result.bound_scope, assessment.bound_scope)
    if not matches(result.solver_bound, assessment.solver_bound, tolerance):
        yield mismatch("bound", "solver_bound", result.solver_bound, assessment.solver_bound)
    is_stored = "checked_bound" in result.model_fields_set
    if is_stored and not matches(result.checked_bound, assessment.checked_bound, tolerance):
        yield mismatch("bound", "checked_bound", result.checked_bound, assessment.checked_bound)
    claimed, found = result.gap, assessment.gap
    is_same = claimed is found is None or (
        claimed is not None
        and found is not None
        and abs(claimed - found) <= tolerance * (1 + found)
    )
    if not is_same:
        yield mismatch("gap", "gap", claimed, found)


def _metrics(
    claimed: Mapping[str, Metric], found: Mapping[str, Metric], tolerance: float
) -> Iterator[Violation]:
    """Yield metrics that differ; an older result may lack some that evaluators give now."""
    for name, value in claimed.items():
        if name in found:
            if name not in RANGE_METRICS and not _same_metric(value, found[name], tolerance):
                yield mismatch("metric", f"metrics.{name}", value, found[name])
        elif name not in RUN_METRICS or not _is_count(value):
            where = "unknown to the evaluator"
            yield Violation(code="metric-mismatch", constraint=f"metrics.{name}", where=where)


def _is_count(value: Metric) -> bool:
    return value is None or (type(value) is int and value >= 0)


def _same_metric(claimed: Metric, found: Metric, tolerance: float) -> bool:
    if isinstance(claimed, list) and isinstance(found, list):
        pairs: Iterable[tuple[Metric, Metric]] = zip(claimed, found, strict=False)
        return len(claimed) == len(found) and all(_same_metric(a, b, tolerance) for a, b in pairs)
    if isinstance(claimed, bool) or isinstance(found, bool):
        return claimed is found
    if isinstance(claimed, float) and isinstance(found, int | float):
        return _difference(claimed, found) is not None and matches(claimed, found, tolerance)
    if isinstance(claimed, int) and isinstance(found, float):
        return _same_metric(found, claimed, tolerance)
    return claimed == found


def _violations(
    result: Result, evaluation: Evaluation | None, tolerance: float
) -> Iterator[Violation]:
    """Yield the plan's violations unless the status admits them, and errors in the stored list."""
    recomputed = evaluation.violations if evaluation else ()
    if result.status != "violates_limits":
        yield from recomputed
    listed, found = _amounts(result.violations), _amounts(recomputed)
    for key in found | listed:
        code, constraint, unit = key
        if len(listed[key]) != len(found[key]):
            where = f"{code}: {len(listed[key])} listed, {len(found[key])} found"
            yield Violation(code="violations-mismatch", constraint=constraint, where=where)
            continue
        for claimed, amount in zip(listed[key], found[key], strict=True):
            if not matches(claimed, amount, tolerance):
                where = f"{code}: {claimed!r} listed, {amount!r} found (unit: {unit})"
                yield Violation(code="violations-mismatch", constraint=constraint, where=where)


def _amounts(violations: Iterable[Violation]) -> dict[tuple[str, str, str], list[float | None]]:
    """Return the sorted amounts by code, constraint and unit; texts may change between versions."""
    amounts = defaultdict(list)
    for each in sorted(violations, key=lambda each: (each.amount is None, each.amount)):
        amounts[each.code, each.constraint, each.unit].append(each.amount)
    return amounts


def _status(result: Result, assessment: Assessment) -> Iterator[Violation]:
    if result.status != assessment.status:
        yield mismatch("status", "status", result.status, assessment.status)
    if result.verified != assessment.verified:
        yield mismatch("verified", "verified", result.verified, assessment.verified)


def _reasons(result: Result, checked: CheckedBound | None) -> Iterator[Violation]:
    """Yield differences between `why` and the proven reasons, by code and constraint."""
    if checked is None or not checked.infeasible:
        return
    stored = Counter((reason.code, reason.constraint) for reason in result.why)
    proven = Counter((reason.code, reason.constraint) for reason in checked.reasons)
    for key in (proven - stored) + (stored - proven):
        code, constraint = key
        where = f"{code} (`{constraint}`): {stored[key]} listed, {proven[key]} proven"
        yield Violation(code="why-mismatch", constraint="why", where=where)


def _baselines(
    result: Result, evaluation: Evaluation | None, assessment: Assessment
) -> Iterator[Violation]:
    """Yield baselines that measure something else than the plan does, or beat a proven bound.

    A bound on one class of plans may be beaten: the class of a baseline's plan is not known.
    """
    if evaluation is None:
        return
    first = evaluation.objective
    for method, row in result.baselines.items():
        measured = row.objective.name, row.objective.unit, row.objective.sense
        if measured != (first.name, first.unit, first.sense):
            where = f"the baseline measures {row.objective.name}, the plan {first.name}"
        elif (
            row.keeps_limits
            and assessment.bound_verified
            and assessment.bound is not None
            and assessment.bound_scope is None
            and is_better(row.objective, row.objective.value, assessment.bound)
        ):
            where = f"{row.objective.value!r} is better than the proven bound {assessment.bound!r}"
        else:
            continue
        yield Violation(code="baseline-mismatch", constraint=f"baselines.{method}", where=where)
