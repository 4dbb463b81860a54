"""The model class of TorchTitan 0.5 that fits a model, and the settings that each can build.

TorchTitan has one model class for each *family* of published models. A model is assigned to the
closest family. Its *settings* (RoPE, norms, biases and router, beyond the shape) are then checked
one by one. A setting can be built if the family allows any value for it, if it has no effect on
this model, or if it has the value that the family requires. That value is the setting's default,
unless the family says otherwise.
"""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from planner.models.descriptions.settings import ModelSettings, Router
    from planner.models.descriptions.transformer import Transformer


class Family(NamedTuple):
    """A model class, which also decides how published checkpoints are loaded."""

    package: str
    """The name of its package in `torchtitan.models`."""
    prefix: str
    """The start of the names of its classes."""
    configurable: tuple[str, ...] = ()
    """The settings that may have any value, beyond `_ALWAYS_CONFIGURABLE`."""
    required: Mapping[str, object] = {}
    """The settings that must have another value than their default."""


_ALWAYS_CONFIGURABLE = ("context_length", "rope_base", "rope_interleaved", "norm_epsilon")
_CONFIGURABLE_IN_ROUTER = (
    *("score", "normalised", "scale", "bias", "expert_bias", "shared_gate"),
    *("balancing", "balancing_coefficient", "bias_update_rate"),
)
_CHECKED_SEPARATELY = ("unsupported", "rope_scaling", "router")
_ATTENTION_BIASES = ("qkv_bias", "attention_output_bias")

LLAMA = Family("llama3", "Llama3", configurable=("no_rope_every",))
QWEN = Family("qwen3", "Qwen3", configurable=("no_rope_every", "rope_share", *_ATTENTION_BIASES))
DEEPSEEK = Family("deepseek_v3", "DeepSeekV3")
DELTA_NET = Family(
    "qwen3_5",
    "Qwen35",
    configurable=("rope_share",),
    required={"qk_norm": "head", "norm_zero_centred": True},
)
GPT_OSS = Family(
    "gpt_oss",
    "GptOss",
    configurable=("activation_clamp",),
    required={
        "attention_sinks": True,
        "feed_forward_bias": True,
        "qkv_bias": True,
        "attention_output_bias": True,
        "activation": "quick_gelu",
        "activation_offset": 1.0,
    },
)

BALANCING_COEFFICIENT = 1e-3
"""TorchTitan's default for the weight of the auxiliary loss and for the step of the expert bias."""


def family_of(model: "Transformer") -> Family:
    """Return the class that comes closest to a model."""
    settings = model.settings
    if model.key_value_rank:  # Latent attention.
        return DEEPSEEK
    if model.attention_gate and model.linear_attention_layers:  # As in Qwen3-Next.
        return DELTA_NET

    # Qwen3's class is the general one. It takes a model of which only the shape is known.
    if settings is None:
        return QWEN

    # Such a model has neither dense feed-forward layers nor shared experts.
    has_only_routed_experts = not (model.feed_forward_layers or model.shared_feed_forward)
    if settings.attention_sinks and settings.activation_clamp and has_only_routed_experts:
        return GPT_OSS

    # Qwen3's class also takes whatever goes beyond a plain Llama. `rope_share` is the share of a
    # head that RoPE rotates.
    has_biases = settings.qkv_bias or settings.attention_output_bias or settings.feed_forward_bias
    has_other_rope = settings.rope_share != 1 or settings.rope_interleaved
    if model.moe_layers or has_biases or has_other_rope or settings.qk_norm != "none":
        return QWEN
    return LLAMA


def settings_of(model: "Transformer") -> "ModelSettings":
    """Return the model's settings; if only its shape is known, those assumed for its family."""
    from planner.models.descriptions.settings import ModelSettings, Router

    family = family_of(model)
    return model.settings or ModelSettings(
        rope_interleaved=family is DEEPSEEK,
        rope_share=0.25 if family is DELTA_NET else 1.0,
        # Dividing a single chosen score by the sum would always give 1.
        router=Router(normalised=model.experts_per_token != 1),
    )


def has_group_limit(model: "Transformer") -> bool:
    """Return whether a token may use only some of the groups of experts."""
    allowed = settings_of(model).router.groups_per_token  # `None` means all groups.
    return allowed is not None and allowed < (model.expert_groups or 1)


def unbuildable_settings(model: "Transformer", sequence: int) -> Iterator[str]:
    """Yield each setting that the model's class cannot build, with its value."""
    settings = model.settings
    if settings is None:
        return

    yield from (f"`{name}`" for name in settings.unsupported)
    exempt = _exempt_settings(model, sequence)
    yield from _wrong_values(settings, exempt, family_of(model).required)

    if scaling := settings.rope_scaling:
        if scaling.kind not in ("linear", "llama3", "yarn"):
            yield f"`rope_scaling.kind: {scaling.kind}`"
        elif scaling.kind == "yarn" and scaling.factor < 1:
            yield f"`rope_scaling.factor: {scaling.factor}`"

    if model.experts and model.moe_layers:
        # A limit on the groups per token can be built only if the model ranks groups of experts as
        # TorchTitan does, by their two best scores. DeepSeek-V3's router does so, and is recognised
        # by its expert bias. That of DeepSeek-V2 takes only the best score.
        has_two_per_group = model.experts >= 2 * (model.expert_groups or 1)
        ranks_by_two_best = settings.router.expert_bias and has_two_per_group
        exempt_in_router = set(_CONFIGURABLE_IN_ROUTER)
        if ranks_by_two_best or not has_group_limit(model):
            exempt_in_router.add("groups_per_token")
        yield from _wrong_values(settings.router, exempt_in_router, required={}, prefix="router.")


def _exempt_settings(model: "Transformer", sequence: int) -> set[str]:
    """Return the settings for which no particular value is required."""
    settings, family = settings_of(model), family_of(model)
    exempt = {*_ALWAYS_CONFIGURABLE, *family.configurable, *_CHECKED_SEPARATELY}

    # Qwen3's class can normalise queries and keys per head, and has biases in dense feed-forward
    # blocks only.
    if family is QWEN and settings.qk_norm == "head":
        exempt.add("qk_norm")
    if family is QWEN and not model.moe_layers:
        exempt.add("feed_forward_bias")

    # The first has no effect without sliding-window attention. The second is the position after
    # which queries are scaled, and has none if the sequence ends before it.
    if not model.window_layers:
        exempt.add("window_rope_base")
    if sequence <= (settings.query_scaling_after or 0):
        exempt.add("query_scaling_after")

    # RoPE rotates pairs of elements, so the rotated part of a head must be even and not empty.
    rotated_width = int(model.effective_head_size * settings.rope_share)
    if rotated_width == 0 or rotated_width % 2:
        exempt.discard("rope_share")
    return exempt


def _wrong_values(
    record: "ModelSettings | Router",
    exempt: set[str],
    required: Mapping[str, object],
    prefix: str = "",
) -> Iterator[str]:
    """Yield each field that is not exempt and differs from its required value or its default."""
    # All fields of the record are visited, so that a newly added one is never silently dropped.
    for name, field in type(record).model_fields.items():
        value = getattr(record, name)
        if name not in exempt and value != required.get(name, field.default):
            yield f"`{prefix}{name}: {str(value).lower()}`"
