"""Annealing keeps timetables valid, gains on overloaded networks, and lets `auto` end early."""

import itertools
import random

import pytest
from repeats import ALL, repeated

import planner as pl
from planner.api.answer import answer_of
from planner.models.base.errors import StoppedError
from planner.models.entanglement_scheduling.costs.menus import Menus
from planner.models.entanglement_scheduling.evaluate import evaluate
from planner.models.entanglement_scheduling.protocols.time_limit import stop_when
from planner.solvers.entanglement_scheduling.baselines import tuned
from planner.solvers.entanglement_scheduling.common import sizes
from planner.solvers.entanglement_scheduling.common.answers import plan_of
from planner.solvers.entanglement_scheduling.reporting import headline
from planner.solvers.entanglement_scheduling.search.timetable import patience
from planner.solvers.entanglement_scheduling.search.timetable.insertion import warm_start
from planner.solvers.entanglement_scheduling.search.timetable.large_neighbourhoods import rounds
from planner.solvers.entanglement_scheduling.search.timing import annealing, trials
from planner.solvers.entanglement_scheduling.search.timing.admission import AdmissionSearch
from planner.solvers.entanglement_scheduling.search.timing.packing import Packing
from planner.solvers.entanglement_scheduling.search.timing.pool_duals import pool_duals
from planner.solvers.entanglement_scheduling.search.timing.trials import Trials


def overloaded(seed=0, qubits=1, mandatory=0, **fields):
    """Return 60 demands between twelve laboratories on a line of three repeaters."""
    rng = random.Random(seed)
    laboratories = "abcdefghijkl"
    links = [("x", "y"), ("y", "z"), *zip(laboratories, itertools.cycle("xyz"))]
    pairs = rng.sample(list(itertools.combinations(laboratories, 2)), 60)
    demands = [
        {"from": a, "to": b, "min_fidelity": 0.7, "rate": f"{qubits * rng.randint(1, 4)} Hz"}
        for a, b in pairs
    ]
    for index, demand in enumerate(demands):
        demand.update(mandatory=index < mandatory, weight=index % 4)
    data = {
        "problem": "entanglement_scheduling",
        "topology": {"communication_qubits": qubits, "links": list(map(list, links))},
        "hardware": {"capabilities": [{"fidelity": 0.97, "rate": "300 Hz"}]},
        "workload": {"demands": demands},
    }
    return pl.load(data | fields)


@pytest.fixture
def short_search(monkeypatch):
    """Skip the rounds on mixed periods, and choose `lns` with no time at the default effort."""
    monkeypatch.setattr(trials, "MAX_ROUNDS", 0)
    monkeypatch.setattr(trials, "ANNEALING_ROUNDS", 0)
    monkeypatch.setattr(patience, "PATIENCE", 0)
    monkeypatch.setattr(sizes, "LNS_MIN_INTERVALS", 0)


def greedy(instance):
    menus = Menus(instance._with_chosen("hardware", link_success="fitted"), range(60))
    return AdmissionSearch(menus.view, {j: menus.options(j, 1) for j in menus.ranges})


def test_an_undone_round_restores_the_qubit_use_of_each_demand():
    search = greedy(overloaded())
    search.improve(rounds=30)
    for j, placement in search.placed.items():
        recorded_use = search.packing.placed_use[j, search.table.pools[j]]
        assert recorded_use.tolist() == search.table.option_use[j][placement.option].tolist()


VARIANTS = [
    {"mandatory": 6},
    {"qubits": 2},
    {"limits": {"jitter": "zero"}},
    {"objective": "weight", "mandatory": 9},
    {"objective": "demands"},
]


@repeated(("seed", "fields"), list(enumerate(VARIANTS)), quick=1, in_ci=ALL)
def test_an_annealed_timetable_is_valid_and_better(seed, fields):
    search = greedy(overloaded(seed, **fields))
    before = search.score
    annealing.Annealing(search).run(300)
    assert search.score > before
    for j, own in search.placed.items():
        period = search.options[j][own.option].period
        assert own.starts.bit_count() * period == search.packing.occupancy.cycle
    instance = search.view.instance._with_periods(search.periods())
    instance._warm_start = search.warm_start()
    evaluation = evaluate(instance, plan_of(instance.view, warm_start(instance.view)))
    assert not evaluation.violations
    assert evaluation.objective.value == search.score[1]


def test_the_admission_search_can_resume_an_annealed_timetable():
    search = greedy(overloaded())
    annealing.Annealing(search).run(300)
    annealed = search.score
    search.improve(rounds=30)
    assert search.score >= annealed

    # Without its demands, the timetable holds no qubits.
    for j in list(search.placed):
        search.packing.remove(j)
    assert search.packing.busy == pytest.approx(0, abs=1e-9)
    assert search.packing.occupancy.levels == Packing(search.table).occupancy.levels


def test_the_saturated_repeater_has_the_largest_dual_variable():
    search = greedy(overloaded())
    duals = dict(zip(search.view.pools, pool_duals(search.table), strict=True))
    assert max(duals, key=duals.get) == "y-C"
    assert duals["a-S"] < duals["a-C"] < 0.1 * duals["y-C"]
    assert annealing.suits_annealing(search.view, range(20))
    assert not annealing.suits_annealing(search.view, range(19))


@pytest.mark.exhaustive
def test_annealing_keeps_its_improvements_when_it_is_stopped():
    search = greedy(overloaded())
    before = search.score
    kept = Trials(Menus(search.view.instance, ()))
    with stop_when(lambda: search.score > before), pytest.raises(StoppedError):
        kept.anneal(search)
    assert kept.best.score > before


@pytest.mark.exhaustive
@pytest.mark.usefixtures("in_process", "short_search")
@pytest.mark.parametrize("arguments", [{}, {"method": "lns"}, {"time_limit": 600}])
def test_only_the_default_effort_stops_on_stagnation(monkeypatch, arguments):
    monkeypatch.setattr(
        rounds.NeighbourhoodSearch,
        "destroy_and_repair",
        lambda own, _: own.run.stop(),
    )
    result = pl.solve(overloaded(), **arguments)
    assert result.method == "lns"
    assert result.stopped_by == ("interrupt" if arguments else None)
    assert pl.verify(result).ok


@pytest.mark.exhaustive
@pytest.mark.usefixtures("in_process", "short_search")
def test_a_large_timetable_never_loses_to_earliest_deadline_first(monkeypatch):
    monkeypatch.setattr(rounds, "greedy_schedule", lambda *_: {})
    monkeypatch.setattr(rounds, "warm_start", lambda _: {})
    monkeypatch.setattr(tuned, "may_choose_periods", lambda _: False)
    result = pl.solve(overloaded())
    baseline = result.performance.baseline
    assert "earliest deadline first" in baseline.name
    assert result.value == baseline.value > 0


@pytest.mark.exhaustive
@pytest.mark.usefixtures("in_process", "short_search")
@pytest.mark.parametrize("may_choose", [True, False])
def test_above_its_size_limit_the_edf_baseline_needs_a_free_period(monkeypatch, may_choose):
    monkeypatch.setattr(sizes, "MAX_EDF_DEMANDS", 59)
    monkeypatch.setattr(headline, "may_choose_periods", lambda _: may_choose)
    result = pl.solve(overloaded(qubits=2, mode="timetable"))
    assert (result.performance.baseline is not None) == may_choose
    assert ("Plain reservations reach" in answer_of(result).comparison.note) != may_choose
