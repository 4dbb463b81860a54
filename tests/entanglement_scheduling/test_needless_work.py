"""A search ends at its bound, and only the refusal that is shown is diagnosed."""

from dataclasses import replace
from importlib import import_module

import pytest

import planner as pl
from planner.api.request import Request
from planner.api.running import run_method
from planner.api.solve import solve_loaded
from planner.models.entanglement_scheduling.proofs.diagnosis import infeasible
from planner.solvers.contract import Answer
from planner.solvers.engines import cpsat
from planner.solvers.entanglement_scheduling.search.timetable import exact

pytestmark = [pytest.mark.usefixtures("in_process"), pytest.mark.exhaustive]


def repeater(*rates):
    demands = [{"from": "a", "to": "b", "min_fidelity": 0.9, "rate": rate} for rate in rates]
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "objective": "latency",
        "topology": {"links": [["a", "r"], ["r", "b"]], "communication_qubits": 2},
        "hardware": {"capabilities": [{"fidelity": 0.97, "rate": "200 Hz"}], "slot": "1 ms"},
        "protocols": {"distillation": []},
        "workload": {"demands": demands},
    }


@pytest.fixture
def stop_reasons(monkeypatch):
    """Record for each run of CP-SAT whether it was told to stop."""
    reasons = []
    solve_cpsat = cpsat.solve_cpsat

    def recorded(model, *, run, **options):
        outcome = solve_cpsat(model, run=run, **options)
        reasons.append(run.stopping())
        return outcome

    monkeypatch.setattr(cpsat, "solve_cpsat", recorded)
    return reasons


def test_no_search_follows_an_initial_schedule_that_meets_the_bound(stop_reasons):
    result = pl.solve(repeater("5 Hz", "10 Hz"), "windows")
    assert (result.status, result.bound_verified, stop_reasons) == ("optimal", True, [])


def test_a_search_ends_when_it_meets_the_bound(stop_reasons, monkeypatch):
    monkeypatch.setattr(exact, "_initial_schedule", lambda *_, **__: {})
    result = pl.solve(repeater("5 Hz", "10 Hz"), "windows")
    assert (result.status, result.stopped_by, stop_reasons) == ("optimal", None, ["gap"])


def test_a_schedule_without_a_mandatory_demand_meets_no_bound(monkeypatch):
    monkeypatch.setattr(exact, "_initial_schedule", lambda *_, **__: {})
    assert pl.solve(repeater("5 Hz", "10 Hz"), "windows", gap=1).has_plan


@pytest.mark.parametrize(("rate", "diagnoses"), [("70 Hz", 0), ("900 Hz", 1)])
def test_a_refused_attempt_is_not_diagnosed(rate, diagnoses, monkeypatch):
    """Uniform generations serve neither rate, and fitted ones serve the lower."""
    timings = []

    def why_unserved(view, *_, **__):
        timings.append(view.instance.hardware.link_success)
        return "It asks too much."

    monkeypatch.setattr(infeasible, "why_unserved", why_unserved)
    result = pl.solve(repeater(rate), overrides={"hardware.slot": "100 us"})
    assert ("It asks too much" in result.headline) == bool(diagnoses)
    assert result.instance.data["hardware"]["link_success"] == "fitted"
    assert timings == ["fitted"] * diagnoses


@pytest.mark.parametrize(("rate", "is_fitted"), [("5 Hz", False), ("70 Hz", True)])
def test_a_baseline_without_a_plan_stops_at_the_timing_of_auto(rate, is_fitted):
    def without_baselines(method, *arguments, **options):
        finished = run_method(method, *arguments, **options)
        return replace(finished, answer=Answer()) if method.proves == "baseline" else finished

    instance = pl.load(repeater(rate), overrides={"hardware.slot": "100 us"})
    result = solve_loaded(instance, "arrival_order", Request(), runner=without_baselines)
    assert (result.instance.data["hardware"]["link_success"] == "fitted") == is_fitted


def test_a_diagnosis_ends_at_the_time_limit_and_leaves_the_proof(monkeypatch, tmp_path):
    monkeypatch.setattr(import_module("planner.api.solve"), "OVERTIME", 1e-9)
    result = pl.solve(repeater("900 Hz"), time_limit=600)
    assert (result.status, result.verified) == ("infeasible", True)
    assert "stopped early" in result.why[0].message

    result.save(tmp_path / "refusal.json")
    assert "it can get" in pl.explain(tmp_path / "refusal.json").reasons[0].message
    assert "it can get" in pl.recertify(repeater("900 Hz"), result).why[0].message

    monkeypatch.setattr(infeasible, "why_unserved", None)  # Verification shows no diagnosis.
    assert pl.verify(tmp_path / "refusal.json").ok
