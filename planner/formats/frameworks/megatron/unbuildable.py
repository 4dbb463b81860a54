"""The settings of a model (RoPE, norms, biases, router) that Megatron-LM 0.21 cannot build.

`unbuildable_settings` names them. Each helper `_unbuildable_*` checks one topic, and maps the name
of a setting to True if no argument of Megatron-LM expresses its value.

A model has *latent attention* (MLA, as in DeepSeek-V3) if it has a `key_value_rank`, and learned
position embeddings if it has `positions`. A hybrid model lists its layers in `blocks`.
`rope_share` is the share of a head that RoPE rotates, and 0 for a model without RoPE.
"""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from planner.formats.frameworks.megatron.architecture import has_group_limit

if TYPE_CHECKING:
    from planner.models.descriptions.settings import ModelSettings, RopeScaling
    from planner.models.descriptions.transformer import Transformer


_LARGEST_LATENT_EPSILON = 1e-5
"""`--attention-latent-norm-epsilon` does not reach latent attention, which takes `--norm-epsilon`.
Up to this value, the difference is far below the rounding of bfloat16."""

# Megatron-LM has no arguments for these values, so a model must have exactly these.
_MAMBA_EPSILON = 1e-5
_LLAMA3 = {"original_context": 8192, "low_frequency_factor": 1, "high_frequency_factor": 4}
_LATENT_YARN = {"beta_fast": 32, "beta_slow": 1, "truncate": True}

_HANDLED = {
    *("context_length", "rope_base", "rope_share", "rope_interleaved", "rope_scaling"),
    *("window_rope_base", "no_rope_every", "query_scaling_after", "index_rope_interleaved"),
    *("norm", "norm_epsilon", "norm_zero_centred", "qk_norm", "parallel_residual"),
    *("qkv_bias", "attention_output_bias", "feed_forward_bias"),
    *("activation", "activation_clamp", "activation_offset"),
    *("attention_sinks", "attention_soft_cap", "attention_dropout", "hidden_dropout"),
    *("router", "unsupported"),
}
"""The settings that are exported as arguments or checked below; any other must have its default."""


def unbuildable_settings(
    model: "Transformer", settings: "ModelSettings", sequence: int
) -> Iterator[str]:
    """Yield each setting that no argument builds, with its value."""
    yield from (f"`{name}`" for name in settings.unsupported)

    unbuildable = {
        name: getattr(settings, name) != field.default
        for name, field in type(settings).model_fields.items()
        if name not in _HANDLED
    }
    unbuildable |= _unbuildable_norms(model, settings)
    unbuildable |= _unbuildable_biases(model, settings)
    unbuildable |= _unbuildable_activation(model, settings)
    unbuildable |= _unbuildable_rope(model, settings)

    # No argument scales queries by their position, which matters only beyond this many tokens.
    scaling_start = settings.query_scaling_after
    unbuildable["query_scaling_after"] = scaling_start is not None and scaling_start < sequence
    yield from _with_values(settings, unbuildable)

    if scaling := settings.rope_scaling:
        yield from _with_values(scaling, _unbuildable_scaling(model, scaling), "rope_scaling.")
    if model.moe_layers:
        yield from _with_values(settings.router, _unbuildable_router(model, settings), "router.")


def _with_values(record: object, unbuildable: dict[str, bool], prefix: str = "") -> Iterator[str]:
    """Yield `name: value` for each field of the record that is marked as unbuildable."""
    for name, is_unbuildable in unbuildable.items():
        if is_unbuildable:
            yield f"`{prefix}{name}: {str(getattr(record, name)).lower()}`"


def _unbuildable_norms(model: "Transformer", settings: "ModelSettings") -> dict[str, bool]:
    """Check the norms and the residual connections."""
    is_latent = bool(model.key_value_rank)
    differs_in_mamba = bool(model.mamba_layers) and settings.norm_epsilon != _MAMBA_EPSILON
    differs_in_latents = is_latent and settings.norm_epsilon > _LARGEST_LATENT_EPSILON

    # Our launch script patches a parallel residual in, but only into dense transformer layers.
    is_dense = not (model.moe_layers or model.blocks)

    # Under latent attention, `--qk-layernorm` is taken by the norms of the latents.
    buildable_qk_norms = ("none",) if is_latent else ("none", "head")
    return {
        "norm_epsilon": differs_in_mamba or differs_in_latents,
        "parallel_residual": settings.parallel_residual and not is_dense,
        "qk_norm": settings.qk_norm not in buildable_qk_norms,
    }


def _unbuildable_biases(model: "Transformer", settings: "ModelSettings") -> dict[str, bool]:
    """Check the biases: one argument gives them to all matrices, and another only to Q, K and V."""
    biases_all_matrices = settings.feed_forward_bias
    if model.key_value_rank:
        is_qkv_wrong = settings.qkv_bias  # Neither argument reaches latent attention's Q, K and V.
    else:
        is_qkv_wrong = biases_all_matrices and not settings.qkv_bias
    return {
        "qkv_bias": is_qkv_wrong,
        "attention_output_bias": settings.attention_output_bias != biases_all_matrices,
    }


def _unbuildable_activation(model: "Transformer", settings: "ModelSettings") -> dict[str, bool]:
    buildable = ["silu", "quick_gelu"] if model.gated else ["gelu", "squared_relu"]

    # The tanh form of GELU comes only from the kernel that also adds a dense block's bias.
    if settings.feed_forward_bias and not model.gated and not model.moe_layers:
        buildable.append("gelu_tanh")

    is_quick_gelu = settings.activation == "quick_gelu"
    can_clamp = is_quick_gelu or (settings.activation == "silu" and bool(model.moe_layers))
    return {
        "activation": settings.activation not in buildable,
        "activation_clamp": bool(settings.activation_clamp) and not can_clamp,
        "activation_offset": bool(settings.activation_offset) and not is_quick_gelu,
    }


def _unbuildable_rope(model: "Transformer", settings: "ModelSettings") -> dict[str, bool]:
    is_latent = bool(model.key_value_rank)
    has_rope = bool(settings.rope_share)
    scaling = settings.rope_scaling

    # A model has one type of position embedding, and for latent attention that must be RoPE.
    has_two_embeddings = has_rope and bool(model.positions)
    is_latent_without_rope = is_latent and not has_rope

    # Without latent attention, YaRN is a type of its own: not partial, and not interleaved.
    has_yarn_type = scaling is not None and scaling.kind == "yarn" and not is_latent
    has_partial_yarn = has_yarn_type and settings.rope_share < 1

    # All layers share one base and one scaling. A `window_rope_base` gives the layers with a
    # sliding window their own base, and no scaling.
    window_layers_differ = False
    if model.window_layers and settings.window_rope_base:
        has_other_base = settings.window_rope_base != settings.rope_base
        window_layers_differ = has_other_base or scaling is not None

    return {
        "rope_base": settings.rope_base % 1 != 0,  # The argument is an integer.
        "rope_share": has_two_embeddings or has_partial_yarn or is_latent_without_rope,
        "rope_interleaved": has_yarn_type and settings.rope_interleaved,
        "window_rope_base": window_layers_differ,
        "no_rope_every": is_latent and bool(settings.no_rope_every),
    }


def _unbuildable_scaling(model: "Transformer", scaling: "RopeScaling") -> dict[str, bool]:
    is_latent = bool(model.key_value_rank)

    # Latent attention takes only YaRN. The script for hybrid models ignores Llama 3's scaling.
    is_buildable = {
        "yarn": True,
        "linear": not is_latent,
        "llama3": not (is_latent or model.blocks),
    }
    if not is_buildable.get(scaling.kind):
        return {"kind": True}
    if scaling.kind == "linear":
        return {"factor": scaling.factor % 1 != 0}  # The argument is an integer.

    # What remains is Llama 3's scaling or YaRN.
    fixed_values: Mapping[str, object] = {}
    if scaling.kind == "llama3":
        fixed_values = _LLAMA3
    elif is_latent:
        fixed_values = _LATENT_YARN
    unbuildable = {name: getattr(scaling, name) != value for name, value in fixed_values.items()}
    unbuildable["attention_factor"] = bool(scaling.attention_factor)

    # The export writes the two `mscale` values only as a pair, but latent attention also uses
    # `mscale_all_dim` alone.
    unbuildable["mscale_all_dim"] = (
        is_latent and bool(scaling.mscale_all_dim) and not scaling.mscale
    )
    return unbuildable


def _unbuildable_router(model: "Transformer", settings: "ModelSettings") -> dict[str, bool]:
    router = settings.router
    top_k = model.experts_per_token or 1
    is_sigmoid = router.score == "sigmoid"

    # A group of experts is ranked by the sum of its best scores. DeepSeek-V3, which has a bias per
    # expert, adds up two scores, and DeepSeek-V2 takes one. Megatron derives the number instead.
    scores_in_model = 2 if router.expert_bias else 1
    scores_in_megatron = top_k // (router.groups_per_token or 1)

    # Megatron always normalises several sigmoid scores, and never a single score.
    megatron_normalises = top_k > 1 and (is_sigmoid or router.normalised)
    return {
        "normalised": router.normalised != megatron_normalises,
        "groups_per_token": has_group_limit(model, router)
        and scores_in_megatron != scores_in_model,
        "bias": router.bias != settings.feed_forward_bias,  # One argument sets both.
        "expert_bias": router.expert_bias and not is_sigmoid,
        "weights_input": router.weights_input and top_k > 1,
    }
