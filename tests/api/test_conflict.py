"""An infeasible formulation names a minimal set of its added constraints."""

import random
from dataclasses import replace

import networkx as nx
import pulp
import pytest

import planner as pl
from planner.solvers import by_formulation
from planner.solvers.conflict import Conflict, find_conflict
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import Outcome, Status
from planner.solvers.libraries import library_named

WAN = {
    "problem": "flow_splitting",
    "topology": {"link_rate": "100G", "links": [["w", "x"], ["x", "z"], ["w", "y"], ["y", "z"]]},
    "workload": {"demands": [{"from": "w", "to": "z", "rate": "100 Gbit/s"}]},
}
RING = {"problem": "gossip_rates", "topology": nx.cycle_graph(3), "objective": "fastest_mixing"}
EXPERTS = {"problem": "expert_placement", "topology": {"gpus": 2}, "workload": {"loads": [[9, 1]]}}


def drained():
    """Return the WAN with both of its paths too narrow together, and two harmless limits."""
    formulation = pl.formulate(WAN)
    load = formulation.variables["utilisation"]
    formulation.add(load["w", "x"] <= 0.9, "headroom")
    formulation.add([load["x", "z"] <= 0.3], "drain x")
    formulation.add(load["y", "z"] <= 0.95)
    formulation.add({"y": load["w", "y"] <= 0.3}, "drain y")
    return formulation


def test_an_infeasible_result_names_the_added_constraints_that_conflict(tmp_path):
    formulation = drained()
    formulation.solve().save(tmp_path / "none.json")
    result = pl.Result.load(tmp_path / "none.json")

    assert formulation.conflict == Conflict(("drain x", "drain y"), is_minimal=True)
    assert result.headline.endswith(
        "under `drain x` and `drain y` conflict, and the conflict needs each of them."
    )
    assert pl.verify(result).ok
    assert all(variable.varValue is None for variable in formulation.model.variables())


def test_a_feasible_model_has_no_conflict():
    formulation = drained()
    formulation.solve()
    formulation.constraints["drain y"]["y"].changeRHS(0.8)
    assert formulation.solve().value == pytest.approx(0.7)
    assert formulation.conflict is None


@pytest.mark.exhaustive
def test_a_conflict_lists_one_label_of_a_constraint_that_was_added_under_two():
    formulation = pl.formulate(RING)
    row = formulation.variables["rate"]["0", "1"] >= 5
    formulation.add(row, "first")
    formulation.add(row, "second")
    formulation.solve()
    assert formulation.conflict.labels == ("second",)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("instance", "kind"), [(RING, "sdp"), (EXPERTS, "linear"), (EXPERTS, "cp")]
)
def test_every_modelling_library_isolates_a_minimal_set_of_conflicting_constraints(instance, kind):
    formulation = pl.formulate(instance, kind)
    first, second, *_ = formulation.variables["rate" if kind == "sdp" else "copies"].values()
    formulation.add(second >= 0, "harmless")
    formulation.add(first <= 0, "forbid")
    formulation.add(2 * first >= 1, "require")
    assert formulation.solve().status == "infeasible"
    assert formulation.conflict == Conflict(("forbid", "require"), is_minimal=True)


def test_added_constraints_are_not_blamed_for_the_instance():
    # One crew cannot finish both activities in time.
    work = [{"name": x, "duration": 2, "demand": {"crew": 1}, "latest_end": 3} for x in "xy"]
    crew = [{"name": "crew", "capacity": 1}]
    project = {"problem": "rcpsp", "resources": crew, "activities": work}
    formulation = pl.formulate(project)
    formulation.add(formulation.variables["start"]["x"] >= 9, "late")
    assert "infeasible even without the constraints from `add`" in formulation.solve().headline
    assert formulation.conflict == Conflict((), is_minimal=True)


@pytest.mark.parametrize("ends_run", [False, True])
def test_a_conflict_search_that_times_out_is_not_reported_as_minimal(monkeypatch, ends_run):
    solve, runs = by_formulation._run_engine, []

    def late(library, backend, model, run, *arguments):
        runs.append(run)
        outcome = solve(library, backend, model, run, *arguments)
        if len(runs) == 1:
            if ends_run:
                monkeypatch.setattr(Run, "remaining", lambda self: 0.0)
            return outcome
        return replace(outcome, status=Status.UNKNOWN, stopped_by="time")

    monkeypatch.setattr(by_formulation, "_run_engine", late)
    formulation = drained()
    result = formulation.solve(time_limit=600)

    assert result.status == "infeasible"
    assert "The time did not suffice to isolate the conflict" in result.headline
    labels = ("headroom", "drain x", "added", "drain y")
    assert formulation.conflict == Conflict(labels, is_minimal=False, stopped_by="time")
    assert (len(runs) == 1) == ends_run
    assert all(run.budget.time_limit < 400 for run in runs[1:])


@pytest.mark.parametrize("seed", range(10))
def test_the_conflict_is_one_of_the_minimal_ones_after_few_solves(seed):
    draw = random.Random(seed)
    model = pulp.LpProblem()
    x = model.add_variable("x")
    added = {f"row{n}": [model.addConstraint(x <= n, f"row{n}")] for n in range(200)}
    rows = draw.sample(list(added), 6)
    conflicts = [set(rows[:2]), set(rows[2:5]), {rows[0], rows[5]}]
    solves = []

    def solve(reduced, run):
        solves.append({row.name for row in reduced.constraints()})
        is_infeasible = any(each <= solves[-1] for each in conflicts)
        status = Status.INFEASIBLE if is_infeasible else Status.OPTIMAL
        return Outcome(status=status, backend="highs", version="")

    found = find_conflict(library_named("pulp"), model, added, solve, Run())
    assert found.is_minimal
    assert set(found.labels) in conflicts
    assert len(solves) < 50


@pytest.mark.exhaustive
def test_a_model_that_covers_only_some_plans_names_its_conflict_too():
    job = {"sequence": 2048, "global_batch": 32}
    data = {"problem": "heterogeneous_training", "cluster": "dgx_h100:1", "model": "llama-3-8b"}
    formulation = pl.formulate(data | {"job": job, "search": {"pipeline": [2], "interleave": [1]}})
    layers = formulation.variables["layers"]
    formulation.add(layers[0] <= 13, "few")
    formulation.add(layers[0] >= 15, "many")

    result = formulation.solve()
    assert not result.is_infeasible
    assert "under `few` and `many` conflict" in result.headline
