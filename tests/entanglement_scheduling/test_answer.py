"""The answer and `explain` say each thing once."""

import pytest

import planner as pl
from planner.api.answer import answer_of
from planner.models.entanglement_scheduling.proofs.certificate import UtilisationCertificate
from planner.models.entanglement_scheduling.reporting.explain import _binding_constraints, explain
from planner.models.entanglement_scheduling.reporting.question import question
from planner.solvers.entanglement_scheduling.reporting.against_reservations import (
    _with_plain,
    timetable_remark,
)
from planner.solvers.entanglement_scheduling.search.reservations.greedy import plain_plan
from planner.solvers.headline import Baseline, Headline, Outcome

STAR = {
    "problem": "entanglement_scheduling",
    "schema_version": 2,
    "mode": "reservations",
    "topology": {"links": [[end, "hub"] for end in "abcd"], "communication_qubits": 2},
    "hardware": {"capabilities": [{"fidelity": 0.97, "rate": "400 Hz"}]},
    "workload": {
        "demands": [
            {"from": "a", "to": target, "min_fidelity": 0.7, "rate": f"{rate} Hz"}
            for target, rate in zip("bcd", (10, 20, 30), strict=True)
        ]
    },
}


def test_rejections_with_one_cause_share_a_row():
    """The hub has the two qubits of one reservation."""
    answer = answer_of(pl.solve(STAR))
    assert answer.headline == (
        "Serve 1 of the 3 demands with standing reservations: "
        "3.0x more pairs than plain reservations."
    )
    assert answer.comparison.rows[-1] == (
        "plain reservations",
        "10",
        "1",
        "shortest routes, first come first served",
    )
    assert "every demand" not in answer.comparison.rows[1][-1]
    (label, text), _, (margin, _) = answer.metrics
    assert (label, margin) == ("rejected", "margin")
    assert text == (
        "a-b (10 Hz) and a-c (20 Hz), each separately: "
        "it fits with more communication qubits: 2 more at hub"
    )
    assert answer.comparison.note == (
        "The bound covers only reservations. Your `mode: reservations` excludes timetables. "
        "No timetable (time slots) can exceed what was requested, 60 ebit/s."
    )


def test_the_answer_states_the_throughput_of_the_best_timetable_that_was_tried():
    outcome = Outcome(
        method="", objective="throughput", value=30, metrics={}, baselines={"timetable": 20}
    )
    assert timetable_remark(pl.load(STAR).view, outcome) == (
        "The best timetable (time slots) that was found reaches 20 ebit/s; "
        "none can exceed what was requested, 60 ebit/s."
    )


def test_explain_gives_the_missing_qubits_once_and_names_the_rivals():
    missing, rivals = pl.explain(pl.solve(STAR)).reasons
    assert missing.where == "2 rejected demands"
    assert missing.message == (
        "Standing reservations can add each with more communication qubits. "
        "For a-b (10 Hz) or a-c (20 Hz): 2 more at hub."
    )
    assert rivals.where == "the communication qubits of hub"
    assert rivals.message == "In use by a-d (30 Hz)."


@pytest.mark.parametrize(("count", "end"), [(9, "and a-b (9 Hz)"), (10, "(8 Hz) and 2 more")])
def test_the_list_of_served_demands_names_one_leftover_demand_instead_of_counting_it(count, end):
    demands = [
        {"from": "a", "to": "b", "min_fidelity": 0.7, "rate": f"{rate + 1} Hz"}
        for rate in range(count)
    ]
    result = pl.solve(
        STAR | {"workload": {"demands": demands}}, overrides=["topology.communication_qubits=20"]
    )
    assert result.headline.startswith(f"Serve all {count}")
    assert end in result._repr_html_()


def tasks(*lengths):
    """Return tasks that each hold one qubit for some of 10 slots."""
    listed = [
        {"name": name, "period": 10, "length": length, "busy": {"n-C0": [[0, length]]}}
        for name, length in zip("abc", lengths, strict=False)
    ]
    topology = {"kind": "graph", "nodes": [{"name": "n"}]}
    workload = {"kind": "tasks", "tasks": listed}
    return {"problem": "entanglement_scheduling", "topology": topology, "workload": workload}


def test_explain_gives_a_shared_cause_once():
    result = pl.solve(tasks(7, 7, 7), "rcpsp_np_edf")
    first, second = explain(pl.load(tasks(7, 7, 7)), result.plan, None)
    assert "it would use 140.0 %" in first.message
    assert second.message == f"The same holds as for {first.where}."


def test_explain_gives_the_highest_load_of_a_plan_that_serves_everything():
    result = pl.solve(tasks(3, 4), "rcpsp_np_edf")
    (reason,) = explain(pl.load(tasks(3, 4)), result.plan, None)
    assert reason.message == (
        "Every demand is served, so more qubits would gain nothing. "
        "The highest load is 70 %, on the qubit n-C0."
    )


def test_under_the_demands_objective_the_note_bounds_timetables_by_the_demand_count():
    note = answer_of(pl.solve(STAR | {"objective": "demands"})).comparison.note
    assert note.endswith("can exceed what was requested, 3 demands.")


def test_explain_names_the_qubits_with_the_largest_dual_variable_first():
    view = pl.load(STAR | {"mode": "timetable"}).view
    duals = [1.0, 0.0, 3.0] + [0.0] * (len(view.pools) - 3)
    certificate = UtilisationCertificate(value=60.0, price=duals, cliques=(), clique_price=())

    (reason,) = _binding_constraints(view, certificate)
    assert reason.where == f"{view.pools[2]}, {view.pools[0]}"


@pytest.mark.parametrize(("protocols", "is_named"), [({}, True), ({"distillation": []}, False)])
def test_the_question_names_distillation_only_where_it_is_allowed(protocols, is_named):
    instance = pl.load(STAR | {"mode": "timetable", "protocols": protocols})
    assert ("distillation where it helps" in str(list(question(instance)))) == is_named


@pytest.mark.parametrize(
    ("qubits", "targets", "cause"),
    [
        (1, [(0.7, 10)], "lack a second communication qubit at a repeater"),
        (2, [(0.96, 1)], "miss the fidelity"),
        (2, [(0.7, 1000)], "miss the rate"),
        (2, [(0.7, 1000), (0.96, 1)], "miss the fidelity or miss the rate"),
    ],
)
def test_the_answer_says_why_plain_reservations_serve_none(qubits, targets, cause):
    """A swap gives a fidelity of 0.94, and two links of 400 Hz give 267 Hz."""
    demands = [
        {"from": "a", "to": "b", "min_fidelity": fidelity, "rate": f"{rate} Hz"}
        for fidelity, rate in targets
    ]
    data = STAR | {
        "topology": STAR["topology"] | {"communication_qubits": qubits},
        "workload": {"demands": demands},
    }
    view = pl.load(data).view
    parts = Headline(decision="", baselines=[Baseline(name="another", value=1)])
    row = _with_plain(view, parts, None, plain_plan(view, range(len(demands)))).baselines[-1]
    assert (row.value, row.note) == (0, f"shortest routes {cause}")
