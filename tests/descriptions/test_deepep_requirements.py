"""The requirements of deepseek-ai/DeepEP at dd758ca, for each program that calls it."""

import pytest

import planner as pl
from planner.models.descriptions.deepep import ExpertGroup, runs_hybridep, unmet_deepep_requirement

DGX = ExpertGroup(
    ranks=32,
    gpu_name="H100-80G",
    link="switch",
    gpus_per_node=8,
    gpus_per_domain=8,
    pool_gpus=640,
    protocol="ib",
)
ALL = ["megatron", "sglang", "torchtitan"]


@pytest.mark.parametrize(
    ("changes", "callers"),
    [
        ({}, ALL),
        ({"protocol": "roce"}, ALL),
        ({"protocol": "efa"}, []),
        ({"protocol": "tcp", "ranks": 8}, ALL),
        ({"ranks": 40}, ["torchtitan"]),
        ({"gpus_per_node": 4, "gpus_per_domain": 4}, ["torchtitan"]),
        ({"gpus_per_node": 6, "gpus_per_domain": 6, "ranks": 4}, ["torchtitan"]),
        ({"gpus_per_node": 6, "gpus_per_domain": 6, "ranks": 4, "pool_gpus": 6}, ALL),
        ({"gpus_per_node": 4, "gpus_per_domain": 32, "protocol": None}, ["sglang", "torchtitan"]),
        ({"gpu_name": "A100-80G"}, []),
        ({"gpu_name": "A100-80G", "ranks": 8}, ["megatron"]),
        ({"gpu_name": "V100-32G", "ranks": 8}, []),
        ({"gpu_name": "MI300X-192G", "ranks": 8}, []),
        ({"link": "pcie", "ranks": 8}, []),
    ],
)
def test_the_programs_that_run_a_group(changes, callers):
    group = DGX._replace(**changes)
    assert [each for each in ALL if unmet_deepep_requirement(group, each) is None] == callers


@pytest.mark.parametrize(
    ("nodes", "nic", "expected"), [(2, "NDR", True), (2, "EFA-400", False), (1, "TCP-25", True)]
)
def test_expert_placement_derives_the_rule_from_its_cluster(nodes, nic, expected):
    pool = {"name": "p", "gpu": "H100", "nodes": nodes, "nics": [{"fabric": "f", "profile": nic}]}
    data = {"problem": "expert_placement", "cluster": {"pools": [pool]}}
    data["workload"] = {"loads": [[1] * 32]}
    assert pl.load(data).topology.runs_deepep == expected
    assert pl.load(data, overrides={"topology.runs_deepep": True}).topology.runs_deepep


def test_pools_that_share_only_tcp_form_no_group():
    def pool(name):
        nics = [{"fabric": name, "profile": "NDR"}, {"fabric": "eth", "profile": "TCP-100"}]
        return {"name": name, "gpu": "H100", "nodes": 2, "nics": nics}

    data = {"problem": "expert_placement", "cluster": {"pools": [pool("a"), pool("b")]}}
    assert not pl.load(data | {"workload": {"loads": [[1] * 32]}}).topology.runs_deepep


def test_hybridep_needs_nvlink_even_on_hopper():
    assert runs_hybridep("H100", "switch")
    assert not runs_hybridep("H100", "pcie")
