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
