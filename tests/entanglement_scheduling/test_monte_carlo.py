"""Random instances are solved, exported and executed by a Monte Carlo simulation."""

import json
import math
import random

import numpy as np
import pytest
from quantum_simulator.timetables import replay
from repeats import ALL, repeated
from scipy.stats import binom

import planner as pl

pytestmark = pytest.mark.usefixtures("in_process")

METHODS = ("auto", "strict", "windows", "lns", "operations")
SIGMAS = 5
"""Standard errors allowed; one of a thousand comparisons exceeds them with probability 0.0006."""
QUICK = (35, 59, 78, 86, 107)
"""One seed per method, with lanes, all three distillation schemes and a repetition that wraps."""
HARD = (21, 27, 32, 41, 73, 101, 115, 116, 160, 167, 176, 187)
"""Seeds whose gap takes long to close, so that their first timetable is replayed."""


def method_of(seed):
    return METHODS[seed % len(METHODS)]


def draw_capabilities(rng, slot):
    """Return one or two link settings, the faster one with the lower fidelity."""
    fidelity, rate = rng.uniform(0.82, 0.96), rng.choice([0.5, 2, 3, 6]) / slot
    settings = [(fidelity, rate), (fidelity - 0.06, 2 * rate)][: rng.randint(1, 2)]
    share = rng.uniform(0.6, 1)
    return [{"fidelity": f, "rate": f"{r} Hz", "bright": share * (1 - f)} for f, r in settings]


def draw_topology(rng, slot):
    """Return a network, and some pairs of its end nodes with their hops."""
    kind = rng.choice(["line", "line", "star", "h", "symmetric", "ring"])
    communication = max(rng.randint(1, 8), rng.choice([1, 1, 6, 8]))
    storage = rng.choice([0, 4, 16] if communication > 1 else [2, 8])
    topology = {"kind": kind, "communication_qubits": communication, "storage_qubits": storage}
    if kind == "ring":
        topology |= {
            "kind": "graph",
            "nodes": [{"name": name, "communication_qubits": rng.randint(2, 8)} for name in "0123"],
            "links": [
                {"a": "1", "b": "0", "capabilities": draw_capabilities(rng, slot)},
                *({"a": a, "b": b} for a, b in ("01", "12", "32", "30")),
            ],
        }
    hops = {
        "line": {"01": 1, "21": 1, "45": 1, "02": 2, "53": 2, "14": 3, "51": 4},
        "star": {"01": 2, "21": 2, "02": 2},
        "h": {"02": 2, "53": 2, "03": 3},
        "symmetric": {"01": 3, "32": 3, "12": 3},
        "ring": {"01": 1, "23": 1, "02": 2, "31": 2},
    }
    return topology, hops[kind]


def draw_demand(rng, name, hops, slot, link_fidelity, load):
    """Return a demand; a fidelity near or above that of swaps alone makes it distil."""
    source, target = ends = rng.choice(list(hops))
    swapped = (1 + 3 * ((4 * link_fidelity - 1) / 3) ** hops[ends]) / 4
    margin = rng.choice([-0.2, -0.1, -0.02, 0, 0.01])
    per_slot = rng.uniform(1, 2) * 0.4 ** hops[ends] * rng.choice([0.1, 0.5, 1])
    per_slot *= load * (2.5 if margin < -0.05 else 0.7)
    demand = {"name": name, "from": source, "to": target, "rate": f"{per_slot / slot:.4g} Hz",
              "min_fidelity": max(0.4, swapped + margin)}  # fmt: skip
    if rng.random() < 0.35:
        demand["window"] = f"{rng.choice([200, 1000]) * slot:g} s"
        demand["confidence"] = rng.choice([0.5, 0.9, 0.99])
    if rng.random() < 0.2:
        demand["max_jitter"] = f"{rng.randint(0, 3) * slot:g} s"
    return demand


def draw(seed):
    """Return an instance with noisy gates, failing swaps and short coherence times."""
    rng = random.Random(seed)
    slot = rng.choice([0.01, 0.002, 0.0005])
    capabilities = draw_capabilities(rng, slot)
    load = 0.25 if method_of(seed) == "operations" else 1  # It plans one lane per demand.
    topology, hops = draw_topology(rng, slot)
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 1,
        "name": f"random-{seed}",
        "topology": topology,
        "hardware": {
            "slot": f"{slot} s",
            "swap": f"{rng.choice([1, 1, 2]) * slot:g} s",
            "distillation": f"{rng.choice([1, 1, 2]) * slot:g} s",
            "storage_time": f"{rng.choice([100, 500, 5000]) * slot:g} s",
            "communication_time": f"{rng.choice([40, 400, 2000]) * slot:g} s",
            "swap_success": rng.choice([0.5, 0.8, 0.9, 0.95]),
            "swap_error": rng.choice([0, 0.005, 0.03]),
            "distillation_error": rng.choice([0, 0.005, 0.02]),
            "link_success": rng.choice([None, 0.85, 0.98]),
            "capabilities": capabilities,
        },
        "protocols": {
            "fidelity": "decohered",
            "distillation": rng.choice([["bbpssw"], ["dejmps"], ["epl"], ["dejmps", "epl"]]),
            "routes": rng.randint(1, 2),
            "most": 3,
        },
        "workload": {
            "kind": "demands",
            "demands": [
                draw_demand(rng, f"d{place}", hops, slot, capabilities[0]["fidelity"], load)
                for place in range(rng.randint(3, 6))
            ],
        },
        "objective": rng.choice(["throughput", "demands"]),
        "limits": {
            "hyperperiod": rng.choice([60, 240]),
            "wrap": rng.random() < 0.4,
            "jitter": rng.choice(["windows", "windows", "zero"]),
        },
    }


def number(quantity):
    return float(quantity.split()[0])


def exported(result, folder):
    pl.export(result, "node-timetable", folder / "timetable.json")
    return json.loads((folder / "timetable.json").read_text())


def check_hardware(data, timetable):
    """Assert that the timetable uses the qubits, links and operation times of the instance."""
    topology, hardware = data["topology"], data["hardware"]
    for key, value in timetable["hardware"].items():
        given = hardware[key.removesuffix("_s")]
        assert value == (number(given) if key.endswith("_s") else given)
    nodes = {node["name"]: node for node in topology.get("nodes", ())}
    for row in timetable["operations"]:
        assert data["limits"]["wrap"] or row["delivery"] <= timetable["hyperperiod_slots"]
        node = topology | nodes.get(row["node"], {})
        for name in (qubit.rpartition("-")[2] for qubit in row["qubits"]):
            assert int(name[1:]) < node[{"C": "communication", "S": "storage"}[name[0]] + "_qubits"]
        if row["operation"] != "link":
            needed = number(hardware["swap" if row["operation"] == "swap" else "distillation"])
            assert (row["end"] - row["start"]) * timetable["slot_s"] >= needed * (1 - 1e-9)
            continue
        link = hardware | (topology["links"][row["link"]] if nodes else {})
        assert not nodes or {link["a"], link["b"]} == {row["node"], row["partner"]}
        setting = {"fidelity": row["fidelity"], "rate": f"{row['rate_hz']} Hz"}
        assert setting | {"bright": row["bright"]} in link["capabilities"]


def fewest_in_window(deliveries, cycle, slots):
    """Return the fewest attempts that end in any interval of that many slots."""
    cycles, rest = divmod(slots, cycle)
    later = (np.array(deliveries)[None] - np.unique(deliveries)[:, None] - 1) % cycle
    return cycles * len(deliveries) + int((later < rest).sum(axis=1).min())


def check_demand(demand, stated, outcome, timetable):
    """Assert that a demand is served as requested and as stated; return the z-scores."""
    slot, cycle = timetable["slot_s"], timetable["hyperperiod_slots"]
    lanes = timetable["demands"][demand["name"]]["lanes"]
    period = cycle * lanes // len(outcome.deliveries)
    assert lanes == stated["lanes"]
    assert outcome.attempt_rate == pytest.approx(stated["scheduled_rate"])
    assert outcome.attempt_rate * stated["success"] == pytest.approx(stated["delivered_rate"])

    success_error = math.sqrt(stated["success"] * (1 - stated["success"]) / outcome.runs) + 1e-12
    fidelity = outcome.fidelities.mean()
    fidelity_error = outcome.fidelities.std() / math.sqrt(len(outcome.fidelities)) + 1e-12
    scores = {
        "success": (outcome.success - stated["success"]) / success_error,
        "fidelity": (fidelity - stated["fidelity_decohered"]) / fidelity_error,
    }
    assert max(map(abs, scores.values())) < SIGMAS, scores
    low, high = np.clip(outcome.success + np.array([-1, 1]) * SIGMAS * success_error, 0, 1)
    assert outcome.attempt_rate * high >= number(demand["rate"])
    assert fidelity + SIGMAS * fidelity_error >= demand["min_fidelity"]

    if "window" in demand:
        slots = round(number(demand["window"]) / slot)
        pairs = math.ceil(number(demand["rate"]) * number(demand["window"]) - 1e-6)
        counted = lanes * (slots // period - 1)
        assert fewest_in_window(outcome.deliveries, cycle, slots) >= counted
        least, most = binom.sf(pairs - 1, counted, [low, high])
        assert least - 1e-9 <= stated["confidence"] <= most + 1e-9
        assert min(most, stated["confidence"]) >= demand["confidence"]
    return scores


def check_jitter(data, demand, outcome, timetable):
    limit = "0 s" if data["limits"]["jitter"] == "zero" else None
    if limit := demand.get("max_jitter", limit):
        cycle = timetable["hyperperiod_slots"]
        ends = outcome.deliveries[:: timetable["demands"][demand["name"]]["lanes"]]
        gaps = np.diff([*ends, ends[0] + cycle])
        assert np.abs(gaps - cycle / len(ends)).max() * timetable["slot_s"] <= number(limit) + 1e-9


def check(data, result, timetable, seed):
    """Replay a timetable, check every admitted demand, and return their z-scores by name."""
    check_hardware(data, timetable)
    outcomes, metrics = replay(timetable, pl.load(result.instance), seed=seed), result.metrics
    assert list(outcomes) == metrics["demands"]
    keys = ("lanes", "scheduled_rate", "delivered_rate", "success", "fidelity_decohered")
    admitted = [demand for demand in data["workload"]["demands"] if demand["name"] in outcomes]
    scores = {}
    for row, demand in enumerate(admitted):
        name = demand["name"]
        ends = timetable["demands"][name]
        assert (ends["from"], ends["to"]) == (demand["from"], demand["to"])
        stated = {key: metrics[key][row] for key in (*keys, "confidence") if key in metrics}
        scores[name] = check_demand(demand, stated, outcomes[name], timetable)
        check_jitter(data, demand, outcomes[name], timetable)
    assert metrics["throughput"] == pytest.approx(sum(number(each["rate"]) for each in admitted))
    return scores


def stop_at_first_plan(progress, answer):
    if answer is not None and answer.objective:
        raise KeyboardInterrupt


def solve(seed):
    data = draw(seed)
    listener = stop_at_first_plan if seed in HARD else None
    # Unlike a time limit, the cutoff waits for a plan. It only guards against an endless search.
    budget = pl.Budget(gap=0.2, workers=1, cutoff=120)
    return data, pl.solve(data, method_of(seed), budget=budget, progress=listener)


@repeated(
    "seed",
    [pytest.param(s, marks=() if s in QUICK else pytest.mark.slow) for s in range(200)],
    quick=[35],
    in_ci=ALL,
)
def test_every_admitted_demand_is_delivered(seed, tmp_path):
    """Rate, fidelity, confidence and jitter are as requested, and the metrics as measured."""
    data, result = solve(seed)
    scores = check(data, result, exported(result, tmp_path), seed)
    assert scores or seed not in QUICK + HARD
