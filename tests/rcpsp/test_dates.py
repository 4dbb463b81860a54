"""Time windows and weighted tardiness, against brute force and hand calculations."""

import numpy as np
import pytest
from project_brute_force import least
from random_instances.rcpsp import draw, draw_modes, with_dates
from reference_optima.rcpsp import optimum
from repeats import repeated

import planner as pl
from planner.models.rcpsp import check_certificate, evaluate, explain, table, tardiness
from planner.models.rcpsp.bounds import find_impossible
from planner.models.rcpsp.certificate import BoundsCertificate, PathProof, TardinessProof
from planner.models.rcpsp.plan import SchedulePlan
from planner.models.rcpsp.table import timeline
from planner.solvers.contract import Run
from planner.solvers.rcpsp import branching, sgs
from planner.solvers.rcpsp.methods import solve_by_cpsat
from planner.solvers.rcpsp.modes.generation import improving
from planner.solvers.rcpsp.modes.multipliers import lagrangian


def one_crew(*activities, **more):
    rows = [
        {"name": name, "demand": {"crew": 1}, **each}
        for name, each in zip("abcd", activities, strict=False)
    ]
    resources = [{"name": "crew", "capacity": 1}]
    return {"problem": "rcpsp", "resources": resources, "activities": rows, **more}


def drawn(rng):
    data = (draw_modes if rng.random() < 0.5 else draw)(rng)
    return with_dates(data, rng) if len(data["activities"]) <= 5 else drawn(rng)


WINDOW = one_crew({"duration": 3, "earliest_start": 1, "latest_end": 4}, {"duration": 2})
LATE = one_crew(
    {"duration": 4, "due": 4},
    {"duration": 2, "due": 3, "weight": 5},
    {"duration": 1},
    objective="weighted_tardiness",
)


@repeated("seed", range(400), quick=3, in_ci=12)
def test_plan_and_proof_meet_at_the_brute_force(seed):
    data = drawn(np.random.default_rng([2, seed]))
    instance = pl.load(data)
    best = optimum(instance)
    methods = [solve_by_cpsat]
    if instance.project.is_plain:
        methods.append(branching.solve)
        if sgs.refuses(instance) is None:
            assert not evaluate(instance, sgs.solve(instance, Run()).plan).violations
    for solve in methods:
        answer = solve(instance, Run())
        checked = check_certificate(instance, answer.certificate)
        assert (answer.objective, checked.bounds.get(instance.objective)) == (best, best)
        assert checked.infeasible == bool(checked.reasons) == (best is None)
        if best is not None:
            evaluation = evaluate(instance, answer.plan)
            assert (evaluation.objective.value, evaluation.violations) == (best, ())
            assert explain(instance, answer.plan, answer.certificate)
    if len(data["activities"]) <= 3:
        assert least(data, 45) == (np.inf if best is None else best)


@repeated("seed", range(200), quick=1, in_ci=8)
def test_no_multipliers_exceed_the_optimum(seed):
    rng, best = np.random.default_rng([3, seed]), None
    while best is None:
        data = drawn(rng)
        best = optimum(instance := pl.load(data)) if "objective" in data else None
    project = instance.project
    assert find_impossible(instance.view) is None
    for plan in improving(project, rng.random(len(project.activity_of)), rng, 20, lambda: False):
        assert not evaluate(instance, plan).violations
    # Aiming too high, with any horizon, drives the multipliers to wherever the bound is unsound.
    for horizon in (3, project.horizon):
        late = np.full(len(project.first_mode), horizon)
        (value, proof), _ = lagrangian(project, late + 9, 40, lambda: False)
        assert value <= best
        for branches in ([], [[1, 0, 0]]):
            tree = proof.model_copy(update={"branches": np.array(branches, int).reshape(-1, 3)})
            assert tardiness.proved_bound(project, tree, best + 1) <= best


def test_a_window_forces_idle_time():
    result = pl.solve(WINDOW)
    assert (result.status, result.value, result.plan.start.tolist()) == ("optimal", 6, [1, 4])
    instance = pl.load(WINDOW)
    assert explain(instance, result.plan, None)[-1].constraint == "activities[0].earliest_start"
    for start, code, field in [
        (0, "start-too-early", "earliest_start"),
        (2, "deadline-missed", "latest_end"),
    ]:
        (found,) = evaluate(instance, SchedulePlan(start=[start, 5])).violations
        assert (found.code, found.constraint, found.amount) == (code, f"activities[0].{field}", 1)


def test_tardiness_is_weighted_and_shown():
    instance = pl.load(LATE)
    # b first: a ends at 6, 2 late. a first: b ends at 6, 3 late at 5 each.
    assert evaluate(instance, SchedulePlan(start=[0, 4, 6])).objective.value == 15
    answer = solve_by_cpsat(instance, Run())
    assert (answer.objective, answer.certificate.value) == (2, 2)
    columns = {each.name: each.values.tolist() for each in table(instance, answer.plan).columns}
    assert columns["activity"] == ["b", "a", "c"]
    shown = [columns[name] for name in ("due", "weight", "tardiness")]
    np.testing.assert_equal(shown, [[3, 4, np.nan], [5, 1, np.nan], [0, 2, np.nan]])
    # b could slip until its due date, but a is late already and waits for its crew.
    assert timeline(instance, answer.plan).details["slack"].tolist() == [0, 0, 0]
    more_crews = pl.replace(instance, "resources[0].capacity", 3)
    assert timeline(more_crews, answer.plan).details["slack"].tolist() == [1, 0, 0]
    by_makespan = evaluate(pl.load(LATE | {"objective": "makespan"}), answer.plan)
    assert (by_makespan.objective.value, by_makespan.metrics["weighted_tardiness"]) == (7, 2)
    assert "objective: weighted_tardiness" in by_makespan.notes[0]


def test_false_tardiness_proofs_are_refused():
    instance = pl.load(LATE)
    proof = TardinessProof(periods=[4096] * 4, horizon=4, budgets=[], arcs=[], kept=[])

    def faults(value, proof):
        checked = check_certificate(instance, BoundsCertificate(value=value, proof=proof))
        return [each.code for each in checked.violations]

    # At 1 per period a costs 4 and b 2 wherever they start; 4 periods are refunded.
    assert faults(2, proof) == []
    assert faults(3, proof) == ["certificate-value"]
    assert faults(2, PathProof(path=[0])) == ["certificate-kind"]
    for periods in ([-1] * 4, [1] * 3, [2**60] * 4):
        changed = proof.model_copy(update={"periods": np.array(periods)})
        assert faults(0, changed) == ["certificate-shape"]


@pytest.mark.parametrize(
    ("data", "code", "fields"),
    [
        (
            one_crew(
                {"duration": 3, "earliest_start": 2, "successors": ["b"]},
                {"duration": 2, "latest_end": 6},
            ),
            "window-too-short",
            ["[1].latest_end", "[0].earliest_start", "[0].successors"],
        ),
        (
            one_crew({"duration": 3, "latest_end": 5}, {"duration": 3, "latest_end": 4}),
            "deadlines-conflict",
            ["[1].latest_end"],
        ),
        (
            one_crew(
                {"modes": [{"duration": 3}], "latest_end": 4}, {"duration": 3, "latest_end": 5}
            ),
            "deadlines-conflict",
            ["[0].latest_end"],
        ),
    ],
)
def test_infeasibility_names_the_deadline(data, code, fields):
    instance = pl.load(data)
    reasons = check_certificate(instance, solve_by_cpsat(instance, Run()).certificate).reasons
    assert [(each.code, each.constraint) for each in reasons] == [
        (code, f"activities{field}") for field in fields
    ]


def test_dates_count_working_time():
    calendar = {"start": "2027-03-01", "period": "4 h", "holidays": ["2027-03-03"]}  # A Monday.
    data = one_crew(
        {"duration": 1, "earliest_start": "2027-03-06", "latest_end": "2027-03-08", "due": "2 d"},
        {"duration": 1, "earliest_start": "2027-02-01", "due": "2027-02-25 00:00:00"},
        calendar=calendar,
    )
    dates = pl.load(data).project.dates
    assert dates.earliest_start.tolist() == [8, 0]
    assert (dates.latest_end[0], dates.due.tolist()) == (10, [4, -2])


@pytest.mark.parametrize(
    ("data", "code"),
    [
        (one_crew({"duration": 1, "weight": 2}), "due-missing"),
        (one_crew({"duration": 1}, objective="weighted_tardiness"), "due-missing"),
        (one_crew({"duration": 1, "due": "2027-03-01"}), "calendar-missing"),
        (one_crew({"duration": 1, "due": "2027-02-30"}), "calendar-value"),
        (one_crew({"duration": 1, "latest_end": "1/3/2027"}), "calendar-value"),
    ],
)
def test_invalid_dates_are_one_error(data, code):
    with pytest.raises(pl.InputError) as error:
        pl.load(data)
    assert [each.code for each in error.value.findings] == [code]


def interrupted(**more):
    """`a` cannot end by 4, since it pauses from 1 to 3; the deadline of `b` is harmless."""
    data = one_crew(
        {"duration": 3, "latest_end": 4, "due": 7},
        {"duration": 1, "latest_end": 20},
        {"duration": 1},
        **more,
    )
    data["resources"][0]["breaks"] = [{"from": 1, "to": 3}]
    return data


@pytest.mark.exhaustive
@pytest.mark.parametrize("objective", ["makespan", "weighted_tardiness"])
def test_a_break_that_excludes_a_deadline_is_proved_and_names_no_other(objective):
    result = pl.solve(interrupted(objective=objective))
    assert (result.status, bool(pl.verify(result))) == ("infeasible", True)
    assert [(why.constraint, why.where) for why in result.why] == [
        ("activities[0].latest_end", "a")
    ]


def test_reasons_give_the_dates_of_a_calendar():
    calendar = {"start": "2027-03-01"}  # a Monday
    window = {"duration": 3, "earliest_start": "2027-03-04", "latest_end": "2027-03-05"}
    deadline, release = pl.solve(one_crew(window, calendar=calendar)).why
    assert "by period 5 (2027-03-05), but cannot end before 6 (2027-03-08)" in deadline.message
    assert "in period 3 (2027-03-04)" in release.message
    late = {"duration": 6, "due": "2027-03-05"}
    instance = pl.load(one_crew(late, calendar=calendar, objective="weighted_tardiness"))
    *_, due = explain(instance, SchedulePlan(start=[0]), None)
    assert "due at 5 (2027-03-05) and ends at 6 (2027-03-08)" in due.message


def test_reason_names_the_maximum_lag_beside_a_minimum_of_zero():
    lags = [{"from": "a", "to": "b", "min": 0, "max": 3}]
    (reason,) = pl.solve(one_crew({"duration": 4}, {"duration": 4}, time_lags=lags)).why
    assert reason.where == "a to b"
    assert "`time_lags[0].max` is the tightest" in reason.message
    assert reason.constraint == "time_lags[0].min"  # As in stored results, which must verify.
