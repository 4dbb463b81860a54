"""Quantum models start from the default plan, and their bounds hold under added constraints."""

import itertools
import random

import pytest
import seeded_questions as questions
from repeats import repeated

import planner as pl
from planner.solvers import by_formulation, formulation_start
from planner.solvers.engines.outcome import Outcome, Status

PERIOD = 8


def tasks(lengths):
    """Return tasks that share one qubit, so that those fit whose lengths sum to the period."""
    listed = [
        {"name": f"t{index}", "period": PERIOD, "length": length, "busy": {"q-C0": [[0, length]]}}
        for index, length in enumerate(lengths)
    ]
    return {
        "problem": "entanglement_scheduling",
        "objective": "demands",
        "topology": {"kind": "graph", "nodes": [{"name": "q", "communication_qubits": 1}]},
        "workload": {"kind": "tasks", "tasks": listed},
    }


@pytest.fixture
def only_neighbourhoods(monkeypatch):
    """Give the search of the whole model no time."""
    engine = by_formulation._run_engine

    def without_search(formulation, backend, model, run, report=None, hint=None):
        if report is None:
            return engine(formulation, backend, model, run)
        return Outcome(status=Status.UNKNOWN, backend=backend, version="", stopped_by="time")

    monkeypatch.setattr(by_formulation, "_run_engine", without_search)


@repeated("seed", range(20), quick=1, in_ci=5)
def test_the_optimum_and_the_bounds_agree_with_all_subsets_of_tasks(seed):
    rng = random.Random(seed)
    lengths = rng.choices([1, 2, 3, 4], k=6)
    factors = rng.choices([-1, 0, 1, 2], k=6)
    cap = rng.randint(0, 2)
    best = max(
        sum(chosen)
        for chosen in itertools.product([0, 1], repeat=6)
        if sum(itertools.compress(lengths, chosen)) <= PERIOD
        and sum(itertools.compress(factors, chosen)) <= cap
    )

    model = pl.formulate(tasks(lengths))
    admitted = model.variables["admitted"].values()
    model.add(sum(factor * each for factor, each in zip(factors, admitted, strict=True)) <= cap)
    result = model.solve(workers=1)
    assert (result.value, result.bound, result.status) == (best, best, "optimal")
    assert result.certificate.value >= best


def test_dropping_a_demand_keeps_the_other_starts(only_neighbourhoods):
    around = {"kind": "schedule", "demand": [0, 1, 2], "start": [6, 0, 3]}
    model = pl.formulate(tasks([2, 2, 2]), around=around)
    model.add(model.variables["admitted"]["t1"] == 0)
    assert model.solve(workers=1).plan.start.tolist() == [6, 3]


def test_only_the_start_that_a_constraint_names_moves(only_neighbourhoods):
    around = {"kind": "schedule", "demand": [0, 1, 2], "start": [6, 0, 4]}
    model = pl.formulate(tasks([2, 2, 2]), around=around)
    model.add(model.variables["start"]["t1", 0] >= 1)
    model.add(model.variables["start"]["t1", 0] != 1)
    assert model.solve(workers=1).plan.start.tolist() == [6, 2, 4]


def test_a_rejected_demand_takes_the_place_of_another(only_neighbourhoods):
    around = {"kind": "schedule", "demand": [0, 1, 2], "start": [6, 0, 4]}
    model = pl.formulate(tasks([2, 4, 2, 4]), around=around)
    model.add(model.variables["admitted"]["t3"] == 1)
    plan = model.solve(workers=1).plan
    assert (plan.demand.tolist(), plan.start.tolist()) == ([0, 2, 3], [6, 4, 0])


def test_a_fit_that_loses_a_demand_is_searched_beyond_the_probe(monkeypatch):
    """The long task fits beside the others only if they move."""
    monkeypatch.setattr(formulation_start, "PROBE_SHARE", 0)
    around = {"kind": "schedule", "demand": [0, 1, 2], "start": [0, 2, 4]}
    model = pl.formulate(tasks([2, 2, 2, 4]), around=around)
    model.add(model.variables["admitted"]["t1"] == 0)
    assert model.solve(workers=1).plan.demand.tolist() == [0, 2, 3]


@pytest.mark.exhaustive
def test_the_qubits_and_memories_of_reservations_are_checked_by_arithmetic(monkeypatch):
    data = questions.quantum(random.Random(0), "reservations")
    default = pl.solve(data)
    model = pl.formulate(data, around=default)
    qubits = data["topology"]["communication_qubits"]
    model.add(each <= qubits for each in model.variables["qubits"].values())
    model.add(each <= qubits for each in model.variables["memories"].values())

    no_time = Outcome(status=Status.UNKNOWN, backend="highs", version="", stopped_by="time")
    monkeypatch.setattr(by_formulation, "_run_engine", lambda *_: no_time)
    assert model.solve().plan == default.plan
    model.add(sum(model.variables["memories"].values()) <= 1)
    assert model.solve().plan is None


@pytest.mark.exhaustive
@pytest.mark.parametrize(("kind", "plan"), [("cp", "schedule"), ("reservations", "reservations")])
def test_a_model_starts_from_a_plan_of_its_own_mode(kind, plan):
    data = questions.quantum(random.Random(0), "timetable") | {"mode": "auto"}
    data["topology"]["communication_qubits"] = 4
    timetable = pl.solve(data, overrides={"mode": "timetable"})
    for around in (None, timetable):
        assert pl.formulate(data, kind, around=around).solve(time_limit=0.2).plan.kind == plan


@pytest.mark.exhaustive
def test_the_bound_holds_for_the_detours_that_the_model_adds():
    """The direct link is slow, so the least latency of the shortest route is no bound."""
    slow, fast = ({"fidelity": 0.99, "rate": f"{rate} Hz"} for rate in (100, 1000))
    links = [
        {"a": "a", "b": "c", **slow},
        {"a": "a", "b": "b", **fast},
        {"a": "b", "b": "c", **fast},
    ]
    data = {
        "problem": "entanglement_scheduling",
        "mode": "timetable",
        "objective": "latency",
        "topology": {"links": links},
        "workload": {"demands": [{"from": "a", "to": "c", "min_fidelity": 0.8, "rate": "2 Hz"}]},
    }
    model = pl.formulate(data)
    model.add(model.variables["admitted"]["demand0"] == 1)
    result = model.solve(workers=1)
    assert result.bound <= result.value <= pl.solve(data).value
    assert pl.verify(result).ok
