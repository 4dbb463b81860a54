"""Status, reported bound and optimality gap, from a plan's evaluation and a certificate's check.

`judge` stores these values in a result, and `verify` derives them again to compare. A bound may be
valid only for a class of plans, its scope.
"""

import math
from dataclasses import dataclass

from planner.models.base.evaluation import (
    BoundSource,
    CheckedBound,
    Evaluation,
    Objective,
    Violation,
)
from planner.models.base.rounding import COMBINATORIAL, CONTINUOUS, agrees
from planner.results.records import BoundedObjective, Status
from planner.solvers.formulation import ADDED

CLOSED = 1e-4
"""No plan with a larger relative gap is called optimal, whatever gap was asked for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Assessment:
    """The derived fields of a result; see `ResultRecord` for their meaning."""

    status: Status
    objectives: tuple[BoundedObjective, ...]
    bound: float | None
    bound_source: BoundSource | None
    gap: float | None
    verified: bool
    bound_scope: str | None = None
    """Class of plans that the bound or the infeasibility is valid for; `None` for all plans."""
    solver_bound: float | None = None
    """A solver-reported bound that is tighter than `bound`."""
    checked_bound: float | None = None
    """The certificate's bound, if `bound` is solver-reported."""
    conflicts: tuple[Violation, ...] = ()
    """Where a plan is better than a proof allows: one of the two must be wrong."""
    solver_bound_refuted: bool = False
    """Whether the plan is better than the solver-reported bound, which is then dropped."""

    @property
    def bound_verified(self) -> bool:
        """Whether the bound was recomputed without a solver."""
        return self.bound_source in ("certificate", "enumeration")


def matches(claimed: float | None, recomputed: float | None, tolerance: float) -> bool:
    """Return whether two values agree to a relative `tolerance`; `None` matches only `None`."""
    if claimed is None or recomputed is None:
        return claimed is recomputed
    return agrees(claimed, recomputed, tolerance)


def relative_gap(objective: float | None, bound: float | None) -> float | None:
    """Return |objective - bound| / |bound|; `None` where it is unknown.

    A bound of zero has a gap of zero if the objective is zero too, and no gap otherwise.
    """
    if objective is None or bound is None:
        return None
    if bound == 0:
        return 0.0 if objective == 0 else None
    gap = abs(objective - bound) / abs(bound)
    return gap if math.isfinite(gap) else None


def assess(
    evaluation: Evaluation | None,
    checked: CheckedBound | None,
    *,
    tolerance: float,
    solver_bound: float | None = None,
    solver_scope: str | None = None,
    claims_infeasible: bool = False,
) -> Assessment:
    """Choose the bound to report, and derive the gap and the status.

    A feasible plan is optimal if its relative gap is at most `tolerance` and at most `CLOSED`.
    `solver_bound` and `claims_infeasible` are unverifiable solver reports, valid for the plans in
    `solver_scope`. The certificate's bound is preferred, unless only the solver's closes the gap. A
    bound whose scope excludes the evaluated plan is ignored.
    """
    tolerance = min(tolerance, CLOSED)
    is_valid = checked is not None and not checked.violations
    infeasible = is_valid and checked is not None and checked.infeasible
    if evaluation is None:
        return _without_plan(
            checked, solver_bound, solver_scope, claims_infeasible, proved=infeasible
        )
    if checked is not None and not _in_scope(checked.scope, evaluation):
        checked, infeasible = checked.model_copy(update={"bounds": {}}), False
    if not _in_scope(solver_scope, evaluation):
        solver_bound = None
    primary = evaluation.objective
    is_feasible = not evaluation.violations
    value = primary.value if is_feasible else None
    proven = checked.bounds.get(primary.name) if is_valid and checked is not None else None
    conflicts = []
    if is_feasible and infeasible:
        conflicts.append(_conflict("infeasible", "the plan keeps every limit"))
    if proven is not None and is_better(primary, value, proven):
        conflicts.append(_conflict("bound", f"{primary.name} {value!r} is better than {proven!r}"))
    solver_bound_refuted = solver_bound is not None and is_better(primary, value, solver_bound)
    if solver_bound_refuted:
        solver_bound = None
    uses_solver_bound = solver_bound is not None and (
        proven is None
        or (_is_closed(value, solver_bound, tolerance) and not _is_closed(value, proven, tolerance))
    )
    bound = solver_bound if uses_solver_bound else proven
    source = _source(checked, proven, uses_solver_bound)
    solver_is_tighter = (
        not uses_solver_bound
        and solver_bound is not None
        and is_better(primary, bound, solver_bound)
    )
    gap = relative_gap(value, bound)
    status: Status = "feasible" if is_feasible else "violates_limits"
    if is_feasible and gap is not None and gap <= tolerance:
        status = "optimal"
    return Assessment(
        status=status,
        objectives=_bounded_objectives(
            evaluation, checked if is_valid else None, bound, source, status
        ),
        bound=bound,
        bound_source=source,
        gap=gap,
        verified=is_feasible and (checked is None or is_valid),
        bound_scope=_scope(source, checked, solver_scope),
        solver_bound=solver_bound if solver_is_tighter else None,
        checked_bound=proven if uses_solver_bound else None,
        conflicts=tuple(conflicts),
        solver_bound_refuted=solver_bound_refuted,
    )


def _in_scope(scope: str | None, evaluation: Evaluation) -> bool:
    """Return whether the evaluated plan belongs to a class of plans."""
    # Only the solver knew the added constraints, and its bound is marked as unverified.
    return scope in (None, ADDED, evaluation.scope, f"{evaluation.scope} and {ADDED}")


def _without_plan(
    checked: CheckedBound | None,
    solver_bound: float | None,
    solver_scope: str | None,
    claims_infeasible: bool,
    *,
    proved: bool,
) -> Assessment:
    """Assess a run without a plan; `proved` is whether the certificate proves infeasibility."""
    infeasible = proved or claims_infeasible
    is_valid = checked is not None and not checked.violations
    proven = next(iter(checked.bounds.values()), None) if checked is not None and is_valid else None
    if infeasible:
        proven = solver_bound = None
    uses_solver_bound = proven is None and solver_bound is not None
    source = _source(checked, proven, uses_solver_bound)
    scope = _scope(source, checked, solver_scope)
    if infeasible:
        scope = checked.scope if checked is not None and proved else solver_scope
    return Assessment(
        status="infeasible" if infeasible else "unknown",
        objectives=(),
        bound=solver_bound if uses_solver_bound else proven,
        bound_source=source,
        gap=None,
        verified=proved,
        bound_scope=scope,
    )


def _scope(
    source: BoundSource | None, checked: CheckedBound | None, solver_scope: str | None
) -> str | None:
    """Return the class of plans that the reported bound is valid for."""
    if source == "solver":
        return solver_scope
    return checked.scope if checked is not None and source is not None else None


def _source(
    checked: CheckedBound | None, proven: float | None, uses_solver_bound: bool
) -> BoundSource | None:
    if uses_solver_bound:
        return "solver"
    return checked.source if checked is not None and proven is not None else None


def _bounded_objectives(
    evaluation: Evaluation,
    checked: CheckedBound | None,
    bound: float | None,
    source: BoundSource | None,
    status: Status,
) -> tuple[BoundedObjective, ...]:
    """Attach bounds to the lexicographic objectives; to later ones only if the first is optimal.

    A later bound is valid for plans whose first objective is no worse than `checked.holds_at`.
    Rounding in the first objective can let a plan beat it, in which case it is dropped.
    """
    primary, *later = evaluation.objectives
    objectives = [_with_bound(primary, bound, source)]
    applies = status == "optimal" and checked is not None and _reaches(primary, checked.holds_at)
    for objective in later:
        proven = checked.bounds.get(objective.name) if checked is not None and applies else None
        if proven is None or is_better(objective, objective.value, proven):
            objectives.append(_with_bound(objective, None, None))
        else:
            objectives.append(_with_bound(objective, proven, checked.source if checked else None))
    return tuple(objectives)


def _with_bound(
    objective: Objective, bound: float | None, source: BoundSource | None
) -> BoundedObjective:
    return BoundedObjective(
        **objective.model_dump(include=set(Objective.model_fields)),
        bound=bound,
        bound_source=source,
        bound_verified=source in ("certificate", "enumeration"),
    )


def _reaches(objective: Objective, goal: float | None) -> bool:
    """Return whether an objective is no worse than `goal` up to rounding, or there is no goal."""
    if goal is None:
        return True
    value = objective.value
    if value is None or agrees(value, goal, COMBINATORIAL):
        return value is not None
    return value < goal if objective.sense == "min" else value > goal


def _is_closed(value: float | None, bound: float, tolerance: float) -> bool:
    gap = relative_gap(value, bound)
    return gap is not None and gap <= tolerance


def is_better(objective: Objective, value: float | None, bound: float) -> bool:
    """Return whether a value beats its bound by more than rounding explains."""
    if value is None or matches(value, bound, CONTINUOUS):
        return False
    return value < bound if objective.sense == "min" else value > bound


def _conflict(what: str, where: str) -> Violation:
    return Violation(code=f"{what}-contradicted", constraint="certificate", where=where)
