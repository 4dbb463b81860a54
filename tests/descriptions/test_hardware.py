"""The catalog of GPUs and cloud instances, and the NICs that need a cloud's NCCL plugin."""

import pytest
import yaml
from repeats import ALL, repeated

import planner as pl
from planner.loading.shared.gpus import cluster_of, read_gpus
from planner.models.descriptions.hardware import GPU_SPECIFICATION, catalog

DATA_PARALLEL = {f"search.{name}": 1 for name in ("tensor", "pipeline", "context", "interleave")}


def train(gpus=None, **arguments):
    job = {"batch": 16, "sequence": 1024, "overrides": DATA_PARALLEL | {"search.micro_batch": 1}}
    return pl.train("qwen3-0.6b", gpus, **job | arguments)


def pool_of(gpus):
    (pool,) = pl.Cluster(**cluster_of(read_gpus(gpus))).pools
    return pool


def refusal(call, *arguments, **keywords):
    with pytest.raises(pl.InputError) as caught:
        call(*arguments, **keywords)
    (finding,) = caught.value.findings
    return finding


@pytest.mark.parametrize(
    ("name", "spellings"),
    [
        ("H100-80G", ["H100", "h100-sxm"]),
        ("H200-141G", ["H200", "NVIDIA H200"]),
        ("L40S-48G", ["L40S", "NVIDIA L40S"]),
        ("A100-80G", ["A100-80GB", "NVIDIA A100-SXM4-80GB"]),
        ("A100-PCIe-40G", ["NVIDIA A100-PCIE-40GB", "A100-40GB-PCIe"]),
        ("A100-PCIe-80G", ["NVIDIA A100 80GB PCIe", "A100-80G-PCIe"]),
        ("H100-PCIe-80G", ["NVIDIA H100 PCIe", "H100-PCIe"]),
        ("H100-NVL-94G", ["NVIDIA H100 NVL"]),
        ("H200-NVL-141G", ["NVIDIA H200 NVL"]),
        ("H800-80G", ["NVIDIA H800"]),
        ("H20-96G", ["NVIDIA H20"]),
        ("GH200-96G", ["NVIDIA GH200 480GB", "GH200"]),
        ("RTX-A6000", ["NVIDIA RTX A6000", "A6000"]),
        ("RTX-6000-Ada", ["NVIDIA RTX 6000 Ada Generation", "RTX6000Ada"]),
        ("RTX-PRO-6000", ["NVIDIA RTX PRO 6000 Blackwell Server Edition", "RTX PRO 6000"]),
        ("RTX-PRO-6000-WS", ["NVIDIA RTX PRO 6000 Blackwell Workstation Edition"]),
        ("T4-16G", ["Tesla T4", "t4"]),
        ("A10-24G", ["NVIDIA A10"]),
        ("A10G-24G", ["NVIDIA A10G"]),
        ("A40-48G", ["NVIDIA A40"]),
        ("L4-24G", ["NVIDIA L4"]),
        ("L40-48G", ["NVIDIA L40"]),
    ],
)
def test_common_spellings_name_the_same_gpu(name, spellings):
    assert {pool_of(f"{each}:8").gpu.name for each in spellings} == {name}


def test_peaks_are_dense():
    """A figure with sparsity in one column would make FP8 as fast as bf16, or four times."""
    for name in catalog("gpus"):
        gpu = pool_of(f"{name}:1").gpu
        assert gpu.peak_8bit is None or gpu.peak_8bit / gpu.peak == pytest.approx(2, rel=0.02)
    assert pool_of("L40S:1").gpu.peak_8bit == 733e12
    assert pool_of("H20:1").gpu.peak == 148e12


def test_pcie_and_sxm_gpus_get_different_default_nodes():
    card, module = pool_of("H100-PCIe:16"), pool_of("H100:16")
    assert (card.gpu.peak, card.gpu.link, card.nics[0].node_bandwidth) == (756e12, "pcie", 12.5e9)
    assert (module.gpu.link, module.nics[0].node_bandwidth) == ("switch", 400e9)
    assert pool_of("GH200:2").nodes == 2


@pytest.mark.parametrize("name", ["H30", "A4000", "RTX 6000", "L2"])
def test_an_unknown_gpu_gets_the_whole_catalog_and_a_specification(name):
    in_file = refusal(pl.Cluster, pools=[{"name": "a", "nodes": 1, "gpu": name}])
    for finding in (refusal(read_gpus, f"{name}:8"), in_file):
        assert finding.code == "profile-unknown"
        assert ", ".join(catalog("gpus")) in finding.fix
        assert GPU_SPECIFICATION in finding.fix


@pytest.mark.exhaustive
def test_the_suggested_specification_can_be_planned_for():
    pool = {"name": "a", "nodes": 1, **yaml.safe_load(GPU_SPECIFICATION.strip("`"))}
    assert train(cluster=pl.Cluster(pools=[pool])).result.has_plan


@repeated(
    ("gpu", "precision"),
    [("A100-PCIe-40G", "bf16"), ("H20", "fp8"), ("L40S", "fp8")],
    quick=["A100-PCIe-40G"],
    in_ci=ALL,
)
def test_gpus_without_runs_have_a_larger_error(gpu, precision):
    """The A100 card has the peak and the memory bandwidth of the module that was measured."""
    result = train(f"{gpu}:1", precision=precision).result
    (warning,) = result.warnings
    assert warning.message.endswith("with layers that wait for the host to launch their kernels.")
    assert result.metrics["expected_error"] > 0.2


@repeated("gpu", ["T4", "Tesla T4", "Tesla V100-SXM2-32GB"], quick=["T4"], in_ci=ALL)
def test_gpus_without_bf16_warn_under_any_name(gpu):
    site = pl.Cluster(pools=[{"name": "a", "nodes": 1, "gpus_per_node": 2, "gpu": gpu}])
    assert "gpu-lacks-bf16" in {warning.code for warning in train(cluster=site).result.warnings}


@pytest.mark.parametrize(
    ("name", "gpu", "protocol", "gigabits"),
    [
        ("p4d.24xlarge", "A100-40G", "efa", 400),
        ("p5.48xlarge", "H100-80G", "efa", 3200),
        ("p5en.48xlarge", "H200-141G", "efa", 3200),
        ("p6-b200.48xlarge", "B200-180G", "efa", 3200),
        ("g5.48xlarge", "A10G-24G", "efa", 100),
        ("a3-megagpu-8g", "H100-80G", "tcpx", 1600),
        ("a4-highgpu-8g", "B200-180G", "roce", 3200),
        ("Standard_ND96amsr_A100_v4", "A100-80G", "ib", 1600),
    ],
)
def test_a_cloud_instance_name_gives_its_gpu_protocol_and_bandwidth(name, gpu, protocol, gigabits):
    (pool,) = pl.Cluster.named(name).pools
    (nic,) = pool.nics
    assert (pool.gpu.name, nic.protocol, nic.node_bandwidth * 8e-9) == (gpu, protocol, gigabits)


def test_a_named_cluster_takes_a_count_of_nodes():
    said = "aws_p5: 2 nodes of 8 H100-80G, NVLink at 450 GB/s, per node 32 x 100 Gbit/s EFA."
    assert said in " ".join(str(train(cluster="p5.48xlarge:2")).split())
    assert "--cluster aws_p5:NODES" in refusal(read_gpus, "p5.48xlarge:8").fix
    assert refusal(train, cluster="p5:0").path == "cluster.nodes"
    assert refusal(train, cluster="p5.4xlarge:2").code == "cluster-unknown"


@repeated("profile", ["EFA-100", "TCPX-200"], quick=["EFA-100"], in_ci=ALL)
def test_exports_leave_a_plugin_network_to_nccl(profile, tmp_path):
    nics = [{"fabric": "cloud", "profile": profile, "count": 4, "devices": ["rdmap0"]}]
    site = pl.Cluster(pools=[{"name": "a", "nodes": 2, "gpu": "H100", "nics": nics}])
    for_holmes = {"search.sharding": "optimizer", "model.settings": None}
    result = train(cluster=site, overrides=DATA_PARALLEL | for_holmes).result
    groups, script = pl.export(result, "nccl-groups", tmp_path / "groups", options={"gid_index": 3})
    assert yaml.safe_load(groups.read_text()) == {}
    assert "export" not in script.read_text()
    with pytest.raises(pl.CapabilityError, match="protocol: "):
        pl.export(result, "holmes", tmp_path / "holmes.json")


@pytest.mark.parametrize("other", ["NDR", "RoCE-400", "TCP-100", "TCPX-200"])
def test_efa_shares_no_fabric_with_another_protocol(other):
    pools = [
        {"name": name, "nodes": 1, "gpu": "H100", "nics": [{"fabric": "net", "profile": profile}]}
        for name, profile in (("a", "EFA-400"), ("b", other))
    ]
    shared = refusal(pl.Cluster, pools=pools)
    assert (shared.code, shared.path) == ("protocols-differ", "pools[1].nics[0].fabric")
    job = {"model": {"architecture": "gpt2", "sequence": 128}, "training": {"global_batch": 16}}
    own = refusal(pl.instance, "heterogeneous_training", clusters=pools, **job)
    assert (own.code, own.path) == ("protocols-differ", "clusters[1].nics[0].fabric")


def test_flows_are_not_split_on_efa():
    """Their export would set the queue pairs of InfiniBand."""
    workload = {"collective": {"operation": "all_reduce", "algorithm": "ring", "size": "1 GB"}}
    cluster = {"base": "aws_p5", "nodes": 2}
    finding = refusal(pl.instance, "flow_splitting", cluster=cluster, workload=workload)
    assert "the paths of `efa` NICs" in finding.message
