"""Plans as arrays, labelled answers and named constraints, on variants of one small network."""

import re
from pathlib import Path

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.entanglement_scheduling.evaluation.allocation import peak_occupation
from planner.models.entanglement_scheduling.plan import SchedulePlan

NOTHING = SchedulePlan(demand=[], start=[], protocol=[])
LINE = {
    "problem": "entanglement_scheduling",
    "topology": {"kind": "line", "size": 3},
    "hardware": {
        "slot": "1 ms",
        "link_success": 0.85,
        "capabilities": [{"fidelity": 0.97, "rate": "1 kHz"}],
    },
    "protocols": {"schemes": ["pareto"]},
    "workload": {
        "demands": [
            {"from": a, "to": b, "min_fidelity": 0.8, "rate": f"{rate} Hz"}
            for a, b, rate in [(0, 2, 25), (0, 1, 100), (1, 2, 50)]
        ]
    },
    "limits": {"periods": [24, 8, 12]},
}
TASKS = [
    {"period": p, "length": c, "busy": {"0-C0": [[0, c]]}} for p, c in [(12, 3), (6, 2), (4, 5)]
]
VARIANTS = [
    ({}, "pool-exceeded"),
    ({"limits.jitter": "2 ms", "objective": "demands"}, "jitter-exceeded"),
    ({"limits.wrap": True, "topology.communication_qubits": 2}, "window-missed"),
    ({"objective": "latency", "topology.communication_qubits": 4}, "mandatory-missing"),
    ({"objective": "weight", "workload.demands[1].weight": 7}, "window-missed"),
    ({"objective": "goodput", "limits": {"rates": "scheduled"}}, "pool-exceeded"),
    (
        {
            "topology.qubit_budget": 5,
            "workload.demands[1].rate": "200 Hz",
            "workload.demands[2].rate": "100 Hz",
        },
        "qubit-budget-exceeded",
    ),
    ({"workload": {"tasks": TASKS}, "limits": {}}, "protocol-too-long"),
]


@repeated(("changes", "code"), VARIANTS, quick=1, in_ci=ALL)
def test_a_batch_scores_as_its_single_plans(changes, code):
    instance = pl.load(LINE, overrides=changes)
    view, rng = instance.view, np.random.default_rng(0)
    score = pl.evaluator(
        instance, around=SchedulePlan(demand=[], start=[]) if view.is_rigid else NOTHING
    )
    periods = {demand.name: demand.period for demand in view.demands}
    period, k = np.array([(periods[name], k) for name, k in score.axes["repetition"]]).T
    stack = k * period + rng.integers(-1, period + 2 * view.wraps, (40, len(k)))
    stack[rng.random(stack.shape) < 0.15] = -1
    stack[0] = k * period
    results = [pl.evaluate(instance, score.plan(array)) for array in stack]
    value, feasible = score(stack)
    assert value == pytest.approx([result.value for result in results], rel=1e-12)
    assert feasible.tolist() == [not result.violations for result in results]
    assert feasible.any()
    assert code in {each.code for result in results for each in result.violations}


def test_the_sweep_finds_the_peaks_of_a_table_of_all_slots():
    instance = pl.load(LINE, overrides={"limits.wrap": True})
    view, form = instance.view, pl.evaluator(instance, around=NOTHING)._form
    stack = np.random.default_rng(0).integers(-1, 2 * view.hyperperiod, (40, 6))

    timetables = [form._parse(form.plan(array))[0] for array in stack]
    tabulated = [peak_occupation(view, timetable, len(view.pools)) for timetable in timetables]
    assert np.array_equal(form._peaks(stack, form._admitted(stack)), tabulated)


@repeated(("fidelity", "value"), [(0.8, 175), (0.95, 150), (1, 0)], quick=1, in_ci=ALL)
def test_the_labelled_starts_of_a_result_are_accepted_back(fidelity, value, in_process):
    changes = {"workload.demands[*].min_fidelity": fidelity, "hardware.swap_error": 0.1}
    instance = pl.load(LINE, overrides=changes)
    result = pl.solve(instance)
    score = pl.evaluator(instance, around=result)
    assert score(score.labelled(result).iloc[::-1]) == (value, True)
    assert score.array(NOTHING).tolist() == [-1] * score.shape[0]


@pytest.mark.exhaustive
def test_the_allocation_is_given_by_node():
    instance = pl.load(LINE, overrides={"topology.qubit_budget": 9})
    plan = pl.evaluator(instance, around=NOTHING).plan([-1, 0, 8, 16, 0, 12])
    graph = pl.evaluate(instance, plan).to_networkx()
    assert [qubits for _, qubits in graph.nodes("communication_qubits")] == [1, 2, 1]


@pytest.mark.exhaustive
def test_an_evaluator_adopts_the_periods_chosen_in_its_reference_result_file(tmp_path):
    instance = pl.load(LINE, overrides={"limits.periods": None})
    result = pl.solve(instance)
    [path] = result.save(tmp_path / "result.json")
    assert result.instance.sha256 != instance.sha256()
    assert pl.evaluator(instance, around=path)._instance.sha256() == result.instance.sha256


def test_the_manual_lists_the_constraints_of_the_model():
    names = set()
    for changes in ({"limits.jitter": "zero"}, {"limits.jitter": "1 ms"}, {"limits.wrap": True}):
        instance = pl.load(LINE, overrides={"limits.periods": [8, 8, 4], **changes})
        rows = pl.formulate(instance).model.proto.constraints
        names |= {row.name for row in rows if not row.has_interval()}
    page = (Path(__file__).parents[3] / "docs/problems/entanglement_scheduling.md").read_text()
    table = page.split("| constraint |")[1].split("\n\n")[0]
    assert names == set(re.findall(r"^\| `(\w+)`", table, re.MULTILINE))


def test_starts_may_deviate_by_exactly_the_jitter_limit():
    score = pl.evaluator(LINE, around=NOTHING, overrides={"limits.jitter": "2 ms"})
    assert score([[-1, -1, -1, -1, 0, start] for start in (14, 15)]).feasible.tolist() == [1, 0]


def test_two_nodes_cannot_both_have_the_spare_qubit():
    twins = {"workload.demands": [LINE["workload"]["demands"][1]] * 2, "limits.periods": [8, 8]}
    score = pl.evaluator(LINE, around=NOTHING, overrides={"topology.qubit_budget": 4, **twins})
    assert score([[0, 0], [0, 2]]).feasible.tolist() == [False, True]


def test_three_arcs_that_overlap_in_pairs_need_three_qubits():
    changes = {
        "topology": {"kind": "line", "size": 2, "communication_qubits": 2, "storage_qubits": 0},
        "workload.demands": [LINE["workload"]["demands"][1]] * 3,
        "limits": {"periods": [3, 3, 3], "wrap": True},
    }
    score = pl.evaluator(LINE, around=NOTHING, overrides=changes)
    assert score([[0, 1, 2], [-1, 1, 2]]).feasible.tolist() == [False, True]


def test_an_evaluator_uses_the_protocols_of_its_reference_plan_and_refuses_others():
    plan = pl.evaluator(LINE, around=NOTHING).plan([0, -1, -1, -1, -1, -1])
    stricter = pl.load(LINE, overrides={"workload.demands[0].min_fidelity": 0.99})
    assert pl.evaluator(stricter, around=plan)(plan) == (25, False)
    with pytest.raises(pl.CapabilityError, match="other protocols"):
        pl.evaluator(stricter, around=NOTHING).array(plan)
