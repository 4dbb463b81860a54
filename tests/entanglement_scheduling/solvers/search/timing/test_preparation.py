"""An instance reaches the search for its periods, and only if it needs it."""

import pickle

import pytest

import planner as pl
from planner.models.entanglement_scheduling import Instance
from planner.solvers.entanglement_scheduling.search.timing import preparation

pytestmark = pytest.mark.usefixtures("in_process")
ONE_LINK = {
    "problem": "entanglement_scheduling",
    "schema_version": 2,
    "name": "one link",
    "mode": "timetable",
    "topology": {"kind": "line", "size": 2},
    "workload": {
        "kind": "demands",
        "demands": [{"from": "0", "to": "1", "min_fidelity": 0.6, "rate": "1 Hz"}],
    },
}


def test_the_copy_that_a_worker_gets_can_choose_its_periods():
    instance = pl.load(ONE_LINK)
    copy = pickle.loads(pickle.dumps(instance))
    assert copy.limits.periods is None
    assert copy.view.instance.limits.periods == (instance.view.period[0],)


def test_verifying_a_stored_result_runs_no_search(monkeypatch, tmp_path):
    pl.solve(ONE_LINK).save(tmp_path / "result.json")
    monkeypatch.delattr(preparation, "stop_when")
    assert pl.verify(pl.Result.load(tmp_path / "result.json"))


def test_an_instance_that_bypassed_the_loader_gets_the_same_periods():
    loaded = pl.load(ONE_LINK)
    bare = Instance.model_validate(loaded.data())
    assert bare.view.period.tolist() == loaded.view.period.tolist()
