"""Exported schedules are replayed without the evaluator: rates, qubits, fidelity and success."""

import copy
import json
import math
import random
from collections import Counter, defaultdict

import pytest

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
            "herald_wait": False,
            "capabilities": [{"fidelity": 0.97, "rate": f"{rng.choice([0.6, 3]) / slot} Hz"}],
        },
        "protocols": {"fidelity": "decohered", "distillation": [], "most": 2},
        "workload": {"kind": "demands", "demands": demands},
        "limits": {"hyperperiod": rng.choice(limits), "rates": "scheduled"},
    }


def replay(operations, slot):
    """Return fidelity and success of one repetition, from its lines of the timetable."""
    finish = max(each["end"] for each in operations)
    measured = {each["node"]: each["start"] for each in operations if each["operation"] == "swap"}
    werner = 1.0
    success = 0.9 ** len(measured)
    for half in (each for each in operations if each["operation"] == "link"):
        waited = measured.get(half["node"], finish) - half["end"]
        assert waited >= 0
        werner *= math.exp(-waited * slot / COHERENCE)
        if half["node"] < half["partner"]:
            werner *= (4 * half["fidelity"] - 1) / 3
            success *= 1 - math.exp(-half["rate_hz"] * (half["end"] - half["start"]) * slot)
    return (3 * werner + 1) / 4, success


@pytest.mark.parametrize("seed", seeds(4, 500))
def test_the_timetable_delivers_what_the_result_says(seed, tmp_path):
    """Every admitted rate and fidelity is met, and no qubit does two things at once."""
    data = draw(seed)
    result = pl.solve(
        data, METHODS[seed % len(METHODS)], gap=0.5, time_limit=5 if seed > 3 else None
    )
    pl.export(result, "node-timetable", tmp_path / "timetable.json")
    timetable = json.loads((tmp_path / "timetable.json").read_text())
    seconds = timetable["slot_s"] * timetable["hyperperiod_slots"]
    pairs = defaultdict(lambda: defaultdict(list))
    busy = Counter()
    for each in timetable["operations"]:
        pairs[each["demand"]][each["repetition"]].append(each)
        assert each["end"] <= timetable["hyperperiod_slots"]
        busy.update((q, t) for q in each["qubits"] for t in range(each["start"], each["end"]))
    assert set(busy.values()) <= {1}
    assert sorted(pairs) == result.metrics["demands"]
    arrivals = 0.0
    for demand in (each for each in data["workload"]["demands"] if each["name"] in pairs):
        repetitions = pairs[demand["name"]].values()
        assert len(repetitions) / seconds >= float(demand["rate"].split()[0]) * (1 - 1e-9)
        for operations in repetitions:
            fidelity, success = replay(operations, timetable["slot_s"])
            assert fidelity >= demand["min_fidelity"]
            arrivals += success
    assert result.value == pytest.approx(sum(map(len, pairs.values())) / seconds)
    assert result.metrics["goodput"] == pytest.approx(arrivals / seconds)


@pytest.mark.parametrize("seed", seeds(1, 25))
def test_better_hardware_never_lowers_the_optimum(seed):
    """More qubits, longer coherence, or a faster link."""
    data = draw(seed, limits=(60,))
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
