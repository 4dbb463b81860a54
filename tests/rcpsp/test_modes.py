"""Modes, budgets and breaks against a brute force that reads the fields period by period."""

from pathlib import Path

import numpy as np
import pytest
from project_brute_force import has_plan
from random_instances.rcpsp import draw_modes
from reference_optima.rcpsp import optimum
from repeats import repeated

import planner as pl
from benchmarks.support.projects import building_site
from planner.formats import export_file, import_file
from planner.models.rcpsp import check_certificate, evaluate, explain, tree
from planner.models.rcpsp.bounds import find_impossible
from planner.models.rcpsp.certificate import BoundsCertificate, ExcludedCertificate, PricesProof
from planner.models.rcpsp.plan import ModesPlan, SchedulePlan
from planner.models.rcpsp.prices import Priced
from planner.models.rcpsp.scenarios import delays
from planner.solvers.contract import Run
from planner.solvers.rcpsp.modes.generation import improving
from planner.solvers.rcpsp.modes.model import MultiModeModel
from planner.solvers.rcpsp.modes.multipliers import overruns
from planner.solvers.rcpsp.modes.proofs import Trees, resource_prices
from planner.solvers.rcpsp.modes.search import opening, solve

OVERTIME = Path(__file__).parents[2] / "instances/rcpsp/overtime.yaml"
MM = """\
RESOURCES
  - renewable                 :  1   R
  - nonrenewable              :  1   N
  - doubly constrained        :  0   D
****
PRECEDENCE RELATIONS:
jobnr.    #modes  #successors   successors
   1        2          1           2
   2        2          1           3
   3        1          0
****
REQUESTS/DURATIONS:
jobnr. mode duration  R 1  N 1
----
  1      1     2       3    5
         2     6       1    1
  2      1     1       2    4
         2     3       2    0
  3      1     0       0    0
****
RESOURCEAVAILABILITIES:
  R 1  N 1
    3    6
"""
MMLIB = MM.replace("RESOURCEAVAILABILITIES:", "\n RESOURCE AVAILABILITIES ").replace("  ", "\t")


@repeated("seed", range(400), quick=1, in_ci=10)
def test_plan_and_proof_meet_at_the_brute_force(seed):
    data = draw_modes(np.random.default_rng(seed))
    instance = pl.load(data)
    answer, best = solve(instance, Run()), optimum(instance)
    checked = check_certificate(instance, answer.certificate)
    assert (answer.objective, checked.bounds.get("makespan")) == (best, best)
    assert checked.infeasible == (best is None)
    if best is not None:
        assert not evaluate(instance, answer.plan).violations
    if best is not None and best ** len(data["activities"]) < 10_000:
        assert has_plan(data, int(best))
        assert not has_plan(data, int(best) - 1)


@repeated("seed", range(400), quick=[2], in_ci=10)
def test_no_prices_and_no_tree_exclude_the_optimum(seed):
    rng, best = np.random.default_rng([1, seed]), None
    while not best:
        instance = pl.load(draw_modes(rng))
        best = int(optimum(instance) or 0)
    project = instance.project
    sizes = {"arcs": project.arcs, "ends": project.first_mode, "resources": project.capacity}
    for _ in range(10):
        drawn = {key: rng.integers(-4, 4, len(each)).clip(0) for key, each in sizes.items()}
        prices = PricesProof(**drawn)
        assert Priced(project, prices).value() <= best
    assert Priced(project, resource_prices(project)).value() <= best
    assert find_impossible(instance.view) is None
    trees = Trees(project, prices, lambda: False)
    assert trees.refute(best, tree.WORK) is None
    assert tree.Rules(project, best - 1, prices).refutes(trees.refute(best - 1, tree.WORK).branches)
    for proof, _ in overruns(project, 0, best + 3, 30, lambda: False):
        if proof is None:
            continue
        certificate = BoundsCertificate(value=proof.horizon + 1, proof=proof)
        assert check_certificate(instance, certificate).bounds["makespan"] <= best
        later = proof.model_copy(
            update={"horizon": best, "periods": np.zeros(best * project.renewable.sum(), int)}
        )
        assert check_certificate(
            instance, BoundsCertificate(value=best + 1, proof=later)
        ).violations
    for plan in improving(project, rng.random(len(project.activity_of)), rng, 25, lambda: False):
        assert not evaluate(instance, plan).violations


@pytest.mark.parametrize(
    ("plan", "code"),
    [
        (ModesPlan(start=[0, 3, 5], mode=[1, 1, 0]), "budget-overspent"),
        (ModesPlan(start=[0, 3, 5], mode=[0, 1, 0]), "precedence-broken"),
        (ModesPlan(start=[0, 7, 9], mode=[0, 2, 0]), "mode-range"),
        (ModesPlan(start=[0, 7, 9], mode=[0, 1]), "plan-shape"),
        (SchedulePlan(start=[0, 7, 12]), "plan-shape"),
    ],
)
def test_broken_plans_are_named(plan, code):
    assert [each.code for each in evaluate(pl.load(OVERTIME), plan).violations] == [code]


def test_a_small_project_needs_no_solver():
    answer = opening(pl.load(OVERTIME.with_name("easter.yaml")), Run())
    assert (answer.objective, answer.certificate.value, answer.backends) == (25, 25, {})


@repeated("activities", [30, 60, 120, 300], quick=2)
def test_maximum_lags_and_weekends_get_a_plan_without_a_solver(activities):
    instance, run = pl.load(building_site(activities, 3)), Run()
    opening(instance, run)
    assert not evaluate(instance, run.incumbent.plan).violations


def test_a_part_without_a_plan_is_named():
    instance = pl.load(building_site(20, 0))
    certificate = solve(instance, Run()).certificate
    (reason,) = check_certificate(instance, certificate).reasons
    assert (reason.where, reason.constraint) == ("a4, a6, a14, a16", "time_lags[1].max")
    assert optimum(pl.load(instance.data() | _only(instance, reason.where.split(", ")))) is None
    for members in ([0, 1, 2, 3], [4, 6, 14, 20], [6, 4, 14, 16]):
        other = certificate.model_copy(update={"members": np.array(members)})
        assert check_certificate(instance, other).violations


def _only(instance, names):
    data = instance.data()
    rows = [
        each | {"successors": [name for name in each.get("successors", []) if name in names]}
        for each in data["activities"]
        if each["name"] in names
    ]
    lags = [each for each in data["time_lags"] if each["from"] in names and each["to"] in names]
    return {"activities": rows, "time_lags": lags}


def large(money):
    modes = [
        {"duration": 1, "demand": {"crew": 2, "money": 2}},
        {"duration": 3, "demand": {"crew": 2, "money": 1}},
    ]
    resources = [
        {"name": "crew", "capacity": 5, "breaks": [{"from": 5, "to": 7, "every": 7}]},
        {"name": "money", "capacity": money, "renewable": False},
    ]
    activities = [{"name": f"a{each}", "modes": modes} for each in range(420)]
    return pl.load(pl.load(OVERTIME).data() | {"resources": resources, "activities": activities})


@pytest.mark.exhaustive
def test_a_large_project_is_priced_without_a_solver():
    instance, run = large(630), Run()
    assert opening(instance, run) is None
    assert not evaluate(instance, run.incumbent.plan).violations
    # Half can be quick: 1,680 crew-days take 336 working days, which end on day 470.
    assert 460 <= check_certificate(instance, run.incumbent.certificate).bounds["makespan"] <= 470
    assert check_certificate(large(400), opening(large(400), Run()).certificate).infeasible


@pytest.mark.exhaustive
def test_too_many_breaks_are_kept_from_the_solver(monkeypatch):
    monkeypatch.setattr("planner.solvers.rcpsp.modes.steps._MAX_BREAKS", 1000)
    monkeypatch.setattr("planner.solvers.rcpsp.modes.search._SAMPLES_WITHOUT_SOLVER", 1)
    answer = solve(large(630), Run())
    assert (answer.backends, answer.stopped_by, answer.certificate.value) == ({}, None, 470)
    assert answer.plan is not None


def test_building_the_programme_can_be_stopped():
    with pytest.raises(TimeoutError):
        MultiModeModel(pl.load(OVERTIME).project, 0, 20, None, lambda: True)


def test_false_proofs_are_refused():
    instance = pl.load(OVERTIME)
    prices = PricesProof(arcs=[0, 0], ends=[0, 0, 0], resources=[0, 0])
    proof = Trees(instance.project, prices, lambda: False).refute(9, tree.WORK)

    def faults(value=10, **changes):
        certificate = BoundsCertificate(value=value, proof=proof.model_copy(update=changes))
        return [each.code for each in check_certificate(instance, certificate).violations]

    assert faults() == []
    assert faults(11) == ["certificate-value"]
    assert faults(11, horizon=10) == ["certificate-kind"]
    assert faults(branches=np.array([[0, 0, 2]])) == faults(horizon=10**30) == ["certificate-shape"]
    negative = prices.model_copy(update={"resources": np.array([0, -1])})
    assert faults(prices=negative) == ["certificate-shape"]
    assert not check_certificate(instance, ExcludedCertificate(proof=proof)).infeasible


def test_budget_is_explained_and_modes_are_delayed():
    instance = pl.load(OVERTIME)
    _, budget = explain(instance, ModesPlan(start=[0, 7, 9], mode=[0, 1, 1]), None)
    assert "`overtime` of `racks` would raise the usage to 16 of 10" in budget.message
    _, changes = next(delays(instance, share=2.0))
    assert changes["activities[0].modes[1].duration"] > 3
    with pytest.raises(pl.CapabilityError, match="cpsat"):
        pl.solve(instance, "sgs")


@pytest.mark.parametrize("text", [MM, MMLIB], ids=["PSPLIB", "MMLIB"])
def test_files_are_read_as_the_peer_reads_them(text, tmp_path):
    path = tmp_path / "small.mm"
    path.write_text(text)
    instance = pl.load(dict(import_file("psplib", path)))
    export_file("psplib", pl.solve(instance), instance, tmp_path / "sol")
    lines = (tmp_path / "sol").read_text().splitlines()
    assert lines[:4] == [
        "makespan 5",
        "job start duration end mode",
        "job1 0 2 2 1",
        "job2 2 3 5 2",
    ]
    peer = pytest.importorskip("psplib").parse(path, "psplib")
    modes = [mode for each in peer.activities for mode in each.modes]
    assert instance.project.duration.tolist() == [each.duration for each in modes]
    assert instance.project.demand.tolist() == [each.demands for each in modes]
    assert instance.project.renewable.tolist() == [each.renewable for each in peer.resources]


def test_deadline_is_not_blamed_alone_beside_a_maximum_lag_of_zero():
    modes = [{"name": crew, "duration": 4, "demand": {crew: 1}} for crew in "xy"]
    data = {
        "problem": "rcpsp",
        "resources": [{"name": crew, "capacity": 1} for crew in "xy"],
        "activities": [{"name": name, "modes": modes, "latest_end": 100} for name in "abc"],
        "time_lags": [{"from": "a", "to": name, "min": 0, "max": 0} for name in "bc"],
    }
    (reason,) = pl.solve(data).why
    assert reason.code == "deadlines-conflict"
    assert "maximum lag" in reason.message
