"""Each exported source port is the first that a hop-by-hop hash leads onto the planned path."""

import binascii
import csv
import struct
from ipaddress import IPv4Address

import numpy as np
import pytest

import planner as pl
from planner.formats.flow_splitting.plans import crc_ports
from planner.formats.flow_splitting.plans.probes import PORTS
from planner.formats.flow_splitting.plans.rows import queue_pairs
from planner.models.flow_splitting.network.routes import Routes

FABRIC = {"kind": "leaf_spine", "leaves": 2, "spines": 3, "hosts_per_leaf": 2, "link_rate": "100G"}
TREE = FABRIC | {"kind": "fat_tree", "leaves": 4, "spines": 2, "pods": 2}
TREE |= {"cores_per_spine": 3, "core_rate": "100G"}
DOWN = [{"leaf": "leaf0", "spine": "spine1"}]
CORE_DOWN = [{"pod": 1, "spine": "spine0", "core": 1, "links": 1}]
PLANES = {"count": 2, "failed_ports": [{"host": "host2", "plane": 1}]}
TOPOLOGIES = {
    "failed link": FABRIC | {"failed_links": DOWN},
    "parallel links": FABRIC | {"parallel_links": 2, "failed_links": [DOWN[0] | {"links": 1}]},
    "fat-tree": TREE,
    "parallel core links": TREE | {"core_parallel_links": 2, "failed_core_links": CORE_DOWN},
    "planes": FABRIC | {"nic_rate": "100G", "planes": PLANES},
    "joined planes": FABRIC | {"nic_rate": "100G", "planes": PLANES | {"joined": True}},
}


def instance_on(topology):
    pairs = [(0, 1), (0, 2), (1, 3), (3, 0), (2, 1)]
    if topology["kind"] == "fat_tree":
        pairs += [(0, 5), (7, 2)]
    flows = [{"from": f"host{a}", "to": f"host{b}", "size": "6 MB"} for a, b in pairs]
    workload = {"flows": flows, "routes": "per_flow"}
    if "planes" in topology:
        workload["chooses_ports"] = True
    return pl.load({"problem": "flow_splitting", "topology": topology, "workload": workload})


def hashed_path(paths, value):
    """Return the one of `paths` that the switches choose; each is a tuple of their choices."""
    for hop in range(len(paths[0])):
        next_hops = sorted({path[hop] for path in paths})
        paths = [path for path in paths if path[hop] == next_hops[value % len(next_hops)]]
        value = (value >> 6) | (value % 64) << 26
    return paths[0]


def first_port(routes, subflow, addresses):
    if len(subflow.path) == 1:
        return PORTS[0]

    def choices(route):
        up, spine, core, down = routes.choices(route)
        if routes.fabric.core_lanes > 1:
            return (spine, up), *divmod(core, routes.fabric.core_lanes), down
        return (spine, up), core, down

    every = np.arange(routes.count)
    working = [choices(route) for route in every[routes.width(np.array([subflow.flow]), every) > 0]]
    planned = choices(subflow.route)
    if routes.fabric.port is not None:  # The NIC, and no switch, chooses the plane.
        working = [path for path in working if path[0][1] == planned[0][1]]

    hashes = (binascii.crc32(addresses + struct.pack("!BHH", 17, port, 4791)) for port in PORTS)
    paths = (hashed_path(working, value) for value in hashes)
    return next(port for port, path in zip(PORTS, paths, strict=True) if path == planned)


@pytest.mark.parametrize(
    "name",
    [
        "failed link",
        *(pytest.param(name, marks=pytest.mark.exhaustive) for name in [*TOPOLOGIES][1:]),
    ],
)
def test_each_port_is_the_first_on_its_path(name, tmp_path, monkeypatch):
    monkeypatch.setattr(crc_ports, "SUBFLOWS_PER_BLOCK", 3)
    monkeypatch.setattr(crc_ports, "PORTS_PER_BLOCK", 2)
    instance = instance_on(TOPOLOGIES[name])
    result = pl.solve(instance)
    routes = Routes(instance.view.fabric, instance.view.steps[0].flows)

    (path,) = pl.export(result, "source-ports", tmp_path / "ports.csv")
    rows = list(csv.DictReader(path.read_text().splitlines()))
    assert len(rows) > 3
    for row, subflow in zip(rows, queue_pairs(instance, result.plan), strict=True):
        addresses = IPv4Address(row["source_ip"]).packed + IPv4Address(row["target_ip"]).packed
        assert int(row["udp_source_port"]) == first_port(routes, subflow, addresses)
