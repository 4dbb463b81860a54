"""A quantised expert has one size, with its scales, in the answer, fit, advice and export."""

import pytest

import planner as pl
from planner.formats.expert_placement.sglang_launch import launch_of
from planner.models.descriptions.number_formats import format_in_config
from planner.models.expert_placement.costs.memory import (
    attention_width,
    gpu_weights,
    other_weights,
)
from planner.models.expert_placement.costs.memory_fix import memory_fix
from planner.models.expert_placement.costs.sglang_kernels import (
    missing_kernels,
    served_precision,
    shared_expert_divides,
)
from planner.models.expert_placement.costs.sglang_settings import server_of
from planner.models.expert_placement.input.engine_support import family_of
from planner.models.expert_placement.input.fields import Model


def loaded(name, gpu="B200", gpus=2, key="base", **model):
    pool = {"name": "a", "gpu": gpu, "nodes": max(1, gpus // 8), "gpus_per_node": min(gpus, 8)}
    nics = [{"fabric": "ib", "profile": "NDR", "count": 1}]
    return pl.load(
        {
            "problem": "expert_placement",
            "model": {key: name, **model},
            "cluster": {"pools": [pool | {"nics": nics}]},
            "limits": {"extra_slots": 0},
            "workload": {"synthetic": {"skew": 0.7, "drift": 0}},
        }
    )


def expert_memory(view):
    return view.layers * view.slots * view.expert_bytes


def test_nvfp4_experts_that_fit_only_without_their_scales_do_not_fit():
    view = loaded("nvidia/DeepSeek-V3.1-NVFP4").view
    weights = 58 * 128 * 3 * 7168 * 2048
    assert expert_memory(view) == weights / 2 + weights / 16  # 184 GB
    assert gpu_weights(view, 2) > view.fields.topology.gpu_memory


def test_awq_fits_with_its_quantised_attention():
    view = loaded("cognitivecomputations/DeepSeek-R1-AWQ", "L40S", 16).view
    # Of 17.12B other weights, 1.85B are the vocabulary, and 2.55B are sharded shared experts.
    # The routers have 0.11B, and the matrices that expand the latent a copy of 1.02B.
    quantised = 17.12 - 1.85 - 0.11 - 2.55 * 15 / 16
    assert other_weights(view, 1) == pytest.approx(
        (2 * (1.85 + 0.11 + 1.02) + 0.5625 * quantised) * 1e9, rel=0.002
    )
    assert server_of(view).starts


@pytest.mark.parametrize(
    ("name", "width"),
    [
        ("nvidia/DeepSeek-R1-NVFP4", 2),
        ("amd/DeepSeek-R1-MXFP4", 2),
        ("moonshotai/Kimi-K2-Thinking", 2),
        ("me/DeepSeek-R1-W4AFP8", 1),
        ("deepseek-ai/DeepSeek-R1", 1),
        ("me/DeepSeek-R1-GPTQ-Int4", 0.5625),
        ("Qwen/Qwen3.5-122B-A10B-GPTQ-Int4", 2),
        ("Qwen/Qwen3.5-122B-A10B-FP8", 1),
        ("QuantTrio/GLM-5-AWQ", 2),
        ("me/DeepSeek-R1-bnb-4bit", 0.515625),
    ],
)
def test_attention_is_wider_only_in_the_formats_that_keep_it_so(name, width):
    assert attention_width(Model(name=name)) == width


@pytest.mark.parametrize(
    ("name", "phrase"),
    [
        ("me/OLMoE-1B-7B-NVFP4", "weights of 4.5 bits (NVFP4); attention in 16 bits"),
        ("me/OLMoE-1B-7B-AWQ", "weights of 4.5 bits (INT4); attention in 4.5 bits"),
        ("gpt-oss-20b", "weights of 4.25 bits (MXFP4); attention in 16 bits"),
    ],
)
def test_the_answer_states_the_widths(name, phrase):
    result = pl.solve(loaded(name), "contiguous")
    assert phrase in " ".join(str(result).split())


@pytest.mark.parametrize(
    ("exclusion", "weight_format"),
    [
        ({}, "INT4"),
        ({"bits": 8, "ignore": ["re:.*self_attn.*"]}, "INT8"),
        ({"ignore": ["lm_head", "visual.blocks.0.attn.qkv", "re:.*mlp.gate$"]}, "INT4"),
        ({"ignore": ["lm_head", "re:.*self_attn.*"]}, "INT4-experts"),
        ({"ignore": ["model.layers.0.self_attn.o_proj"]}, "INT4-experts"),
        ({"modules_to_not_convert": ["self_attn"]}, "INT4-experts"),
        ({"modules_to_not_convert": ["self_attn.kv_a_proj_with_mqa"]}, "INT4"),
        ({"ignore": ["re:.*self_attn.indexer.*", "re:.*self_attn.q_norm$"]}, "INT4"),
        ({"ignore": [r"re:.*self_attn\.(kv_a_proj_with_mqa|o_proj)"]}, "INT4-experts"),
        ({"ignore": [r"re:.*self_attn\.[qkvo]_proj$"]}, "INT4-experts"),
        ({"modules_to_not_convert": ["q_proj", "o_proj"]}, "INT4-experts"),
        ({"modules_in_block_to_quantize": [["mlp.experts.0.up_proj"]]}, "INT4-experts"),
        ({"modules_in_block_to_quantize": [["self_attn.o_proj"], ["mlp.up_proj"]]}, "INT4"),
        ({"ignore": ["re:.*o_proj"]}, "INT4-experts"),
        ({"ignore": ["re:.*(self_attn|vision_tower).*"]}, "INT4-experts"),
        ({"ignore": ["lm_head", "re:.*shared_experts.*"]}, "INT4-experts"),
        ({"ignore": ["re:.*mlp.shared_expert_gate$"]}, "INT4"),
        ({"quant_method": "w4afp8"}, "W4A8"),
        ({"quant_method": "w4afp8", "ignore": ["re:.*self_attn.*"]}, "W4A8-experts"),
        ({"modules_to_not_convert": None}, "INT4"),
        ({"ignore": ["re:.*self_attn.*$"]}, "INT4-experts"),
        ({"ignore": [r"re:.*self_attn\.(q|k|v|o)_proj"]}, "INT4-experts"),
        ({"extra_config": {"model.layers.0.self_attn.o_proj": {"bits": 16}}}, "INT4-experts"),
        ({"config_groups": {"a": {"targets": [r"re:.*mlp\.experts\..*"]}}}, "INT4-experts"),
        ({"config_groups": {"a": {"targets": ["re:.*experts.*", "Linear"]}}}, "INT4"),
        ({"dynamic": {r"-:.*attn\..*": {}}}, "INT4-experts"),
    ],
)
def test_a_config_tells_whether_int4_leaves_out_attention(exclusion, weight_format):
    assert format_in_config({"quant_method": "gptq", "bits": 4, **exclusion}) == weight_format


@pytest.mark.parametrize(("name", "gpu"), [("glm-4.5", "B200"), ("kimi-k2.5", "H200")])
def test_int4_in_the_experts_alone_has_the_kernels_of_int4(name, gpu):
    whole = loaded(name, gpu, 8, key="name", weight_format="INT4").view
    experts = loaded(name, gpu, 8, key="name", weight_format="INT4-experts").view
    assert attention_width(experts.model) == 2
    assert experts.expert_bytes == whole.expert_bytes
    assert experts.fields.topology == whole.fields.topology
    assert served_precision(experts.model, family_of(name)) == "INT4"
    assert missing_kernels(experts) is None

    divides = [shared_expert_divides(view.model, family_of(name), 8) for view in (whole, experts)]
    assert divides == 2 * [name == "kimi-k2.5"]  # GLM-4.5 has 12 groups of 128 rows.


def test_w4a8_in_the_experts_alone_differs_only_in_its_attention():
    whole, experts = (
        loaded("deepseek-v3", "H200", 8, key="name", weight_format=each).view
        for each in ("W4A8", "W4A8-experts")
    )
    assert (attention_width(whole.model), attention_width(experts.model)) == (1, 2)
    assert experts.expert_bytes == whole.expert_bytes
    assert experts.fields.topology == whole.fields.topology
    assert served_precision(experts.model, family_of("deepseek-v3")) == "W4A8"
    assert missing_kernels(experts) is None


@pytest.mark.parametrize(("width", "is_nvfp4"), [(0.5, True), (0.5625, True), (0.52, False)])
def test_only_the_widths_of_nvfp4_select_its_kernels(width, is_nvfp4):
    model = Model(name="deepseek-v3", bytes_per_weight=width)
    assert (served_precision(model, family_of(model.name)) == "4-bit") == is_nvfp4


def test_the_advised_width_and_gpus_are_those_of_the_published_checkpoint():
    advice = memory_fix(loaded("kimi-k2.5", "H100", 8, bytes_per_weight=2).view)
    published = memory_fix(loaded("moonshotai/Kimi-K2.5", "H100", 8).view)
    assert "`model.bytes_per_weight: 0.5625` (kimi-k2.5 is published in INT4)" in advice
    assert advice.endswith(published.partition("free, ")[2])


@pytest.mark.parametrize("name", ["moonshotai/Kimi-K2.5", "me/gpt-oss-120b-NVFP4"])
def test_a_4_bit_checkpoint_is_not_advised_another_width(name):
    assert "bytes_per_weight" not in memory_fix(loaded(name, "L40S", 1).view)


@pytest.mark.parametrize("suffix", ["NVFP4", "MXFP4"])
def test_the_export_counts_scales_once(suffix):
    view = loaded(f"me/Qwen3-30B-A3B-{suffix}").view
    assert gpu_weights(view, 2) == expert_memory(view) + other_weights(view, 2)


def test_the_export_still_adds_the_scales_to_exactly_4_bits():
    bare = loaded("nvidia/DeepSeek-V3.1-NVFP4", bytes_per_weight=0.5).view
    assert gpu_weights(bare, 2) == gpu_weights(loaded("nvidia/DeepSeek-V3.1-NVFP4").view, 2)


def test_the_export_keeps_a_margin_for_unknown_other_weights():
    """Kimi K3's experts take 181 GB of each GPU's 199, and its other weights are not counted."""
    view = loaded("moonshotai/Kimi-K3", "GB200", 8, key="name").view
    assert "too little memory" in launch_of(view, family_of("kimi-k3"), uses_lp=False).obstacle


def test_the_export_never_lowers_a_stated_width():
    view = loaded("gpt-oss-20b", layers=1, bytes_per_weight=0.7).view
    assert gpu_weights(view, 2) == expert_memory(view)


def test_the_answer_states_no_width_for_attention_that_is_not_counted():
    result = pl.solve(loaded("me/OLMoE-1B-7B-AWQ", layers=1), "contiguous")
    assert "attention in" not in " ".join(str(result).split())
