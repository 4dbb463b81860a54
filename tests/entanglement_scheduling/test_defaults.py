"""The defaults of version 2, natural spellings, and what an answer says about them."""

import math
import re

import networkx as nx
import pandas as pd
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.api.answer import answer_of
from planner.formats.applicable import main_export
from planner.models.entanglement_scheduling import MODEL
from planner.models.entanglement_scheduling.proofs.diagnosis.unserved import why_unserved
from planner.pictures.entanglement_scheduling import pictures
from planner.results.messages import reasons_of
from planner.results.run_warnings import input_warnings
from planner.solvers.entanglement_scheduling.search.timing import fitted as search
from planner.solvers.entanglement_scheduling.search.timing import uniform

FAST = {"swap": "100 us", "capabilities": [{"fidelity": 0.97, "rate": "5 kHz"}]}


def chain(hardware=FAST, rate="500 Hz", hops=2, **fields):
    demand = {"from": 0, "to": hops, "fidelity": 0.8, "rate": rate}
    qubits = {"communication_qubits": 2, "storage_qubits": 0}
    return {
        "problem": "entanglement_scheduling",
        "topology": {"kind": "line", "size": hops + 1, **qubits},
        "hardware": hardware,
        "workload": {"kind": "demands", "demands": [demand]},
        **fields,
    }


def test_the_default_slot_length_is_derived_from_link_and_swap_times():
    instance = pl.load(chain())
    assert instance.hardware.slot == 20e-6  # (200 us + 100 us) / 10, rounded down.
    assert instance.limits.rates == "delivered"
    question = dict(MODEL.question(instance))
    assert "slots of 5 us" in question["assumed"]
    assert "swaps of 100 us" in question["given"]
    assert pl.solve(instance).value == 500


@pytest.mark.parametrize("mode", ["timetable", "reservations"])
def test_only_reservations_assume_an_order_of_swaps(mode):
    question = dict(MODEL.question(pl.load(chain(mode=mode))))
    assert ("fixed order of swaps" in question["assumed"]) == (mode == "reservations")


def test_the_slowest_demand_fits_into_the_hyperperiod():
    assert pl.load(chain(rate="0.004 Hz")).hardware.slot == 0.005  # 250 s in 100,000 slots.


@pytest.mark.parametrize(
    ("link_rate", "swap", "slot"),
    [("20 Hz", "1 ms", 1e-4), ("1 kHz", "10 us", 1e-4), ("20 kHz", "10 us", 5e-6)],
)
def test_the_latency_objective_shortens_its_slot_only_for_fast_hardware(link_rate, swap, slot):
    hardware = {"capabilities": [{"fidelity": 0.97, "rate": link_rate}], "swap": swap}
    assert pl.load(chain(hardware, "10 Hz", objective="latency")).hardware.slot == slot


@pytest.mark.exhaustive
@pytest.mark.usefixtures("in_process")
@pytest.mark.parametrize(("length", "is_fitted"), [("10 km", False), ("12 km", True)])
def test_the_latency_objective_fits_generations_only_if_uniform_ones_fail(length, is_fitted):
    overrides = {"objective": "latency", "topology.length": length}
    instance = pl.load(pl.new("entanglement_scheduling"), overrides=overrides)
    uniform = pl.solve(instance, overrides={"hardware.link_success": "uniform"})
    assert uniform.is_infeasible == is_fitted

    result = pl.solve(instance)
    assert len(result.metrics["demands"]) == 7
    assert (result.instance.data["hardware"]["link_success"] == "fitted") == is_fitted
    for source in (result, result.plan):
        assert not pl.evaluate(instance, source).violations


@pytest.mark.exhaustive
def test_a_study_of_latency_also_falls_back_on_fitted_generations():
    template = pl.load(pl.new("entanglement_scheduling"))
    (case,) = pl.study(template, axes={"objective": ["latency"]}).run(workers=1)
    assert len(case.result().metrics["demands"]) == 7


@repeated("mandatory", [False, True], quick=1, in_ci=ALL)
def test_a_rejection_due_to_the_slot_length_suggests_a_length_that_admits_the_demand(mandatory):
    old = pl.load(chain(schema_version=1, protocols={"fidelity": "decohered"}))
    old = pl.load(old, overrides={"workload.demands[0].mandatory": mandatory})
    result = pl.solve(old)
    assert [warning.field for warning in result.warnings] == ["hardware.slot"]
    text = (
        reasons_of(result)[0].message if mandatory else dict(answer_of(result).metrics)["rejected"]
    )
    assert pl.solve(old, overrides=re.findall("--set '(hardware.slot.*?)'", text)).value == 500


@pytest.mark.exhaustive
def test_the_slot_is_not_blamed_for_slow_links():
    assert "slot" not in dict(answer_of(pl.solve(chain(rate="6 kHz"))).metrics)["rejected"]


@pytest.mark.exhaustive
def test_the_default_link_success_probability_adapts_to_route_length_and_coherence_time():
    # Four links and a swap of 1 ms: 0.85^4 / 1.4 ms = 373 Hz, and 0.95^4 / 1.6 ms = 509 Hz.
    long_route = pl.load(chain(FAST | {"swap": "1 ms", "link_success": "uniform"}, "450 Hz", 4))
    assert long_route._prepared().hardware.link_success == 0.95
    fragile = chain(FAST | {"communication_time": "4 ms"})
    assert pl.solve(fragile).value == 500
    assert pl.solve(pl.load(fragile, overrides={"hardware.link_success": 0.85})).value == 0


@pytest.mark.parametrize("limits", [{}, {"periods": [50]}])
def test_only_a_solve_runs_trial_schedules(monkeypatch, limits):
    data = chain(FAST | {"communication_time": "4 ms"}, limits=limits)
    result = pl.solve(data)
    monkeypatch.delattr(search, "Trials")
    instance = pl.load(data)
    assert instance.hardware.link_success == "auto"
    assert pl.load(instance.data()) == instance
    assert not input_warnings(instance)
    assert pl.evaluate(instance, result).instance.sha256 == result.instance.sha256
    assert pl.verify(result).ok


def test_repeated_evaluations_share_their_trials(monkeypatch):
    instance = pl.load(chain())
    plan = {"kind": "schedule", "demand": [], "start": [], "protocol": []}
    first = pl.evaluate(instance, plan)
    monkeypatch.delattr(search, "Trials")
    assert pl.evaluate(instance, plan).instance == first.instance


def test_interrupted_trials_keep_the_best_finished_one(monkeypatch):
    begun, trial = [], uniform._trial
    monkeypatch.setattr(uniform, "_trial", lambda *a, **k: begun.append(k) or trial(*a, **k))
    data = chain(FAST | {"swap": "1 ms", "link_success": "uniform"}, "450 Hz", 4)
    data["workload"]["demands"] *= 2
    prepared = pl.load(data)._prepared(lambda: len(begun) > 2)
    assert (len(begun), prepared.hardware.link_success) == (3, 0.95)
    assert prepared._is_partly_prepared
    assert all(prepared.view.candidates)


@pytest.mark.exhaustive
def test_explain_names_demands_as_the_answer_does():
    result = pl.solve(chain(rate="6 kHz"))
    assert dict(answer_of(result).metrics)["rejected"].startswith("0-2 (6000 Hz): ")
    assert "0-2 (6000 Hz)" in str(pl.explain(result))


def test_values_of_version_1_survive_a_round_trip():
    times = dict.fromkeys(("slot", "swap", "distillation"), "10 ms")
    hardware = {**times, "links": "nv", "single_click": {"loss_db_per_km": 0}}
    instance = pl.load(chain(hardware, "1 Hz", protocols={"fidelity": "ideal"}))
    assert pl.load(instance.data()) == instance


@pytest.mark.exhaustive
def test_a_1000_km_link_loses_100_db_and_is_reported_as_the_cause_of_rejection():
    far = pl.load(chain({"link_success": 0.85}, "1 Hz"), overrides={"topology.length": "1000 km"})
    [setting] = far.view.network.settings[0]
    assert math.isclose(setting.rate, 0.00206e-10 / 4.84e-3, rel_tol=0.01)
    assert setting.success < 1e-4
    assert "The link 0-1 (1000 km)" in why_unserved(far.view, 0)


@pytest.mark.exhaustive
def test_fidelity_and_rate_of_a_link_are_one_capability():
    own, pairs = FAST["capabilities"][0], [(0, 1), (1, 2)]
    triples, rows = [[a, b, own] for a, b in pairs], [{"a": a, "b": b, **own} for a, b in pairs]
    for links in (nx.Graph(triples), triples, rows, pd.DataFrame(rows)):
        instance = pl.load(chain({}, topology={"links": links}))
        instance = pl.load(instance, overrides={"topology.links[1].rate": "2 kHz"})
        found = [(only.fidelity, only.rate) for [only] in instance.view.network.settings]
        assert found == [(0.97, 5000), (0.97, 2000)]
    with pytest.raises(pl.InputError, match="both `capabilities`"):
        pl.load(chain(topology={"links": [row | {"capabilities": [own]} for row in rows]}))


@pytest.mark.parametrize(
    ("hardware", "pairs", "unused"),
    [
        ({}, ["01", "12"], ["topology.length"]),
        (FAST, ["01", "12"], ["topology.length", "topology.links[*].length"]),
        (FAST, ["01", "12", "02"], ["topology.length"]),
    ],
)
def test_link_lengths_that_have_no_effect_get_a_warning(hardware, pairs, unused):
    topology = {"length": "9 km", "links": [[a, b, {"length": "1 km"}] for a, b in pairs]}
    hardware = hardware | {"link_success": 0.85}
    for model, fields in (("ideal", unused), ("decohered", ["topology.length"])):
        data = chain(hardware, topology=topology, protocols={"fidelity": model})
        [warning] = input_warnings(pl.load(data))
        assert re.findall("`(topology.*?)`", warning.message) == fields


@pytest.mark.exhaustive
def test_no_gain_over_edf_is_claimed_from_reordering_the_demands():
    """The link cannot serve both, and admission by falling rate finds the better one."""
    demands = [{"from": 0, "to": 1, "fidelity": 0.8, "rate": f"{r} Hz"} for r in (1000, 2000)]
    data = chain(FAST | {"link_success": 0.85}, topology={"links": [[0, 1]]})
    result = pl.solve(data | {"workload": {"kind": "demands", "demands": demands}})
    assert "a tie with tuned earliest deadline first" in result.headline


@pytest.mark.exhaustive
def test_the_map_adds_up_the_demands_on_each_link():
    data = chain()
    data["workload"]["demands"].append({"from": 1, "to": 2, "fidelity": 0.8, "rate": "100 Hz"})
    rows = [tuple(row.values()) for row in pictures(pl.solve(data))[-1].table]
    assert rows == [("1-2 (5 km)", "600"), ("0-1 (5 km)", "500")]


def contended():
    """Return two demands of which the repeater serves only one."""
    data = chain(FAST | {"link_success": 0.85}, "1 kHz")
    data["workload"]["demands"] *= 2
    return data


@pytest.mark.exhaustive
def test_an_empty_plan_suggests_no_export():
    for data, is_suggested in ((chain(rate="6 kHz"), False), (contended(), True)):
        result = pl.solve(data)
        assert (main_export(result) is not None) == is_suggested


@pytest.mark.exhaustive
def test_the_answer_says_that_a_rejection_is_not_proved():
    data = contended()
    note = answer_of(pl.solve(data)).comparison.note
    assert "at the interval chosen here" in note


def test_an_objective_that_is_no_metric_is_in_the_table():
    data = chain() | {"objective": "weight"}
    data["workload"]["demands"][0]["weight"] = 7
    table = answer_of(pl.solve(data)).comparison
    assert (table.head[1], table.rows[0][1]) == ("weight", "7")


def test_plots_name_demands_as_the_answer_does():
    schedule, demands, _ = pictures(pl.solve(chain()))
    assert schedule.figure.axes[0].get_legend_handles_labels()[1] == ["0-2 (500 Hz)"]
    assert demands.table[0]["demand"] == "0-2 (500 Hz)"
