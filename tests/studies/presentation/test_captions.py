"""Unnamed demands are shown by their ends, and a bar by all the failures that it stands for."""

import pytest

import planner as pl
from planner.results.writing.wrapping import plain
from planner.studies.presentation.pictures import pictures


def network(*ends):
    demands = [{"from": a, "to": b, "min_fidelity": 0.8, "rate": "2 Hz"} for a, b in ends]
    links = [{"a": "hub", "b": node, "fidelity": 0.9, "rate": "100 Hz"} for node in "xy"]
    return {
        "problem": "entanglement_scheduling",
        "name": "star",
        "mode": "reservations",
        "topology": {"communication_qubits": 4, "links": links},
        "hardware": {"communication_time": "1000 s", "storage_time": "1000 s"},
        "workload": {"demands": demands},
    }


def captions(instance, axes, store):
    table = pl.study(instance, axes=axes).results(store).table
    return table.captions(table.measures["served"].itemised)


def test_a_study_of_cuts_names_the_ends_of_lost_demands_and_every_cut(tmp_path):
    cuts = {"cut": {"scenario": "single_link_failures"}}
    run = pl.study(network(("hub", "x"), ("hub", "y")), axes=cuts).run(1, store=tmp_path / "s.db")
    assert "demand0" not in str(run)
    assert run.series("served.demand1").label == "admission of demand hub-y"
    (ranking,) = pictures(run.answer)
    assert [row["case"] for row in ranking.table] == ["cut = hub - x or hub - y", "cut = none"]


def test_a_caption_is_used_only_if_it_identifies_the_demand_in_every_case(tmp_path):
    store = tmp_path / "s.db"
    twins = network(("hub", "x"), ("hub", "x"))
    rates = {"workload.demands[0].rate": ["1 Hz", "2 Hz"]}
    assert captions(twins, rates, store) == {
        "demand0": "hub-x (demand0)",
        "demand1": "hub-x (demand1)",
    }

    moved = {"workload.demands[0].from": ["hub", "y"]}
    assert captions(network(("hub", "x"), ("hub", "y")), moved, store) == {"demand1": "hub-y"}


def test_random_demands_have_no_caption_since_each_network_draws_others(tmp_path):
    drawn = {
        "problem": "entanglement_scheduling",
        "topology": {"kind": "star", "size": 3, "length": "5 km"},
        "hardware": {"links": "nv"},
        "workload": {"kind": "random", "load": "20 Hz", "min_fidelity": 0.55, "seed": 1},
    }
    assert captions(drawn, {"topology.size": [3, 5]}, tmp_path / "s.db") == {}


def test_captions_need_no_search_for_periods(tmp_path, monkeypatch):
    timetable = network(("hub", "x")) | {"mode": "timetable"}
    study = pl.study(timetable, axes={"workload.demands[0].rate": ["1 Hz", "2 Hz"]})
    table = study.results(tmp_path / "s.db").table
    monkeypatch.setattr(type(study.instance), "view", property(lambda _: pytest.fail("compiled")))
    assert table.captions(table.measures["served"].itemised) == {"demand0": "hub-x"}


def test_the_terminal_shows_a_no_break_space_as_a_space():
    assert plain("8\N{NO-BREAK SPACE}GB\x1b") == "8 GB?"
