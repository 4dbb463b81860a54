"""What an answer says about routes, both modes and its limits; each suggestion is carried out."""

import re
import shlex
from dataclasses import replace

import pytest
from click.testing import CliRunner

import planner as pl
from planner.api import variants
from planner.api.answer import answer_of
from planner.cli.main import main
from planner.formats.applicable import main_export
from planner.models.entanglement_scheduling.proofs.diagnosis.alone import (
    TESTED_ALONE,
    Attainable,
    in_words,
)
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.search.reservations import exact

pytestmark = pytest.mark.usefixtures("in_process")
GRID = "ab bc de ef ad be cf"


def network(links, qubits, *demands, fidelity=0.97, **hardware):
    """Return links of 100 Hz, and demands given as (ends, rate, fidelity)."""
    listed = [
        {"from": a, "to": b, "rate": f"{rate} Hz", "min_fidelity": least}
        for (a, b), rate, least in demands
    ]
    edges = [{"a": a, "b": b, "fidelity": fidelity, "rate": "100 Hz"} for a, b in links.split()]
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "topology": {"links": edges, "communication_qubits": qubits, "storage_qubits": 0},
        "hardware": {"communication_time": "1 s", "link_success": 0.85} | hardware,
        "workload": {"demands": listed},
    }


def messages(result):
    return [reason.message for reason in pl.explain(result).reasons]


@pytest.mark.parametrize(("corners", "rules"), [(1, {}), (1, {"routes": 1}), (2, {})])
def test_reservations_take_a_tied_route_around_small_repeaters(corners, rules):
    qubits = dict.fromkeys("bcde", 4) | dict.fromkeys("af", corners)
    others = [("ad", 90, 0.8), ("cf", 90, 0.8)]
    data = network(GRID, qubits, ("cd", 50, 0.8), *others) | {"protocols": rules}
    assert pl.solve(data, "reservations").value == 230


def test_many_demands_keep_their_detours_unless_routes_are_given(tmp_path):
    qubits = dict.fromkeys("abcd", 26)
    data = network("ab bc cd da", qubits, *[("ac", 1, 0.8)] * 26)
    result = pl.solve(data)
    result.save(tmp_path / "result.json")
    assert pl.verify(tmp_path / "result.json")
    assert result.value == pl.solve(pl.load(data).data()).value == 26
    single = pl.solve(result, "reservations", overrides=["protocols.routes=1"])
    assert single.value == 13
    assert messages(single)[0].endswith(": 2 more at b.")


@pytest.mark.exhaustive
def test_both_modes_explain_a_demand_that_neither_serves():
    data = network("ab bc", 4, ("ac", 100, 0.88), communication_time="100 ms")
    result = pl.solve(data)
    cutoff, message = messages(result)
    assert cutoff.startswith("With `--set 'hardware.cutoff=")
    assert "it asks for 100 Hz at fidelity 0.88; alone, it can get" in message
    assert "in a timetable; it can get 100 Hz at" in message
    assert "mode=" not in message  # `auto` has tried both.
    assert "these periods" in result.summary
    fidelity = re.search(r"fits with `min_fidelity` (0\.\d+)", message)[1]
    assert pl.solve(data, overrides=[f"workload.demands[0].min_fidelity={fidelity}"]).value == 100


@pytest.mark.exhaustive
def test_infeasibility_leads_with_the_mode_that_serves_each_demand_alone():
    data = network("ah bh ch dh", 4, ("ab", 100, 0.85), ("cd", 50, 0.85))
    result = pl.solve(data, overrides=["workload.demands[*].mandatory=true"])
    assert "2 more at h" in result.why[0].message
    assert "It fits" not in result.why[0].message  # The other demand holds all of h.
    assert [each.where for each in result.why] == ["c-d (50 Hz)", "a-b (100 Hz)"]
    assert "it can get 100 Hz at fidelity 0.85 by reservations" in result.why[1].message
    assert pl.verify(result)


def test_short_generations_are_suggested_for_short_coherence():
    data = network("ab", 4, ("ab", 20, 0.88), communication_time="30 ms") | {"mode": "timetable"}
    (override,) = re.findall("--set '(hardware.*?)'", messages(pl.solve(data))[0])
    assert pl.solve(data, overrides=[override]).value == 20


def test_no_gain_is_claimed_over_a_baseline_that_loses_only_by_the_rate_safety_margin():
    data = network("ab", 2, ("ab", 98, 0.8), ("ab", 90, 0.8), ("ab", 10, 0.8))
    result = pl.solve(data, "reservations")
    assert result.value == 100
    assert result.performance.baseline is None
    assert "reach 188" in answer_of(result).comparison.note
    (message,) = messages(pl.solve(network("ab", 1, ("ab", 98, 0.8)), "reservations"))
    assert "fits at 95 pairs per second" in message
    assert "it can get 95 Hz" in message


def test_the_margins_are_named_beside_a_rejection_and_in_a_violation():
    data = network("ab", 1, ("ab", 90, 0.8), ("ab", 10, 0.8)) | {"mode": "reservations"}
    result = pl.solve(data)
    margins = "margins of 5 % on rates and 0.005 on fidelities"
    assert margins in " ".join(str(result).split())
    model = pl.formulate(data, "reservations")
    model.add(model.variables["admitted"]["demand1"] == 1, "second")
    assert margins in " ".join(str(model.solve()).split())
    data["workload"]["demands"][0]["rate"] = "98 Hz"
    (violation,) = pl.evaluate(data, result.plan).violations
    assert margins in violation.where


@pytest.mark.exhaustive
def test_a_setting_that_was_tested_without_the_other_demands_says_so():
    def said(*others):
        data = network("ab bc", 2, ("ac", 5, 0.9), *others, communication_time="50 ms")
        result = pl.solve(data | {"mode": "reservations"})
        return " ".join([*str(result).split(), *messages(result)])

    alone, beside = said(), said(("ab", 150, 0.8))
    assert "--set 'hardware.communication_time=" in alone
    assert "--set 'hardware.communication_time=" in beside
    assert TESTED_ALONE not in alone
    assert TESTED_ALONE in beside


def test_a_lower_target_needs_no_warning_about_changed_settings():
    view = pl.load(network("ab", 1, ("ab", 98, 0.8), ("ab", 1, 0.8))).view
    assert TESTED_ALONE not in in_words(view, view.demands[0], [Attainable(95, 0.8, ())])


def test_only_a_reachable_fidelity_gets_the_command_for_a_timetable():
    demands = ("ab", 2, 0.91), ("ab", 1, 0.9999), ("ab", 150, 0.8)
    data = network("ab", 2, *demands, fidelity=0.9, communication_time="10 s")
    reachable, beyond = messages(pl.solve(data, "reservations"))
    assert "fidelity 0.9999" not in beyond.partition("it can get")[2]
    overrides = shlex.split(re.search(r"`(--set .*)`", reachable)[1])[1::2]
    assert "`, it can get 2 Hz at fidelity 0.91" in reachable
    overrides.append("workload.demands[0].mandatory=true")
    assert 0 in pl.solve(data, overrides=overrides).plan.demand


@pytest.mark.exhaustive
def test_the_answer_says_which_scheduling_mode_its_bound_does_not_cover():
    data = network("ab", 1, ("ab", 10, 0.8), ("ab", 80, 0.8))
    result = pl.solve(data)
    assert "none can exceed what was requested, 90 ebit/s" in answer_of(result).comparison.note
    assert "a bound of 10 ebit/s." in result.provenance.notes[-1]
    assert "The demands request 90 pairs/s" in pl.report(result)
    for overrides, other in (([], "reservations"), (["topology.qubit_budget=3"], "cp")):
        warnings = pl.solve(data, "formulation", overrides=overrides).warnings
        [message] = [each.message for each in warnings if each.code == "model-restricted"]
        assert f"the model of the kind `{other}`" in message


def test_the_root_bound_outlasts_an_ilp_that_uses_all_the_time(monkeypatch):
    monkeypatch.setattr(exact, "solve_model", lambda _, __, run: run.stop() or Answer())
    data = network("ab", 1, ("ab", 10, 0.8), ("ab", 80, 0.8)) | {"mode": "reservations"}
    assert exact.solve(pl.load(data), Run()).certificate.value == 80


def test_a_gap_in_the_reservations_limits_the_time_of_the_timetable(monkeypatch):
    solve = exact.solve
    monkeypatch.setattr(exact, "solve", lambda *given: replace(solve(*given), certificate=None))
    monkeypatch.setattr(variants, "CUTOFF", 0)
    result = pl.solve(network("ab", 1, ("ab", 10, 0.8), ("ab", 80, 0.8)))
    assert (result.value, result.bound, result.stopped_by) == (80, None, "time")


@pytest.mark.exhaustive
def test_the_command_line_names_the_mean_the_memories_and_the_scope(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "link.yaml").write_text(str(network("ab", 2, ("ab", 10, 0.8))))
    axes = {"workload.demands[0].rate": ["10 Hz", "150 Hz", "900 Hz"]}
    (tmp_path / "study.yaml").write_text(str({"study": 1, "instance": "link.yaml", "axes": axes}))
    solved = CliRunner().invoke(main, ["solve", "link.yaml", "-o", "link.json"]).output
    assert "RequestApp" not in solved
    assert "RequestApp" in CliRunner().invoke(main, ["explain", "link.json"]).output
    shown = CliRunner().invoke(main, ["study", "run", "study.yaml"]).output
    assert "in 1 of 3 cases, bounds are valid" in shown
    assert "memories held" in shown


def test_random_requests_export_to_sequence_and_explain_names_the_three_worst_routers():
    topology = {
        "links": [list(ends) for ends in ("ab", "bc", "cd", "da", "de")],
        "qubit_budget": 60,
    }
    workload = {"kind": "requests", "callers": [{"size": [2, 6], "duration": "10 s"}]}
    result = pl.solve(network("ab", 1) | {"topology": topology, "workload": workload})
    assert main_export(result)[:2] == ("sequence", "export.json")
    frame = result.to_frame()
    worst = frame.nlargest(3, frame.columns[2])["router"].tolist()
    assert [each.where for each in pl.explain(result).reasons] == worst


def test_generation_lengths_are_described_only_for_a_timetable():
    data = network("ab", 1, ("ab", 10, 0.8))
    reserved = str(pl.explain(pl.formulate(data | {"mode": "auto"}, "reservations").solve()))
    assert "RequestApp" in reserved
    assert "A link tries" not in reserved
    assert "A link tries" in str(pl.explain(pl.solve(data | {"mode": "timetable"})))


@pytest.mark.exhaustive
def test_each_suggested_fidelity_says_what_it_is_for():
    too_pure = ("ab", 10, 0.999)
    (alone,) = messages(pl.solve(network("ab cd", 1, too_pure)))
    assert re.search(r"alone, it can get 10 Hz at fidelity 0\.9\d+ in a timetable", alone)
    assert re.search(r"By reservations, it fits with `min_fidelity` 0\.9", alone)
    assert "other demands unchanged" not in alone

    beside = messages(pl.solve(network("ab cd", 1, too_pure, ("cd", 10, 0.9)), "windows"))
    assert "With the other demands unchanged, it fits with `min_fidelity` 0.9" in str(beside)


@pytest.mark.exhaustive
def test_a_lower_fidelity_is_still_suggested_where_rates_count_attempts():
    data = network("ab", 1, ("ab", 10, 0.999)) | {"schema_version": 1}
    result = pl.solve(data, overrides={"protocols.fidelity": "ideal"})
    assert "it fits with `min_fidelity` 0.9" in str(messages(result))
