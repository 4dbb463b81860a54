"""The scheduling baseline, common periods and the stopping rule, on overloaded networks."""

import itertools
import random
import sys

import pytest
from overloaded_networks import cities, link, switch

import planner as pl
from planner.models.entanglement_scheduling.costs.menus import Menus
from planner.results.instance import instance_of
from planner.solvers.contract import Budget, Run
from planner.solvers.entanglement_scheduling.baselines.tuned import in_best_periods
from planner.solvers.entanglement_scheduling.common.answers import plan_of
from planner.solvers.entanglement_scheduling.common.edf.plans import edf_starts, tuned_edf_plan
from planner.solvers.entanglement_scheduling.common.edf.tuned import Modes, tuned_edf
from planner.solvers.entanglement_scheduling.common.jobs import jobs_of
from planner.solvers.entanglement_scheduling.search.timetable import exact, patience
from planner.solvers.entanglement_scheduling.search.timetable.insertion import warm_start
from planner.solvers.entanglement_scheduling.search.timing import fitted as timing
from planner.solvers.entanglement_scheduling.search.timing import preparation, trials
from planner.solvers.entanglement_scheduling.search.timing.admission import AdmissionSearch
from planner.solvers.entanglement_scheduling.search.timing.fitted import common_period_edf

pytestmark = pytest.mark.usefixtures("in_process")


@pytest.fixture
def no_patience(monkeypatch):
    """Give CP-SAT no time, so that no value depends on the speed of the machine."""
    monkeypatch.setattr(patience, "PATIENCE", 0)


def shuffled(data):
    demands = data["workload"]["demands"]
    return data | {"workload": {"demands": random.Random(0).sample(demands, len(demands))}}


def disjoint_pairs(qubits):
    """Return eight pairs of users at a switch, each of which keeps two of its qubits busy."""
    links = [link(f"user{number}", "hub", 0.99, 100) for number in range(16)]
    demands = [
        {"from": f"user{first}", "to": f"user{first + 1}", "min_fidelity": 0.8, "rate": "30 Hz"}
        for first in range(0, 16, 2)
    ]
    nodes = [{"name": "hub", "communication_qubits": qubits}]
    nodes += [{"name": each["a"]} for each in links]
    topology = {"nodes": nodes, "links": links, "storage_qubits": 0}
    return switch(0) | {"topology": topology, "workload": {"demands": demands}, "mode": "timetable"}


@pytest.mark.parametrize("qubits", [2, 8, 16])
def test_the_tuned_scheduler_uses_all_qubits_of_a_node(qubits):
    periods = {"hardware.slot": "0.1 ms", "limits.periods": [120] * 8}
    instance = pl.load(disjoint_pairs(qubits), overrides=periods)
    assert all(2 * own[0].length > 120 for own in instance.view.shapes)

    result = pl.evaluate(instance, tuned_edf_plan(instance))
    assert (result.metrics["admitted"], result.violations) == (qubits // 2, ())


@pytest.mark.exhaustive
@pytest.mark.usefixtures("no_patience")
def test_a_common_period_leaves_out_storage_that_is_scarce():
    """The shortest protocols store both pairs at the hub, which has storage for only one demand."""
    data = switch(3, demands=21) | {"objective": "demands", "mode": "timetable"}
    hub = {"name": "hub", "communication_qubits": 8, "storage_qubits": 2}
    data["topology"] |= {"nodes": [hub, *({"name": user} for user in "abcdefg")]}
    data["topology"] |= {"communication_qubits": 1, "storage_qubits": 1}
    data["hardware"] = {"storage_time": "1 s", "communication_time": "1 s", "swap_success": 0.5}

    def admitted(storage):
        hub["storage_qubits"] = storage
        instance = pl.load(data)._with_chosen("hardware", link_success="fitted")
        return len(common_period_edf(instance).warm_start)

    assert admitted(storage=2) >= admitted(storage=0) > 0


def test_a_common_period_uses_a_detour_around_a_full_hub():
    """Each demand fills the hub, and the second has a slower route through another repeater."""
    data = disjoint_pairs(qubits=2)
    data["workload"]["demands"] = data["workload"]["demands"][:2]
    data["topology"]["nodes"].append({"name": "bypass", "communication_qubits": 2})
    data["topology"]["links"] += [link(user, "bypass", 0.99, 95) for user in ("user2", "user3")]

    instance = pl.load(data)._with_chosen("hardware", link_success="fitted")
    widened = instance._with_chosen("protocols", widened=True)
    assert len(common_period_edf(widened).warm_start) == 2


@pytest.mark.exhaustive
def test_annealing_improves_a_small_timetable_with_a_common_period(monkeypatch):
    def throughput():
        instance = pl.load(cities(3_822_511_289))._with_chosen("hardware", link_success="fitted")
        best = timing.fitted_timing(instance).best
        return sum(best.instance.workload.demands[j].rate for j in best.warm_start)

    annealed = throughput()
    monkeypatch.setattr(trials, "ANNEALING_ROUNDS", 0)
    assert annealed > throughput()


@pytest.mark.exhaustive
def test_the_model_lists_the_demands_in_the_same_order_whatever_the_input():
    orders = []
    for data in (switch(0, demands=6), shuffled(switch(0, demands=6))):
        view = pl.load(data, overrides={"hardware.slot": "1 ms", "limits.periods": [60] * 6}).view
        orders.append([view.described(job.demand) for job in jobs_of(view).jobs])
    assert orders[0] == orders[1] != []


def test_the_search_takes_the_demands_in_the_same_order_whatever_the_input():
    orders = []
    for data in (switch(0), shuffled(switch(0))):
        instance = pl.load(data)._with_chosen("hardware", link_success="fitted")
        view = Menus(instance, ()).view
        orders.append([view.described(j) for j in timing._demand_order(view)])
    assert orders[0] == orders[1]


@pytest.mark.exhaustive
def test_a_common_period_gives_the_same_timetable_in_any_order():
    timetables = []
    for data in (cities(0, demands=8), shuffled(cities(0, demands=8))):
        instance = pl.load(data)._with_chosen("hardware", link_success="fitted")
        common = common_period_edf(instance)
        assert len(set(common.instance.limits.periods)) == 1
        view = common.instance.view
        rows = common.warm_start.items()
        timetables.append({view.described(j): starts for j, (_, starts) in rows})
    assert timetables[0] == timetables[1] != {}


@pytest.mark.exhaustive
@pytest.mark.usefixtures("no_patience")
def test_a_stored_result_with_one_common_period_reproduces_its_edf_baseline():
    links = [link("o", "x", 0.97, 110), link("o", "y", 0.97, 140), link("o", "z", 0.97, 150)]
    links += [link(*ends, 0.99, 400) for ends in ("xa", "xb", "yc", "yd", "ze", "zf")]
    pairs = ["ac", "ad", "ae", "af", "bc", "bd", "be", "bf", "ce", "cf", "de", "df", "ab", "cd"]
    demands = [
        {"from": a, "to": b, "min_fidelity": 0.8, "rate": f"{rate} Hz"}
        for (a, b), rate in zip(pairs, itertools.cycle([6, 4, 10]))
    ]
    data = cities(0) | {"workload": {"demands": demands}}
    data["topology"]["links"] = links
    result = pl.solve(data)
    stored = pl.load(result.instance)
    assert len(set(stored.limits.periods)) == 1
    assert common_period_edf(stored).warm_start == instance_of(result)._common_edf.warm_start

    best = in_best_periods(stored)
    assert pl.evaluate(best.instance, best.plan).value == result.performance.baseline.value


@pytest.mark.exhaustive
def test_the_admission_search_can_restart_from_the_edf_timetable():
    instance = pl.load(switch(0))._with_chosen("hardware", link_success="fitted")
    menus = Menus(instance, range(18))
    search = AdmissionSearch(menus.view, {j: menus.options(j, 1) for j in menus.ranges})
    scheduled = search.edf_timetable()
    search.packing.restart_from({})
    trials._screen(search, rounds=0)
    assert search.placed

    search.packing.restart_from(scheduled)
    timetable = search.timetable()
    timetable.instance._warm_start = timetable.warm_start
    view = timetable.instance.view
    result = pl.evaluate(timetable.instance, plan_of(view, warm_start(view)))
    assert (result.metrics["admitted"], result.violations) == (len(scheduled), ())


def tasks_on_one_qubit(*tasks, **fields):
    """Return rigid tasks that are given as (period, length)."""
    listed = [
        {"name": f"task{index}", "period": period, "length": slots, "busy": {"0-C0": [[0, slots]]}}
        for index, (period, slots) in enumerate(tasks)
    ]
    data = {
        "problem": "entanglement_scheduling",
        "topology": {"kind": "line", "size": 2},
        "workload": {"kind": "tasks", "tasks": listed},
    }
    return pl.load(data | fields)


@pytest.mark.parametrize(("jitter", "admitted"), [("windows", 2), ("zero", 1)])
def test_the_tuned_scheduler_keeps_jitter_limits(jitter, admitted):
    """Tasks of coprime periods collide unless a start is moved."""
    view = tasks_on_one_qubit((2, 1), (3, 1), limits={"jitter": jitter}).view
    modes = {j: Modes(int(view.period[j]), shapes) for j, shapes in enumerate(view.shapes)}
    assert len(tuned_edf(view, modes)) == admitted


def test_the_exact_search_starts_from_the_baseline(monkeypatch):
    instance, run = tasks_on_one_qubit((2, 1), (3, 1)), Run()
    monkeypatch.setattr(exact, "greedy_schedule", lambda *_: {})
    monkeypatch.setattr(exact, "independent_components", lambda _: run.stop() or [])
    assert len(edf_starts(instance, run)) == 2
    assert exact.windows(instance, run).plan.demand.tolist() == [0, 1]


@pytest.mark.parametrize("is_default", [True, False])
def test_the_stagnation_timer_restarts_and_applies_only_by_default(monkeypatch, is_default):
    instance = pl.load(switch(0, demands=1)).view.instance
    now = [0.0]
    monkeypatch.setattr(patience, "process_time", lambda: now[0])
    clock = patience.Patience(instance, Run(Budget(is_default_effort=is_default)))
    now[0] = 1.0
    clock.renew()
    now[0] = 2.0
    assert clock.stopping() is None
    now[0] = 3.0
    assert clock.stopping() == ("time" if is_default else None)


@pytest.mark.exhaustive
@pytest.mark.usefixtures("no_patience")
def test_a_stop_on_stagnation_is_noted_is_no_timeout_and_starts_no_further_method(monkeypatch):
    for module in ("solve", "anytime"):  # However slow the machine is, it reaches no cutoff.
        monkeypatch.setattr(sys.modules[f"planner.api.{module}"], "CUTOFF", 1e6)
    result = pl.solve(switch(1))
    assert (result.method, result.status, result.stopped_by) == ("windows", "feasible", None)
    assert patience.NOTE in result.provenance.notes
    assert not any("`lns`" in note for note in result.provenance.notes)


@pytest.mark.exhaustive
@pytest.mark.usefixtures("no_patience")
def test_the_choice_of_periods_obeys_the_cutoff(monkeypatch):
    monkeypatch.setattr(sys.modules["planner.api.solve"], "CUTOFF", 0.0)
    monkeypatch.setattr(preparation, "MIN_SEARCH_TIME", 0)
    result = pl.solve(cities(0) | {"mode": "timetable"})
    assert result.stopped_by == "time"
    assert result.value > 0
