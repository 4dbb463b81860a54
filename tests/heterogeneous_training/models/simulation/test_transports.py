"""The NCCL network of each group: what results say of it, and what launch files do about it."""

import ast
import json
import re

import pytest
from launch_plans import across_sites, job, pipeline, two_sites
from megatron_command import megatron_command
from narrow_search import NARROW

import planner as pl
from planner.models.heterogeneous_training.costs.part_costs import PartCostModel

FORK = "needs-modified-software"


def sites(**training):
    return two_sites(job("llama-3-8b", **training), nodes=2)


def narrow_sites():
    """Return `sites` with few layouts, since a headline searches all of them for its baselines."""
    search = {"tensor": 1, "pipeline": [2, 4], "data": [8, 16], "sharding": "none"}
    return sites() | {"search": NARROW | search}


def stages(count=4, **degrees):
    return across_sites(pipeline([32 // count] * count, data=32 // count, **degrees))


def constant(source, name):
    value = re.search(rf"^{name} = (.*)$", source, re.MULTILINE)[1]
    return eval(value, {"__builtins__": {}})


def entry_point(result, folder):
    _, path = pl.export(result, "megatron", folder / "arguments.txt")
    ast.parse(path.read_text())
    return path.read_text()


def test_the_script_embeds_the_entry_point_that_stands_beside_the_arguments(tmp_path, caplog):
    result = pl.evaluate(sites(), stages())
    source = entry_point(result, tmp_path)
    assert "start arguments.txt.py instead of pretrain_gpt.py" in caplog.text
    assert constant(source, "POOL_OF_RANK") == [0] * 16 + [1] * 16
    assert constant(source, "NETWORK_BETWEEN_POOLS") == [["IB", "Socket"], ["Socket", "IB"]]
    (script,) = pl.export(result, "megatron", tmp_path / "start.sh")
    command = json.loads(megatron_command(script, 32).read_text())
    assert command["entry_point"] == source
    assert command["environment"]["NCCL_SOCKET_IFNAME"] == "=eth_east"


def test_only_sends_inside_a_site_need_groups_of_their_own(tmp_path):
    assert "PIPELINE_EDGE" in entry_point(pl.evaluate(sites(), stages(4)), tmp_path)
    assert "PIPELINE_EDGE" not in entry_point(pl.evaluate(sites(), stages(2)), tmp_path)


def test_an_unnamed_interface_is_left_to_the_user(tmp_path, caplog):
    instance = sites()
    del instance["clusters"][1]["nics"][1]["devices"]
    entry_point(pl.evaluate(instance, stages()), tmp_path)
    assert "Set NCCL_SOCKET_IFNAME" in caplog.text


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("nic", "network"),
    [({"profile": "RoCE-400"}, "IB"), ({"profile": "EFA-400"}, None), ({"count": 0}, "Socket")],
)
def test_each_site_keeps_its_own_network(nic, network, tmp_path):
    instance = sites()
    instance["clusters"][1]["nics"][0] |= nic
    source = entry_point(pl.evaluate(instance, stages()), tmp_path)
    assert constant(source, "NETWORK_BETWEEN_POOLS") == [["IB", "Socket"], ["Socket", network]]


@pytest.mark.exhaustive
def test_one_fabric_needs_no_entry_point(tmp_path):
    instance = narrow_sites()
    instance["clusters"][1]["nics"][0]["fabric"] = "ib_east"
    result = pl.evaluate(instance, stages())
    assert len(pl.export(result, "megatron", tmp_path / "arguments.txt")) == 1
    assert not result.violations
    assert "sockets" not in str(result)
    instance["links"].append({"a": "east", "b": "west", "fabric": "ib_east", "down": True})
    assert "Socket" in entry_point(pl.evaluate(instance, stages()), tmp_path)


@pytest.mark.exhaustive
def test_the_answer_names_the_groups_that_use_sockets():
    by_stage = pl.evaluate(narrow_sites(), stages())
    assert "Between pools, activations use TCP" in " ".join(str(by_stage).split())
    by_replica = pl.evaluate(narrow_sites(), across_sites(pipeline([16, 16], data=16), True))
    assert "Between pools, gradients use TCP" in " ".join(str(by_replica).split())
    assert FORK not in [each.code for each in (*by_stage.warnings, *by_replica.warnings)]


def test_a_torchtitan_plan_across_sites_names_the_pool_of_each_rank(tmp_path):
    result = pl.evaluate(sites(framework="torchtitan"), stages())
    (recipe,) = pl.export(result, "torchtitan", tmp_path / "recipe.py")
    assert constant(recipe.read_text(), "POOL_OF_RANK") == [0] * 16 + [1] * 16


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("east", "west", "cause"),
    [
        ("RoCE-100", "RoCE-100", "a choice between `ib_east` and `eth` per process group"),
        ("EDR", "RoCE-100", "RDMA between InfiniBand and RoCE on `eth`"),
    ],
)
def test_what_nccl_cannot_do_is_the_first_warning_and_is_refused(east, west, cause, tmp_path):
    instance = narrow_sites()
    for cluster, profile in zip(instance["clusters"], (east, west), strict=True):
        cluster["nics"][1]["profile"] = profile
    result = pl.evaluate(instance, stages())
    assert result.warnings[0].code == FORK
    assert cause in result.warnings[0].message
    assert not result.violations
    assert "sockets" not in str(result)
    for format in ("megatron", "sbatch", "torchtitan", "nccl-groups"):
        with pytest.raises(pl.CapabilityError, match=cause):
            pl.export(result, format, tmp_path / "file.py")


def test_a_site_of_one_node_uses_only_the_fabric_between_the_sites(tmp_path):
    instance = two_sites(job("llama-3-8b"), nodes=1)
    for cluster in instance["clusters"]:
        cluster["nics"][1]["profile"] = "RoCE-100"
    result = pl.evaluate(instance, across_sites(pipeline([16, 16], data=8)))
    (script,) = pl.export(result, "megatron", tmp_path / "start.sh")
    command = json.loads(megatron_command(script, 16).read_text())
    assert command["environment"]["NCCL_IB_HCA"] == "=eth_east"


def test_a_chain_of_fabrics_has_no_world_group(tmp_path):
    instance = job("llama-3-8b", nodes=1)
    fabrics = {"a": "x", "b": "xy", "c": "y"}
    instance["clusters"] = [
        instance["clusters"][0]
        | {"name": name, "nics": [{"fabric": x, "profile": "TCP-100"} for x in own]}
        for name, own in fabrics.items()
    ]
    plan = pipeline([11, 11, 10], data=8)
    for stage, name in zip(plan["stages"], fabrics, strict=True):
        stage["hosts"] = [{"cluster": name}]
    with pytest.raises(pl.CapabilityError, match="no fabric in common"):
        pl.export(pl.evaluate(instance, plan), "megatron", tmp_path / "start.sh")


def test_plans_for_a_fork_say_so_first():
    mixed = across_sites(pipeline([32], data=32), True)
    hierarchical = pl.evaluate(sites(collectives="best"), mixed)
    instance, plan = sites(), stages()
    instance["search"]["per_stage"] = ["recompute"]
    plan["stages"][0]["recompute"] = "full"
    first = [result.warnings[0] for result in (hierarchical, pl.evaluate(instance, plan))]
    assert [(x.code, x.field) for x in first] == [
        (FORK, "training.collectives"),
        (FORK, "search.per_stage"),
    ]


def tied_time(plan, **training):
    instance = two_sites(job("llama-3.2-1b", **training), nodes=2)
    return pl.evaluate(instance, plan).value


def test_a_tied_embedding_is_all_reduced_between_the_sites(monkeypatch):
    # 16 replicas each send 128,256 x 2,048 gradients of 4 bytes over two NICs that reach 5 GB/s.
    seconds = 16 * 128_256 * 2_048 * 4 / 10e9 + 2 * (10e-3 + 40e-6)
    plan = across_sites(pipeline([8, 8], data=16))
    priced = tied_time(plan)
    monkeypatch.setattr(PartCostModel, "exchanged_bytes", 0)
    assert priced - tied_time(plan) == pytest.approx(seconds)


@pytest.mark.exhaustive
def test_the_search_avoids_the_exchange_of_a_tied_embedding(monkeypatch):
    instance = two_sites(job("llama-3.2-1b", global_batch=64), nodes=2)
    instance["search"] = NARROW | {"tensor": 1, "data": [16, 32]}
    instance["search"] |= {"pipeline": [1, 2], "every_cluster": True}
    priced = pl.solve(instance)
    with monkeypatch.context() as patched:
        patched.setattr(PartCostModel, "exchanged_bytes", 0)
        unaware = pl.solve(instance).plan
    assert priced.is_optimal
    assert priced.value < pl.evaluate(instance, unaware).value


def test_fewer_devices_than_nics_are_refused(tmp_path):
    instance = sites()
    instance["clusters"][0]["nics"][0]["devices"] = ["mlx5_0"]
    with pytest.raises(pl.CapabilityError, match=r"8 NICs on fabric `ib_east`.* limited to 1"):
        pl.export(pl.evaluate(instance, stages()), "megatron", tmp_path / "start.sh")


def test_a_batch_job_for_torchtitan_selects_the_nics(tmp_path):
    instance = sites(framework="torchtitan")
    roce = {"profile": "RoCE-200", "count": 1, "devices": ["mlx5_2"]}
    instance["clusters"][1]["nics"][0] |= roce
    result = pl.evaluate(instance, stages())
    (job,) = pl.export(result, "sbatch", tmp_path / "job.sbatch", options={"gid_index": 3})
    assert "export NCCL_IB_GID_INDEX=3 NCCL_IB_HCA==mlx5_2" in job.read_text()
