"""Plans, results and exports as Python values."""

import pickle

import numpy as np
import pytest
from repeats import ALL, all_but, repeated
from small_instances import small_file
from suite import CORE

import planner as pl
from planner.results import array_store

PAIR = {"problem": "gossip_rates", "topology": {"edges": [["NA", "b"]]}, "objective": "fdla"}


@repeated(
    "problem",
    [*CORE, "rcpsp", "passing_order"],
    quick=all_but("heterogeneous_training", "expert_placement", "entanglement_scheduling"),
    in_ci=ALL,
)
def test_a_result_equals_its_copies(problem, tmp_path):
    result = pl.solve(small_file(problem))
    [file, *_] = result.save(tmp_path / "result.json")
    for copy in (pickle.loads(pickle.dumps(result)), pl.Result.load(file)):
        assert (copy, copy.plan) == (result, result.plan)
        again = pl.evaluate(copy.instance, copy.plan)
        assert (again.value, again.instance.sha256) == (result.value, result.instance.sha256)
        assert again != result
    assert pl.replace(result.instance, "name", "other").name == "other"


def test_results_differ_by_plan_and_instance_but_not_by_time():
    tasks = [{"name": "a", "duration": 5}, {"name": "b", "duration": 1}]
    project = {"problem": "rcpsp", "activities": tasks}
    early, late = (pl.types.rcpsp.SchedulePlan(start=[0, at]) for at in (1, 2))
    assert early != late
    assert early != [0, 1]
    result = pl.evaluate(project, early)
    assert result == pl.evaluate(project, early)
    assert result != result.model_copy(update={"plan": late})
    assert result != pl.evaluate(project | {"name": "other"}, early)


def test_a_plan_differs_from_its_prefix():
    class Route(pl.Plan):
        kind: str = "route"
        hops: tuple[str, ...]

    assert Route(hops=("a", "b")) == Route(hops=("a", "b")) != Route(hops=("a",))


def test_an_export_without_a_path_returns_its_data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = pl.solve(PAIR)
    assert pl.export(result, "mixing-matrix")["matrix"] == pytest.approx(np.full((2, 2), 0.5))
    assert pl.export(result, "gossip-rates")["a"].tolist() == ["NA"]
    assert pl.evaluate(PAIR, pl.export(result, "plan-json")).plan == result.plan
    assert "Minimize" in pl.export(small_file("flow_splitting"), "lp")
    assert not list(tmp_path.iterdir())


def test_long_arrays_are_part_of_the_exported_data(monkeypatch):
    result = pl.solve(PAIR)
    short = pl.export(result, "plan-json")
    monkeypatch.setattr(array_store, "LONG", 0)
    assert pl.export(result, "plan-json") == short
