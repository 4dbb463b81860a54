"""ECMP with tuned queue pairs: the samplers, the headline, `compare` and `nccl-env`."""

import itertools
import random
import re
import statistics
from collections import Counter
from types import SimpleNamespace

import numpy as np
import pytest
from answer_text import said
from repeats import ALL, all_but, repeated

import planner as pl
from planner.models.base.errors import CapabilityError
from planner.solvers.flow_splitting.baselines import ecmp, queue_pairs
from planner.solvers.flow_splitting.baselines.leaf_spine_hash import hash_of
from planner.solvers.flow_splitting.baselines.queue_pairs import tune_queue_pairs
from planner.solvers.flow_splitting.common.queue_pairs import QUEUE_PAIR_COUNTS
from planner.solvers.flow_splitting.reporting.link_failure import worst_failure

RATES = {"link_rate": "20 Mbit/s", "nic_rate": "20 Mbit/s"}
FABRIC = {"kind": "leaf_spine", "leaves": 4, "spines": 4, "hosts_per_leaf": 4, **RATES}
FAILED = FABRIC | {"failed_links": [{"leaf": "leaf0", "spine": "spine1"}]}
RING = {"operation": "all_gather", "algorithm": "ring", "size": "80 MB", "step": 0}
STRIPED = RING | {"placement": "striped"}
"""Every leaf sends four flows of 5 MB, or 2 s, to the next."""
GRAPH = {
    "kind": "graph",
    "nodes": [
        f"{kind}{n}" for kind, count in (("h", 16), ("l", 4), ("s", 4)) for n in range(count)
    ],
    "hosts": [f"h{n}" for n in range(16)],
    "links": [
        {"a": a, "b": b, "rate": "20 Mbit/s"}
        for a, b in (
            *([f"h{n}", f"l{n // 4}"] for n in range(16)),
            *([f"l{leaf}", f"s{spine}"] for leaf in range(4) for spine in range(4)),
        )
    ],
}


def load(topology, limits=None, **workload):
    data = {"problem": "flow_splitting", "schema_version": 1, "name": "x", "topology": topology}
    return pl.load(data | {"workload": workload, "limits": limits or {}})


def racks():
    """The rings of an all-reduce on 64 servers with 8 NICs, four servers per leaf."""
    nics = [{"fabric": "roce", "profile": "RoCE-400", "count": 8}]
    pool = {"name": "p", "hosts": "gpu[01-64]", "gpus_per_node": 8, "gpu": "H100-80G", "nics": nics}
    fabric = {"kind": "leaf_spine", "leaves": 16, "spines": 32, "link_rate": "400 Gbit/s"}
    return pl.load(
        {
            "problem": "flow_splitting",
            "schema_version": 1,
            "name": "racks",
            "cluster": {"pools": [pool], "fabrics": {"roce": fabric}},
            "workload": {"training": {"pipeline": 1, "data_size": "1.996 GB"}},
        }
    )


def simulated(flows, paths, subflows, draws):
    """Return the mean of the most flows on a link, when each subflow takes a random path."""
    rng, most = random.Random(1), []
    choices = [paths(*flow) for flow in flows for _ in range(subflows)]
    for _ in range(draws):
        load = Counter(link for each in choices for link in rng.choice(each))
        most.append(max(load.values()) / subflows)
    return statistics.fmean(most)


def two_tiers(spines, lanes=1, failed=()):
    def paths(source, target):
        return [
            (("up", source, spine, up), ("down", target, spine, down))
            for spine, up, down in itertools.product(range(spines), range(lanes), range(lanes))
            if (source, spine) not in failed and (target, spine) not in failed
        ]

    return paths


def fat_tree(source, target):
    """Two pods of two leaves and four spines, with two core switches above each spine."""
    paths = two_tiers(4)(source, target)
    if source // 2 == target // 2:
        return paths
    return [
        (up, down, ("rise", source // 2, up[2], core), ("fall", target // 2, up[2], core))
        for up, down in paths
        for core in range(2)
    ]


TREE = FABRIC | {"kind": "fat_tree", "pods": 2, "cores_per_spine": 2, "core_rate": "20 Mbit/s"}


@repeated(
    ("topology", "paths"),
    [
        (FABRIC, two_tiers(4)),
        (FAILED, two_tiers(4, failed={(0, 1)})),
        (FABRIC | {"spines": 2, "parallel_links": 2}, two_tiers(2, lanes=2)),
        (TREE, fat_tree),
        (GRAPH, two_tiers(4)),
    ],
    ids=["plain", "failed", "lanes", "fat_tree", "graph"],
    quick=1,
    in_ci=ALL,
)
def test_means_agree_with_a_plain_simulation(topology, paths):
    times = tune_queue_pairs(load(topology, collective=STRIPED)).times
    flows = [(leaf, (leaf + 1) % 4) for leaf in range(4)] * 4
    for count in (1, 4):
        expected = 2.0 * simulated(flows, paths, 2 * count, draws=600)
        assert times[count].mean == pytest.approx(expected, rel=0.04)


@pytest.mark.exhaustive
def test_dense_traffic_is_sampled_per_leaf():
    """Uplinks and downlinks are drawn independently, which leaves the mean as it is."""
    topology = FAILED | {"leaves": 66, "spines": 3, "hosts_per_leaf": 1, "nic_rate": "1 Gbit/s"}
    instance = load(topology, collective={"operation": "all_to_all", "size": "165 MB"})
    assert hash_of(instance.view.fabric, instance.view.steps[0]).is_dense
    flows = list(itertools.permutations(range(66), 2))
    expected = simulated(flows, two_tiers(3, failed={(0, 1)}), 1, draws=60)
    assert tune_queue_pairs(instance).times[1].mean == pytest.approx(expected, rel=0.03)


@pytest.mark.parametrize(
    ("workload", "expected"),
    [
        ({"collective": RING}, [2]),
        ({"collective": {"operation": "all_to_all", "size": "1 MB"}}, [1]),
        (
            {
                "collective": {
                    "operation": "all_reduce",
                    "algorithm": "double_binary_tree",
                    "size": "1 MB",
                }
            },
            [1],
        ),
        ({"training": {"pipeline": 2, "data_size": "1 MB", "pipeline_size": "1 MB"}}, [2, 1, 1]),
        ({"flows": [{"from": "host0", "to": "host4", "size": "1 MB"}]}, [1]),
        ({"jobs": [{"name": "a", "collective": RING}]}, [2]),
    ],
)
def test_only_rings_have_two_connections(workload, expected):
    assert ecmp.nccl_connections(load(FABRIC, **workload)) == expected


@pytest.mark.exhaustive
def test_the_answer_advises_eight_queue_pairs_if_they_are_as_fast_as_pinning(tmp_path):
    instance = racks()
    times = tune_queue_pairs(instance).times
    assert [times[n].mean for n in (1, 2, 4)] == pytest.approx([0.078, 0.056, 0.045], rel=0.015)
    result = pl.solve(instance)
    assert result.headline.startswith("Set `NCCL_IB_QPS_PER_CONNECTION=8` instead of pinning")
    assert re.search(r"default ECMP .*7[78]\.\d ms 1 queue pair", said(result))
    text = exported(result, tmp_path)
    assert re.search(r"8: 4[45]\.\d ms \(.*\), set below", text)
    assert "The plan takes 44.4 ms" in text
    assert commands(text) == ["NCCL_IB_QPS_PER_CONNECTION=8", "NCCL_IB_SPLIT_DATA_ON_QPS=1"]


def exported(result, folder):
    pl.export(result, "nccl-env", folder / "nccl.env")
    return (folder / "nccl.env").read_text()


def commands(text):
    return [line.removeprefix("export ") for line in text.splitlines() if line[0] != "#"]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("topology", "workload", "start", "text"),
    [
        (FABRIC, {}, "Pin 16 flows", "4.36 s 1 queue pair"),
        (FAILED, {}, "Pin 16 flows to paths, splitting", "_or_ecmp`; it may gain less."),
        (FAILED, {"splitting": "whole"}, "Set `NCCL_IB_QPS_PER_CONNECTION=16`", "4.72 s 1 queue"),
        (FABRIC, {"collective": RING}, "Keep ECMP instead of", "1 queue pair, NCCL's default"),
        (FABRIC | {"protocol": "ib"}, {}, "If you can choose paths", "No export pins flows"),
    ],
)
def test_the_headline_starts_with_the_advised_routing_action(topology, workload, start, text):
    result = pl.solve(load(topology, **{"collective": STRIPED} | workload))
    assert result.headline.startswith(start)
    assert text in said(result)
    assert ("slower" in result.headline) == (workload.get("splitting") == "whole")


def test_a_plan_with_several_next_hops_per_target_names_the_setting():
    """Two flows to one target use both spines; routes could give them only one."""
    flows = [{"from": f"host{n}", "to": "host4", "size": "5 MB"} for n in range(2)]
    flows += [{"from": f"host{n}", "to": f"host{n + 4}", "size": "5 MB"} for n in (2, 3)]
    result = pl.solve(load(FABRIC | {"nic_rate": "1 Gbit/s"}, flows=flows))
    assert "`--set workload.routes=per_target_or_ecmp`; it may gain less." in said(result)


def test_infiniband_gets_no_variable_and_no_row(tmp_path):
    instance = load(FABRIC | {"protocol": "ib"}, training={"data_size": "5 MB"})
    text = exported(pl.solve(instance), tmp_path)
    assert "changes no static" in text
    assert commands(text) == []
    methods = [row.method for row in pl.compare(instance).rows]
    assert methods == ["ecmp", "pinned", "adaptive", "auto (rule)"]


@pytest.mark.parametrize(
    ("size", "limits", "most", "reason"),
    [("320 kB", {}, 2, "less than a packet"), ("80 MB", {"parts_per_flow": 4}, 4, "limits")],
)
def test_the_message_size_limits_the_queue_pairs(size, limits, most, reason):
    """A message of 20 kB on two connections fills two packets of 4,096 B on each."""
    tuning = tune_queue_pairs(load(FABRIC, limits, collective=STRIPED | {"size": size}))
    assert tuning.count == max(tuning.times) == most
    assert reason in tuning.limit


def test_an_all_to_all_of_4096_nics_is_sampled_without_listing_it():
    topology = FABRIC | {"leaves": 128, "spines": 32, "hosts_per_leaf": 32}
    instance = load(topology, collective={"operation": "all_to_all", "size": "8 GB"})
    assert tuple(tune_queue_pairs(instance).times) == QUEUE_PAIR_COUNTS
    assert "flows" not in vars(instance.view.steps[0])


def test_too_many_flows_skip_the_ecmp_comparison_with_a_note(tmp_path, monkeypatch):
    monkeypatch.setattr(queue_pairs, "MAX_WORK", 1)
    result = pl.solve(load(FABRIC, collective=STRIPED))
    assert "large to compare with every baseline." in said(result)
    assert result.performance.skipped == "too_large"
    with pytest.raises(CapabilityError, match="cannot be sampled"):
        exported(result, tmp_path)


@pytest.mark.exhaustive
def test_compare_has_a_tuned_row_with_its_own_mean():
    found = pl.compare(racks())
    rows = {row.method: row for row in found.rows}
    schemes = ["ecmp", "ecmp_tuned", "ethereal", "pinned", "pinned_or_ecmp", "adaptive"]
    assert list(rows) == [*schemes, "auto (rule)"]
    assert found.gain.method == "auto (rule)"
    assert rows["ecmp"].objective.value == pytest.approx(0.115, rel=0.015)
    assert rows["ecmp_tuned"].objective.value == pytest.approx(0.045, rel=0.015)
    assert "NCCL_IB_QPS_PER_CONNECTION=8" in rows["ecmp_tuned"].meaning


@pytest.mark.slow
def test_compare_has_the_tuned_row_among_all_methods():
    rows = pl.compare(load(FABRIC, collective=STRIPED, splitting="whole")).rows
    tuned = rows[[row.method for row in rows].index("ecmp") + 1]
    assert (tuned.method, tuned.status) == ("ecmp_tuned", "feasible")


@repeated(
    "topology",
    [FABRIC, TREE, GRAPH],
    ids=["fabric", "fat_tree", "graph"],
    quick=all_but(1),
    in_ci=ALL,
)
def test_equal_subflows_may_hash_onto_one_path(topology):
    instance = load(topology, collective=STRIPED, splitting="equal")
    result = pl.solve(instance, method="ecmp", options={"subflows": 4, "draws": 300})
    assert (result.status, result.metrics["max_parts"]) == ("feasible", 4)
    assert pl.verify(result).ok
    # A plan that is not hashed has no such freedom, so the bounds for `equal` hold for it.
    planned = pl.evaluate(instance, result.plan.model_copy(update={"hashed": False}))
    assert {each.code for each in planned.violations} == {"part-repeated"}
    if topology is not TREE:
        assert result.baselines["ecmp"].objective.value == pytest.approx(3.65, rel=0.02)


@repeated("topology", [FABRIC, TREE, GRAPH], ids=["plain", "fat_tree", "graph"], quick=1, in_ci=ALL)
def test_a_ring_keeps_its_connections_beside_another_job(topology):
    host = "h" if topology is GRAPH else "host"
    probe = {"name": "probe", "flows": [{"from": f"{host}12", "to": f"{host}4", "size": "1 B"}]}
    jobs = [probe, {"name": "ring", "collective": STRIPED}]
    instance = load(topology, jobs=jobs, splitting="equal")
    alone = tune_queue_pairs(load(topology, collective=STRIPED)).times
    for count, time in tune_queue_pairs(instance).times.items():
        assert time.mean == pytest.approx(alone[count].mean, rel=0.04)
    result = pl.solve(instance, method="ecmp", options={"queue_pairs": 3, "draws": 2})
    assert not result.violations
    assert Counter(result.plan.flow.tolist()) == {0: 3} | dict.fromkeys(range(1, 17), 6)


@pytest.mark.parametrize(
    "job",
    [
        {"training": {"pipeline": 2, "data_size": "1 MB", "pipeline_size": "1 MB"}},
        {"collective": {"operation": "all_to_all", "size": "1 MB"}},
    ],
)
def test_traffic_has_the_same_nccl_connection_count_when_wrapped_in_a_job(job):
    alone = load(FABRIC, gpus_per_nic=2, **job).view.steps
    expected = [step.connections for step in alone for _ in range(len(step.traffic))]
    (merged,) = ecmp.nccl_connections(load(FABRIC, gpus_per_nic=2, jobs=[{"name": "a", **job}]))
    assert np.full(len(expected), merged).tolist() == expected


@repeated("is_pinned", [True, False], quick=1, in_ci=ALL)
def test_a_ring_keeps_its_connections_after_a_link_failure(is_pinned):
    def time(*others):
        jobs = [*others, {"name": "ring", "collective": STRIPED}]
        instance = load(FABRIC, jobs=jobs, routes="per_target")
        plan, subflows = pl.solve(instance).plan, ecmp.nccl_connections(instance)
        return worst_failure(instance.view, plan, subflows, follows_plan=is_pinned)[0]

    probe = {"name": "probe", "flows": [{"from": "host0", "to": "host1", "size": "1 B"}]}
    assert time(probe) == pytest.approx(time(), rel=0.04)


@repeated("seed", [2, 6, 0, 1, 7], quick=1, in_ci=ALL)
def test_routes_are_not_credited_with_the_gain_of_more_queue_pairs(seed):
    rng = random.Random(seed)
    failed = [["leaf1", "spine0"], ["leaf2", f"spine{rng.randrange(4)}"]]
    topology = {"kind": "leaf_spine", "leaves": 3, "spines": 4, "link_rate": "400 Gbit/s"}
    topology |= {"hosts_per_leaf": rng.choice([8, 10, 12]), "failed_links": failed}
    collective = {"operation": "all_to_all", "size": "512 MB"}
    workload = {"routes": "per_target_or_ecmp", "collective": collective}
    instance = pl.load({"problem": "flow_splitting", "topology": topology, "workload": workload})

    result = pl.solve(instance)

    # A plan that pins every flow has no queue pairs of its own, so NCCL's default counts.
    without_routes = tune_queue_pairs(instance).times[result.plan.queue_pairs or 1]
    assert result.performance.baseline.objective <= without_routes.mean


def test_tuning_gives_up_no_more_than_the_sampling_error(monkeypatch):
    means = {1: 1.2, 2: 1.04, 4: 1.02, 8: 1.005, 16: 1.0}
    times = {count: SimpleNamespace(mean=mean) for count, mean in means.items()}
    monkeypatch.setattr(queue_pairs, "_times_by_count", lambda *_: (times, ""))
    assert queue_pairs._tune(load(FABRIC, collective=STRIPED), is_weighted=False).count == 8


@pytest.mark.exhaustive
@pytest.mark.parametrize(("rate", "is_shown"), [("2 Mbit/s", True), ("19 Mbit/s", False)])
def test_the_answer_times_ecmp_without_a_slow_link_if_that_is_faster(rate, is_shown):
    slow = FABRIC | {"link_overrides": [{"leaf": "leaf0", "spine": "spine1", "up_rate": rate}]}
    instance = load(slow, collective=STRIPED)
    shut_down = tune_queue_pairs(load(FAILED, collective=STRIPED)).plain
    pruned = queue_pairs.without_slow_links(instance)
    assert queue_pairs.tune_queue_pairs(pruned).plain.time == shut_down.time
    assert ("If they are shut down, ECMP has" in said(pl.solve(instance))) == is_shown


@pytest.mark.exhaustive
def test_a_failed_port_is_the_bottleneck_and_routes_that_gain_nothing_are_not_advised():
    planes = {"count": 2, "joined": True, "failed_ports": [{"host": "gpus-0/0", "plane": 1}]}
    fabric = {"kind": "leaf_spine", "leaves": 2, "hosts_per_leaf": 16, "spines": 4}
    fabric |= {"parallel_links": 2, "link_rate": "400 Gbit/s", "planes": planes}
    nics = [{"fabric": "eth", "profile": "RoCE-400", "count": 8}]
    pool = {"name": "gpus", "nodes": 3, "gpu": "H100", "nics": nics}
    collective = {"operation": "all_reduce", "size": "8 GB"}
    result = pl.solve(
        {
            "problem": "flow_splitting",
            "cluster": {"pools": [pool], "fabrics": {"eth": fabric}},
            "workload": {"routes": "per_target_or_ecmp", "collective": collective},
        }
    )

    assert result.headline.startswith("Keep ECMP")
    assert "the NIC gpus-0/0 with a failed port" in said(result)
    assert pl.explain(result).reasons[0].constraint == "cluster.fabrics.eth.planes.failed_ports"
