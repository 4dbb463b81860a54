"""Rank order on several levels, on NVLink domains, and on intact trees without paths."""

import itertools
import json
import pickle
from dataclasses import replace

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.descriptions.levels import level_of
from planner.models.rank_placement.certificate import (
    CountingCertificate,
    check_certificate,
    counting_bound,
)

HEAD = {"problem": "rank_placement", "schema_version": 2, "name": "tree"}
RING = {"workload": {"training": {"data_size": "1 GB"}}}
FAT_TREE = {"kind": "fat_tree", "pods": 2, "leaves": 6, "spines": 2, "cores_per_spine": 2}
FAT_TREE |= {"link_rate": "2 GB/s", "core_rate": "0.5 GB/s", "nic_rate": "8 GB/s"}
FAT_TREE |= {"hosts": {f"leaf{at}": [f"a{at}", f"b{at}"] for at in (0, 1, 3, 5)}}


def on_levels(levels, **training):
    first, *further = (level_of({f"n{at}": f"g{x}" for at, x in enumerate(xs)}) for xs in levels)
    topology = {"kind": "groups", "groups": first, "further_groups": further}
    training["hosts"] = f"n[0-{len(levels[0]) - 1}]"
    return HEAD | {"topology": topology, "workload": {"training": training}}


def values(result):
    return [each.value for each in result.objectives]


def test_a_ring_leaves_each_leaf_and_pod_once(tmp_path):
    hosts = np.random.default_rng(0).permutation(32).reshape(8, 4)
    lines = [f"SwitchName=l{at} Nodes=n[{','.join(map(str, x))}]" for at, x in enumerate(hosts)]
    lines += ["SwitchName=a Switches=l[0,2,4,6]", "SwitchName=b Switches=l[1,3,5,7]"]
    (tmp_path / "t.conf").write_text("\n".join([*lines, "SwitchName=top Switches=a,b"]))
    job = pl.import_(tmp_path / "t.conf", options={"workload": "training"})
    from_cluster = HEAD | RING | {"cluster": dict(pl.import_(tmp_path / "t.conf"))}
    for result in (pl.solve(job, "by_leaf"), pl.solve(job), pl.solve(from_cluster)):
        assert list(result.metrics["crossings"]) == [2, 8]
    assert "8 GB, optimal" in result.headline


@repeated(
    "seed",
    [*range(6), *(pytest.param(at, marks=pytest.mark.slow) for at in range(6, 120))],
    quick=[2],
    in_ci=ALL,
)
def test_all_levels_against_brute_force(seed, monkeypatch):
    monkeypatch.setattr("planner.solvers.rank_placement.group_search.REARRANGEMENTS", 60)
    rng = np.random.default_rng(seed)
    leaf = rng.integers(6, size=8)
    levels = [[leaf // 3, leaf], [leaf // 4, leaf // 2, leaf], [leaf, leaf % 2]][rng.integers(3)]
    nodes, pipeline = [(8, 2), (6, 3), (4, 1), (8, 4), (6, 1), (4, 2)][seed % 6]
    sizes = {f"{x}_size": f"{rng.integers(1, 9)} GB" for x in ("data", "pipeline", "expert")}
    instance = pl.load(on_levels(levels, nodes=nodes, pipeline=pipeline, expert_group=2, **sizes))
    orders = np.array(list(itertools.permutations(range(8), nodes)))
    sent = [
        sum((at[:, p.source] != at[:, p.target]) @ p.size for p in instance.allocation.phases)
        for at in (level[orders] for level in levels)
    ]
    best = min(np.transpose(sent).tolist())
    result = pl.solve(instance)
    assert all((x.bound or 0) <= least for x, least in zip(result.objectives, best, strict=True))
    assert values(result) == best


def test_the_leaves_decide_between_equal_pods():
    pods, leaves = [0] * 5 + [1] * 4, [0, 1, 2, 3, 3, 4, 4, 5, 5]
    assert values(pl.solve(on_levels([pods, leaves], nodes=4, data_size="1 GB"))) == [0, 2e9]


def test_a_level_above_its_bound_is_not_called_optimal(monkeypatch):
    monkeypatch.setattr("planner.solvers.rank_placement.group_search.REARRANGEMENTS", 10)
    pods, leaves = [0] * 4 + [1] * 3, [0, 1, 2, 3, 4, 4, 4]
    result = pl.solve(on_levels([pods, leaves], nodes=4, data_size="1 GB"))
    assert values(result) == [0, 4e9]
    assert "4 GB, not proved optimal" in result.headline


def test_every_level_has_the_same_nodes():
    with pytest.raises(pl.InputError, match="differ in the node `n2`"):
        pl.load(on_levels([[0, 0, 1], [0, 1]], data_size="1 GB"))


@repeated(
    "change",
    [
        {},
        {"failed_links": [{"leaf": "leaf0", "spine": "spine0"}]},
        {"link_overrides": [{"leaf": "leaf0", "spine": "spine0", "down_rate": "0.1 GB/s"}]},
    ],
    quick=1,
    in_ci=ALL,
)
def test_an_intact_tree_takes_the_time_of_its_balanced_paths(change):
    cables = pl.load(HEAD | RING | {"topology": FAT_TREE | change}).cables
    balanced = replace(cables, tiers=replace(cables.tiers, is_intact=False))
    for seed in range(5):
        order = np.random.default_rng(seed).permutation(8)
        assert cables.times(order) == pytest.approx(balanced.times(order), rel=1e-12)
    assert ("balancer" in vars(cables)) == bool(change)
    assert pickle.dumps(cables)  # Large instances are verified in a worker.


def test_an_intact_tree_has_no_limit_on_paths(monkeypatch):
    monkeypatch.setattr("planner.models.rank_placement.instance.MOST_PATHS", 0)
    monkeypatch.setattr("planner.models.rank_placement.instance.MOST_ARCS", 0)
    instance = pl.load(HEAD | RING | {"topology": FAT_TREE})
    # The ring leaves a pod once, over four links of 0.5 GB/s.
    assert pl.solve(instance).value == counting_bound(instance)[1] == 0.5
    # Stored certificates count the links to a pod's empty leaves as uplinks.
    assert not check_certificate(instance, CountingCertificate(value=0.25)).violations


def test_the_sort_keeps_the_pods_of_a_graph_together():
    ends = [(f"l{at}", x) for at in range(4) for x in (f"n{at}", f"s{at % 2}")]
    ends += [("s0", "top"), ("s1", "top")]
    graph = {"kind": "graph", "nodes": sorted({*itertools.chain(*ends)}), "link_rate": "1 GB/s"}
    graph |= {"hosts": ["n0", "n1", "n2", "n3"], "links": [{"a": a, "b": b} for a, b in ends]}
    result = pl.solve(HEAD | RING | {"topology": graph}, "by_leaf")
    assert result.plan.hosts == ("n0", "n2", "n1", "n3")


@pytest.mark.exhaustive
def test_a_layout_on_racks_keeps_its_tensor_groups_in_them(tmp_path):
    nics = [{"fabric": "ib", "profile": "NDR", "count": 4}]
    pool = {"name": "n", "nodes": 8, "gpu": "GB200", "gpus_per_node": 4, "nodes_per_domain": 2}
    fabric = {"leaves": 2, "spines": 2, "link_rate": "400 Gbit/s"}
    job = HEAD | {"problem": "heterogeneous_training", "model": "llama-3-8b"}
    job |= {"cluster": {"pools": [pool | {"nics": nics}], "fabrics": {"ib": fabric}}}
    job |= {"job": {"global_batch": 64, "sequence": 4096}}
    plan = pl.solve(job | {"search": {"tensor": 8, "pipeline": 2, "context": 1}})
    options = {"hosts": "n-[0,2,4,6,1,3,5,7]"}
    order, *_ = pl.export(plan, "rank-placement", tmp_path / "order.yaml", options=options)
    result = pl.solve(order)
    racks = [int(host[2:]) // 2 for host in result.plan.hosts]
    assert racks[::2] == racks[1::2]
    assert len(result.objectives) == 2
    assert pl.solve(order, "by_leaf", overrides=["schema_version=1"]).objective.unit == "s"


@pytest.mark.exhaustive
def test_slurms_tree_gives_a_cluster_to_train_on(tmp_path):
    lines = [f"SwitchName=l{at} Nodes=n{at},n{at + 4}" for at in range(4)]
    lines += ["SwitchName=a Switches=l0,l2", "SwitchName=b Switches=l1,l3"]
    (file := tmp_path / "t.conf").write_text("\n".join([*lines, "SwitchName=top Switches=a,b"]))
    (pool,) = pl.import_(file)["pools"]
    assert (pool["hosts"], pool["nics"][0]["count"]) == ("n[0,4,2,6,1,5,3,7]", 8)
    small = pl.import_(file, options={"hosts": "n1,n0", "gpus_per_node": 1})
    assert small["pools"][0]["hosts"] == "n[1,0]"
    assert "usual NICs, 1 x NDR" in " ".join(small.header)
    (site := tmp_path / "site.json").write_text(json.dumps(small))
    answer = pl.train("llama-3.2-1b", cluster=site, batch=2, sequence=512)
    assert "rank-placement" in str(answer)
    headline = pl.solve(pl.import_(file, options={"workload": "training"})).headline
    assert headline.count("by path") == 1
    assert "less than the order by name" in headline
