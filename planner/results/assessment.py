"""Status, reported bound and optimality gap, from a plan's evaluation and a certificate's check.

A run can have two bounds on its objective. The *proven* bound was recomputed from a certificate,
and the *solver bound* is only a solver's report. `assess` decides which of them the result reports.
`judge` stores the outcome in a result, and `verify` derives it again to compare.

A bound may be valid only for a class of plans, such as those with one path per flow. The name of
that class is the bound's *scope*; `None` means all plans.
"""

import math
from collections.abc import Iterator, Mapping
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
    """Contradictions between the plan and the certificate, one of which must then be wrong."""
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
    is_extended: bool = False,
) -> Assessment:
    """Choose the bound to report, and derive the gap and the status.

    Parameters
    ----------
    evaluation
        The objectives and violations of the plan; `None` without a plan.
    checked
        What the certificate proves; `None` without a certificate.
    tolerance
        The relative gap up to which a feasible plan is optimal. It is capped at `CLOSED`.
    solver_bound, claims_infeasible
        A solver's reports, which cannot be verified: a bound, and that no plan exists.
    solver_scope
        The class of plans for which these reports are valid.
    is_extended
        Whether the solver's model had added constraints, which no certificate takes into account.
    """
    tolerance = min(tolerance, CLOSED)
    if evaluation is None:
        return _without_plan(checked, solver_bound, solver_scope, claims_infeasible)

    # A claim about a class of plans says nothing about a plan outside that class.
    if checked is not None and not in_scope(checked.scope, evaluation):
        checked = checked.model_copy(update={"bounds": {}, "infeasible": False})
    if not in_scope(solver_scope, evaluation):
        solver_bound = None

    primary = evaluation.objective
    is_feasible = not evaluation.violations
    value = primary.value if is_feasible else None
    proof = _if_valid(checked)

    # A feasible plan that beats the solver bound shows that the solver was wrong.
    solver_bound_refuted = solver_bound is not None and is_better(primary, value, solver_bound)
    if solver_bound_refuted:
        solver_bound = None

    reported = _choose_bound(
        primary,
        proof,
        value=value,
        solver_bound=solver_bound,
        tolerance=tolerance,
        is_extended=is_extended,
    )

    status: Status
    if not is_feasible:
        status = "violates_limits"
    elif _is_closed(value, reported.bound, tolerance):
        status = "optimal"
    else:
        status = "feasible"

    # Added constraints that worsen the first objective leave no bound on the later ones.
    reaches_proof = status == "optimal" and not (is_extended and reported.source == "solver")

    has_invalid_certificate = checked is not None and proof is None
    return Assessment(
        status=status,
        objectives=_bounded_objectives(evaluation, proof, reported, is_optimal=reaches_proof),
        bound=reported.bound,
        bound_source=reported.source,
        gap=relative_gap(value, reported.bound),
        verified=is_feasible and not has_invalid_certificate,
        bound_scope=_scope(reported.source, proof, solver_scope),
        solver_bound=reported.tighter_solver_bound,
        checked_bound=reported.weaker_proven_bound,
        conflicts=tuple(_conflicts(evaluation, proof)),
        solver_bound_refuted=solver_bound_refuted,
    )


def _if_valid(checked: CheckedBound | None) -> CheckedBound | None:
    """Return the check of a certificate if it passed; a certificate with errors proves nothing."""
    if checked is None or checked.violations:
        return None
    return checked


@dataclass(frozen=True, slots=True)
class _ReportedBound:
    """The bound that a result reports, and the other bound if that is worth keeping."""

    bound: float | None
    source: BoundSource | None
    tighter_solver_bound: float | None = None
    weaker_proven_bound: float | None = None


def _choose_bound(
    objective: Objective,
    proof: CheckedBound | None,
    *,
    value: float | None,
    solver_bound: float | None,
    tolerance: float,
    is_extended: bool,
) -> _ReportedBound:
    """Choose between the proven bound and the solver bound, for a plan with this `value`.

    For a minimised value of 10 and a proven bound of 8:

        solver bound    reported    kept beside it
        10              10          8, since only that is proven
        9               8           9, since it is tighter
        7               8           nothing

    With added constraints, 9 is reported too: the gap to 8 would include what they cost.
    """
    proven_bound = None if proof is None else proof.bounds.get(objective.name)
    only_solver_has_bound = solver_bound is not None and proven_bound is None
    solver_closes_gap = _is_closed(value, solver_bound, tolerance)
    proof_closes_gap = _is_closed(value, proven_bound, tolerance)
    is_tighter = _is_tighter(objective, solver_bound, than=proven_bound)
    improves_on_proof = solver_closes_gap or (is_extended and is_tighter)
    if only_solver_has_bound or (improves_on_proof and not proof_closes_gap):
        return _ReportedBound(solver_bound, "solver", weaker_proven_bound=proven_bound)

    source = _proven_source(proof, proven_bound)
    if is_tighter:
        return _ReportedBound(proven_bound, source, tighter_solver_bound=solver_bound)
    return _ReportedBound(proven_bound, source)


def _is_tighter(objective: Objective, bound: float | None, *, than: float | None) -> bool:
    """Return whether a bound is tighter than another: higher, if the objective is minimised."""
    return bound is not None and is_better(objective, than, bound)


def _conflicts(evaluation: Evaluation, proof: CheckedBound | None) -> Iterator[Violation]:
    """Yield the claims of a valid certificate that a feasible plan contradicts."""
    if proof is None or evaluation.violations:
        return

    if proof.infeasible:
        yield _conflict("infeasible", "the plan keeps every limit")

    primary = evaluation.objective
    bound = proof.bounds.get(primary.name)
    if bound is not None and is_better(primary, primary.value, bound):
        yield _conflict("bound", f"{primary.name} {primary.value!r} is better than {bound!r}")


def in_scope(scope: str | None, evaluation: Evaluation) -> bool:
    """Return whether the evaluated plan belongs to a class of plans."""
    if scope is None or scope == evaluation.scope:
        return True

    # A class such as `a, b` restricts the plans in two ways, and so lies within the class `b`.
    if (evaluation.scope or "").endswith(f", {scope}"):
        return True

    # `ADDED` is the class of plans that meet constraints which the user added to the solver's
    # model. The evaluator cannot check these, so the plan is assumed to meet them. That is safe
    # because only a solver bound has this scope, and it is marked as unverified.
    return scope in (ADDED, f"{evaluation.scope} and {ADDED}")


def _without_plan(
    checked: CheckedBound | None,
    solver_bound: float | None,
    solver_scope: str | None,
    claims_infeasible: bool,
) -> Assessment:
    """Assess a run without a plan: it is infeasible, or its status is unknown."""
    proof = _if_valid(checked)
    if proof is not None and proof.infeasible:
        return _infeasible(proof.scope, verified=True)
    if claims_infeasible:
        return _infeasible(solver_scope, verified=False)

    # No evaluation names the first objective, so take the certificate's first bound.
    bound = None if proof is None else next(iter(proof.bounds.values()), None)
    source = _proven_source(proof, bound)
    if bound is None and solver_bound is not None:
        bound, source = solver_bound, "solver"

    return Assessment(
        status="unknown",
        objectives=(),
        bound=bound,
        bound_source=source,
        gap=None,
        verified=False,
        bound_scope=_scope(source, proof, solver_scope),
    )


def _infeasible(scope: str | None, *, verified: bool) -> Assessment:
    return Assessment(
        status="infeasible",
        objectives=(),
        bound=None,
        bound_source=None,
        gap=None,
        verified=verified,
        bound_scope=scope,
    )


def _scope(
    source: BoundSource | None, proof: CheckedBound | None, solver_scope: str | None
) -> str | None:
    """Return the class of plans that the reported bound is valid for."""
    if source == "solver":
        return solver_scope
    if source is None or proof is None:
        return None
    return proof.scope


def _proven_source(proof: CheckedBound | None, proven_bound: float | None) -> BoundSource | None:
    """Return how a bound was proven; `None` if there is no such bound."""
    if proof is None or proven_bound is None:
        return None
    return proof.source


def _bounded_objectives(
    evaluation: Evaluation,
    proof: CheckedBound | None,
    reported: _ReportedBound,
    *,
    is_optimal: bool,
) -> tuple[BoundedObjective, ...]:
    """Return the lexicographic objectives with their bounds; `reported` is that of the first."""
    primary, *later_objectives = evaluation.objectives
    objectives = [_with_bound(primary, reported.bound, reported.source)]

    # A certificate bounds the later objectives only among the plans whose first objective reaches
    # `proof.holds_at`. These bounds are reported only if this plan is optimal and is one of them.
    later_bounds: Mapping[str, float] = {}
    if is_optimal and proof is not None and _reaches(primary, proof.holds_at):
        later_bounds = proof.bounds

    for objective in later_objectives:
        later_bound = later_bounds.get(objective.name)
        # Rounding in the first objective can let a plan beat such a bound, which is then dropped.
        if later_bound is not None and is_better(objective, objective.value, later_bound):
            later_bound = None
        objectives.append(_with_bound(objective, later_bound, _proven_source(proof, later_bound)))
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
    if value is None:
        return False
    if agrees(value, goal, COMBINATORIAL):
        return True
    return value < goal if objective.sense == "min" else value > goal


def _is_closed(value: float | None, bound: float | None, tolerance: float) -> bool:
    gap = relative_gap(value, bound)
    return gap is not None and gap <= tolerance


def is_better(objective: Objective, value: float | None, bound: float) -> bool:
    """Return whether a value beats its bound by more than rounding explains."""
    if value is None or matches(value, bound, CONTINUOUS):
        return False
    return value < bound if objective.sense == "min" else value > bound


def _conflict(what: str, where: str) -> Violation:
    return Violation(code=f"{what}-contradicted", constraint="certificate", where=where)
