"""The topology and model that the shared descriptions give."""

import json

import numpy as np
import pytest

import planner as pl
from planner.catalog import get
from planner.loading.shared.expand import descriptions_in
from planner.models.descriptions.catalog import model_catalog

HEAD = {"problem": "expert_placement", "schema_version": 1, "name": "shared"}
SMALL = HEAD | {"workload": {"loads": [list(range(1, 33))]}}
CONFIG = {
    "model_type": "deepseek_v3",
    "num_hidden_layers": 61,
    "first_k_dense_replace": 3,
    "hidden_size": 7168,
    "intermediate_size": 18432,
    "moe_intermediate_size": 2048,
    "num_attention_heads": 128,
    "n_routed_experts": 256,
    "n_shared_experts": 1,
    "n_group": 8,
    "num_experts_per_tok": 8,
    "q_lora_rank": 1536,
    "kv_lora_rank": 512,
    "qk_nope_head_dim": 128,
    "qk_rope_head_dim": 64,
    "v_head_dim": 128,
    "vocab_size": 129280,
}


def pool(name, gpu, **fields):
    nics = [{"fabric": "ib", "profile": "NDR", "count": 1}]
    own = {"nodes": 1, "gpus_per_node": 2, "calibration": "ideal", "nics": nics}
    return {"name": name, "gpu": gpu} | own | fields


def test_rates_equal_those_written_by_hand():
    loads = {"workload": {"loads": [list(range(1, 257))], "tokens_per_pass": 512}}
    shared = pl.load(
        HEAD
        | loads
        | {"cluster": {"base": "dgx_h100", "nodes": 2}, "job": {"parameter_bytes": 1}}
        | {"model": {"base": "deepseek-v3", "layers": 4}}
    )
    topology = {"gpus": 16, "nodes": 2, "inter_node_cost": 450 / 45}
    topology |= {"gpu_bandwidth": "450 GB/s", "node_bandwidth": "360 GB/s"}
    topology |= {"gpu_compute": "608.235 TFLOP/s", "gpu_compute_4bit": "608.235 TFLOP/s"}
    topology |= {"gpu_compute_8bit": "1217.085 TFLOP/s"}  # 61.5 % of 989 and 1,979
    topology |= {"gpu_memory_bandwidth": "2780.5 GB/s"}  # 83 % of 3,350
    model = {"name": "deepseek-v3", "layers": 1, "bytes_per_weight": 1}
    written = pl.load(HEAD | loads | {"topology": topology, "model": model})
    assert shared.topology == written.topology
    ours, theirs = (pl.solve(each, method="eplb") for each in (shared, written))
    for metric in ("time_proxy", "memory_per_gpu"):
        assert ours.metrics[metric] == pytest.approx(theirs.metrics[metric])


def test_a_config_file_gives_all_that_the_name_gives(tmp_path):
    (tmp_path / "config.json").write_text(json.dumps(CONFIG), encoding="utf-8")
    data = HEAD | {"topology": {"gpus": 8}, "workload": {"loads": [[1] * 256] * 58}}
    named, based, from_file = (
        pl.load(data | {"model": model}, folder=tmp_path).view.model.model_dump()
        for model in ("deepseek-v3", {"base": "deepseek-v3"}, {"file": "config.json"})
    )
    assert (named["layers"], named["groups"], named["dense_layers"]) == (58, 8, (0, 1, 2))
    assert named == based == from_file | {"name": "deepseek-v3"}


def test_the_job_sets_the_precision_of_a_model_by_name():
    data = HEAD | {"topology": {"gpus": 2}, "workload": {"loads": [[1] * 8] * 32}}
    instance = pl.load(data | {"model": "mixtral", "job": {"parameter_bytes": 1}})
    assert instance.view.expert_bytes == 3 * 4096 * 14336


def test_pools_give_speeds_and_the_slowest_links():
    pools = [pool("new", "H100-80G", speed=0.5), pool("old", "A100-80G")]
    topology = pl.load(SMALL | {"cluster": {"pools": pools}}).topology
    assert topology.speeds == pytest.approx([0.5, 0.5, 312 / 989, 312 / 989])
    assert (topology.gpu_bandwidth, topology.node_bandwidth) == (300e9, 45e9)


def test_traffic_between_nodes_of_one_nvlink_domain_costs_the_same_as_within_a_node():
    topology = pl.load(SMALL | {"cluster": {"base": "gb200_nvl72", "nodes": 8}}).topology
    assert (topology.gpus, topology.nodes, topology.inter_node_cost) == (32, 8, 1)
    assert topology.node_bandwidth == 4 * 900e9


def test_one_node_needs_neither_nics_nor_a_peak():
    gpu = {"memory": "24 GB", "link_bandwidth": "10 GB/s"}
    topology = pl.load(SMALL | {"cluster": {"pools": [pool("p", gpu, nics=[])]}}).topology
    assert (topology.node_bandwidth, topology.gpu_compute) == (None, None)


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"topology": {"gpus": 2}, "model": {"base": "llama-3-8b"}}, "has no experts"),
        ({"topology": {"gpus": 2}, "cluster": "dgx_a100"}, "select `nodes`"),
        ({"cluster": {"base": "dgx_a100", "nodes": 600}}, "at most 4,096"),
        ({"cluster": {"pools": [pool("a", "H100"), pool("b", "H100", nics=[])]}}, "no working"),
        ({"cluster": {"pools": [pool("a", "H100"), pool("b", "H100", gpus_per_node=4)]}}, "differ"),
        (
            {
                "cluster": {
                    "kind": "cluster",
                    "pools": [pool("a", "H100"), pool("b", "H100")],
                    "links": [{"a": "a", "b": "b", "trunk": "1 GB/s"}],
                }
            },
            "trunk",
        ),
    ],
)
def test_invalid_descriptions_are_refused(fields, words):
    with pytest.raises(pl.InputError, match=words):
        pl.load(SMALL | fields)


def test_a_dense_base_can_be_given_experts():
    upcycled = {"base": "llama-3-8b", "layers": 1, "experts": 32, "experts_per_token": 2}
    model = pl.load(SMALL | {"topology": {"gpus": 2}, "model": upcycled}).model
    assert (model.name, model.experts, model.intermediate) == (None, 32, 14336)


def test_setting_the_name_changes_a_shared_model():
    loads = {"workload": {"loads": [list(range(1, 9))]}, "topology": {"gpus": 2}}
    written = HEAD | loads | {"model": {"base": "mixtral-8x7b", "layers": 1}}
    assert pl.load(written, overrides={"model.name": "mixtral-8x22b"}).model.hidden == 6144


SERVED = {
    "problem": "expert_placement",
    "cluster": {"base": "dgx_h100", "nodes": 1},
    "job": {"parameter_bytes": 1},
    "workload": {"synthetic": {"skew": 0.7, "drift": 0.2}},
}


@pytest.mark.parametrize("name", [name for name, each in model_catalog().items() if "moe" in each])
def test_a_catalog_model_with_only_expert_data_is_accepted_as_base(name):
    sizes = {"layers": 2, "dense_layers": []}
    based = pl.load(SERVED | {"model": {"base": name, **sizes}})
    assert based == pl.load(SERVED | {"model": {"name": name, **sizes}})
    assert based.view.experts == model_catalog()[name]["moe"]["experts"]
    assert based.model.bytes_per_weight == 1


def test_a_base_with_only_expert_data_can_be_overridden_and_is_refused_by_sharding():
    described = pl.load(SERVED | {"model": {"base": "gpt-oss-20b", "layers": 2}})
    kimi = pl.load(described, overrides=["model.base=Kimi-K3"])
    assert (kimi.view.layers, kimi.view.experts) == (2, 896)
    assert descriptions_in(kimi._written, get(kimi.problem)).cluster.gpus == 8
    assert pl.load(kimi, overrides=["model.base=gpt-oss-20b"]) == described
    with pytest.raises(pl.InputError, match="only the experts"):
        pl.load({"problem": "hierarchical_sharding", "model": {"base": "kimi-k3"}})


@pytest.mark.parametrize(
    ("fields", "width"),
    [
        ({"model": "Qwen/Qwen3-30B-A3B-FP8"}, 1),
        ({"model": {"name": "qwen3-30b-fp8"}}, 1),
        ({"model": {"base": "Qwen/Qwen3-30B-A3B-FP8"}}, 1),
        ({"model": "Qwen/Qwen3-30B-A3B"}, 2),
        ({"model": {"name": "qwen3-30b-fp8", "bytes_per_weight": 2}}, 2),
        ({"model": {"base": "qwen3-30b-fp8", "bytes_per_weight": 2}}, 2),
        ({"model": "qwen3-30b-fp8", "job": {"parameter_bytes": 2}}, 2),
        ({"model": {"base": "qwen3-30b-fp8"}, "job": {"parameter_bytes": 2}}, 2),
    ],
)
def test_a_name_in_fp8_means_one_byte_unless_the_file_says_otherwise(fields, width):
    data = HEAD | {"topology": {"gpus": 2}, "workload": {"loads": [[1] * 128] * 48}}
    instance = pl.load(data | fields)
    assert instance.view.expert_bytes == 3 * 2048 * 768 * width
    assert pl.load(instance.data()) == instance


def test_an_import_keeps_the_precision_of_the_name(tmp_path):
    np.savez(tmp_path / "loads.npz", loads=np.ones((48, 128)))
    data = pl.import_("expert-routing", tmp_path / "loads.npz", options={"model": "qwen3-30b-fp8"})
    assert data["model"] == {"name": "qwen3-30b", "experts": 128, "bytes_per_weight": 1}
