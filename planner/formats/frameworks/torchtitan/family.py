"""The model class of TorchTitan 0.4 that fits a model, and the settings that each can build."""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from planner.models.descriptions.settings import ModelSettings, Router
    from planner.models.descriptions.transformer import Transformer


class Family(NamedTuple):
    """A model class, which also decides how published checkpoints are loaded."""

    package: str
    """In `torchtitan.models`."""
    prefix: str
    """Of the names of its classes."""
    free: tuple[str, ...]
    """The settings that may have any value, beyond `_ALWAYS_FREE`."""
    fixed: Mapping[str, object]
    """The settings that have another value than their default."""


_ALWAYS_FREE = ("context_length", "rope_base", "rope_interleaved", "norm_epsilon")
_FREE_IN_ROUTER = (
    *("score", "normalised", "scale", "bias", "expert_bias", "shared_gate"),
    *("balancing", "balancing_coefficient", "bias_update_rate"),
)
_ATTENTION_BIASES = ("qkv_bias", "attention_output_bias")

LLAMA = Family("llama3", "Llama3", ("no_rope_every",), {})
QWEN = Family("qwen3", "Qwen3", ("no_rope_every", "rope_share", *_ATTENTION_BIASES), {})
DEEPSEEK = Family("deepseek_v3", "DeepSeekV3", (), {})
DELTA_NET = Family(
    "qwen3_5", "Qwen35", ("rope_share",), {"qk_norm": "head", "norm_zero_centred": True}
)
GPT_OSS = Family(
    "gpt_oss",
    "GptOss",
    ("activation_clamp",),
    dict.fromkeys(("attention_sinks", "feed_forward_bias", *_ATTENTION_BIASES), True)
    | {"activation": "quick_gelu", "activation_offset": 1.0},
)

BALANCING_COEFFICIENT = 1e-3
"""TorchTitan's own for the auxiliary loss and for the step of the expert bias."""


def family_of(model: "Transformer") -> Family:
    """Return the class that comes closest to a model."""
    settings = model.settings
    if model.key_value_rank:
        return DEEPSEEK
    if model.attention_gate and model.linear_attention_layers:
        return DELTA_NET
    if settings is None:
        return QWEN
    has_only_routed_experts = not (model.feed_forward_layers or model.shared_feed_forward)
    if settings.attention_sinks and settings.activation_clamp and has_only_routed_experts:
        return GPT_OSS
    has_biases = settings.qkv_bias or settings.attention_output_bias or settings.feed_forward_bias
    has_other_rope = settings.rope_share != 1 or settings.rope_interleaved
    if model.moe_layers or has_biases or has_other_rope or settings.qk_norm != "none":
        return QWEN
    return LLAMA


def settings_of(model: "Transformer") -> "ModelSettings":
    """Return the model's settings, or those that a recipe assumes for a shape alone."""
    from planner.models.descriptions.settings import ModelSettings, Router

    family = family_of(model)
    return model.settings or ModelSettings(
        rope_interleaved=family is DEEPSEEK,
        rope_share=0.25 if family is DELTA_NET else 1.0,
        router=Router(normalised=model.experts_per_token != 1),
    )


def has_group_limit(model: "Transformer") -> bool:
    """Return whether a token may use only some of the groups of experts."""
    allowed = settings_of(model).router.groups_per_token
    return allowed is not None and allowed < (model.expert_groups or 1)


def unbuildable_settings(model: "Transformer", sequence: int) -> Iterator[str]:
    """Yield each setting that the model's class cannot build, with its value."""
    settings, family = model.settings, family_of(model)
    if settings is None:
        return
    yield from (f"`{name}`" for name in settings.unsupported)
    yield from _differing(settings, _free_settings(model, sequence), family.fixed)
    if scaling := settings.rope_scaling:
        if scaling.kind not in ("linear", "llama3", "yarn"):
            yield f"`rope_scaling.kind: {scaling.kind}`"
        elif scaling.kind == "yarn" and scaling.factor < 1:
            yield f"`rope_scaling.factor: {scaling.factor}`"
    if model.experts and model.moe_layers:
        free = set(_FREE_IN_ROUTER)
        # TorchTitan ranks a group by its two best scores, as DeepSeek-V3 does; V2 takes the best.
        has_pairs = model.experts >= 2 * (model.expert_groups or 1)
        if not has_group_limit(model) or (settings.router.expert_bias and has_pairs):
            free.add("groups_per_token")
        yield from _differing(settings.router, free, {}, "router.")


def _free_settings(model: "Transformer", sequence: int) -> set[str]:
    """Return the settings that are built, that have no effect, or that are checked separately."""
    settings, family = settings_of(model), family_of(model)
    free = {*_ALWAYS_FREE, *family.free, "unsupported", "rope_scaling", "router"}
    if family is QWEN and settings.qk_norm == "head":
        free.add("qk_norm")
    if family is QWEN and not model.moe_layers:
        free.add("feed_forward_bias")
    if not model.window_layers:
        free.add("window_rope_base")
    if sequence <= (settings.query_scaling_after or 0):
        free.add("query_scaling_after")
    rotary = int(model.effective_head_size * settings.rope_share)
    if rotary == 0 or rotary % 2:
        free.discard("rope_share")
    return free


def _differing(
    record: "ModelSettings | Router", free: set[str], fixed: Mapping[str, object], path: str = ""
) -> Iterator[str]:
    """Yield the fields that are neither free nor as required, so that none is ever dropped."""
    for name, field in type(record).model_fields.items():
        value = getattr(record, name)
        if name not in free and value != fixed.get(name, field.default):
            yield f"`{path}{name}: {str(value).lower()}`"
