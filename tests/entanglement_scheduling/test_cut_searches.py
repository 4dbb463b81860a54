"""A search that was cut short names its stop, and proves nothing about a demand that it rejects."""

from dataclasses import replace

import pytest

import planner as pl
from planner.api import solve as solving
from planner.solvers.entanglement_scheduling.search.timing import preparation

pytestmark = pytest.mark.usefixtures("in_process")

DISTILLED = {"from": "a", "to": "b", "min_fidelity": 0.915, "rate": "1 Hz"}
"""Swaps alone miss this fidelity."""
EASY = {"from": "a", "to": "r", "min_fidelity": 0.8, "rate": "1 Hz"}


def repeater(*demands, **fields):
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "topology": {"length": "2 km", "links": [["a", "r"], ["r", "b"]]},
        "hardware": {"single_click": {"detection": 0.1, "bright": [0.02, 0.05]}},
        "workload": {"demands": list(demands)},
    } | fields


@pytest.fixture
def no_time_to_prepare(monkeypatch):
    monkeypatch.setattr(preparation, "MIN_SEARCH_TIME", 0)
    monkeypatch.setattr(solving, "prepared", lambda instance, *_: instance._prepared(lambda: True))


def with_interrupt(search):
    answer = replace(search.stage.answer, stopped_by="interrupt")
    return search._replace(stage=replace(search.stage, answer=answer))


def assert_proves_nothing(result, status, stopped_by="time"):
    assert (result.status, result.stopped_by) == (status, stopped_by)
    assert (result.bound, result.certificate, result.why) == (None, None, ())


@pytest.mark.exhaustive
def test_the_full_search_serves_the_demand():
    result = pl.solve(repeater(DISTILLED))
    assert (result.value, result.status, result.stopped_by) == (1, "optimal", None)


@pytest.mark.usefixtures("no_time_to_prepare")
def test_a_cut_search_that_rejects_a_demand_is_not_optimal():
    result = pl.solve(repeater(DISTILLED))
    assert_proves_nothing(result, "feasible")
    assert pl.verify(result).ok


@pytest.mark.exhaustive
@pytest.mark.usefixtures("no_time_to_prepare")
@pytest.mark.parametrize("method", ["auto", "windows", "strict", "lns", "arrival_order"])
@pytest.mark.parametrize(
    "data",
    [repeater(DISTILLED | {"mandatory": True}), repeater(DISTILLED, objective="latency")],
    ids=["mandatory", "latency"],
)
def test_a_cut_search_is_never_infeasible(data, method):
    assert_proves_nothing(pl.solve(data, method), "unknown")


@pytest.mark.exhaustive
@pytest.mark.usefixtures("no_time_to_prepare")
@pytest.mark.parametrize(
    "overrides",
    [
        [],
        ["mode=timetable"],
        ["mode=timetable", "topology.qubit_budget=4"],
        ["mode=timetable", "hardware.link_success=uniform", "limits.periods=[1000, 1000]"],
    ],
)
def test_neither_mode_is_optimal_beside_a_cut_search(overrides):
    """Reservations win the tie, and are optimal among themselves."""
    result = pl.solve(repeater(EASY, DISTILLED), overrides=overrides)
    assert result.value == 1
    assert_proves_nothing(result, "feasible")
    assert pl.verify(result).ok


@pytest.mark.exhaustive
@pytest.mark.usefixtures("no_time_to_prepare")
@pytest.mark.parametrize(("objective", "status"), [("demands", "optimal"), ("latency", "feasible")])
def test_serving_every_demand_settles_all_objectives_but_latency(objective, status):
    data = repeater(EASY, mode="timetable", objective=objective)
    result = pl.solve(data, overrides=["hardware.link_success=fitted"])
    assert (result.status, result.stopped_by) == (status, "time")


@pytest.mark.exhaustive
@pytest.mark.parametrize("interrupted_mode", ["reservations", "auto"])
def test_reservations_prove_nothing_if_ctrl_c_skips_the_timetable(monkeypatch, interrupted_mode):
    try_methods = solving._Searcher.try_methods

    def interrupted(searcher, variant, request):
        if variant.mode != "reservations":
            raise KeyboardInterrupt
        search = try_methods(searcher, variant, request)
        return with_interrupt(search) if variant.mode == interrupted_mode else search

    monkeypatch.setattr(solving._Searcher, "try_methods", interrupted)
    result = pl.solve(repeater(DISTILLED | {"mandatory": True}))
    assert_proves_nothing(result, "unknown", stopped_by="interrupt")


@pytest.mark.exhaustive
def test_uniform_generations_prove_nothing_if_ctrl_c_skips_the_fitted_ones(monkeypatch):
    try_variants = solving._Searcher.try_variants

    def interrupted(searcher, attempt):
        search = try_variants(searcher, attempt)
        assert search.stage.answer.infeasible
        return with_interrupt(search)

    monkeypatch.setattr(solving._Searcher, "try_variants", interrupted)
    data = repeater(EASY | {"rate": "1 MHz"}, objective="latency", protocols={"distillation": []})
    assert_proves_nothing(pl.solve(data), "unknown", stopped_by="interrupt")
