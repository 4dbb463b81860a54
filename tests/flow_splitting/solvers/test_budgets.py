"""Time limits: caching, initial solutions, and the results of stopped methods."""

import dataclasses

import numpy as np
import pytest
from random_instances import flow_splitting as samples
from small_graphs import graph

import planner as pl
from planner.api.request import Request
from planner.api.running import run_method
from planner.models.base.grouping import order_by
from planner.models.flow_splitting import Instance
from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.solvers.contract import Answer, Budget, Method, Run
from planner.solvers.flow_splitting import METHODS
from planner.solvers.flow_splitting.common import flow_classes
from planner.solvers.flow_splitting.search.fabric import routing
from planner.solvers.flow_splitting.search.fabric.initial_plan import report_initial_plan
from planner.solvers.flow_splitting.search.fabric.unsplittable import exact_search
from planner.solvers.flow_splitting.search.graph import (
    greedy_paths,
    rerouting,
)

LATE = Budget(time_limit=1.0)
FAILED = [{"leaf": "leaf0", "spine": "spine1"}, {"leaf": "leaf3", "spine": "spine0"}]


@pytest.fixture
def fresh(on_fabric):
    """Return a uniform all-to-all between leaves after two failures that nobody has asked of."""
    return on_fabric(leaves=6, spines=4, failed_links=FAILED, demands={"uniform": 1.0})


def test_a_computation_is_cached_per_instance(fresh, on_fabric):
    asked = []

    @cached_per_view
    def question(instance):
        asked.append(instance)
        return len(asked)

    other = on_fabric(leaves=2, spines=1, demands={"uniform": 1.0})
    assert [question(fresh), question(fresh), question(other), question(fresh)] == [1, 1, 2, 1]


def test_the_initial_solution_is_returned_at_the_time_limit(fresh):
    for name in ("isolated", "slow"):
        method = Method(
            name=name,
            proves="exact",
            summary="",
            entry="nowhere:never",
            isolated=name != "slow",
            is_quick=lambda instance: False,
            opening="planner.solvers.flow_splitting.search.fabric.initial_plan:report_initial_plan",
        )
        answer = run_method(method, fresh, Request(budget=LATE), elapsed=2.0).answer
        assert answer.stopped_by == "time"
        assert answer.plan is not None
        assert answer.certificate is not None


def test_a_method_past_its_deadline_gives_a_verified_plan_and_a_bound(fresh):
    for name in ("halving", "equal_search", "routing"):
        found = pl.solve(fresh, name, time_limit=1e-9)
        assert (found.status, found.stopped_by) == ("feasible", "time")
        assert found.verified
        assert found.bound is not None


def test_only_slow_methods_under_a_time_limit_run_in_a_worker(fresh, monkeypatch):
    away = []
    monkeypatch.setattr(
        "planner.solvers.isolation.run_isolated",
        lambda entry, instance, run: away.append(entry) or Answer(),
    )
    entry = "planner.solvers.flow_splitting.baselines.lpt:solve"
    for is_quick in (True, False):
        method = Method(
            name="m",
            proves="baseline",
            summary="",
            entry=entry,
            is_quick=lambda instance, quick=is_quick: quick,
        )
        for limit in (None, 60.0):
            run_method(method, fresh, Request(budget=Budget(time_limit=limit)))
    assert away == [entry]


def test_an_optimal_initial_solution_starts_no_worker(on_fabric, judge):
    instance = on_fabric(leaves=5, spines=5, demands={"uniform": 1.0}, splitting="whole")
    run = Run()
    answer = report_initial_plan(instance, run)
    assert answer is run.incumbent
    judge(instance, answer)
    exact = next(method for method in METHODS if method.name == "exact")
    found = run_method(exact, instance, Request(budget=LATE), elapsed=2.0).answer
    assert found.stopped_by is None


def test_no_initial_plan_for_unreachable_or_too_many_flows(on_fabric):
    """With too many flows there is still a bound."""
    alone = [{"leaf": "leaf0", "spine": f"spine{number}"} for number in range(2)]
    cut_off = on_fabric(leaves=3, spines=2, failed_links=alone, demands={"uniform": 1.0})
    collective = {"operation": "all_to_all", "size": 1.0}
    huge = on_fabric(leaves=64, spines=2, hosts_per_leaf=64, collective=collective)
    for instance in (cut_off, huge):
        run = Run()
        assert report_initial_plan(instance, run) is None
        assert not run.has_plan
        assert (run.incumbent is None) == (instance is cut_off)


def test_a_baseline_stopped_without_a_plan_still_has_a_bound(fresh):
    lpt = next(method for method in METHODS if method.name == "lpt")
    late = dataclasses.replace(lpt, is_quick=lambda instance: False)
    found = run_method(late, fresh, Request(budget=LATE), elapsed=2.0).answer
    assert found.plan is None
    assert found.stopped_by == "time"
    assert found.certificate.value == pytest.approx(5 / 3, rel=1e-9)


def test_the_initial_solution_splits_a_large_flow_where_allowed(on_fabric, judge):
    flows = [("leaf0", "leaf1", 40.0), *[("leaf0", "leaf1", 0.01), ("leaf2", "leaf1", 0.01)] * 9]
    for splitting, value in (("free", 10.04), ("equal", 10.04), ("whole", 40.0)):
        instance = on_fabric(leaves=3, spines=4, flows=flows, splitting=splitting)
        run = Run()
        report_initial_plan(instance, run)
        found, _ = judge(instance, run.incumbent)
        assert found.objective.value == pytest.approx(value, abs=0.011)


@pytest.mark.parametrize("sign", [1.0, -1.0])
def test_a_worse_plan_never_replaces_a_better_one(fresh, sign):
    """When minimising or maximising, the best plan and the latest certificate are kept."""
    run = Run()
    first, second = (Answer(plan=opening_plan(fresh), objective=sign * value) for value in (3, 4))
    run.report("first", answer=first, bound=sign * 2.0)
    proof = run_certificate(fresh)
    run.report("worse", answer=dataclasses.replace(second, certificate=proof))
    assert run.incumbent.plan is first.plan
    assert run.incumbent.certificate is proof
    assert run.trace[-1].objective == sign * 3
    run.report("better", answer=dataclasses.replace(second, objective=sign * 2.5))
    assert run.incumbent.plan is second.plan


def opening_plan(instance):
    """Return the plan of the opening, a new object each time."""
    run = Run()
    report_initial_plan(instance, run)
    return run.incumbent.plan


def run_certificate(instance):
    """Return the certificate of the opening."""
    run = Run()
    report_initial_plan(instance, run)
    return run.incumbent.certificate


@pytest.mark.exhaustive
@pytest.mark.parametrize("lanes", [1, 3])
def test_round_robin_loads_working_links_almost_equally(between_leaves, judge, lanes):
    rng = np.random.default_rng(1)
    source, target = rng.integers(0, 6, (2, 3_000))
    instance = between_leaves(
        source,
        target,
        leaves=6,
        spines=4,
        parallel_links=lanes,
        failed_links=[FAILED[0] | {"links": 1}, FAILED[1]],
        splitting="whole",
    )
    run = Run()
    report_initial_plan(instance, run)
    found, bound = judge(instance, run.incumbent)
    assert found.objective.value <= 1.2 * bound.bounds["completion_time"]


def test_extreme_size_ratios_do_not_overflow_the_flow_count_of_a_link(on_fabric, judge):
    flows = [("host7", "host0", 1.1e14), ("host6", "host3", 3.7e-9), ("host1", "host2", 1.7e-6),
             ("host6", "host0", 1.7e-6), ("host4", "host3", 2e-3)]  # fmt: skip
    instance = on_fabric(leaves=3, spines=2, hosts_per_leaf=3, flows=flows)
    found, bound = judge(instance, routing.solve(instance, Run()))
    assert found.objective.value == pytest.approx(bound.bounds["completion_time"], rel=1e-9)


@pytest.mark.exhaustive
def test_initial_solutions_of_random_instances_verify(judge):
    opened = 0
    for seed in range(60):
        data = samples.draw(np.random.default_rng(seed)) | {"pin": {}}
        instance = Instance.model_validate(data, context={"normalised": True})
        run = Run()
        (
            report_initial_plan
            if instance.view.network is None
            else greedy_paths.report_initial_plan
        )(instance, run)
        if run.has_plan:
            opened += 1
            judge(instance, run.incumbent)
    assert opened >= 40


@pytest.mark.parametrize("looks", [0, 3])
def test_longest_first_on_graphs_stops(looks, judge, monkeypatch):
    """After `looks` flows the time is up, and the remaining ones take their fastest paths."""
    placed = []
    search = rerouting.SinglePathRouting.least_busy_path
    monkeypatch.setattr(
        rerouting.SinglePathRouting,
        "least_busy_path",
        lambda routing, flow: placed.append(flow) or search(routing, flow),
    )
    square, flows = [(0, 1), (1, 3), (0, 2), (2, 3)], [(0, 3, 1.0)] * 9
    run, instance = Run(), graph(4, square, flows, "equal", link_rate=1.0)
    monkeypatch.setattr(run, "stopping", lambda: "time" if len(placed) >= looks else None)
    answer = greedy_paths.solve(instance, run)
    found, _ = judge(instance, answer)
    assert len(placed) == looks
    assert found.objective.value in ((9.0,) if looks == 0 else (7.0, 8.0))
    assert answer.stopped_by == "time"
    assert run.trace[0].objective is not None


def test_choices_are_counted_without_listing(on_fabric):
    """As many choices are counted as are listed, and few flows show that there are too many."""
    rng = np.random.default_rng(0)
    for seed in range(20):
        ends = rng.integers(0, 12, (30, 2))
        flows = [
            (f"host{a}", f"host{b}", float(rng.integers(1, 4))) for a, b in ends if a // 3 != b // 3
        ]
        fabric = {"leaves": 4, "hosts_per_leaf": 3, "spines": 4, "failed_links": FAILED}
        instance = on_fabric(splitting="whole", flows=flows, **fabric)
        step, view = instance.view.steps[0], instance.view
        ways = flow_classes.spine_choices(flow_classes.group_flows(step.traffic), view.fabric)
        assert flow_classes.count_choices(
            flow_classes.group_flows(step.traffic), view.fabric
        ) == len(ways.flow_class)
        assert flow_classes.fewest_choices(step.traffic, view.fabric) <= len(ways.flow_class)
        assert exact_search.refuses(instance, len(ways.flow_class)) is None
        assert exact_search.refuses(instance, len(ways.flow_class) - 1 - seed) is not None


def test_fast_orders_are_those_of_lexsort():
    """For few and for many nodes, ties in the order of the entries."""
    rng = np.random.default_rng(1)
    for nodes in (5, 100_000):
        one, two = rng.integers(0, nodes, (2, 400))
        size = rng.integers(0, 3, 400) / 2
        assert order_by(size, one, two).tolist() == np.lexsort((size, one, two)).tolist()
    assert not len(order_by(np.zeros(0), np.zeros(0, dtype=np.int64)))


def test_a_first_plan_that_meets_its_bound_is_the_answer(judge):
    """On a graph with one path per pair nothing is better, and no method starts."""
    data = {
        "problem": "flow_splitting",
        "schema_version": 1,
        "name": "path",
        "units": "normalised",
        "topology": {
            "kind": "graph",
            "nodes": 3,
            "link_rate": 1.0,
            "links": [{"a": "node0", "b": "node1"}, {"a": "node1", "b": "node2"}],
        },
        "workload": {"flows": [{"from": "node0", "to": "node2", "size": 3.0}] * 2},
    }
    for splitting in ("free", "equal", "whole"):
        data["workload"]["splitting"] = splitting
        result = pl.solve(data, time_limit=1e-3)
        assert (result.status, result.stopped_by) == ("optimal", None)
        assert result.objectives[1].bound == result.metrics["parts"] == 2
