"""The rows that restate an instance hold for the parts that differ from the rest."""

import pytest

import planner as pl
from planner.models.flow_splitting.reporting.question import question_rows

FABRIC = {
    "kind": "leaf_spine",
    "leaves": 2,
    "spines": 2,
    "link_rate": "400G",
    "nic_rate": "100G",
    "hosts": {"leaf0": ["a"], "leaf1": ["b"]},
}
WORKLOAD = {"flows": [{"from": "a", "to": "b", "size": "1 GB"}]}
FAILURE = {"leaf": "leaf0", "spine": "spine0", "links": 2}


@pytest.mark.parametrize(
    ("changes", "phrase"),
    [
        ({"host_rates": {"b": "400G"}}, "2 NICs of 100 Gbit/s to 400 Gbit/s,"),
        ({"host_rates": {"a": "400G", "b": "400G"}}, "2 NICs of 400 Gbit/s,"),
        ({"parallel_links": 4, "failed_links": [FAILURE]}, "2 failed links"),
    ],
)
def test_the_network_row_includes_overrides(changes, phrase):
    data = {"problem": "flow_splitting", "topology": FABRIC | changes, "workload": WORKLOAD}
    assert phrase in dict(question_rows(pl.load(data)))["network"]


def test_a_fabric_that_is_assumed_non_blocking_is_not_called_oversubscribed():
    nics = [{"fabric": "eth", "profile": "RoCE-400", "count": 8}]
    data = {
        "problem": "flow_splitting",
        "cluster": {"pools": [{"name": "g", "nodes": 4, "gpu": "H100", "nics": nics}]},
        "workload": {"collective": {"operation": "all_to_all", "size": "1 GB"}},
    }
    assert dict(question_rows(pl.load(data)))["network"].endswith("no flow reaches the spine")


@pytest.mark.parametrize(("spines", "target", "ratio"), [(1, "b", "8:1"), (2, "c", "4:1")])
def test_a_described_fabric_keeps_its_oversubscription(spines, target, ratio):
    hosts = {"leaf0": ["a", "c"], "leaf1": ["b", "d"]}
    topology = FABRIC | {"spines": spines, "link_rate": "25G", "hosts": hosts}
    workload = {"flows": [{"from": "a", "to": target, "size": "1 GB"}]}
    data = {"problem": "flow_splitting", "topology": topology, "workload": workload}
    assert dict(question_rows(pl.load(data)))["network"].endswith(f"oversubscribed {ratio}")
