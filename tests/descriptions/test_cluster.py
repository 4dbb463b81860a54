"""Clusters: host lists, selections, the catalog, and errors at their place."""

import math

import pytest

import planner as pl
from planner.models.base.quantities import RATE, parse
from planner.models.descriptions.hardware import catalog, look_up
from planner.models.descriptions.node_network import fastest_network
from planner.models.descriptions.tables import table

NDR = [{"fabric": "ib", "profile": "NDR", "count": 8}]
MIB = 2**20


def pool(**fields):
    return {"name": "a", "nodes": 4, "gpu": "H100", "nics": NDR} | fields


def refusal(**fields):
    with pytest.raises(pl.InputError) as caught:
        pl.Cluster(**fields)
    (finding,) = caught.value.findings
    return finding


@pytest.mark.parametrize(
    ("written", "hosts"),
    [
        ("gpu[08-11]", "gpu08 gpu09 gpu10 gpu11"),
        ("n[9-10,3],login", "n9 n10 n3 login"),
        ("r[1-2]n[01-02]-ib", "r1n01-ib r1n02-ib r2n01-ib r2n02-ib"),
        ("a, b  c", "a b c"),
        (["x[1-2]", 7], "x1 x2 7"),
    ],
)
def test_host_ranges_keep_their_order_and_width(written, hosts):
    (found,) = pl.Cluster(pools=[{"name": "a", "gpu": "H100", "hosts": written}]).pools
    assert found.hosts == tuple(hosts.split())
    assert found.nodes == len(hosts.split())


@pytest.mark.parametrize("written", ["g[3-1]", "g[1-", "g1]", "g[]", "g[a-c]", "g[0-9999][0-9999]"])
def test_malformed_or_huge_ranges_are_refused(written):
    assert refusal(pools=[pool(hosts=written)]).code == "hostlist-invalid"


def test_a_job_selects_by_pool_count_or_host():
    site = pl.Cluster(pools=[pool(hosts="h[1-4]"), pool(name="b", nodes=2, gpus_per_node=4)])
    assert site.gpus == 40
    assert site.select(pool="b").gpus == 8
    assert site.select(pool="a", nodes=3).selected[0].hosts == ("h1", "h2", "h3")
    mixed = site.select(hosts="h[4,2],b-1")
    assert [each.hosts for each in mixed.selected] == [("h4", "h2"), ("b-1",)]
    assert mixed.select().gpus == 40
    assert site.select(pool="b", nodes=5).gpus == 20  # Nothing else limits this pool.


@pytest.mark.parametrize(
    ("fields", "code", "path"),
    [
        ({"pools": [pool(), pool(name="b")], "nodes": 2}, "selection-invalid", "nodes"),
        ({"pools": [pool(hosts="h[1-4]")], "nodes": 5}, "selection-invalid", "nodes"),
        ({"pools": [pool(hosts="h[1-4]")], "hosts": "h9"}, "selection-invalid", "hosts"),
        ({"pools": [pool()], "pool": "b"}, "unknown-node", "pool"),
        ({"pools": [pool()], "links": [{"a": "a", "b": "c"}]}, "unknown-node", "links[0].b"),
        ({"pools": [pool()], "links": [{"a": "a", "b": "a"}]}, "loop", "links[0]"),
        ({"pools": [pool(hosts="h[1-3]")]}, "missing-key", "pools[0].hosts"),
        ({"pools": [pool(hosts="h[1-3],h1")]}, "name-repeated", "pools[0].hosts"),
        ({"pools": [pool(gpu={"memory": "24 GB"})]}, "missing-key", "pools[0].gpu"),
        ({"pools": [pool(gpu="A100")]}, "profile-unknown", "pools[0].gpu"),
        (
            {"pools": [pool()], "fabrics": {"ib": {"kind": "leaf_spine", "lnik_rate": "1 GB/s"}}},
            "unknown-key",
            "fabrics.ib.lnik_rate",
        ),
    ],
)
def test_errors_name_their_field(fields, code, path):
    finding = refusal(**fields)
    assert (finding.code, finding.path) == (code, path)


@pytest.mark.parametrize(("right", "slip"), [("fabric: eth", "fabric: eht"), ("eth:", "eht:")])
def test_two_spellings_of_a_fabric_are_both_located_and_neither_is_advised(tmp_path, right, slip):
    text = """kind: cluster
pools:
  - {name: a, nodes: 4, gpu: H100, nics: [{fabric: eth, profile: RoCE-400, count: 8}]}
fabrics:
  eth: {kind: leaf_spine, leaves: 2, spines: 2, link_rate: 400 Gbit/s}
"""
    (file := tmp_path / "site.yaml").write_text(text.replace(right, slip))
    with pytest.raises(pl.InputError) as caught:
        pl.Cluster.load(file)

    (finding,) = caught.value.findings
    assert finding.line == 5
    assert all(name in finding.message and name not in finding.fix for name in ("eth", "eht"))
    assert finding.fix.endswith("See `pools[0].nics[0].fabric` in line 3.")


def test_the_nics_of_a_catalog_cluster_have_no_place_to_correct():
    fabric = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "link_rate": "400 Gbit/s"}
    cluster = {"base": "dgx_h100", "fabrics": {"eht": fabric}}
    with pytest.raises(pl.InputError) as caught:
        pl.load({"problem": "hierarchical_sharding", "model": "llama-3-8b", "cluster": cluster})

    (finding,) = caught.value.findings
    assert "only on `ib`" in finding.message
    assert "See" not in finding.fix


@pytest.mark.parametrize(
    ("name", "mebibytes"),
    # As nvidia-smi reports them: github.com/modal-labs/modal-client/pull/2797.
    [("H100", 81_559), ("a100 80gb", 81_920), ("A100-SXM4-40GB", 40_960), ("l40s", 46_068)],
)
def test_gpus_have_the_memory_that_the_driver_reports(name, mebibytes):
    assert pl.Cluster(pools=[pool(gpu=name)]).pools[0].gpu.memory == mebibytes * MIB


@pytest.mark.parametrize(
    ("reported", "name"),
    [
        ("NVIDIA H100 80GB HBM3", "H100-80G"),
        ("NVIDIA A800-SXM4-80GB", "A800-80G"),
        ("Tesla V100-SXM2-32GB", "V100-32G"),
        ("AMD Instinct MI300X", "MI300X-192G"),
    ],
)
def test_gpus_are_found_by_the_name_that_the_driver_reports(reported, name):
    assert look_up("gpus", reported) == look_up("gpus", name)


def test_every_gpu_is_found_by_its_own_name_and_has_a_source():
    for name, entry in catalog("gpus").items():
        gpu = pl.Cluster(pools=[pool(gpu=name.lower())]).pools[0].gpu
        assert gpu.link_bandwidth == parse(entry["link_bandwidth"], RATE)
        assert entry["source"]


def test_a_measured_rate_replaces_the_line_rate_of_pcie():
    nominal, measured = (
        pl.Cluster(pools=[pool(gpu=gpu)]).pools[0].gpu
        for gpu in ("RTX 4090", {"base": "RTX 4090", "link_bandwidth": "12 GB/s"})
    )
    assert (nominal.link, nominal.link_bandwidth) == ("pcie", 31.5e9)
    assert (measured.link, measured.link_bandwidth, measured.peak) == ("pcie", 12e9, 165.2e12)
    assert measured.has_measured_rate


def test_no_efficiency_is_taken_off_a_measured_rate():
    gpu = {"base": "RTX 4090", "link_bandwidth": "12 GB/s"}
    shared = {"cluster": {"pools": [pool(gpu=gpu, nodes=1, gpus_per_node=4, nics=[])]}}
    dense = {"layer": "a", "choice": "dense", "size": "1 GB", "error": 0}
    link = pl.instance("gradient_compression", **shared, choices=[dense], budget=0).link
    assert link.bandwidth == pytest.approx(12e9 / (2 * 3 / 4))  # Algorithm against bus bandwidth.
    shared |= {"model": "gpt2", "job": {"sequence": 128, "global_batch": 4}}
    level = pl.instance("hierarchical_sharding", **shared).topology.levels[0]
    assert (level.unit_bandwidth, level.efficiency) == (12e9, 1)
    stored = pl.instance("heterogeneous_training", **shared).expanded_data()["clusters"][0]
    assert stored["calibration"]["name"] == "shipped"
    assert "link_efficiency" not in stored["calibration"]


def test_named_clusters_are_the_machines_that_their_levels_describe():
    for name, entry in table("clusters").items():
        if "pool" not in entry:
            with pytest.raises(pl.InputError, match="topology"):
                pl.Cluster.named(name)
            continue
        (found,) = pl.Cluster.named(name).pools
        inner = 2 if name in ("frontier", "lumi") else 1
        fanouts = [level["fanout"] for level in entry["levels"]]
        assert found.gpus_per_domain == math.prod(fanouts[:inner])
        outside = entry["levels"][inner]
        offered = found.nodes_per_domain * found.nics[0].node_bandwidth
        assert offered == parse(outside["unit_bandwidth"], RATE)


TWO_LEAVES = {"kind": "leaf_spine", "leaves": 2, "spines": 4, "link_rate": "400 Gbit/s"}
CORE = {"kind": "fat_tree", "leaves": 4, "pods": 2, "cores_per_spine": 1, "core_rate": "200 Gbit/s"}
GROUPS = [{"count": 2, "link_rate": "400 Gbit/s"}, {"count": 2, "link_rate": "200 Gbit/s"}]


@pytest.mark.parametrize(
    ("fields", "part", "share"),
    # Four nodes of eight NICs; a share is uplinks over NICs, in units of 400 Gbit/s.
    [
        ({}, {}, 4 / 16),
        ({}, {"hosts": "a-[1-2]"}, 4 / 16),  # The other nodes send too.
        ({}, {"nodes": 2}, 1),  # Both are below the first leaf.
        ({"leaves": 16}, {}, 4 / 8),  # The uplinks of empty leaves carry nothing.
        ({"leaves": 16, "hosts_per_leaf": 16}, {}, 4 / 16),
        ({"leaves": 8, "spines": 1, "rails": {"count": 8}}, {}, 1),  # A rail is one switch.
        ({"leaves": 16, "spines": 1, "rails": {"count": 8}}, {}, 1 / 2),
        ({"planes": {"count": 2}}, {}, 8 / 16),
        ({"planes": {"count": 2}, "failed_links": [["leaf1", "spine0"]]}, {}, 6 / 16),
        ({"spines": None, "link_rate": None, "spine_groups": GROUPS}, {}, 3 / 16),
        ({"failed_links": [["leaf1", "spine0"]]}, {}, 3 / 16),
        ({"leaves": ["x", "y"], "spines": ["s", "t"], "failed_links": [["y", "t"]]}, {}, 1 / 16),
        ({"leaves": 4, "failed_links": [["leaf3", "spine0"]]}, {"nodes": 3}, 4 / 8),
        (CORE, {}, 2 / 16),
        (CORE | {"core_parallel_links": 3}, {}, 6 / 16),
        (CORE, {"nodes": 2}, 4 / 8),  # One pod.
    ],
)
def test_oversubscription_is_that_of_the_fullest_leaf_or_pod(fields, part, share):
    site = pl.Cluster(pools=[pool()], fabrics={"ib": TWO_LEAVES | fields}, **part)
    assert site.uplink_share("ib") == share


def test_a_failed_core_link_is_named_as_left_out():
    failed = TWO_LEAVES | CORE | {"failed_core_links": [{"pod": 0, "spine": "spine0", "core": 0}]}
    site = pl.Cluster(pools=[pool()], fabrics={"ib": failed})
    network = fastest_network(site, site.pools[0])
    assert network.share == 2 / 16
    assert "without its `failed_core_links`" in network.notes[-1]


@pytest.mark.parametrize("field", ["leaves", "spines", "link_rate"])
def test_an_incomplete_fabric_is_refused(field):
    fabric = TWO_LEAVES | {field: None if field == "link_rate" else []}
    finding = refusal(pools=[pool()], fabrics={"ib": fabric})
    assert (finding.code, finding.path) == ("missing-key", "fabrics.ib")
    assert field in finding.message


@pytest.mark.parametrize(
    ("hosts", "gpus_per_domain"),
    [
        ("r1n[03-10]", 32),
        ("r[1-2]n[01-18]", 72),
        ("r[1-2]n[01-16]", 64),
        ("r1n[10-18],r2n[01-09]", 36),
        ("r1n[01-04],r2n[01-06]", 8),
        ("r1n01,r2n01,r1n02,r2n02", 4),
    ],
)
def test_hosts_of_different_racks_share_no_nvlink(hosts, gpus_per_domain):
    racks = pool(nodes=36, hosts="r[1-2]n[01-18]", gpus_per_node=4, nodes_per_domain=18)
    site = pl.Cluster(pools=[racks], hosts=hosts)
    job = {"sequence": 128, "global_batch": site.gpus}
    instance = pl.instance("hierarchical_sharding", cluster=site, model="gpt2", job=job)
    assert instance.topology.levels[0].fanout == gpus_per_domain
    is_noted = any("several NVLink domains" in note for note in instance.origin.notes)
    assert is_noted == (gpus_per_domain not in (32, 72))


@pytest.mark.parametrize(("bandwidth", "is_noted"), [("400 GB/s", True), ("800 Gbit/s", False)])
def test_a_nic_rate_in_bytes_for_bits_is_noted(bandwidth, is_noted):
    nics = [{"fabric": "ib", "protocol": "ib", "bandwidth": bandwidth}]
    instance = pl.instance("gossip_rates", cluster={"pools": [pool(nics=nics)]}, model="gpt2")
    assert any("Check that `bandwidth`" in note for note in instance.origin.notes) == is_noted
