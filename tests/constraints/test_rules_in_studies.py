"""Studies that vary the limit of a rule."""

from dataclasses import replace

import pytest
from ruled_instances import rule, wan

import planner as pl
from planner.api.request import Request
from planner.solvers.contract import Budget, Run
from planner.studies.definition.cases import Base
from planner.studies.running import solving
from planner.studies.running.batch import Batch, Task
from planner.studies.running.rule_limits import RuleLimitRound
from planner.studies.running.work import work
from planner.studies.storage.rows import Row

CAP = rule("utilisation", "cap", where={"from": "n0"}, for_each="link", at_most="30 %")
PATH = ("constraints", 0, "at_most")
BUDGET = Budget(time_limit=600, is_safeguard=True)


def batch_of(data, tasks=()):
    base = Base(data, None, None)
    return Batch("flow_splitting", (base,), BUDGET, {}, tuple(tasks))


def test_cases_share_the_search_without_rules_only_with_their_own_instance(monkeypatch):
    monkeypatch.setattr(solving, "_relaxed_searches", {})
    searched = []
    run_method = solving.run_method

    def counted(method, instance, request: Request, **more):
        searched.append(method.name)
        return run_method(method, instance, request, **more)

    monkeypatch.setattr(solving, "run_method", counted)
    changes = [[(PATH, limit)] for limit in ("15 %", "20 %", None)]
    changes.append([(("topology", "link_rate"), "200 Gbit/s"), (PATH, None)])
    tasks = [Task(id=str(at), changes=tuple(each)) for at, each in enumerate(changes)]
    *_, free, faster = work(batch_of(wan(CAP), tasks), Run())

    assert searched.count("multi_commodity") == 2
    assert free.objective == pytest.approx(pl.solve(wan()).value) == 2 * faster.objective


class Rows(dict):
    """A store whose documents are the names of its rows."""

    def row(self, identity):
        return self.get(identity)

    def document(self, identity):
        return identity.encode()

    def defer(self, row):
        self[row.id] = row


def stored_round(objectives, axis="constraints[cap].at_most", status="feasible"):
    """Return the round and the store of a study with an objective for each value of an axis."""
    values = [None if label == "off" else label for label in objectives]
    study = pl.study({"study": 1, "name": "cost", "instance": wan(CAP), "axes": {axis: values}})
    common = {"problem": "flow_splitting", "method": "auto", "seed": 0, "time_limit": 1.0}
    store = Rows()
    for label, value in objectives.items():
        answered = {"outcome": "answered", "status": status, "performance": value and object()}
        store[label] = Row(id=label, objective=value, **common, **answered)
    cases = dict(zip(objectives, study.cases, strict=True))
    return RuleLimitRound(store, batch_of(wan(CAP)), cases), store


def starts(rule_round):
    return {task.id: task.previous.decode() for each in rule_round.batches() for task in each.tasks}


def test_a_case_starts_from_the_best_plan_under_tighter_limits():
    objectives = {"20 %": 0.52, "0.25": 0.5, "30 %": 0.51, "40 %": None, "50 %": 0.4, "off": 0.45}
    rule_round, _ = stored_round(objectives)
    assert starts(rule_round) == {"30 %": "0.25", "40 %": "0.25", "off": "50 %"}


def test_optimal_cases_and_other_axes_need_no_second_search():
    assert not starts(stored_round({"20 %": 0.4, "30 %": 0.5}, status="optimal")[0])
    assert not starts(stored_round({"100G": 0.5, "200G": 0.4}, "topology.link_rate")[0])


def test_only_a_better_reply_is_kept():
    rule_round, store = stored_round({"20 %": 0.4, "30 %": 0.5})
    for objective in (0.4, 0.6):
        rule_round.keep(replace(store["30 %"], objective=objective))
        assert store["30 %"].objective == 0.4


@pytest.mark.exhaustive
def test_a_run_mends_a_stored_case_that_a_tighter_one_beats(tmp_path):
    from planner.studies.storage.store import Store

    axes = {"constraints[cap].at_most": ["30 %", "90 %"]}
    study = pl.study({"study": 1, "name": "cost", "instance": wan(CAP), "axes": axes})
    path = tmp_path / "cost.results.db"
    before = study.run(workers=1, store=path).to_frame().filter(regex="^max_util").iloc[:, 0]

    store = Store(path)
    with store.writing("test"):
        [(identity,)] = store.db.execute("SELECT id FROM cases WHERE number = 1")
        store.put(replace(store.row(identity), objective=9.0, status="feasible"))
        store.commit()

    after = study.run(workers=1, store=path).to_frame().filter(regex="^max_util").iloc[:, 0]
    assert after.tolist() == pytest.approx(before.tolist())
