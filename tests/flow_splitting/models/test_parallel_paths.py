"""Parallel links and planes: which link fails, and how many paths there are."""

import pytest

import planner as pl


def test_of_parallel_links_the_fastest_fails():
    links = [{"a": "x", "b": "y", "rate": f"{rate} Gbit/s"} for rate in (10, 40, 20)]
    failed = [{"a": "x", "b": "y", "links": 1}]
    topology = {"kind": "graph", "nodes": ["x", "y"], "links": links, "failed_links": failed}
    workload = {"demands": [{"from": "x", "to": "y", "rate": "15 Gbit/s"}]}

    result = pl.solve({"problem": "flow_splitting", "topology": topology, "workload": workload})
    assert result.value == pytest.approx(15 / (10 + 20))


@pytest.mark.parametrize(
    ("joined", "paths", "planes"),
    [(False, "80,000", "8 (`planes`)"), (True, "640,000", "64 (`planes`, up and down)")],
)
def test_a_path_may_change_planes_only_if_they_are_joined(joined, paths, planes):
    """10,000 spines in each of 8 planes; joined, a path comes down in any of the 8."""
    topology = {"kind": "leaf_spine", "leaves": 2, "spines": 10_000, "hosts_per_leaf": 1}
    topology |= {"link_rate": "1 GB/s", "nic_rate": "1 GB/s"}
    topology["planes"] = {"count": 8, "joined": joined}
    workload = {"flows": [{"from": "host0", "to": "host1", "size": "1 GB"}]}

    with pytest.raises(pl.InputError, match=f"two hosts have {paths} paths") as refusal:
        pl.load({"problem": "flow_splitting", "topology": topology, "workload": workload})
    assert f"10,000 (`spines`) x {planes}" in str(refusal.value)
