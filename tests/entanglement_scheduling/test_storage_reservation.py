"""A stored pair holds its storage qubit, and decays in it, while its generation still runs."""

import pytest

import planner as pl


def star(rate, fidelity, demands, **hardware):
    capabilities = [{"fidelity": fidelity, "rate": rate}]
    return {
        "problem": "entanglement_scheduling",
        "topology": {"links": [["a", "r"], ["b", "r"], ["c", "r"]], "communication_qubits": 2},
        "hardware": {
            "capabilities": capabilities,
            "swap_error": 0.01,
            "link_success": 0.6,
            **hardware,
        },
        "workload": {"demands": [{"from": "a", "min_fidelity": 0.8, **each} for each in demands]},
    }


def swap_in_storage(link, slots, swap, delay=0):
    stored = {"kind": "link", "duration": slots, "setting": 0, "stored": [True, True]}
    joined = {"kind": "swap", "start": delay + slots, "duration": swap, "inputs": [0, 1]}
    first, second = {"link": 0, "start": 0}, {"link": link, "start": delay}
    return {"operations": [stored | first, stored | second, joined]}


def schedule(start, *protocols):
    rows = list(range(len(protocols)))
    return {
        "kind": "schedule",
        "demand": rows,
        "start": start,
        "protocol": rows,
        "protocols": protocols,
    }


def test_generating_during_a_swap_takes_four_storage_qubits(in_process):
    demands = [
        {"to": "b", "rate": "10 Hz", "window": "1 s", "confidence": 0.95},
        {"to": "c", "rate": "15 Hz", "window": "1 s", "confidence": 0.99},
    ]
    three = star("200 Hz", 0.96, demands, swap_success=0.5)
    three["limits"] = {"periods": [28, 28], "wrap": True}
    four = pl.load(three, overrides={"topology.storage_qubits": 4})
    plan = schedule([0, 11], swap_in_storage(1, 11, 2), swap_in_storage(2, 17, 2))
    [violation] = pl.evaluate(three, plan).violations
    assert violation.constraint == "topology.storage_qubits"
    given = pl.evaluate(four, plan)
    assert (given.value, given.violations) == (25, ())
    # Candidates share one generation time per link, so a lower bound must name its scope.
    solved = pl.solve(four)
    assert solved.value == 25 or "and the candidate protocols" in solved.summary


def test_a_pair_decays_in_storage_from_its_herald():
    """A million sampled heralds give 0.8045, and 0.8206 if pairs wait in communication qubits."""
    demands = [{"to": "b", "rate": "4 Hz"}]
    data = star("147.5 Hz", 0.9258, demands, storage_time="0.5 s", slot="1 ms")
    result = pl.evaluate(data, schedule([0], swap_in_storage(1, 9, 1, delay=9)))
    assert result.metrics["fidelity_decohered"] == pytest.approx([0.8045], abs=1e-4)
