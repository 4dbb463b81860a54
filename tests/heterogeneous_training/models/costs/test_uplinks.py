"""What oversubscribed leaves and pods cost each phase, against `flow_splitting` and by hand."""

import random
import shlex

import numpy as np
import pytest
import yaml
from launch_plans import pipeline
from random_instances.heterogeneous_training import draw
from random_switches import random_switches
from reference_optima.heterogeneous_training import optimum
from repeats import repeated

import planner as pl
from planner.api.training.summary.assumptions import assumptions
from planner.loading.shared.gpus import read_gpus, resized
from planner.models.costs import groups
from planner.models.costs.compute import Device
from planner.models.costs.setting import Setting
from planner.models.costs.widths import widths_of
from planner.models.heterogeneous_training.costs.interconnect.uplinks import group_uplink_time
from planner.models.heterogeneous_training.costs.part_costs import NO_RINGS
from planner.models.heterogeneous_training.costs.places import Part, Place
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.traffic.per_gpu import gpu_traffic
from planner.models.heterogeneous_training.simulation.traffic.workload import training_traffic
from planner.models.topologies.training_traffic import phases

GPUS = 2
NIC = {
    "fabric": "eth",
    "protocol": "roce",
    "bandwidth": "1 GB/s",
    "latency": "0 s",
    "count": GPUS,
    "efficiency": 0.5,
}
POOL = {"name": "a", "gpu": "H100", "gpus_per_node": GPUS, "calibration": "ideal", "nics": [NIC]}
MODEL = {"layers": 60, "hidden": 768, "heads": 12, "vocabulary": 128}
EXPERTS = {"experts": 120, "experts_per_token": 2, "expert_feed_forward": 768}


def training(cluster):
    job = {"sequence": 960, "global_batch": 7200}
    return pl.load(
        {
            "problem": "heterogeneous_training",
            "cluster": cluster,
            "model": MODEL | EXPERTS,
            "job": job,
        }
    )


def fabric_and_layout(seed):
    """Return a cluster of up to 120 nodes, and a plan that uses all of the job's."""
    rng = random.Random(seed)
    stages, width = rng.choice([1, 2, 3, 4, 5]), rng.choice([3, 4, 6, 8, 10, 12, 15, 24])

    def divisor(number):
        return rng.choice([x for x in range(1, number + 1) if number % x == 0])

    shard_nodes = rng.choice([width, divisor(width)])
    context = divisor(shard_nodes)
    tensor = GPUS if context > 1 else rng.choice([1, GPUS])
    degrees = {"context": context, "data": width * GPUS // tensor // context}
    degrees |= {"expert": divisor(shard_nodes) * GPUS // tensor, "expert_tensor": tensor}
    degrees |= {"interleave": rng.choice([1, 3]) if stages > 1 else 1, "sharding": "optimizer"}
    if shard_nodes < width:
        degrees |= {"sharding": "parameters", "shard_group": shard_nodes * GPUS // tensor}

    nodes, below, pods, rails = (
        stages * width,
        rng.randint(2, 9),
        rng.randint(1, 3),
        rng.choice([1, GPUS]),
    )
    offset = rng.choice([0, rng.randrange(below)])
    leaves = -(-(nodes + offset) // (below * pods)) * pods
    fabric = {
        "leaves": leaves * rails,
        "spines": rng.randint(1, 3),
        "link_rate": rng.choice(["0.4 GB/s", "1 GB/s"]),
    }
    if rails > 1:
        fabric["rails"] = {"count": rails}
    if pods > 1:
        fabric |= {"pods": pods, "cores_per_spine": rng.randint(1, 2), "core_rate": "0.7 GB/s"}
    hosts = [f"a-{offset + at}" for at in range(nodes)]
    if seed % 5 == 0:
        rng.shuffle(hosts)
    cluster = {
        "pools": [POOL | {"nodes": leaves * below}],
        "fabrics": {"eth": fabric},
        "hosts": hosts,
    }
    return cluster, PipelinePlan(**pipeline([60 // stages] * stages, tensor, **degrees))


def setting_of(iteration):
    view = iteration.view
    device = Device.of(view.clusters[0].gpu, view.constants[0])
    return Setting.of(960, iteration.layouts[0], device, view.prices.links(0, NO_RINGS))


def transfer_times(iteration):
    """Yield the seconds per step of each phase on each stage, at the evaluator's rates."""
    view, layout, setting = iteration.view, iteration.layouts[0], setting_of(iteration)
    [widths] = widths_of(view.transformer).kinds
    for index, place in enumerate(iteration.places):
        busy = sum(x.link_time for x in iteration.boundaries[index :: layout.pipeline])
        yield from dict.fromkeys(("forward", "backward"), busy * iteration.batches).items()
        dense, routed, copies, _ = view.prices.rings(layout, place)
        rings = {"data": dense, "shards": dense, "expert_gradients": routed, "replicas": copies}
        for name, (members, _, size) in gpu_traffic(iteration, index, GPUS).groups.items():
            if size and name == "context":
                sent = groups.context_bytes(setting, widths)
                yield name, size / sent * groups.context_seconds(setting, widths)
            elif size and name == "experts":
                sent = 2 * groups.expert_bytes(
                    setting, widths.experts, 768, layout.expert_gpus // GPUS
                )
                yield name, size / sent * groups.expert_seconds(setting, widths.experts, 768)
            elif size:
                yield name, size / (1 - 1 / members) * rings[name].per_byte


def with_separate_phases(cluster, plan):
    """Return an iteration whose activations never meet gradients, as when each is routed alone."""
    view = pl.load(training(cluster)).view
    view.sends = view.network.sends
    return Iteration(view, plan, simulate=False)


def routed_time(cluster, phase):
    columns = zip(phase.source.tolist(), phase.target.tolist(), phase.size.tolist(), strict=True)
    flows = [{"source": a, "target": b, "size": f"{size} B"} for a, b, size in columns]
    workload = {"training": {"flows": {phase.name: flows}}}
    return pl.solve({"problem": "flow_splitting", "cluster": cluster, "workload": workload}).value


@repeated("seed", range(100), quick=[1], in_ci=(1, 2, 90))
def test_each_phase_takes_the_time_of_its_routed_flows(seed):
    cluster, plan = fabric_and_layout(seed)
    iteration = with_separate_phases(cluster, plan)
    slowest = dict(sorted(transfer_times(iteration)))
    for phase in phases(training_traffic(iteration, GPUS), len(cluster["hosts"])):
        assert slowest[phase.name] == pytest.approx(routed_time(cluster, phase), rel=0.05), (
            phase.name
        )


@repeated("seed", range(40), quick=[7], in_ci=(7, 27, 37))
def test_phases_that_straddle_racks_take_the_time_of_their_routed_flows(seed):
    cluster, plan = fabric_and_layout(seed)
    nodes, rack = len(cluster["hosts"]), random.Random(seed).choice([2, 3, 4, 6, 9, 18])
    cluster["hosts"] = [f"a-{at}" for at in range(nodes)]
    cluster["pools"][0]["nodes_per_domain"] = rack
    compared = {"experts", "forward", "backward"}
    if seed % 2:  # The time of rings on the uplinks, or under hybrid sharding, is only estimated.
        cluster["fabrics"] = {}
        compared |= set() if plan.shard_group else {"data", "expert_gradients", "context"}
    iteration = with_separate_phases(cluster, plan)
    slowest = dict(sorted(transfer_times(iteration)))
    for phase in phases(training_traffic(iteration, GPUS), nodes):
        if phase.name in compared and any(phase.source // rack != phase.target // rack):
            assert slowest[phase.name] == pytest.approx(routed_time(cluster, phase), rel=0.05)


THIN = {"leaves": 2, "spines": 1, "link_rate": "0.5 GB/s"}
UPLINK = 0.25e9
"""What payload reaches on the one uplink of a leaf of `THIN`; a node's NICs reach 1 GB/s."""


def thin(*pools, **fabric):
    pools = [POOL | pool for pool in pools or [{"nodes": 8}]]
    return training({"pools": pools, "fabrics": {"eth": THIN | fabric}})


def stage(first, replicas, cluster=0):
    return Place(1, (Part(cluster, first, replicas),))


def test_only_the_boundary_between_two_leaves_is_slowed():
    sends = thin().view.network.sends([stage(first, 4) for first in (0, 4, 8, 12)], 1)
    assert [send.per_byte for send in sends] == pytest.approx([2e-9, 4 / UPLINK, 2e-9])


@pytest.mark.parametrize(("gpus", "transfers"), [(4, 4 + 4), (8, 8)])
def test_a_middle_leaf_sends_both_ways_unless_its_one_stage_takes_turns(gpus, transfers):
    places = [Place(2, (Part(0, first, gpus // 2),)) for first in range(0, 24, gpus)]
    sends = thin({"nodes": 12}, leaves=3).view.sends(places, 1)
    assert max(send.per_byte for send in sends) == pytest.approx(transfers / 2 / UPLINK)


def test_two_leaves_that_send_to_one_share_its_downlinks():
    network = thin({"nodes": 12}, leaves=3).view.network
    [send] = network.sends([stage(6, 4), stage(16, 4)], 1)
    assert send.per_byte == pytest.approx(4 / UPLINK)


@pytest.mark.parametrize(("tensor", "rate"), [(4, 1e9), (12, UPLINK)])
def test_a_tensor_group_is_slowed_once_it_leaves_its_leaf(tensor, rate):
    iteration = Iteration(thin().view, PipelinePlan(**pipeline([60], tensor)), simulate=False)
    sent = 2 * (1 - 1 / tensor) * 2 * 960 * 768
    assert groups.tensor_seconds(setting_of(iteration), 768) == pytest.approx(sent / rate)


def test_pools_share_the_leaves_of_their_fabric():
    network = thin({"nodes": 2}, {"name": "b", "nodes": 6}).view.network
    for first, ring_rate, busy in ((0, 1e9, 2e-9), (4, UPLINK, 4 / UPLINK)):
        [ring] = network.rings(Place(1, (Part(0, 0, 4), Part(1, first, 4))))
        assert ring.per_byte == pytest.approx(7 / 8 / ring_rate)
        [send] = network.sends([stage(0, 4), stage(first, 4, cluster=1)], 1)
        assert send.per_byte == pytest.approx(busy)


def test_an_nvlink_domain_uses_all_its_leaves_and_none_inside():
    network = thin({"nodes": 8, "nodes_per_domain": 4}, leaves=4).view.network
    assert group_uplink_time(network, 0, "ring", 16, 1) == pytest.approx(1 / (2 * UPLINK))
    assert group_uplink_time(network, 0, "all_to_all", 16, 1) == pytest.approx(4 / 2 / UPLINK)
    assert group_uplink_time(network, 0, "all_to_all", 8, 1) == 0
    [send] = network.sends([stage(0, 4), stage(4, 4)], 1)
    assert send.per_byte == pytest.approx(1 / 450e9)


@pytest.mark.parametrize(("forward", "share"), [(True, 0), (False, 3 / 8)])
def test_an_all_to_all_changes_rails_at_the_spines_without_pxn(forward, share):
    network = thin(leaves=4, rails={"count": 2, "forward": forward}).view.network
    assert group_uplink_time(network, 0, "all_to_all", 8, 1) == pytest.approx(
        8 * share / (2 * UPLINK)
    )


def test_a_miscabled_server_stays_with_its_rails():
    servers = {f"a-{at}": [f"a-{at}/{rail}" for rail in range(4)] for at in range(6)}
    hosts = {f"l{x}": [f"a-{x // 4 * 3 + at}/{x % 4}" for at in range(3)] for x in range(8)}
    hosts["l0"].append(hosts["l4"].pop())
    instance = thin(
        {"nodes": 6, "nics": [NIC | {"count": 4}]}, leaves=list(hosts), hosts=hosts, servers=servers
    )
    found = [(switch.gpus, switch.uplinks) for switch in instance.clusters[0].switches["eth"]]
    assert found == [(6, 12e9 / 8)] * 2  # Both use `l0`, which is oversubscribed 8:1.


def test_the_assumptions_name_order_and_routing_also_on_a_full_fabric():
    for spines in (1, 16):
        instance = thin(spines=spines)
        text = " ".join(assumptions(instance))
        assert "order of hosts" in text
        assert "ECMP" in text
        assert (
            ("Oversubscribed leaf" in text)
            == ("switches" in instance.data()["clusters"][0])
            == (spines == 1)
        )


def test_two_spines_instead_of_sixteen_cost_llama_70b_nine_percent():
    nics = [{"fabric": "eth", "profile": "RoCE-400", "count": 8}]
    plan = pipeline([41, 39], 4, data=64, interleave=10, sharding="optimizer")

    def seconds(spines):
        fabric = {"leaves": 32, "spines": spines, "link_rate": "400 Gbit/s", "rails": {"count": 8}}
        cluster = {
            "pools": [{"name": "a", "nodes": 64, "gpu": "H100", "nics": nics}],
            "fabrics": {"eth": fabric},
        }
        job = {"sequence": 4096, "global_batch": 256}
        instance = pl.load(
            {
                "problem": "heterogeneous_training",
                "cluster": cluster,
                "model": "llama-3-70b",
                "job": job,
            }
        )
        return Iteration(instance.view, PipelinePlan(**plan)).time

    assert seconds(2) / seconds(16) == pytest.approx(1.09, abs=0.02)


@pytest.mark.exhaustive
@repeated("seed", sorted(set(range(20)) - {3, 11}), quick=1)  # These two draw no clusters.
def test_with_uplinks_the_plan_for_profiled_layers_is_no_worse_than_brute_force(seed):
    data = {"problem": "heterogeneous_training", "schema_version": 1, "name": "x"} | draw(
        np.random.default_rng(seed)
    )
    for cluster in data["clusters"]:
        switches = random_switches(seed, cluster["gpus_per_node"])
        cluster["switches"] = {nic["fabric"]: switches for nic in cluster["nics"]}
    instance = pl.load(data)
    best, result = optimum(instance), pl.solve(instance)
    assert result.verified
    if best is not None:
        assert max(result.bound, result.value) <= best * (1 + 1e-9)


def test_without_spines_a_job_must_fit_below_one_leaf_per_rail():
    assert not thin(spines=0, rails={"count": 2}).clusters[0].switches
    with pytest.raises(pl.InputError, match="no spines"):
        thin(spines=0)
    with pytest.raises(pl.InputError, match="forward: true"):
        thin(spines=0, rails={"count": 2, "forward": False})


def test_a_failed_link_slows_the_rails_of_its_own_nodes():
    fabric = {"leaves": 4, "rails": {"count": 2}, "failed_links": [["leaf3", "spine0"]]}
    assert [x.uplinks for x in thin(spines=2, **fabric).clusters[0].switches["eth"]] == [2e9, 1e9]
    with pytest.raises(pl.InputError, match="`a-4` has no working uplink"):
        thin(**fabric)


EXPERT_PLAN = pipeline([60], 1, data=16, expert=8, sharding="optimizer")


def test_exported_experts_change_rails_without_pxn(tmp_path):
    instance = thin(leaves=4, rails={"count": 2, "forward": False})
    [path] = pl.export(pl.evaluate(instance, EXPERT_PLAN), "flow-splitting", tmp_path / "f.yaml")
    times = dict(transfer_times(Iteration(instance.view, PipelinePlan(**EXPERT_PLAN))))
    assert pl.solve(path).value == pytest.approx(sum(times.values()), rel=1e-4)


@repeated(
    ("tensor", "context", "nics", "spines", "ports"),
    [
        (2, 8, 8, 1, 2),
        (1, 16, 8, 16, 1),
        (2, 8, 4, 16, 1),
        (2, 8, 16, 16, 4),
        (2, 6, 8, 16, 4),  # Listed flows: a node sends for the two groups that meet in it.
    ],
    quick=1,
    in_ci=5,
)
def test_an_exported_context_ring_keeps_to_the_nics_of_its_gpus(
    tmp_path, tensor, context, nics, spines, ports
):
    pool = {"nodes": 6, "gpus_per_node": 8, "nics": [NIC | {"count": nics}]}
    instance = pl.load(thin(pool, spines=spines), overrides={"search.context": context})
    plan = pipeline([60], tensor, context=context, data=48 // tensor // context)
    plan["sharding"] = "optimizer"
    times = dict(transfer_times(Iteration(instance.view, PipelinePlan(**plan), simulate=False)))
    result = pl.evaluate(instance, plan)
    assert not result.violations
    [path] = pl.export(result, "rank-placement", tmp_path / "order.yaml")
    assert pl.load(path).workload.training.context_ports == ports
    order = pl.solve(path, "as_given")
    assert order.value == pytest.approx(sum(times.values()), rel=1e-4)
    for source in (result, order):
        [path] = pl.export(source, "flow-splitting", tmp_path / "flows.yaml")
        assert pl.solve(path).value == pytest.approx(order.value)


@pytest.mark.exhaustive
def test_explain_names_oversubscribed_uplinks():
    for spines in (1, 16):
        text = str(pl.explain(pl.evaluate(thin(spines=spines), EXPERT_PLAN)))
        assert ("oversubscribed uplinks" in text) == (spines == 1)


RACKS = POOL | {"hosts": "g[01-15]", "nodes_per_domain": 5}


@pytest.mark.parametrize(
    ("part", "hosts"),
    [
        ({}, "g[01-04,06-09]"),
        ({"nodes": 8}, "g[01-04,06-09]"),
        ({"hosts": "g[01,03-12]"}, "g[01,03-09]"),
        ({"hosts": "g[01,04-10]"}, "g[06-09,11-14]"),
    ],
)
def test_uneven_use_of_racks_suggests_hosts_that_are_faster(part, hosts):
    instance = training({"pools": [RACKS]} | part)
    before = pl.evaluate(instance, EXPERT_PLAN)
    [message] = [x.message for x in before.warnings if x.code == "domains-uneven"]
    changes = dict(x.split("=") for x in shlex.split(message.split("`")[-2])[1::2])
    assert changes["cluster.hosts"] == hosts
    for path, text in changes.items():
        instance = pl.replace(instance, path, yaml.safe_load(text))
    after = pl.evaluate(instance, EXPERT_PLAN)
    assert after.value < before.value
    assert "domains-uneven" not in [x.code for x in after.warnings]


def test_a_rank_order_may_use_the_idle_nodes(tmp_path):
    result = pl.evaluate(training({"pools": [RACKS]}), EXPERT_PLAN)
    [path] = pl.export(result, "rank-placement", tmp_path / "order.yaml")
    assert len(pl.load(path).workload.training.hosts) == 15


FOUR_LEAVES = {
    "pools": [POOL | {"hosts": "g[01-16]"}],
    "fabrics": {"eth": {"leaves": 4, "spines": 1, "link_rate": "1 GB/s"}},
}


@pytest.mark.parametrize(
    ("selection", "changes", "fields"),
    [
        ({"nodes": 8}, {}, ["cluster.nodes"]),
        ({"hosts": "g[01-08]"}, {}, ["cluster.hosts"]),
        ({"nodes": 8}, {"cluster.nodes": 10}, []),
        ({}, {}, []),
    ],
)
def test_resizing_a_pool_warns_if_a_host_selection_overrides_the_size(selection, changes, fields):
    overrides = {"cluster.pools[0].nodes": 12} | changes
    instance = pl.load(training(FOUR_LEAVES | selection), overrides=overrides)
    warnings = pl.evaluate(instance, EXPERT_PLAN).warnings
    assert [x.field for x in warnings if x.code == "size-overruled"] == fields


@pytest.mark.parametrize(("path", "nodes"), [("cluster.nodes", 4), ("cluster.pools[0].nodes", 2)])
def test_the_nodes_per_leaf_are_stated(path, nodes):
    text = " ".join(assumptions(pl.replace(training(FOUR_LEAVES), path, 8)))
    assert f"{nodes} nodes per leaf, oversubscribed up to {2 * nodes}:1" in text


def test_a_host_file_omits_spare_nodes_and_rank_placement_offers_them(tmp_path, caplog):
    site = {"pools": FOUR_LEAVES["pools"], "groups": {"p": "g[01-05]", "q": "g[06-16]"}}
    result = pl.evaluate(training(site), EXPERT_PLAN)
    [path] = pl.export(result, "hostfile", tmp_path / "hosts", options={"hosts": "n[1-8]"})
    assert path.read_text().split()[-2] == "n8"
    with pytest.raises(pl.InputError, match="8 of `a`"):
        pl.export(result, "hostfile", path, options={"hosts": "n[1-7]"})
    [path] = pl.export(result, "rank-placement", tmp_path / "order.yaml")
    assert "the option `candidates=all`" in caplog.text
    assert "Set explicitly" not in " ".join(pl.load(path).origin.notes)


def test_resizing_beyond_the_cabled_hosts_is_refused():
    hosts = {f"leaf{at}": [f"g{at}/0", f"g{at}/1"] for at in range(4)}
    fabric = FOUR_LEAVES["fabrics"]["eth"] | {"hosts": hosts}
    site = {"pools": [POOL | {"hosts": "g[0-3]"}], "fabrics": {"eth": fabric}}
    assert resized(site, read_gpus("H100:8"))["nodes"] == 4
    with pytest.raises(pl.InputError, match="holds 8 GPUs of `a`, not 10"):
        resized(site, read_gpus("H100:10"))
