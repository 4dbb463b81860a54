"""Status, gap and bound source, derived from an evaluation and a verified bound."""

import pytest

from planner.models.base.evaluation import (
    BoundSource,
    CheckedBound,
    Evaluation,
    Objective,
    Sense,
    Violation,
)
from planner.results.assessment import assess, matches, relative_gap

BROKEN = Violation(code="broken", constraint="limits", where="here")


def plan(
    value: float | None, *, sense: Sense = "min", later: float = 5.0, broken: bool = False
) -> Evaluation:
    """A plan with an objective `cost` and a later one, `parts`."""
    return Evaluation(
        objectives=(
            Objective(name="cost", value=value, unit="1", sense=sense),
            Objective(name="parts", value=later, unit="1"),
        ),
        metrics={},
        violations=(BROKEN,) if broken else (),
    )


def proof(source: BoundSource = "certificate", **bounds: float) -> CheckedBound:
    """A certificate that holds."""
    return CheckedBound(bounds=bounds, source=source)


@pytest.mark.parametrize(
    ("objective", "bound", "gap"),
    [
        (3.0, 2.0, 0.5),
        (2.0, 3.0, 1 / 3),
        (-3.0, -2.0, 0.5),
        (0.0, 0.0, 0.0),
        (1.0, 0.0, None),
        (None, 1.0, None),
        (1.0, None, None),
    ],
)
def test_gap_is_relative_to_the_bound(
    objective: float | None, bound: float | None, gap: float | None
) -> None:
    """The gap is |objective - bound| / |bound|; a bound of zero has one only at zero."""
    assert relative_gap(objective, bound) == gap


def test_values_are_compared_with_a_relative_tolerance_only() -> None:
    assert matches(1.0, 1.0 + 1e-10, 1e-9)
    assert not matches(1e-9, 2e-9, 1e-9)
    assert not matches(None, 0.0, 1e-9)
    assert matches(None, None, 1e-9)


def test_closed_gap_is_optimal_and_verified() -> None:
    found = assess(plan(2.0), proof(cost=2.0), tolerance=1e-6)
    assert (found.status, found.gap, found.verified) == ("optimal", 0.0, True)
    assert (found.bound_source, found.bound_verified) == ("certificate", True)


def test_open_gap_is_feasible_unless_the_tolerance_allows_it() -> None:
    """`optimal` means within the tolerance that was asked for."""
    assert assess(plan(2.0001), proof(cost=2.0), tolerance=1e-6).status == "feasible"
    assert assess(plan(2.0001), proof(cost=2.0), tolerance=6e-5).status == "optimal"


@pytest.mark.parametrize("tolerance", [0.06, 3.0, 1e300])
def test_gap_above_the_cap_is_never_closed(tolerance: float) -> None:
    """Whatever gap was asked for, a plan 1 % from its bound is not called optimal."""
    assert assess(plan(2.02), proof(cost=2.0), tolerance=tolerance).status == "feasible"
    found = assess(plan(2.02), proof(cost=1.5), tolerance=tolerance, solver_bound=2.0)
    assert (found.status, found.bound_source) == ("feasible", "certificate")


def test_a_plan_without_a_bound_has_no_gap_and_is_not_optimal() -> None:
    found = assess(plan(2.0), None, tolerance=1e-6)
    assert (found.status, found.bound, found.gap) == ("feasible", None, None)
    assert (found.bound_source, found.verified) == (None, True)


def test_unknown_objective_has_no_gap() -> None:
    found = assess(plan(None), proof(cost=2.0), tolerance=1.0)
    assert (found.status, found.gap, found.bound) == ("feasible", None, 2.0)


def test_a_solver_reported_bound_closes_the_gap_but_is_unverified() -> None:
    found = assess(plan(2.0), None, tolerance=1e-6, solver_bound=2.0)
    assert (found.status, found.bound_source, found.bound_verified) == ("optimal", "solver", False)


@pytest.mark.parametrize(
    ("proven", "word", "bound", "source"),
    [
        (2.0, 2.0, 2.0, "certificate"),  # as strong as the word
        (1.5, 1.9, 1.5, "certificate"),  # neither closes the gap
        (1.5, 2.0, 2.0, "solver"),  # only the word closes it
    ],
)
def test_a_certificate_is_preferred_unless_only_the_solver_bound_closes_the_gap(
    proven: float, word: float, bound: float, source: str
) -> None:
    found = assess(plan(2.0), proof(cost=proven), tolerance=1e-6, solver_bound=word)
    assert (found.bound, found.bound_source) == (bound, source)


def test_a_solver_bound_that_the_plan_beats_is_dropped() -> None:
    found = assess(plan(2.0), None, tolerance=1.0, solver_bound=2.1)
    assert (found.bound, found.solver_bound_refuted, found.status) == (None, True, "feasible")


@pytest.mark.parametrize(("sense", "bound"), [("min", 2.1), ("max", 1.9)])
def test_a_plan_that_beats_a_certified_bound_is_a_conflict(sense: Sense, bound: float) -> None:
    found = assess(plan(2.0, sense=sense), proof(cost=bound), tolerance=1.0)
    assert [conflict.code for conflict in found.conflicts] == ["bound-contradicted"]


def test_a_plan_below_the_upper_bound_of_a_maximisation_is_no_conflict() -> None:
    found = assess(plan(1.9, sense="max"), proof(cost=2.0), tolerance=1e-6)
    assert (found.status, found.conflicts) == ("feasible", ())


def test_a_feasible_plan_conflicts_with_a_proof_of_infeasibility() -> None:
    found = assess(plan(1.0), CheckedBound(bounds={}, infeasible=True), tolerance=1.0)
    assert [conflict.code for conflict in found.conflicts] == ["infeasible-contradicted"]


def test_a_violating_plan_has_no_gap() -> None:
    found = assess(plan(1.0, broken=True), proof(cost=2.0), tolerance=1.0)
    assert (found.status, found.gap, found.verified) == ("violates_limits", None, False)
    assert found.conflicts == ()


def test_refuted_certificate_proves_nothing() -> None:
    """With one false claim the whole certificate is void."""
    checked = CheckedBound(bounds={"cost": 2.0}, violations=(BROKEN,))
    found = assess(plan(2.0), checked, tolerance=1e-6)
    assert (found.bound, found.status, found.verified) == (None, "feasible", False)


def test_infeasibility_is_verified_only_with_a_certificate() -> None:
    proved = assess(None, CheckedBound(bounds={}, infeasible=True), tolerance=1e-6)
    claimed = assess(None, None, tolerance=1e-6, claims_infeasible=True)
    assert (proved.status, proved.verified) == ("infeasible", True)
    assert (claimed.status, claimed.verified) == ("infeasible", False)


def test_no_plan_and_no_proof_is_unknown() -> None:
    """A bound without a plan is kept; it verifies nothing."""
    found = assess(None, proof(cost=2.0), tolerance=1e-6)
    assert (found.status, found.bound, found.bound_source) == ("unknown", 2.0, "certificate")
    assert not found.verified


def test_a_secondary_bound_applies_only_to_plans_optimal_in_the_first_objective() -> None:
    both = proof(cost=2.0, parts=4.0)
    assert assess(plan(2.0), both, tolerance=1e-6).objectives[1].bound == 4.0
    assert assess(plan(2.5), both, tolerance=1e-6).objectives[1].bound is None
    assert assess(plan(2.0, later=3.0), both, tolerance=1e-6).objectives[1].bound is None


@pytest.mark.parametrize(
    ("sense", "value", "bound"),
    [
        ("min", 2.0, 4.0),
        ("min", 2.0 + 1e-10, 4.0),
        ("min", 2.0 + 1e-7, None),
        ("min", 2.0 - 1e-7, 4.0),
        ("max", 2.0 - 1e-7, None),
        ("max", 2.0 + 1e-7, 4.0),
    ],
)
def test_a_secondary_bound_applies_only_up_to_its_stated_first_objective(
    sense: Sense, value: float, bound: float | None
) -> None:
    both = proof(cost=2.0, parts=4.0).model_copy(update={"holds_at": 2.0})
    found = assess(plan(value, sense=sense), both, tolerance=1e-6)
    assert (found.status, found.objectives[1].bound) == ("optimal", bound)


def scoped(scope: str | None) -> Evaluation:
    """A plan of one class of plans."""
    return plan(2.0).model_copy(update={"scope": scope})


@pytest.mark.parametrize(
    ("own", "status", "told"), [("some", "optimal", "some"), ("others", "feasible", None)]
)
def test_a_scoped_bound_is_not_applied_to_other_plans(
    own: str, status: str, told: str | None
) -> None:
    proved = proof(cost=2.0).model_copy(update={"scope": "some"})
    word = assess(scoped(own), None, tolerance=1e-6, solver_bound=2.0, solver_scope="some")
    for found in (assess(scoped(own), proved, tolerance=1e-6), word):
        assert (found.status, found.bound_scope) == (status, told)


def test_scoped_infeasibility_does_not_conflict_with_a_plan_outside_the_scope() -> None:
    proved = CheckedBound(bounds={}, infeasible=True, scope="some")
    other = assess(scoped("others"), proved, tolerance=1e-6)
    assert (other.status, other.conflicts, other.bound_scope) == ("feasible", (), None)
    same = assess(scoped("some"), proved, tolerance=1e-6)
    assert [conflict.code for conflict in same.conflicts] == ["infeasible-contradicted"]
    none = assess(None, proved, tolerance=1e-6)
    assert (none.status, none.verified, none.bound_scope) == ("infeasible", True, "some")


@pytest.mark.parametrize("scope", [None, "some"])
def test_solver_reported_infeasibility_keeps_its_scope(scope: str | None) -> None:
    found = assess(None, None, tolerance=1e-6, solver_scope=scope, claims_infeasible=True)
    assert (found.status, found.verified, found.bound_scope) == ("infeasible", False, scope)


@pytest.mark.parametrize(
    ("is_extended", "solver_bound", "bound", "source"),
    [(True, 9.0, 9.0, "solver"), (True, 7.0, 8.0, "certificate"), (False, 9.0, 8.0, "certificate")],
)
def test_with_added_constraints_the_gap_uses_the_tighter_bound(
    is_extended: bool, solver_bound: float, bound: float, source: str
) -> None:
    found = assess(
        plan(10.0),
        proof(cost=8.0),
        tolerance=1e-6,
        solver_bound=solver_bound,
        is_extended=is_extended,
    )
    assert (found.bound, found.bound_source) == (bound, source)
    assert found.gap == pytest.approx(10 / bound - 1)
