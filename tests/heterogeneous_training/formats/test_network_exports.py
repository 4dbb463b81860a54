"""From a training plan to the network problems, and from their results to host files."""

import json
import os
import subprocess

import numpy as np
import pytest
import yaml
from launch_plans import job, pipeline

import planner as pl
from planner.models.base.errors import CapabilityError, InputError

HOSTS = [f"n{number}" for number in range(1, 7)]
PLAN = pipeline([17, 15], 8, data=2, sharding="optimizer")
ORDER = {"kind": "order", "hosts": ["n3", "n1", "n4", "n2"]}
NICS = [{"fabric": "ib", "profile": "NDR", "count": 2}]


@pytest.fixture
def site(tmp_path):
    """Six servers with two ports on two leaves, and tables that use one spine for each target."""
    servers = {host: [f"{host}/0", f"{host}/1"] for host in HOSTS}
    ports = [port for own in servers.values() for port in own]
    leaf = np.arange(12) // 6
    spine = 2 + np.arange(12) % 2
    next_hop = [np.where(leaf == 0, 0, spine), np.where(leaf == 1, 1, spine), leaf, leaf]
    np.savez(tmp_path / "tables.npz", next_hop=next_hop)
    fabric = {
        "kind": "leaf_spine",
        "leaves": ["a", "b"],
        "spines": ["s", "t"],
        "link_rate": "400 Gbit/s",
        "hosts": {"a": ports[:6], "b": ports[6:]},
        "servers": servers,
        "forwarding": {
            "switches": ["a", "b", "s", "t"],
            "targets": ports,
            "next_hop": {"file": "tables.npz", "array": "next_hop"},
        },
    }
    pool = {"name": "a", "hosts": HOSTS, "gpu": "H100-80G", "nics": NICS}
    path = tmp_path / "site.yaml"
    path.write_text(yaml.safe_dump({"kind": "cluster", "pools": [pool], "fabrics": {"ib": fabric}}))
    return path


def on_site(site, plan=PLAN):
    """Return the file of a result, made as `planner train --cluster` does."""
    instance = job("llama-3-8b") | {"cluster": yaml.safe_load(site.read_text())}
    del instance["clusters"]
    return pl.evaluate(instance, plan).save(site.with_name("plan.json"))[0]


def test_exports_from_plan_to_host_file_work_across_folders(site, tmp_path, caplog):
    for name in "ab":
        (tmp_path / name).mkdir()
    order, *_ = pl.export(on_site(site), "rank-placement", tmp_path / "a" / "order.yaml")
    site.with_name("tables.npz").unlink()
    instance = pl.load(order)
    traffic = instance.workload.training
    assert traffic.hosts == ("n1", "n2", "n3", "n4")
    # 32 micro-batches of 4,096 tokens with 4,096 values of 2 bytes, over two NICs.
    assert traffic.pipeline_size == pytest.approx(32 * 4096 * 4096 * 2 / 2, rel=1e-5)
    predicted = json.loads(site.with_name("plan.json").read_text())["objectives"][0]["value"]
    assert traffic.step_time == pytest.approx(predicted, rel=0.005)  # Three digits.

    assert traffic.data_size[0] > traffic.data_size[1]

    evaluated = pl.evaluate(order, ORDER)
    result, *_ = evaluated.save(order.with_name("order.json"))
    (hosts,) = pl.export(result, "hostfile", tmp_path / "hosts")
    assert hosts.read_text() == "n3 slots=8\nn1 slots=8\nn4 slots=8\nn2 slots=8\n"
    assert "--master-addr n3" in caplog.text
    (tasks,) = pl.export(result, "slurm-hostfile", tmp_path / "tasks")
    assert tasks.read_text().split() == [host for host in ORDER["hosts"] for _ in range(8)]
    assert "--ntasks=32" in caplog.text
    pl.export(result, "slurm-hostfile", tasks, options={"tasks_per_node": 1})
    assert tasks.read_text().split() == ORDER["hosts"]

    flows, *_ = pl.export(result, "flow-splitting", tmp_path / "b" / "traffic.yaml")
    routed = pl.solve(flows, "tables")
    assert routed.objectives[0].value == pytest.approx(evaluated.objectives[0].value)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("options", "hosts"),
    [({}, HOSTS[:4]), ({"candidates": "all"}, HOSTS), ({"hosts": "n[2-6]"}, HOSTS[1:])],
)
def test_a_plan_without_host_names_is_placed_on_a_site(site, options, hosts):
    result = pl.evaluate(job("llama-3-8b"), PLAN)
    path = site.with_name("order.yaml")
    assert pl.export(result, "rank-placement", path, options=options | {"cluster": site}) == [path]
    assert yaml.safe_load(path.read_text())["cluster"] == {"file": "site.yaml"}
    traffic = pl.load(path).workload.training
    assert (list(traffic.hosts), traffic.nodes) == (hosts, 4)


def test_stages_that_end_within_a_node_are_ordered_and_routed(site):
    plan = pipeline([16, 16], 4, data=5, sharding="optimizer")
    result = pl.evaluate(job("llama-3-8b", global_batch=60), plan)
    path = site.with_name("order.yaml")
    pl.export(result, "rank-placement", path, options={"cluster": site})
    assert set(pl.load(path).workload.training.flows) == {"data", "forward", "backward"}
    solved = pl.solve(path)
    assert solved.status == "optimal"
    saved, *_ = solved.save(site.with_name("order.json"))
    flows, *_ = pl.export(saved, "flow-splitting", site.with_name("traffic.yaml"))
    routed = pl.solve(flows, "tables")
    assert routed.objectives[0].value == pytest.approx(solved.objectives[0].value)


def test_pools_with_different_nics_need_a_cluster_file(tmp_path):
    instance = job("llama-3-8b", nodes=2)
    (pool,) = instance["clusters"]
    instance["clusters"].append(pool | {"name": "b", "nics": [pool["nics"][0] | {"count": 1}]})
    first, second = PLAN["stages"]
    result = pl.evaluate(
        instance, PLAN | {"stages": [first | {"hosts": [{"cluster": "b"}]}, second]}
    )
    with pytest.raises(CapabilityError, match=r"identical NICs.*the option `cluster`"):
        pl.export(result, "rank-placement", tmp_path / "order.yaml")


def test_too_few_hosts_a_missing_cluster_or_overwriting_an_input_is_refused(site, tmp_path):
    result = on_site(site)
    path = tmp_path / "order.yaml"
    with pytest.raises(CapabilityError, match=r"needs 4 nodes.*3 in `a`"):
        pl.export(result, "flow-splitting", path, options={"hosts": "n[1-3]"})
    with pytest.raises(InputError, match="would replace"):
        pl.export(result, "flow-splitting", site, options={"cluster": site})
    site.with_name("tables.npz").unlink()
    with pytest.raises(CapabilityError, match="the option `cluster`"):
        pl.export(result, "flow-splitting", path)


def test_a_listed_node_of_another_kind_is_left_out_with_a_warning(site, caplog):
    data = yaml.safe_load(site.read_text())
    (pool,) = data["pools"]
    data["pools"] = [pool | {"hosts": HOSTS[1:]}, pool | {"name": "odd", "hosts": HOSTS[:1]}]
    site.write_text(yaml.safe_dump(data))
    result = pl.evaluate(job("llama-3-8b"), PLAN)
    options = {"cluster": site, "hosts": "n[1-5]"}
    (path,) = pl.export(result, "rank-placement", site.with_name("order.yaml"), options=options)
    assert list(pl.load(path).workload.training.hosts) == HOSTS[1:5]
    assert "left out n1," in caplog.text


def test_each_stage_keeps_its_pool(tmp_path):
    instance = job("llama-3-8b", nodes=3)
    instance["clusters"].append(instance["clusters"][0] | {"name": "b"})
    first, second = PLAN["stages"]
    plan = PLAN | {"stages": [first | {"hosts": [{"cluster": "b"}]}, second]}
    path = tmp_path / "order.yaml"
    pl.export(pl.evaluate(instance, plan), "rank-placement", path, options={"candidates": "all"})
    found = pl.load(path)
    assert found.workload.training.hosts == ("b-0", "b-1", "a-0", "a-1", "b-2", "a-2")
    assert found.limits.pools == (("b-0", "b-1", "b-2"), ("a-0", "a-1", "a-2"))


def test_host_file_slots_default_to_one_per_port_and_unsafe_names_are_refused(tmp_path, caplog):
    def result(name):
        ports = {"n1": ["a", "b"], name: ["c", "d"]}
        topology = {"kind": "leaf_spine", "leaves": 1, "spines": 1, "link_rate": "1 GB/s"}
        topology |= {"hosts": {"leaf0": list("abcd")}, "servers": ports, "nic_rate": "1 GB/s"}
        instance = {"problem": "rank_placement", "topology": topology}
        instance["workload"] = {"training": {"data_size": "1 GB"}}
        return pl.evaluate(instance, {"kind": "order", "hosts": [name, "n1"]})

    path = tmp_path / "hosts"
    pl.export(result("007"), "hostfile", path)
    assert path.read_text() == "007 slots=2\nn1 slots=2\n"
    assert "assumed `gpus_per_node=2` (one per port)" in caplog.text
    pl.export(result("007"), "hostfile", path, options={"gpus_per_node": 4})
    assert path.read_text() == "007 slots=4\nn1 slots=4\n"
    with pytest.raises(CapabilityError, match="not a host name"):
        pl.export(result("n$(ls)"), "slurm-hostfile", path)


@pytest.mark.exhaustive
def test_the_megatron_script_follows_a_host_file(tmp_path):
    pl.export(pl.evaluate(job("llama-3-8b"), PLAN), "megatron", tmp_path / "start.sh")
    (tmp_path / "torchrun").write_text('#!/bin/sh\necho "$4 $8"\n')
    (tmp_path / "torchrun").chmod(0o755)
    (tmp_path / "hosts").write_bytes(b"# order\r\nn11.site slots=8\r\nN1.site\r\n\nn4\nn4\nn2")
    (tmp_path / "short").write_text("n1\n")

    def start(node, **variables):
        given = {"PATH": f"{tmp_path}{os.pathsep}{os.defpath}", "SLURM_HOSTFILE": "hosts"}
        given |= {"SLURMD_NODENAME": node, "SLURM_NODEID": "0", "SKIP_NODE_CHECK": "1"} | variables
        done = subprocess.run(
            ["sh", "start.sh"], cwd=tmp_path, env=given, capture_output=True, text=True, check=False
        )
        return (done.stdout or done.stderr).strip()

    assert start("n1") == "1 n11.site"
    assert start("n2.site") == "3 n11.site"
    assert start("other", NODE_RANK="2") == "2 n11.site"
    assert start("n1", NODE_RANK="2", MASTER_ADDR="head", HOSTFILE="missing") == "2 head"
    assert start("n1", SLURM_HOSTFILE="", MASTER_ADDR="head") == "0 head"
    assert "must list other" in start("other")
    assert "must list 4 hosts" in start("n1", HOSTFILE="short")
    assert "Cannot read" in start("n1", HOSTFILE="missing")
    assert "one task per node" in start("n1", SLURM_LOCALID="1")
