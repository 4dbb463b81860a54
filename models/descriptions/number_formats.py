"""The number format of a checkpoint's weights, from its name or its `quantization_config`.

Both are reduced to words, such as `gptq` and `int4`, which one table maps to a format. If a
checkpoint mixes formats, the narrowest counts, because it is that of the routed experts.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Literal, cast

from planner.models.descriptions.names import has_word

WeightFormat = Literal[
    "BF16", "FP8", "FP8-block", "FP8-dynamic", "INT8", "W8A8", "NVFP4", "MXFP4", "FP4", "INT4",
    "INT4-experts", "W4A8", "W4A8-experts", "NF4", "other",
]  # fmt: skip
"""`FP8` is the layout of `quant_method: fp8` or `mxfp8`. Other libraries, such as ModelOpt and
compressed-tensors, write `FP8-block` with a scale per block, or `FP8-dynamic` with one per row or
tensor. `W8A8` and `W4A8` are integers with 8-bit activations. With `-experts`, attention stays in
16 bits. `FP4` is DeepSeek-V4's format, and `NF4` that of bitsandbytes. `other` has no fixed width,
as in GGUF."""

WEIGHT_BYTES: Mapping[str, float] = {
    "BF16": 2.0,
    **dict.fromkeys(("FP8", "FP8-block", "FP8-dynamic", "INT8", "W8A8"), 1.0),
    **dict.fromkeys(("NVFP4", "MXFP4", "FP4", "NF4"), 0.5),
    **dict.fromkeys(("INT4", "INT4-experts", "W4A8", "W4A8-experts"), 0.5),
}
"""The bytes of one weight, without quantisation scales."""

SCALED_WEIGHT_BYTES: Mapping[str, float] = {
    **WEIGHT_BYTES,  # The scales of 8-bit formats are negligible.
    "NVFP4": 0.5 + 1 / 16,
    "MXFP4": 0.5 + 1 / 32,
    "FP4": 0.5 + 1 / 32,
    # The smallest usual group, which Kimi K2 has. AWQ often has 128 weights.
    **dict.fromkeys(("INT4", "INT4-experts"), 0.5 + 2 / 32),
    **dict.fromkeys(("W4A8", "W4A8-experts"), 0.5 + 2 / 128),
    "NF4": 0.5 + 1 / 64,
}
"""The bytes of one weight with its share of a scale: the scale's bytes over its group's weights."""

_EXCEPTION_KEYS = ("ignore", "modules_to_not_convert", "exclude", "dynamic", "extra_config")
"""The settings in which the quantisation libraries name the modules that keep more bits."""
_ATTENTION = re.compile(r"attn|\bo_proj")
_MINOR_ATTENTION = re.compile(r"^[^|]*(visual|vision|indexer|kv_a_proj|norm)[^|]*$")
"""Matches a single module of attention that is small, or no part of the language model."""
_SHARED_EXPERTS = re.compile(r"shared_expert(?!_gate)")

_WORDS: tuple[tuple[str, WeightFormat], ...] = (
    (r"to-(bf16|fp?16)", "BF16"),  # A conversion also names its source: `FP8-to-BF16`.
    (r"gguf|iq\d|q\d-[k01]|q[5-8]", "other"),  # A bare `Q1` to `Q4` may be a quarter of the year.
    (r"exl\d|[\d.]+bpw|int[12356]|w[12356]a\w+|[12356]-?bits?|(mx)?fp6", "other"),
    (r"nf4|bnb-4bit", "NF4"),
    (r"w4a(fp)?8\w*", "W4A8"),
    (r"mxfp4\w*", "MXFP4"),
    (r"(nv)?fp4\w*", "NVFP4"),
    (r"int4\w*|w4a\d+\w*|4-?bits?", "INT4"),
    (r"fp8-(block|pb)", "FP8-block"),
    (r"fp8-(dynamic|channel)|(channel|ptpc)-fp8", "FP8-dynamic"),
    (r"(mx)?fp8", "FP8"),
    (r"w8a8|channel-int8", "W8A8"),
    (r"int8|w8a\d+\w*|8-?bits?", "INT8"),
    (r"awq|gptq|autoround", "INT4"),  # These methods use 4 bits unless a width is stated.
    (r"bnb|quanti[sz]ed", "other"),
    (r"bf16|fp?16|b?float16|(de|un)quanti[sz]ed", "BF16"),
    (r"fp32|float32", "BF16"),  # Engines serve these weights in 16 bits.
    (r"mlx", "other"),
)
"""The patterns for the words of each format. The first that occurs decides."""


def format_in_name(name: str) -> WeightFormat | None:
    """Return the format that a name states, as `Qwen/Qwen3-30B-A3B-GPTQ-Int4` does, or `None`."""
    return next((each for pattern, each in _WORDS if has_word(name, pattern)), None)


def format_in_config(quantization: Mapping[str, Any]) -> WeightFormat:
    """Return the format that the `quantization_config` of a Hugging Face model describes."""
    weight_format = format_in_name("-".join(_config_words(quantization))) or "other"

    # Each reader of FP8 has its own kernels. SGLang reads ModelOpt's MXFP8 as the method `mxfp8`.
    is_mxfp8 = quantization.get("quant_algo") == "MXFP8"
    has_fp8_reader = is_mxfp8 or quantization.get("quant_method") in ("fp8", "mxfp8")
    if weight_format == "FP8" and not has_fp8_reader:
        return "FP8-dynamic"
    if weight_format in ("INT4", "W4A8") and _spares_attention_or_shared_experts(quantization):
        return "INT4-experts" if weight_format == "INT4" else "W4A8-experts"
    return weight_format


def kernel_format(weight_format: WeightFormat | None) -> WeightFormat | None:
    """Return the format of the experts alone, which selects their kernels."""
    return weight_format and cast("WeightFormat", weight_format.removesuffix("-experts"))


def has_width(weight_format: WeightFormat, bytes_per_weight: float) -> bool:
    """Return whether a width is that of a format, with or without quantisation scales."""
    bare_width = WEIGHT_BYTES[weight_format]
    return bare_width <= bytes_per_weight < 1.5 * bare_width


def _spares_attention_or_shared_experts(quantization: Mapping[str, Any]) -> bool:
    """Return whether a config may spare attention or shared experts, by targets or exceptions."""
    groups = _section(quantization, "config_groups")
    targets = [each for name in groups for each in _modules(_section(groups, name), "targets")]
    targets += _modules(quantization, "modules_in_block_to_quantize")
    if targets and "Linear" not in targets and not any(map(_ATTENTION.search, targets)):
        return True

    exceptions = [each for key in _EXCEPTION_KEYS for each in _modules(quantization, key)]
    if any(map(_SHARED_EXPERTS.search, exceptions)):  # They are counted at the width of attention.
        return True
    return any(_ATTENTION.search(each) and not _MINOR_ATTENTION.search(each) for each in exceptions)


def _modules(data: Mapping[str, Any], key: str) -> list[str]:
    """Return the names or patterns of modules that a setting lists, or has as its keys."""
    modules = data.get(key)
    return [str(each) for each in modules] if isinstance(modules, list | Mapping) else []


def _config_words(quantization: Mapping[str, Any]) -> Iterator[str]:
    """Yield the words that would describe a `quantization_config` in a name."""
    # Most methods state their name, and AWQ and GPTQ also their bits.
    for key in ("quant_method", "quant_algo", "moe_quant_algo"):
        yield str(quantization.get(key))
    yield f"{quantization.get('bits')}bit"

    if quantization.get("load_in_4bit"):  # bitsandbytes
        yield "nf4"
    if quantization.get("load_in_8bit"):
        yield "int8"

    # Quark calls MXFP4 `fp4`.
    quark_weights = _section(_section(quantization, "global_quant_config"), "weight")
    yield str(quark_weights.get("dtype")).replace("fp4", "mxfp4").replace("uint", "int")

    # ModelOpt lists the modules of a mixed checkpoint, and compressed-tensors its groups of them.
    modules = _section(quantization, "quantized_layers")
    yield from sorted({str(_section(modules, name).get("quant_algo")) for name in modules})
    groups = _section(quantization, "config_groups")
    for name in groups:
        yield _group_word(_section(groups, name))


def _group_word(group: Mapping[str, Any]) -> str:
    """Return the word for one of the `config_groups` of compressed-tensors."""
    weights = _section(group, "weights")
    bits = weights.get("num_bits")
    if weights.get("type") != "float":
        activation_bits = _section(group, "input_activations").get("num_bits", 16)
        return f"w{bits}a{activation_bits}"

    if bits == 4:
        return "mxfp4" if weights.get("group_size") == 32 else "nvfp4"
    return f"fp{bits}-{weights.get('strategy')}"


def _section(data: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    section = data.get(key)
    return section if isinstance(section, Mapping) else {}
