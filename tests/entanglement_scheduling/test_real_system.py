"""Schedules whose rates count attempts are replayed without the evaluator."""

import copy
import json
import math
import random

import numpy as np
import pytest
from quantum_simulator.timetables import replay

import planner as pl

METHODS = ("published", "rcpsp_np_edf", "strict", "lns", "windows", "arrival_order", "operations")
COHERENCE = 2.0
"""Seconds, of storage and communication qubits alike."""


def seeds(quick, total):
    return [pytest.param(s, marks=pytest.mark.slow if s >= quick else ()) for s in range(total)]


def draw(seed, limits=(60, 120, 400)):
    """Return a line of three nodes with arbitrary rates."""
    rng = random.Random(seed)
    slot = rng.choice([0.01, 0.003, 0.0007])
    demands = []
    for place in range(rng.randint(1, 4)):
        source, target = rng.sample("012", 2)
        rate = 1 / (slot * rng.uniform(1.1, 50))
        demands.append({"name": f"d{place}", "from": source, "to": target,
                        "min_fidelity": rng.choice([0.7, 0.85]),
                        "rate": f"{rate:.{rng.randint(2, 9)}g} Hz"})  # fmt: skip
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 1,
        "name": "arbitrary",
        "topology": {"kind": "line", "size": 3, "communication_qubits": rng.randint(1, 2)},
        "hardware": {
            **dict.fromkeys(("slot", "swap", "distillation"), f"{slot} s"),
            **dict.fromkeys(("storage_time", "communication_time"), f"{COHERENCE} s"),
            "swap_success": 0.9,
            "capabilities": [{"fidelity": 0.97, "rate": f"{rng.choice([0.6, 3]) / slot} Hz"}],
        },
        "protocols": {"fidelity": "decohered", "distillation": [], "most": 2},
        "workload": {"kind": "demands", "demands": demands},
        "limits": {"hyperperiod": rng.choice(limits), "rates": "scheduled"},
    }


@pytest.mark.parametrize("seed", seeds(4, 100))
def test_the_timetable_delivers_what_the_result_says(seed, tmp_path):
    """Every admitted rate and fidelity is met, and no qubit does two things at once."""
    data = draw(seed)
    result = pl.solve(
        data, METHODS[seed % len(METHODS)], gap=0.5, time_limit=5 if seed > 3 else None
    )
    pl.export(result, "node-timetable", tmp_path / "timetable.json")
    timetable = json.loads((tmp_path / "timetable.json").read_text())
    assert all(each["end"] <= timetable["hyperperiod_slots"] for each in timetable["operations"])
    outcomes, metrics = replay(timetable, pl.load(result.instance), seed=seed), result.metrics
    assert list(outcomes) == metrics["demands"]
    demands = {each["name"]: each for each in data["workload"]["demands"]}
    for (name, outcome), success in zip(outcomes.items(), metrics["success"], strict=True):
        assert outcome.attempt_rate >= float(demands[name]["rate"].split()[0]) * (1 - 1e-9)
        fidelity_error = outcome.fidelities.std() / math.sqrt(len(outcome.fidelities))
        assert outcome.fidelities.mean() + 5 * fidelity_error >= demands[name]["min_fidelity"]
        success_error = math.sqrt(success * (1 - success) / outcome.runs)
        assert outcome.success == pytest.approx(success, abs=5 * success_error)
    attempts = np.array([outcome.attempt_rate for outcome in outcomes.values()])
    assert result.value == pytest.approx(attempts.sum())
    assert metrics["goodput"] == pytest.approx(attempts @ metrics["success"])


@pytest.mark.parametrize("seed", seeds(1, 25))
def test_better_hardware_never_lowers_the_optimum(seed):
    """More qubits, longer coherence, or a faster link."""
    data = draw(seed, limits=(60,))
    # A faster link makes its pair wait longer for the end of the slot, so that must cost little.
    data["hardware"] |= dict.fromkeys(("storage_time", "communication_time"), "50 s")
    before = pl.solve(data, "windows").value
    for section, field, value in (
        ("topology", "communication_qubits", 3),
        ("topology", "storage_qubits", 5),
        ("hardware", "storage_time", "100 s"),
        ("hardware", "capabilities", [{"fidelity": 0.97, "rate": "10 kHz"}]),
    ):
        better = copy.deepcopy(data)
        better[section][field] = value
        assert pl.solve(better, "windows").value >= before * (1 - 1e-9), field
