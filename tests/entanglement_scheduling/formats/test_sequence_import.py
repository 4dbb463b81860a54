"""Topology files of SeQUeNCe; `tests/peers` compares them with the simulator."""

import json

import pytest

import planner as pl

NODES = [
    {"name": "lab a", "type": "QuantumRouter", "memo_size": 3, "template": "ion"},
    {"name": "b", "type": "QuantumRouter", "memo_size": 5},
]
LINK = {"node1": "lab a", "node2": "b", "distance": 20_000, "attenuation": 0.001}
STATION = {"name": "mid", "type": "BSMNode"}
ARMS = [
    {"source": "lab a", "destination": "mid", "distance": 1500, "attenuation": 0},
    {"source": "b", "destination": "mid", "distance": 500, "attenuation": 0},
]


@pytest.fixture
def imported(tmp_path):
    def read(options=None, **changes):
        path = tmp_path / "network.json"
        path.write_text(json.dumps({"nodes": NODES, "qconnections": [LINK], **changes}))
        return pl.import_("sequence", path, options)

    return read


def test_routers_links_and_templates(imported):
    """A photon is detected with 0.09; an attempt takes 200 us and 1.08595 rounds of 300 us."""
    data = imported(templates={"ion": {"MemoryArray": {"fidelity": 0.8, "coherence_time": 2}}})
    network = pl.load(data).view.network
    assert network.names == ("lab_a", "b")
    assert (network.communication + network.storage).tolist() == [3, 5]
    assert network.length.tolist() == [20_000]
    assert network.physics.communication_time == 2
    ((setting,),) = network.settings
    assert setting.fidelity == 0.8
    assert setting.rate == pytest.approx(0.00405 / 525.785e-6, rel=1e-5)


def test_a_station_joins_its_arms(imported):
    data = imported({"link_rate": "7 Hz"}, nodes=[*NODES, STATION], qconnections=[], qchannels=ARMS)
    (link,) = data["topology"]["links"]
    assert link["length"] == "2 km"
    assert link["capabilities"] == [{"fidelity": 0.85, "rate": "7 Hz"}]
    assert any("does not define" in line and "ion" in line for line in data.header)


def test_a_router_without_memories_is_left_out(imported):
    nodes = [*NODES, {"name": "c", "type": "QuantumRouter", "memo_size": 0}]
    data = imported(nodes=nodes, qconnections=[LINK, {**LINK, "node2": "c"}])
    assert pl.load(data).view.network.names == ("lab_a", "b")
    assert "Routers without memories are left out: c." in data.header


@pytest.mark.parametrize(
    ("changes", "path"),
    [
        ({"qconnections": [{**LINK, "node2": "c"}]}, "qconnections[0]"),
        ({"qconnections": [{**LINK, "distance": "5 km"}]}, "qconnections[0].distance"),
        ({"qconnections": [{**LINK, "attenuation": 0.2}]}, "qconnections"),
        ({"nodes": [*NODES, STATION], "qchannels": ARMS[:1]}, "nodes[2]"),
        ({"qchannels": ARMS[:1]}, "qchannels[0].destination"),
        ({"nodes": NODES * 2}, "nodes[2].name"),
        ({"nodes": [{"name": "a", "type": "QKDNode"}]}, "nodes[0].type"),
        ({"cchannels_table": {"labels": ["b"]}}, "cchannels_table.table"),
    ],
)
def test_errors_name_their_place(imported, changes, path):
    with pytest.raises(pl.InputError) as caught:
        imported(**changes)
    assert [finding.path for finding in caught.value.findings] == [path]
