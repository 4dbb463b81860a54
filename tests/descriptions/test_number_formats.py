"""A checkpoint's number format follows from its name, and equally from its `config.json`."""

import pytest

from planner.models.descriptions.number_formats import format_in_config, format_in_name


def group(bits, kind, activation_bits=None, **weights):
    activations = {"num_bits": activation_bits} if activation_bits else None
    weights |= {"num_bits": bits, "type": kind}
    return {"weights": weights, "input_activations": activations}


def compressed(*groups):
    named_groups = {f"group_{index}": each for index, each in enumerate(groups)}
    return {"quant_method": "compressed-tensors", "config_groups": named_groups}


MIXED = {"attention": {"quant_algo": "MXFP8"}, "experts": {"quant_algo": "W4A16_NVFP4"}}


@pytest.mark.parametrize(
    ("suffix", "config", "expected"),
    [
        ("FP8", {"quant_method": "fp8", "weight_block_size": [128, 128]}, "FP8"),
        ("MXFP8", {"quant_method": "mxfp8"}, "FP8"),
        ("MXFP8", {"quant_method": "modelopt", "quant_algo": "MXFP8"}, "FP8"),
        ("FP8-PB-WO", {"quant_method": "modelopt", "quant_algo": "FP8_PB_WO"}, "FP8-block"),
        ("FP8-block", compressed(group(8, "float", 8, strategy="block")), "FP8-block"),
        ("FP8-dynamic", compressed(group(8, "float", 8, strategy="channel")), "FP8-dynamic"),
        ("quantized.w8a8", compressed(group(8, "int", 8)), "W8A8"),
        ("GPTQ-Int8", {"quant_method": "gptq", "bits": 8}, "INT8"),
        ("GPTQ-Int4", {"quant_method": "gptq", "bits": 4}, "INT4"),
        ("AWQ", {"quant_method": "awq", "bits": 4}, "INT4"),
        ("quantized.w4a16", compressed(group(4, "int")), "INT4"),
        ("W4AFP8", {"quant_method": "w4afp8"}, "W4A8"),
        ("FP4-v2", {"quant_method": "modelopt", "quant_algo": "NVFP4"}, "NVFP4"),
        ("NVFP4-FP8", {"quant_algo": "MIXED_PRECISION", "quantized_layers": MIXED}, "NVFP4"),
        ("NVFP4A16", compressed(group(8, "float"), group(4, "float", group_size=16)), "NVFP4"),
        ("MXFP4", compressed(group(4, "float", group_size=32)), "MXFP4"),
        ("MXFP4-Preview", {"global_quant_config": {"weight": {"dtype": "fp4"}}}, "MXFP4"),
        ("unsloth-bnb-4bit", {"quant_method": "bitsandbytes", "load_in_4bit": True}, "NF4"),
        ("bnb-8bit", {"quant_method": "bitsandbytes", "load_in_8bit": True}, "INT8"),
        ("GPTQ-3bit", {"quant_method": "gptq", "bits": 3}, "other"),
        ("GGUF", {"quant_method": "new", "config_groups": [1], "quantized_layers": 2}, "other"),
    ],
)
def test_name_and_configuration_give_the_same_format(suffix, config, expected):
    assert format_in_name(f"owner/Model-30B-A3B-{suffix}") == expected
    assert format_in_config(config) == expected


@pytest.mark.parametrize(
    "config",
    [
        compressed(group(8, "float", 8, strategy="tensor")),
        {"quant_method": "modelopt", "quant_algo": "FP8"},
        {"quant_algo": "FP8"},
        {"quant_method": "fbgemm_fp8"},
        {"quant_method": "quark", "global_quant_config": {"weight": {"dtype": "fp8_e4m3"}}},
    ],
)
def test_fp8_of_another_library_is_not_taken_for_the_method_fp8(config):
    assert format_in_config(config) == "FP8-dynamic"


@pytest.mark.parametrize("name", ["mlx-community/Model", "/fp8/Model/", "Model-Print4", "QwQ-32B"])
def test_only_whole_words_of_the_last_part_count(name):
    assert format_in_name(name) is None


@pytest.mark.parametrize(
    ("suffix", "expected"),
    [("2025-Q3", None), ("Q4_K_M", "other"), ("MLX-bf16", "BF16"), ("MLX", "other")],
)
def test_a_quarter_or_a_library_is_no_quantisation_by_itself(suffix, expected):
    assert format_in_name(f"owner/Model-30B-A3B-{suffix}") == expected
