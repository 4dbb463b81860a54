"""Solving with a previous plan changes few routes per target, and loses no time."""

import numpy as np
import pytest
from answer_text import said
from repeats import repeated

import planner as pl
from planner.models.flow_splitting.evaluate import evaluate
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.search.failures import repair_candidates, route_repair
from planner.solvers.flow_splitting.search.routes.per_target import run_heuristics
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

RING = {"collective": {"operation": "all_gather", "placement": "striped", "size": "16 GB"}}
FAILED = {"failed_links": [["leaf1", "spine0"]]}


def fabric(workload=RING, routes="per_target", **changes):
    topology = {"kind": "leaf_spine", "leaves": 4, "spines": 5, "hosts_per_leaf": 4}
    topology |= {"link_rate": "1 GB/s", "nic_rate": "1 GB/s"} | changes
    workload = workload | {"routes": routes}
    return pl.load({"problem": "flow_splitting", "topology": topology, "workload": workload})


def flows(pairs, size="1 GB"):
    return {
        "flows": [{"from": f"host{a}", "to": f"host{b}", "size": size} for a, b in pairs if a != b]
    }


@pytest.mark.parametrize(
    ("routes", "method"),
    [("per_target", "auto"), ("per_target_or_ecmp", "auto"), ("per_target", "fewest_changes")],
)
def test_only_the_two_broken_routes_move_to_the_spare_spine(routes, method):
    old = pl.solve(fabric(routes=routes))
    new = pl.solve(fabric(routes=routes, **FAILED), method, previous=old)
    assert (new.value, new.metrics["changed_routes"]) == (pytest.approx(15), 2)
    assert pl.verify(new)
    assert new.provenance.notes[-1].endswith("2 routes changed, on leaf0, leaf1.")


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("before", "after", "changed"),
    [
        ({"spines": 4} | FAILED, {"spines": 4}, 2),
        ({"spines": 4}, {"spines": 3}, 4),
        ({"routes": "per_flow"}, FAILED, 2),
        ({"routes": "per_target_or_ecmp", "spines": 3}, {"spines": 4}, 4),
        ({"routes": "per_target_or_ecmp", "spines": 3}, {"spines": 3}, 4),
    ],
    ids=["link restored", "spine removed", "from paths", "spine added", "ECMP forbidden"],
)
def test_other_changes_move_only_the_routes_that_must(before, after, changed):
    new = pl.solve(fabric(**after), previous=pl.solve(fabric(**before)))
    assert new.value == pytest.approx(pl.solve(fabric(**after)).value)
    assert f"{changed} routes changed" in said(new)


def test_a_route_counts_once_for_all_its_flows():
    """Leaf 1 reaches three targets over the failed link, and three leaves reach one of its own."""
    workload = {"collective": {"operation": "all_to_all", "size": "16 GB"}}
    new = pl.solve(fabric(workload, **FAILED), previous=pl.solve(fabric(workload)))
    assert (new.metrics["changed_routes"], new.metrics["changed_parts"]) == (6, 24)


@pytest.mark.exhaustive
def test_intact_leaves_keep_hashing_although_a_new_plan_pins_everything():
    shape = {"routes": "per_target_or_ecmp", "leaves": 8, "spines": 3}
    new = pl.solve(fabric(**shape, **FAILED), previous=pl.solve(fabric(**shape)))
    assert new.value == pytest.approx(pl.solve(fabric(**shape, **FAILED)).value, rel=0.005)
    assert new.metrics["changed_routes"] == 4  # Two broke, and leaf 1 had two hashed.


@pytest.mark.exhaustive
def test_balancing_jobs_moves_no_working_route():
    long = {"name": "long"} | flows([(8, 12)], "99 GB")
    short = {"name": "short"} | flows([(0, 4), (1, 5), (2, 6)])
    workload = {"jobs": [long, short]}
    old = pl.solve(fabric(workload, spines=1))
    new = pl.solve(fabric(workload, failed_links=[["leaf2", "spine0"]]), previous=old)
    assert new.metrics["changed_routes"] == 1


@pytest.mark.parametrize("max_ejections", [0, 4])
@repeated("seed", range(200), quick=2, in_ci=24)
def test_arbitrary_paths_become_valid_routes_as_fast_as_the_guide(seed, max_ejections, monkeypatch):
    rng = np.random.default_rng(seed)
    lanes = [{"parallel_links": 2}, {"planes": {"count": 2, "striped": False}}, {}][seed % 3]
    shape = {"spines": 3, "nic_rate": "9 GB/s"} | lanes
    instance = fabric(flows(rng.integers(16, size=(40, 2))), **shape, **FAILED)
    search = DestinationRoutingSearch(instance.view, Run())
    search.rounds_left = 10
    fresh = run_heuristics(search)

    search.restart_from(rng.integers(search.routes.count, size=search.group_count))
    run = Run(previous=search.answer().plan)
    monkeypatch.setattr(repair_candidates, "EJECTION_LIMITS", (max_ejections,))
    repaired = route_repair.repair_routes(instance, fresh, 1.0, run)
    evaluation = evaluate(instance, repaired.plan)
    assert not evaluation.violations
    assert evaluation.objective.value == pytest.approx(repaired.objective)
    assert repaired.objective <= fresh.objective * (1 + 1e-8)


def test_a_stopped_repair_keeps_its_candidate_and_reports_the_stop(monkeypatch):
    old = pl.solve(fabric())
    instance = fabric(**FAILED)
    fresh = run_heuristics(DestinationRoutingSearch(instance.view, Run()))
    run = Run(previous=old.plan)

    def stop_after_first(*arguments, **options):
        yield next(repair_candidates.candidate_repairs(*arguments, **options))
        run.stop()
        run.check()

    monkeypatch.setattr(route_repair, "candidate_repairs", stop_after_first)
    repaired = route_repair.repair_routes(instance, fresh, 1.0, run)
    assert repaired.plan is not fresh.plan
    assert repaired.objective == pytest.approx(15)
    assert repaired.stopped_by == "interrupt"
