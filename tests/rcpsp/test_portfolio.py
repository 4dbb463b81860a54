"""Each search of the portfolio alone, against the evaluator and the complete enumeration."""

import math
from dataclasses import replace

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.rcpsp.bounds import find_impossible
from planner.models.rcpsp.certificate import ConflictCertificate
from planner.models.rcpsp.check import check_certificate
from planner.models.rcpsp.evaluate import evaluate
from planner.models.rcpsp.lags import NEVER, distances
from planner.models.rcpsp.plan import SchedulePlan
from planner.models.rcpsp.search import optimum
from planner.solvers.contract import Budget, Run
from planner.solvers.rcpsp import by_cpsat, sgs
from planner.solvers.rcpsp.batch_generation import BatchGenerator
from planner.solvers.rcpsp.cycle_structures import strong_components
from planner.solvers.rcpsp.generation import network, serial
from planner.solvers.rcpsp.genetic import Evolution
from planner.solvers.rcpsp.incumbent import Incumbent
from planner.solvers.rcpsp.neighbourhoods import around
from planner.solvers.rcpsp.portfolio import Portfolio


def drawn(seed, size, *, period=1, longest=6, capacities=(4, 3), maximum=False):
    """Return a project with milestones and lags of either sign."""
    rng = np.random.default_rng(seed)
    lags = [(i, int(rng.integers(-3, 5))) for i in range(0, size - 2, 3)]
    return pl.load({
        "problem": "rcpsp", "schema_version": 1, "name": "drawn",
        "resources": [{"name": f"r{k}", "capacity": c} for k, c in enumerate(capacities)],
        "activities": [
            {"name": f"a{i}", "duration": period * int(rng.integers(longest)),
             "demand": {f"r{k}": int(rng.integers(c + 1)) for k, c in enumerate(capacities)},
             "successors": [f"a{j}" for j in range(i + 3, size) if rng.random() < 2 / size]}
            for i in range(size)
        ],
        "time_lags": [{"from": f"a{i}", "to": f"a{i + 2}", "min": period * least,
                       **({"max": period * (least + 3)} if maximum else {})} for i, least in lags],
    })  # fmt: skip


def holds(instance, start):
    """Return whether a schedule keeps every limit."""
    return not evaluate(instance, SchedulePlan(start=start)).violations


@pytest.mark.exhaustive
@pytest.mark.parametrize("capacities", [(), (0, 1), (4, 3), (127, 128), (10_000_000,) * 5])
def test_a_population_is_generated_as_its_members_would_be(capacities):
    """In one word or several, each row equals the plain serial scheme."""
    for seed in range(4):
        view = drawn(seed, 25, capacities=capacities).view
        scheme, priority = BatchGenerator(view), np.random.default_rng(seed).random((6, 25))
        for start, order in zip(
            scheme.serial(priority), scheme.activity_lists(priority), strict=True
        ):
            assert start.tolist() == serial(network(view), order.argsort()).tolist()


@repeated("times", [{}, {"period": 7}, {"longest": 100_000}], quick=1, in_ci=ALL)
def test_bred_schedules_hold_and_beat_the_first(times):
    """Also in either direction of time, and where time is rounded during the search."""
    instance = drawn(1, 30, **times)
    view = instance.view
    first = serial(network(view), sgs.priorities(view, "lft"))
    bred = list(Evolution(view, np.random.default_rng(0)).schedules(first, 16, 12, lambda: 0.0))
    assert all(holds(instance, start) for start in bred)
    assert sgs.makespan(view, bred[-1]) < sgs.makespan(view, first)


def test_every_schedule_of_a_neighbourhood_is_one_of_the_project():
    """Although most activities have no demand in it."""
    rng = np.random.default_rng(0)
    for seed in range(8):
        instance = pl.load({**drawn(seed, 40).data(), "time_lags": []})
        start = serial(network(instance.view), rng.random(40))
        for size in (2, 5, 12, 60):
            near = around(instance.view, start, size, rng)
            assert (start[near.arcs[:, 1]] - start[near.arcs[:, 0]] >= near.arcs[:, 2]).all()
            assert holds(instance, serial(network(near), rng.random(40)))


@repeated("period", [1, 5], quick=(1,))
@repeated(
    "search",
    [
        lambda portfolio: portfolio._prover.prove(),
        lambda portfolio: portfolio._prover.solve_interval_model(math.inf, {}),
        Portfolio.search,
    ],
    ids=["booleans", "intervals", "structures first"],
    quick=1,
    in_ci=ALL,
)
def test_each_model_alone_closes_the_gap(search, period):
    """From no schedule to the optimum, or to the word that there is no plan."""
    feasible = set()
    for seed in range(12):
        instance = drawn(seed, 8, period=period, maximum=True)
        if find_impossible(instance.view) is None:
            best = Incumbent(instance.view, Run())
            search(Portfolio(best))
            assert best.is_closed
            assert best.answer().objective == optimum(instance)
            assert best.start is None or (
                holds(instance, best.start) and best.lower_bound == best.upper_bound
            )
            feasible.add(best.start is not None)
    assert feasible == {True, False}


@repeated("workers", [1, 2, 3], quick=1, in_ci=ALL)
def test_threads_report_only_schedules_that_hold(workers):
    """And end when the run is told to stop, here after the third schedule."""
    instance, told = drawn(2, 160, capacities=(9, 9, 9)), {}

    def listen(progress, answer):
        if answer is not None:
            told[answer.objective] = answer.plan.start
        if len(told) == 3:
            run.stop()

    run = Run(Budget(workers=workers, time_limit=60), listener=listen)
    best = Incumbent(instance.view, run)
    best.offer("first", serial(network(instance.view), np.arange(160)))
    Portfolio(best).search()
    assert best.answer().stopped_by == "interrupt"
    assert all(holds(instance, start) for start in told.values())
    assert best.lower_bound < best.upper_bound == min(told)


def test_two_activities_of_many_are_named_as_the_conflict():
    """They must start together and cannot; no other set passes for the proof."""
    data = drawn(0, 100).data()
    pair = [{"name": name, "duration": 2, "demand": {"r0": 3}} for name in ("pour", "level")]
    lag = {"from": "pour", "to": "level", "min": 0, "max": 1}
    instance = pl.load({**data, "activities": [*data["activities"], *pair], "time_lags": [lag]})
    result = pl.solve(instance)
    assert (result.status, result.certificate.members.tolist()) == ("infeasible", [100, 101])
    assert pl.verify(result).ok
    for members, code in (([100, 100], "kind"), ([0, 101], "kind"), ([101, 102], "shape")):
        checked = check_certificate(instance, ConflictCertificate(members=members))
        assert [each.code for each in checked.violations] == [f"certificate-{code}"]


def test_structures_are_the_strong_components_in_the_order_of_the_arcs():
    """As the longest paths between all pairs tell."""
    for seed in range(20):
        ends = np.random.default_rng(seed).integers(30, size=(45, 2))
        view = replace(drawn(seed, 30).view, arcs=np.column_stack([ends, np.full(45, -1)]))
        label, reaches = np.full(30, -1), distances(view) > NEVER
        for number, members in enumerate(strong_components(view)):
            label[members] = number
        assert ((label[:, None] == label) == (reaches & reaches.T)).all()
        assert (label[ends[:, 0]] <= label[ends[:, 1]]).all()


def test_each_pass_of_justification_is_reported_and_holds():
    """So that a limit loses one pass at most."""
    instance, told = drawn(2, 100, capacities=(9, 9, 9)), []
    best = Incumbent(instance.view, Run(listener=lambda _, answer: told.append(answer.plan.start)))
    best.offer("first", serial(network(instance.view), np.arange(100)))
    Portfolio(best)._heuristics.justify()
    assert len(told) > 2
    assert all(holds(instance, start) for start in told)


def test_the_bound_is_reported_before_there_is_a_schedule():
    """A limit that ends the worker early leaves it standing."""
    lag = {"from": "a0", "to": "a1", "min": 0, "max": 9}
    instance, run = pl.load({**drawn(0, 70).data(), "time_lags": [lag]}), Run()
    assert by_cpsat.opening(instance, run) is None
    assert run.incumbent.plan is None
    assert not check_certificate(instance, run.incumbent.certificate).violations
