"""Sizes beyond a limit are refused at the field that gives them, by the path that the file uses."""

import pytest

import planner as pl

POOL = {"name": "a", "gpu": "H100", "nics": [{"fabric": "ib", "profile": "NDR"}]}
TRAINING = {
    "problem": "heterogeneous_training",
    "cluster": {"pools": [POOL], "nodes": 2},
    "workload": {"model": "llama-2-7b", "global_batch": 32, "sequence": 1024},
}


def planes(count):
    fabric = {"kind": "leaf_spine", "leaves": 4096, "spines": 2, "hosts_per_leaf": 1}
    fabric |= {"link_rate": "400G", "nic_rate": "400G", "planes": {"count": count}}
    flows = [{"from": "host0", "to": "host1", "size": "1 GB"}]
    return {"problem": "flow_splitting", "topology": fabric, "workload": {"flows": flows}}


def test_the_leaves_of_all_planes_are_limited():
    assert pl.load(planes(4)).topology.planes.count == 4
    with pytest.raises(pl.InputError, match="20,480 leaves, and the limit is 16,384"):
        pl.load(planes(5))


def test_too_many_nodes_are_an_error_of_the_cluster():
    with pytest.raises(pl.InputError) as caught:
        pl.load(TRAINING, overrides={"cluster.nodes": 2_000_000})
    [found] = caught.value.findings
    assert (found.path, found.message) == ("cluster.nodes", "`2000000` is above 1000000")


def test_an_override_may_say_workload_as_the_file_does():
    found = pl.load(TRAINING, overrides=["workload.global_batch=64", "workload.model=llama-2-13b"])
    assert found == pl.load(TRAINING, overrides=["job.global_batch=64", "model=llama-2-13b"])
    assert found.training.global_batch == 64


@pytest.mark.parametrize(
    ("sizes", "words"),
    [
        ({"leaves": 10**6, "spines": 10**6}, "1,000,000 leaves, and the limit is 16,384"),
        ({"spines": 2**52}, "links, and the limit is 16,777,216"),
        ({"spines": 4097}, "16,781,312 links"),
        ({"parallel_links": 10**6}, "8,192,000,000 links"),
        (
            {"link_overrides": [{"leaf": "leaf0", "spine": "spine0", "parallel_links": 10**6}]},
            "8,192,000,000 links",
        ),
        (
            {"kind": "fat_tree", "pods": 4096, "cores_per_spine": 4096, "core_rate": "400G"},
            "33,562,624 links",
        ),
        ({"hosts_per_leaf": 10**7, "rails": {"count": 8}}, "40,960,000,000 NICs"),
    ],
)
def test_a_fabric_that_is_too_large_to_build_is_refused_with_the_limit(sizes, words):
    data = planes(1)
    del data["topology"]["planes"]
    data["topology"] |= sizes
    data["workload"] = {"collective": {"operation": "all_reduce", "size": "1 GB"}}
    with pytest.raises(pl.InputError, match=words):
        pl.load(data)
