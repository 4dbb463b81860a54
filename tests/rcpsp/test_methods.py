"""Generated and searched schedules keep every limit and reach what is known of them."""

from pathlib import Path

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.rcpsp.check import check_certificate
from planner.models.rcpsp.evaluate import evaluate
from planner.models.rcpsp.lags import sufficient_horizon
from planner.models.rcpsp.plan import SchedulePlan
from planner.solvers.contract import Budget, Run, first_fit
from planner.solvers.rcpsp import METHODS, by_cpsat, sgs
from planner.solvers.rcpsp.generation import has_cycle, mirrored, network, parallel, serial
from planner.solvers.rcpsp.sgs import RULES, priorities

INSTANCES = Path(__file__).parents[2] / "instances" / "rcpsp"
HEAD = {"problem": "rcpsp", "schema_version": 1, "name": "drawn"}


def drawn(seed, activities=20):
    """Return a random project with two resources and minimum lags only."""
    rng = np.random.default_rng(seed)
    return pl.load({
        **HEAD,
        "resources": [{"name": "r", "capacity": 4}, {"name": "s", "capacity": 3}],
        "activities": [
            {"name": f"a{i}", "duration": int(rng.integers(0, 6)),
             "demand": {"r": int(rng.integers(0, 5)), "s": int(rng.integers(0, 4))},
             "successors": [f"a{j}" for j in range(i + 1, activities) if rng.random() < 0.1]}
            for i in range(activities)
        ],
        "time_lags": [{"from": f"a{i}", "to": f"a{i + 2}", "min": int(rng.integers(0, 9))}
                      for i in range(0, activities - 2, 5)],
    })  # fmt: skip


def violations(instance, start):
    """Return what a schedule breaks."""
    return evaluate(instance, SchedulePlan(start=start)).violations


@pytest.mark.parametrize(
    ("name", "method"),
    [("late_start", "sgs"), ("too_heavy", "sgs"), ("concrete", "branching"), ("forty", "cpsat")],
)
def test_auto_starts_a_solver_only_where_it_is_needed(name, method):
    """A schedule that meets a bound, and a search of a few steps, take less than its start."""
    assert first_fit(METHODS, pl.load(INSTANCES / f"{name}.yaml")).method == method


@repeated("rule", RULES, quick=2)
@pytest.mark.parametrize("scheme", [serial, parallel])
def test_generated_schedules_keep_every_limit(rule, scheme):
    """Each scheme with each rule gives a feasible schedule, and so does justifying it."""
    for seed in range(5):
        instance = drawn(seed)
        view = instance.view
        forward = network(view)
        start = scheme(forward, priorities(view, rule))
        assert violations(instance, start) == ()
        better = sgs.justify(view, forward, mirrored(view), start)
        assert violations(instance, better) == ()
        assert sgs.makespan(view, better) <= sgs.makespan(view, start)


def test_serial_schedules_are_active():
    """No activity of a serial schedule can start a period earlier while all others stay."""
    instance = drawn(3)
    start = serial(network(instance.view), priorities(instance.view, "lft"))
    for each in np.flatnonzero(start):
        earlier = start.copy()
        earlier[each] -= 1
        assert violations(instance, earlier)


def test_maximum_lags_are_left_to_search():
    """`sgs` refuses lags that lead round in a circle and names the method that takes them."""
    data = drawn(0).data()
    data["time_lags"] = [{"from": "a0", "to": "a1", "min": 0, "max": 5}]
    instance = pl.load(data)
    assert has_cycle(instance.view)
    with pytest.raises(pl.CapabilityError, match="cpsat"):
        pl.solve(instance, "sgs")


@pytest.mark.exhaustive
def test_samples_are_seeded():
    """The same seed gives the same schedule; without samples it cannot be better."""
    instance = drawn(1, 40)
    first, again = (pl.solve(instance, "sgs", seed=4, options={"samples": 20}) for _ in range(2))
    assert first.plan.start.tolist() == again.plan.start.tolist()
    bare = pl.solve(instance, "sgs", options={"samples": 0})
    assert first.value <= bare.value


def test_every_start_of_an_optimum_fits_below_the_longest_makespan():
    """The ceiling of the search is no less than what is optimal with minimum lags."""
    for seed in range(5):
        instance = drawn(seed, 8)
        assert pl.solve(instance, "branching").value <= sufficient_horizon(instance.view)


def test_a_limit_that_is_reached_is_not_an_optimum():
    """Without time there is the first schedule at most, and it is optimal only by its bound."""
    instance = drawn(2, 60)
    answer = sgs.solve(instance, Run(Budget(time_limit=1e-6)))
    assert answer.stopped_by == "time"
    result = pl.solve(instance, "sgs", time_limit=0.01)
    assert result.plan is not None
    assert (result.status == "optimal") is (result.gap == 0)


def test_exact_methods_agree_with_lags():
    """CP-SAT and the complete search find the same makespan, or both that there is no plan."""
    for limit in (3, 6):
        data = drawn(7, 9).data()
        data["time_lags"] = [{"from": "a0", "to": "a5", "min": 1, "max": limit},
                             {"from": "a2", "to": "a4", "max": limit}]  # fmt: skip
        found = [pl.solve(data, method) for method in ("cpsat", "branching")]
        assert len({(each.status, each.value) for each in found}) == 1
        assert all(pl.verify(each).ok for each in found)


def test_long_periods_do_not_hinder_the_search():
    """Durations in milliseconds are searched in the longest period that divides them all."""
    jobs = [{"name": f"a{i}", "duration": 1_000_000, "demand": {"r": 1 + i % 2}} for i in range(9)]
    data = {**HEAD, "resources": [{"name": "r", "capacity": 2}], "activities": jobs}
    result = pl.solve(data)
    assert (result.status, result.value) == ("optimal", 7_000_000)


def test_cpsat_stopped_at_once_says_so():
    """With next to no time nothing is called optimal that was not proved."""
    data = drawn(5, 60).data()
    result = pl.solve(data, time_limit=1e-9)
    assert result.status in {"unknown", "feasible"}
    assert result.stopped_by == "time"


@pytest.mark.parametrize("samples", ["x", -1, 1.5, True])
def test_bad_number_of_samples_is_refused(samples):
    """The option of `sgs` has a code of its own, not a traceback."""
    with pytest.raises(pl.InputError) as error:
        pl.solve(drawn(0), "sgs", options={"samples": samples})
    assert error.value.findings[0].code == "option-value"


@pytest.mark.exhaustive
def test_wider_gap_ends_earlier():
    """A gap of a half is closed by a bound of two thirds, and the result says what is left."""
    result = pl.solve(drawn(2, 40), gap=0.5)
    assert result.status in {"optimal", "feasible"}
    assert result.gap <= 0.5


def test_bounds_are_whole_periods():
    """5 periods of work over 2 units are 5 at least, where nothing lasts less."""
    jobs = [{"name": f"a{i}", "duration": 5, "demand": {"r": 1}} for i in range(3)]
    data = {**HEAD, "resources": [{"name": "r", "capacity": 2}], "activities": jobs}
    result = pl.solve(data, "sgs")
    assert (result.status, result.value, result.bound_source) == ("optimal", 10, "certificate")
    assert check_certificate(pl.load(data), result.certificate).bounds == {"makespan": 10}


@pytest.mark.exhaustive
def test_large_projects_have_a_plan_and_a_bound_at_once():
    """The first schedule needs no improvement to be reported, with a bound that is re-checked."""
    instance = drawn(4, 300)
    told = []
    by_cpsat.solve(
        instance,
        Run(Budget(time_limit=1e-3), listener=lambda progress, answer: told.append(answer)),
    )
    assert violations(instance, told[0].plan.start) == ()
    assert check_certificate(instance, told[0].certificate).violations == ()


@repeated(
    ("name", "least"),
    [("two_crews", 5), ("concrete", 7), ("forty", 81), ("sixty_four", None)],
    quick=["two_crews", "concrete"],
    in_ci=ALL,
)
def test_there_is_a_schedule_before_the_worker_starts(name, least):
    """Small projects are solved at once, with a proof; of others there is a schedule."""
    instance = pl.load(INSTANCES / f"{name}.yaml")
    run = Run(Budget(time_limit=60.0))
    answer = by_cpsat.opening(instance, run)
    assert (answer is None) == (least is None)
    found = evaluate(instance, run.incumbent.plan)
    assert not found.violations
    if answer is not None:
        assert found.objective.value == answer.certificate.value == least


def test_maximum_lags_are_searched_before_the_worker_starts():
    """A project that generation cannot plan has a schedule as well."""
    data = drawn(3, activities=30).model_dump(mode="json", by_alias=True, exclude_none=True)
    lags = [*data["time_lags"], {"from": "a0", "to": "a1", "min": 1, "max": 9}]
    instance = pl.load({**data, "time_lags": lags})
    assert has_cycle(instance.view)
    run = Run(Budget(time_limit=60.0))
    answer = by_cpsat.opening(instance, run)
    assert not evaluate(instance, (answer or run.incumbent).plan).violations
