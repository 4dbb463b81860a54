"""SeQUeNCe grants the reservations of an exported schedule, and agrees with imported topologies."""

import copy
import json
from importlib import resources

import pytest

import planner as pl

pytest.importorskip("sequence")

from sequence.app.request_app import RequestApp
from sequence.kernel.event import Event
from sequence.kernel.process import Process
from sequence.topology.router_net_topo import RouterNetTopo

DEMANDS = {
    "problem": "entanglement_scheduling",
    "schema_version": 1,
    "name": "two-hops",
    "topology": {"kind": "line", "size": 3},
    "workload": {
        "kind": "demands",
        "demands": [
            {"name": "far", "from": "0", "to": "2", "min_fidelity": 0.55, "rate": "3.125 Hz"},
            {"name": "near", "from": "2", "to": "1", "min_fidelity": 0.6, "rate": "6.25 Hz"},
        ],
    },
}


@pytest.fixture
def exported(tmp_path):
    """Return a function that exports a schedule with options and reads it back."""
    schedule = pl.solve(DEMANDS, "published")
    assert schedule.metrics["admitted"] == 2

    def export(**options):
        path = tmp_path / "requests.json"
        pl.export(schedule, "sequence", path, options=options)
        return json.loads(path.read_text())

    return export


def replay(data, tmp_path):
    """Return whether SeQUeNCe grants each request, in its own reservation protocol.

    The clock is stopped before the first window opens: what is simulated is the signalling of
    reservations and the time cards of all memories, not the physics.
    """
    granted = []

    class Application(RequestApp):
        def get_reservation_result(self, reservation, result):
            granted.append(result)

        def get_other_reservation(self, reservation):
            pass

    topology = {**data["topology"], "stop_time": min(r["start_ps"] for r in data["requests"])}
    path = tmp_path / "topology.json"
    path.write_text(json.dumps(topology))
    network = RouterNetTopo(str(path))
    routers = {node.name: node for node in network.get_nodes_by_type("QuantumRouter")}
    for node in routers.values():
        Application(node)
    timeline = network.get_timeline()
    timeline.init()
    for request in data["requests"]:
        keys = ("responder", "start_ps", "end_ps", "memory_size", "fidelity")
        asked = [request[key] for key in keys]
        process = Process(routers[request["initiator"]], "reserve_net_resource", asked)
        timeline.schedule(Event(request["issue_ps"], process))
    timeline.run()
    assert len(granted) == len(data["requests"])
    return granted


@pytest.mark.parametrize("reserve", ["links", "protocols"])
def test_replay_rejects_nothing(exported, tmp_path, reserve):
    """SeQUeNCe grants every window of a schedule, over three hyperperiods."""
    assert all(replay(exported(reserve=reserve, hyperperiods=3), tmp_path))


def test_replay_can_reject(exported, tmp_path):
    """A memory fewer than the schedule needs, and reservations are rejected."""
    data = copy.deepcopy(exported())
    for node in data["topology"]["nodes"]:
        node["memo_size"] = 1
    assert not all(replay(data, tmp_path))


def test_import_sees_the_network_that_the_loader_builds(exported, tmp_path):
    """Implied stations, and one that is written out with arms of different length."""
    topology = exported()["topology"]
    topology["nodes"].append({"name": "mid", "type": "BSMNode", "seed": 0})
    topology["qchannels"] = [
        {"source": source, "destination": "mid", "distance": metres, "attenuation": 0.0002}
        for source, metres in (("0", 700), ("2", 2400))
    ]
    topology["nodes"][1]["memo_size"] = 7
    path = tmp_path / "topology.json"
    path.write_text(json.dumps(topology))
    assert_same_network(path)


def assert_same_network(path):
    """Compare routers, memories, links and lengths."""
    theirs = RouterNetTopo(str(path))
    ours = pl.load(pl.import_("sequence", path)).view.network
    assert dict(zip(ours.names, ours.communication + ours.storage, strict=True)) == {
        router.name: len(router.get_components_by_type("MemoryArray")[0])
        for router in theirs.get_nodes_by_type("QuantumRouter")
    }
    pairs = [frozenset(ours.names[node] for node in ends) for ends in ours.ends]
    assert dict(zip(pairs, ours.length, strict=True)) == {
        frozenset(routers): sum(c.distance for c in theirs.get_qchannels() if c.receiver == station)
        for station, routers in theirs.bsm_to_router_map.items()
    }


def test_the_network_of_the_package_is_imported():
    """The Chicago network of SeQUeNCe's GUI."""
    path = resources.files("sequence") / "gui" / "starlight.json"
    network = pl.load(pl.import_("sequence", str(path))).view.network
    listed = json.loads(path.read_text())["qconnections"]
    assert network.length.tolist() == [link["distance"] for link in listed]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("metres", "delay", "efficiency"), [(5000, 25e6, 1), (5000, 5e8, 1), (30_000, 1.5e8, 0.8)]
)
def test_the_imported_rate_is_the_simulated_one(tmp_path, metres, delay, efficiency):
    """One pair of memories runs for as long as 1000 pairs should take; 3 sigma are 95 pairs."""
    router = {"type": "QuantumRouter", "memo_size": 1, "template": "router"}
    ends = {"node1": "a", "node2": "b"}
    fibre = {"distance": metres, "attenuation": 0.0002, "type": "meet_in_the_middle"}
    topology = {
        "templates": {"router": {"MemoryArray": {"efficiency": efficiency}}},
        "nodes": [{"name": "a", "seed": 1, **router}, {"name": "b", "seed": 2, **router}],
        "qconnections": [{**ends, **fibre}],
        "cconnections": [{**ends, "delay": int(delay)}],
    }
    path = tmp_path / "topology.json"
    path.write_text(json.dumps(topology))
    ((setting,),) = pl.load(pl.import_("sequence", path)).view.network.settings
    network = RouterNetTopo(str(path))
    _, sender = (RequestApp(node) for node in network.get_nodes_by_type("QuantumRouter"))
    network.get_timeline().init()
    start = 10**11
    # The estimate is for the slower direction, in which the router with the later name asks.
    sender.start("a", start, start + int(1000 / setting.rate * 1e12), 1, 0.5)
    network.get_timeline().run()
    assert sender.memory_counter == pytest.approx(1000, abs=95)
