"""An answer names the budget, coherence time or minimum that would serve a demand."""

import re

import pytest
from answer_text import said
from repeats import ALL, repeated

import planner as pl


def chain(mode, demands, hardware=(), **topology):
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "mode": mode,
        "topology": {"links": [["a", "b"], ["b", "c"]], **topology},
        "hardware": {"capabilities": [{"fidelity": 0.98, "rate": "100 Hz"}], **dict(hardware)},
        "workload": {"demands": demands},
    }


def demand(ends, rate, **more):
    return {"from": ends[0], "to": ends[1], "rate": f"{rate} Hz", "min_fidelity": 0.9, **more}


@repeated("mode", ["reservations", "timetable"], quick=1, in_ci=ALL)
def test_a_rejection_names_the_budget_that_serves_all(mode):
    data = chain(mode, [demand("ab", 130), demand("bc", 120)], qubit_budget=6, storage_qubits=0)
    text = said(pl.solve(data))
    assert "it fits with `topology.qubit_budget: 8`" in text
    assert "needs only" not in text
    assert pl.solve(data, overrides=["topology.qubit_budget=8"]).value == 250


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("mode", "communication_time", "fields"),
    [
        ("timetable", "1 s", ["hardware.storage_time"]),
        ("reservations", "1 s", ["mode", "hardware.storage_time"]),
        ("timetable", "10 ms", ["hardware.communication_time", "hardware.storage_time"]),
    ],
)
def test_a_rejection_names_the_coherence_times_that_serve_it(mode, communication_time, fields):
    hardware = {"storage_time": "10 ms", "communication_time": communication_time}
    data = chain(mode, [demand("ac", 10)], hardware, storage_qubits=1)
    data["protocols"] = {"distillation": []}
    text = said(pl.solve(data))
    options = re.findall(r"with `([^`]+)`, it can get 10 Hz at fidelity 0.9\b", text)
    settings = re.findall("'(.+?)'", options[-1])
    assert [setting.partition("=")[0] for setting in settings] == fields
    assert pl.solve(data, overrides=settings).value == 10


@pytest.mark.exhaustive
def test_the_surplus_is_what_the_confidence_leaves():
    from scipy.stats import binom

    result = pl.solve(chain("timetable", [demand("ab", 10, window="1 s", confidence=0.99)]))
    margin = dict(pl.explain(result).details)["margin"]
    surplus = float(re.search(r"rate is (\S+)", margin)[1]) / 100
    (success,) = result.metrics["success"]
    (delivered,) = result.metrics["delivered_rate"]
    whole_periods = int(delivered / success + 1e-9) - 1
    assert binom.sf(9, whole_periods, success / (1 + surplus)) == pytest.approx(0.99, abs=1e-4)


def test_an_infeasible_headline_states_the_cause():
    demands = [demand(ends, 50, mandatory=True) for ends in ("ab", "bc")]
    headline = pl.solve(chain("reservations", demands)).headline
    assert "exists. A mandatory demand does not fit beside the others (" in headline


def test_a_route_that_is_starved_by_choice_needs_a_minimum_and_no_larger_budget():
    callers = [
        {"from": ["a"], "to": ["b"], "size": 1, "duration": "10 s", "arrival_rate": "1 Hz"},
        {"from": ["b"], "to": ["c"], "size": 4, "duration": "10 s", "arrival_rate": "0.01 Hz"},
    ]
    data = {
        "problem": "entanglement_scheduling",
        "topology": {"links": [["a", "b"], ["b", "c"]], "qubit_budget": 12},
        "workload": {"kind": "requests", "callers": callers},
    }
    (warning,) = pl.solve(data).warnings
    assert warning.message.endswith("give `c` the minimum `communication_qubits: 4`.")
    assert "retries" not in warning.message

    data["topology"]["nodes"] = [
        {"name": "a"},
        {"name": "b"},
        {"name": "c", "communication_qubits": 4},
    ]
    assert not pl.solve(data).warnings


@pytest.mark.exhaustive
def test_the_suggested_coherence_time_is_nearly_the_shortest():
    hardware = {"communication_time": "20 ms"}
    data = chain("reservations", [demand("ac", 10)], hardware, communication_qubits=2)
    seconds = float(re.search(r"communication_time=(\S+) s", said(pl.solve(data)))[1])
    for share, value in ((1, 10), (0.9, 0)):
        setting = f"hardware.communication_time={share * seconds} s"
        assert pl.solve(data, overrides=[setting]).value == value


@pytest.mark.exhaustive
def test_contention_is_answered_with_the_qubits_that_are_missing_together():
    demands = [demand("ab", 150), demand("ab", 140)]
    data = chain("timetable", demands, communication_qubits=2, storage_qubits=0)
    text = str(pl.explain(pl.solve(data)).reasons)
    assert "with further communication qubits (2 at a, 2 at b)." in text
    assert pl.solve(data, overrides=["topology.communication_qubits=4"]).value == 290


@pytest.mark.exhaustive
@pytest.mark.parametrize(("mode", "kind"), [("auto", "schedule"), ("reservations", "reservations")])
def test_only_an_answer_of_reservations_counts_the_qubits_that_they_lack(mode, kind):
    result = pl.solve(chain(mode, [demand("ac", 150)], storage_qubits=0))
    assert (result.plan.kind, result.value) == (kind, 0)
    assert ("more communication qubits" in said(result)) == (kind == "reservations")
