"""The answer and `explain` say each thing once."""

import planner as pl
from planner.api.answer import answer_of
from planner.models.entanglement_scheduling.reporting.explain import explain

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
    assert answer.comparison.rows[-1] == ("plain reservations", "10", "1", "")
    assert "every demand" not in answer.comparison.rows[1][-1]
    ((label, text),) = answer.metrics
    assert label == "rejected"
    assert text.startswith("each of a-b (10 Hz) and a-c (20 Hz): competes with a-d (30 Hz)")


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
