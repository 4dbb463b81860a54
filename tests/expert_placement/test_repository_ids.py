"""A repository id means that checkpoint, with its number format and its shape."""

import json

import numpy as np
import pytest

import planner as pl
from planner.formats.expert_placement.sglang_launch import launch_of
from planner.models.descriptions import tables
from planner.models.expert_placement.costs.memory import other_weights
from planner.models.expert_placement.costs.sglang_kernels import shared_expert_divides
from planner.models.expert_placement.input.engine_support import family_of
from planner.models.expert_placement.input.fields import Model

PRUNED = "cerebras/DeepSeek-V3.2-REAP-345B-A37B"


def loaded(model, gpu="H200", overrides=(), **fields):
    question = {
        "problem": "expert_placement",
        "model": model,
        "cluster": {"pools": [{"name": "a", "gpu": gpu, "nodes": 1, "gpus_per_node": 4}]},
        "workload": {"synthetic": {"skew": 0.7, "drift": 0}, "tokens_per_pass": 512},
    }
    return pl.load(question | fields, overrides=overrides)


@pytest.mark.parametrize(
    ("name", "width"),
    [
        ("deepseek-r1", 2),
        ("DeepSeek-R1/", 2),
        ("deepseek-ai/DeepSeek-R1", 1),
        ("unsloth/DeepSeek-R1-BF16", 2),
        ("me/DeepSeek-R1-bfloat16", 2),
        ("me/DeepSeek-R1-FP8-to-BF16", 2),
        ("me/DeepSeek-R1-fp32", 2),
        ("me/gpt-oss-20b-f16", 2),
        ("me/gpt-oss-20b-dequantized", 2),
        ("me/gpt-oss-20b-medical", 2),
        ("/runs/gpt-oss-20b-sft/", 2),
        ("me/gpt-oss-20b-medical-MXFP4", 0.53125),
        ("unsloth/gpt-oss-20b", 0.53125),
        ("nvidia/DeepSeek-R1-FP4", 0.5625),
        ("Qwen/Qwen3-30B-A3B-Base", 2),
        ("qwen3-30b-awq", 0.5625),
        ("me/DeepSeek-R1-W4AFP8", 0.515625),
        ("me/Qwen3-30B-A3B-bnb-4bit", 0.515625),
        ("moonshotai/Kimi-K3", 0.53125),
        ("deepseek-ai/DeepSeek-V4-Flash-DSpark", 0.53125),
        ("deepseek-ai/DeepSeek-V4-Flash-Base", 1),
    ],
)
def test_a_format_word_or_else_the_publisher_sets_the_width(name, width):
    assert Model(name=name).bytes_per_weight == width
    assert Model(name=name, bytes_per_weight=1.5).bytes_per_weight == 1.5


@pytest.mark.parametrize("key", ["name", "base"])
def test_the_format_survives_saving_and_yields_to_another_width(key):
    model = {key: "nvidia/Qwen3-30B-A3B-NVFP4"}
    instance = loaded(model)
    assert instance.view.expert_bytes == 3 * 2048 * 768 * (1 / 2 + 1 / 16)
    assert pl.load(instance.data()).model.weight_format == "NVFP4"
    for width in (0.5, 0.5625):
        stated = loaded(model | {"bytes_per_weight": width}).model
        assert (stated.bytes_per_weight, stated.weight_format) == (width, "NVFP4")
    assert loaded(model, job={"parameter_bytes": 1}).model.weight_format is None


def test_an_id_with_its_published_width_keeps_the_digest_that_studies_have_stored():
    with_id = loaded({"name": "openai/gpt-oss-20b", "bytes_per_weight": 0.5})
    assert with_id == loaded({"name": "gpt-oss-20b", "bytes_per_weight": 0.5})


@pytest.mark.parametrize("suffix", ["NVFP4", "GGUF"])
def test_a_stated_width_of_16_bits_survives_saving(suffix):
    instance = loaded({"base": f"me/Qwen3-30B-A3B-{suffix}", "bytes_per_weight": 2})
    assert pl.load(instance.data()).model.bytes_per_weight == 2


def test_ids_whose_width_was_right_keep_their_data():
    assert loaded("Qwen/Qwen3-30B-A3B").data() == loaded("qwen3-30b").data()
    assert "weight_format" not in loaded("Qwen/Qwen3-30B-A3B-FP8").data()["model"]


@pytest.mark.parametrize("key", [None, "name", "base"])
def test_version_1_takes_a_format_word_but_not_the_publishers_format(key):
    for name, width in (("openai/gpt-oss-20b", 2), ("me/gpt-oss-20b-FP8", 1)):
        model = {key: name} if key else name
        assert loaded(model, schema_version=1).model.bytes_per_weight == width


def test_stored_results_keep_the_meaning_of_their_names():
    with tables.reading("frozen"):
        model = Model(name=PRUNED).completed()
    assert (model.experts, model.bytes_per_weight) == (256, 2)


@pytest.mark.parametrize("key", ["name", "base"])
def test_a_format_of_unknown_width_needs_one(key):
    model = {key: "unsloth/Qwen3-30B-A3B-GGUF"}
    with pytest.raises(pl.InputError, match=r"Set `model\.bytes_per_weight`"):
        loaded(model)
    assert loaded(model | {"bytes_per_weight": 0.6}).model.bytes_per_weight == 0.6
    assert loaded(model, job={"parameter_bytes": 1}).model.bytes_per_weight == 1


def test_a_quantization_config_sets_the_width(tmp_path):
    config = {
        "model_type": "mixtral",
        "num_hidden_layers": 2,
        "hidden_size": 256,
        "num_attention_heads": 8,
        "num_key_value_heads": 8,
        "intermediate_size": 512,
        "vocab_size": 1000,
        "num_local_experts": 8,
        "num_experts_per_tok": 2,
        "quantization_config": {"quant_method": "awq", "bits": 4},
    }
    (tmp_path / "config.json").write_text(json.dumps(config))
    question = {"problem": "expert_placement", "model": {"file": "config.json"}}
    question |= {"topology": {"gpus": 2}, "workload": {"loads": [[1] * 8] * 2}}
    assert pl.load(question, folder=tmp_path).view.expert_bytes == 3 * 256 * 512 * 0.5625

    wider = pl.load(question, folder=tmp_path, overrides=["model.bytes_per_weight=2"])
    assert wider.view.expert_bytes == 3 * 256 * 512 * 2


@pytest.mark.parametrize("model", [PRUNED, {"base": PRUNED}, {"name": PRUNED}])
def test_a_pruned_model_needs_its_experts(model):
    with pytest.raises(pl.InputError, match=r"pruned model.*config\.json.*model\.experts"):
        loaded(model)
    instance = loaded(model, overrides=["model.experts=128"])
    assert (instance.view.experts, instance.model.bytes_per_weight) == (128, 1)


@pytest.mark.exhaustive
def test_an_import_leaves_what_a_name_lacks_to_the_recording_and_to_overrides(tmp_path):
    np.savez(tmp_path / "loads.npz", loads=np.ones((48, 96)))
    options = {"model": "me/Qwen3-30B-A3B-REAP25-GGUF"}
    data = pl.import_("expert-routing", tmp_path / "loads.npz", options=options)
    with pytest.raises(pl.InputError, match="bytes_per_weight"):
        pl.load(data)

    model = pl.load(data, overrides=["model.bytes_per_weight=0.6"]).model
    assert (model.experts, model.bytes_per_weight) == (96, 0.6)


def test_an_import_takes_the_experts_and_format_of_a_pruned_model(tmp_path):
    np.savez(tmp_path / "loads.npz", loads=np.ones((48, 96)))
    options = {"model": "me/Qwen3-30B-A3B-REAP25-AWQ", "experts": 96}
    model = pl.import_("expert-routing", tmp_path / "loads.npz", options=options)["model"]
    assert (model["experts"], model["bytes_per_weight"], model["weight_format"]) == (
        96,
        0.5625,
        "INT4",
    )


@pytest.mark.parametrize(
    ("model", "rate"),
    [
        ("Qwen/Qwen3-30B-A3B-GPTQ-Int4", "gpu_compute"),
        ({"name": "qwen3-30b", "weight_format": "INT4-experts"}, "gpu_compute"),
        ({"base": "me/Qwen3-30B-A3B-W4AFP8"}, "gpu_compute_8bit"),
    ],
)
def test_integer_weights_miss_the_fp4_rate(model, rate):
    topology = loaded(model, "B200").topology
    assert topology.gpu_compute_4bit == getattr(topology, rate)


@pytest.mark.exhaustive
def test_an_nvfp4_conversion_has_the_fp4_rate_and_attention_in_16_bits():
    instance = loaded("nvidia/Kimi-K2.5-NVFP4", "B200")
    assert instance.topology.gpu_compute_4bit > 3 * instance.topology.gpu_compute

    converted, plain = loaded("me/Qwen3-30B-A3B-NVFP4"), loaded("qwen3-30b")
    assert other_weights(converted.view, 4) == other_weights(plain.view, 4)


def launch(name, gpu):
    instance = loaded(name, gpu)
    return launch_of(instance.view, family_of(instance.model.name), uses_lp=False)


@pytest.mark.parametrize(
    ("suffix", "gpu", "expected"),
    [
        ("NVFP4", "B200", ["--moe-runner-backend flashinfer_trtllm_routed"]),
        ("NVFP4", "H200", ["--moe-runner-backend marlin"]),
        ("AWQ", "B200", []),
        ("FP8", "H200", ["--moe-a2a-backend deepep", "--moe-runner-backend deep_gemm"]),
        ("FP8-block", "H200", []),
        ("FP8-dynamic", "H200", []),
        ("FP8-dynamic", "B200", ["--moe-runner-backend triton"]),
        ("quantized.w8a8", "A100-80G", ["--quantization w8a8_int8"]),
    ],
)
def test_the_flags_select_kernels_for_the_format(suffix, gpu, expected):
    found = launch(f"me/Qwen3-30B-A3B-{suffix}", gpu)
    assert found.obstacle is None
    assert [flag for flag in found.flags if flag.startswith(("--moe", "--quant"))] == expected


@pytest.mark.parametrize(("suffix", "gpu"), [("bnb-4bit", "H200"), ("W8A8", "B200")])
def test_there_are_no_flags_without_known_kernels(suffix, gpu):
    assert "no kernels are known" in launch(f"me/Qwen3-30B-A3B-{suffix}", gpu).obstacle


def test_a_quantised_shared_expert_divides_only_into_whole_groups():
    family = family_of("qwen3.5-397b")  # Its shared expert has 1,024 rows.
    for suffix, most_gpus in (("AWQ", 8), ("FP8-block", 8), ("FP8-dynamic", 1024)):
        model = Model(name=f"me/Qwen3.5-397B-A17B-{suffix}").completed()
        assert shared_expert_divides(model, family, most_gpus)
        assert not shared_expert_divides(model, family, 2 * most_gpus)
