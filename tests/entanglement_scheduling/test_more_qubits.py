"""One more qubit keeps a demand servable that needs distillation."""

import random
from itertools import pairwise

import pytest
from repeats import repeated

import planner as pl
from planner.models.entanglement_scheduling.costs.menus import serves_alone
from planner.models.entanglement_scheduling.protocols.fitted import options
from planner.models.entanglement_scheduling.protocols.fitted.distillation import QubitCap
from planner.models.entanglement_scheduling.protocols.fitted.options import Route, survey

BOTH = ["bbpssw", "dejmps"]
NO_STORAGE = ["topology.storage_qubits=0", "topology.nodes[*].storage_qubits=0"]


def line(storage, rate, fidelity, schemes, swap_error):
    """Return one demand across a line whose nodes have these storage qubits."""
    names = [f"n{node}" for node in range(len(storage))]
    nodes = [
        {"name": name, "communication_qubits": 1, "storage_qubits": count}
        for name, count in zip(names, storage, strict=True)
    ]
    links = [{"a": a, "b": b, "rate": "200 Hz", "fidelity": 0.96} for a, b in pairwise(names)]
    demand = {"from": names[0], "to": names[-1], "rate": f"{rate} Hz", "min_fidelity": fidelity}
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "topology": {"nodes": nodes, "links": links},
        "hardware": {"storage_time": "2 s", "swap_error": swap_error},
        "protocols": {"distillation": schemes},
        "workload": {"demands": [demand]},
    }


def is_servable(data, *overrides):
    instance = pl.load(data, overrides=overrides)
    return serves_alone(instance._with_chosen("hardware", link_success="fitted"))


@pytest.mark.exhaustive
def test_a_second_communication_qubit_keeps_the_protocol_that_needs_one():
    data = line([3] * 4, 0.92, 0.93, BOTH, 0.01)
    second = "topology.nodes[1].communication_qubits=2"
    result = pl.solve(data, overrides=[second])
    assert result.value == 0.92
    assert pl.verify(result).ok
    # The two fields that limit the search lose that protocol.
    assert not is_servable(
        data, second, "protocols.serial_distillation=false", "protocols.fewer_qubits=false"
    )


@repeated("field", ["storage_qubits", "communication_qubits"], quick=0, in_ci=1)
def test_more_qubits_never_lower_the_highest_rate(field, monkeypatch):
    monkeypatch.setattr(Route, "for_rate", lambda route, _: route)  # Survey all that miss the rate.
    data = line([3] * 3, 100, 0.93, ["bbpssw"], 0.01) | {"limits": {"periods": [1000]}}
    data["topology"] = {
        "links": [["n0", "n1"], ["n1", "n2"]],
        "length": "2 km",
        "communication_qubits": 2,
    }
    data["hardware"] |= {
        "single_click": {"detection": 0.1, "bright": [0.02, 0.05]},
        "slot": "10 us",
    }

    rates = []
    for count in range(1, 5):
        view = pl.load(data, overrides={f"topology.{field}": count}).view
        sample = survey(view.network, view.demands[0], view.instance.protocols)
        rates.append((sample.lanes * sample.success / sample.length).max(initial=0))
    assert rates == sorted(rates)
    assert rates[-1] > 0


@repeated("seed", [23, 20, *range(20), 21, 22, *range(24, 30)], quick=0, in_ci=3)
def test_one_more_qubit_keeps_a_demand_servable(seed):
    draw = random.Random(seed).choice
    storage = [draw((2, 3, 3)) for _ in range(draw((2, 3, 3)) + 1)]
    swap_error, schemes = draw((0, 0.01)), draw((["bbpssw"], ["dejmps"], BOTH))
    rate, fidelity = draw((0.1, 0.3, 0.9, 2)), draw((0.91, 0.92, 0.93, 0.94))

    # The fidelity falls until there is a protocol to lose.
    while not is_servable(data := line(storage, rate, fidelity, schemes, swap_error)):
        fidelity -= 0.01

    for node, count in enumerate(storage):
        assert is_servable(data, f"topology.nodes[{node}].communication_qubits=2")
        assert is_servable(data, f"topology.nodes[{node}].storage_qubits={count + 1}")


@repeated(
    ("cap", "communication", "storage", "fidelity", "schemes", "swap_error", "slot"),
    [
        (QubitCap(counts_qubits=True), 3, 0, 0.93, ["dejmps"], 0, "100 us"),
        (QubitCap(storage=1), 3, 3, 0.95, ["bbpssw"], 0.01, "100 us"),
        (QubitCap(storage=0), 6, 1, 0.96, ["dejmps"], 0.01, "100 us"),
        (QubitCap(storage=2), 3, 3, 0.94, ["bbpssw"], 0, "100 us"),
        (QubitCap(storage=3), 8, 6, 0.93, ["dejmps"], 0, "100 us"),
        (QubitCap(communication=1), 2, 6, 0.92, ["bbpssw"], 0, "100 us"),
        (QubitCap(communication=2), 4, 8, 0.93, ["bbpssw"], 0, "100 us"),
        (QubitCap(communication=3), 8, 6, 0.96, ["dejmps"], 0.01, "10 ms"),
        (QubitCap(communication=4), 8, 3, 0.94, ["dejmps"], 0, "100 us"),
        (QubitCap(communication=5), 8, 3, 0.95, BOTH, 0, "100 us"),
        (QubitCap(communication=6), 12, 3, 0.96, BOTH, 0.01, "100 us"),
    ],
    quick=0,
    in_ci=2,
)
def test_each_cap_raises_the_highest_rate_of_some_chain(
    cap, communication, storage, fidelity, schemes, swap_error, slot, monkeypatch
):
    data = line([storage] * 3, 1, fidelity, schemes, swap_error) | {"limits": {"periods": [1000]}}
    data["hardware"] |= {"slot": slot, "link_success": "fitted"}
    data["protocols"]["widened"] = True
    view = pl.load(data, overrides={"topology.nodes[*].communication_qubits": communication}).view

    # Every route counts as tight, so that all caps apply.
    monkeypatch.setattr(options, "TIGHT_SHARE", 0)
    monkeypatch.setattr(Route, "for_rate", lambda route, _: route)
    route = next(options._routes(view.network, view.demands[0], view.instance.protocols))

    def highest_rate(caps):
        sample = route._replace(caps=caps).survey()
        return (sample.lanes * sample.success / sample.length).max(initial=0)

    other_caps = tuple(other for other in route.caps if other != cap)
    assert highest_rate(other_caps) < highest_rate(route.caps)
