"""Counts of switches, cables and ports, by hand and on a graph that is cabled one by one."""

import itertools
import random

import networkx as nx
import pytest
from repeats import repeated

import planner as pl

RATES = {"link_rate": "1 GB/s", "nic_rate": "1 GB/s"}
BASE = {"kind": "leaf_spine", "leaves": 8, "spines": 4, "hosts_per_leaf": 6, **RATES}
TREE = {"kind": "fat_tree", "pods": 2, "cores_per_spine": 3, "core_rate": "1 GB/s"}


def counts(topology):
    ends = ("host0", "host1") if topology.get("hosts_per_leaf") else ("leaf0", "leaf1")
    flows = [{"from": ends[0], "to": ends[1], "size": "1 GB"}]
    written = {key: value for key, value in topology.items() if value is not None}
    instance = {"problem": "flow_splitting", "topology": written, "workload": {"flows": flows}}
    metrics = pl.solve(instance).metrics
    return metrics["switches"], metrics["cables"], metrics["switch_ports"]


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, (8 + 4, 32, 6 + 4)),
        ({"rails": {"count": 2}}, (12, 32, 10)),
        ({"failed_links": [["leaf0", "spine0"]]}, (12, 32, 10)),
        ({"parallel_links": 2}, (12, 64, 16)),
        ({"planes": {"count": 2}}, (24, 64, 10)),
        ({"planes": {"count": 2, "joined": True}}, (16 + 4, 64, 16)),
        (TREE, (8 + 8 + 12, 32 + 24, 10)),
        (TREE | {"pods": 8, "hosts_per_leaf": 2}, (8 + 32 + 12, 32 + 96, 8)),
        ({"hosts_per_leaf": None, "nic_rate": None}, (12, 32, None)),
        ({"spines": 0, "rails": {"count": 8}}, (8, 0, 6)),
        (
            {"link_overrides": [{"leaf": "leaf3", "spine": "spine1", "parallel_links": 4}]},
            (12, 35, 13),
        ),
    ],
)
def test_counts_by_hand(changes, expected):
    assert counts(BASE | changes) == expected


def test_a_fat_tree_of_switches_with_four_ports():
    # With k ports, it has 5 k^2 / 4 switches and k^3 / 2 cables between them.
    sizes = {"leaves": 8, "spines": 2, "hosts_per_leaf": 2, "pods": 4, "cores_per_spine": 2}
    assert counts(BASE | TREE | sizes) == (20, 32, 4)


@repeated("seed", range(60), quick=3, in_ci=20)
def test_counts_equal_those_of_the_cabled_graph(seed):
    rng = random.Random(seed)
    pods, per_pod, spines, cores, hosts, planes = (
        rng.randint(low, 4) for low in (2, 1, 1, 1, 2, 2)
    )
    joined = rng.random() < 0.5

    graph = nx.MultiGraph()
    for plane, pod, spine in itertools.product(range(planes), range(pods), range(spines)):
        copy = 0 if joined else plane
        for leaf in range(per_pod):
            graph.add_edge(("leaf", plane, pod, leaf), ("spine", copy, pod, spine))
        for core in range(cores if copy == plane else 0):
            graph.add_edge(("core", copy, spine, core), ("spine", copy, pod, spine))
    ports = max(degree + (hosts if node[0] == "leaf" else 0) for node, degree in graph.degree)

    sizes = {"leaves": pods * per_pod, "spines": spines, "hosts_per_leaf": hosts, "pods": pods}
    sizes |= {"cores_per_spine": cores, "planes": {"count": planes, "joined": joined}}
    assert counts(BASE | TREE | sizes) == (len(graph), graph.number_of_edges(), ports)
