"""The arguments of Megatron-LM 0.21 for a model's settings: RoPE, norms, biases and router."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from planner.models.descriptions.settings import ModelSettings, RopeScaling, Router
    from planner.models.descriptions.transformer import Transformer

BALANCING_COEFFICIENT = 0.01
"""Weight of the auxiliary loss if the model has no balancing; Megatron-LM recommends it."""

LATENT_EPSILON = 1e-6
"""Of the norms of the two latents and of the indexer's keys, as in `transformers`."""

_LARGEST_LATENT_EPSILON = 1e-5
"""`--attention-latent-norm-epsilon` does not reach latent attention, which takes `--norm-epsilon`.
Up to this value, the difference is far below the rounding of bfloat16."""

_MAMBA_EPSILON = 1e-5
_LLAMA3 = {"original_context": 8192, "low_frequency_factor": 1, "high_frequency_factor": 4}
_LATENT_YARN = {"beta_fast": 32, "beta_slow": 1, "truncate": True}
"""Megatron-LM has no arguments for these three groups of values."""

_BALANCING = {"batch": "aux_loss", "sequence": "seq_aux_loss", "global_batch": "global_aux_loss"}

_HANDLED = {
    *("context_length", "rope_base", "rope_share", "rope_interleaved", "rope_scaling"),
    *("window_rope_base", "no_rope_every", "query_scaling_after", "index_rope_interleaved"),
    *("norm", "norm_epsilon", "norm_zero_centred", "qk_norm", "parallel_residual"),
    *("qkv_bias", "attention_output_bias", "feed_forward_bias"),
    *("activation", "activation_clamp", "activation_offset"),
    *("attention_sinks", "attention_soft_cap", "attention_dropout", "hidden_dropout"),
    *("router", "unsupported"),
}
"""The settings that are written or checked below; any other must have its default."""


def architecture_settings(model: "Transformer", settings: "ModelSettings") -> dict[str, object]:
    """Return the settings by the names of Megatron's arguments; what is false is to be left out."""
    is_latent = bool(model.key_value_rank)
    return {
        "normalization": "LayerNorm" if settings.norm == "layer" else "RMSNorm",
        "norm_epsilon": settings.norm_epsilon,
        "apply_layernorm_1p": settings.norm_zero_centred,
        "qk_layernorm": is_latent or settings.qk_norm == "head",
        "dsa_indexer_k_norm_epsilon": model.index_heads and LATENT_EPSILON,
        "dsa_indexer_rope_interleaved": model.index_heads and settings.index_rope_interleaved,
        "disable_bias_linear": not settings.feed_forward_bias,
        "add_qkv_bias": settings.qkv_bias and not settings.feed_forward_bias,
        "softmax_type": settings.attention_sinks and "learnable",
        "attn_logit_softcapping": settings.attention_soft_cap,
        # As text, so that a zero is written: Megatron's default is 0.1.
        "attention_dropout": str(float(settings.attention_dropout)),
        "hidden_dropout": str(float(settings.hidden_dropout)),
        **_activation(model, settings),
        **_rope(model, settings),
        **(_router(model, settings.router) if model.moe_layers else {}),
    }


def _has_groups(model: "Transformer", router: "Router") -> bool:
    groups = model.expert_groups or 1
    return (router.groups_per_token or groups) < groups


def _activation(model: "Transformer", settings: "ModelSettings") -> dict[str, object]:
    activation = settings.activation
    has_dense_blocks = model.feed_forward_layers or model.shared_feed_forward
    # The kernel that adds the bias computes the tanh form of GELU, or quick GEGLU in experts.
    is_fused = activation in ("silu", "gelu_tanh") or (
        activation == "quick_gelu" and not has_dense_blocks
    )
    has_biased_experts = settings.feed_forward_bias and bool(model.moe_layers)
    return {
        "swiglu": activation == "silu",
        "quick_geglu": activation == "quick_gelu",
        "squared_relu": activation == "squared_relu",
        "activation_func_clamp_value": settings.activation_clamp,
        "glu_linear_offset": settings.activation_offset,
        "no_bias_gelu_fusion": settings.feed_forward_bias and not is_fused,
        "no_bias_swiglu_fusion": has_biased_experts and activation == "silu",
    }


def _rope(model: "Transformer", settings: "ModelSettings") -> dict[str, object]:
    if not settings.rope_share:
        return {"position_embedding_type": "learned_absolute" if model.positions else "none"}
    found: dict[str, object] = {
        "position_embedding_type": "rope",
        "rotary_base": int(settings.rope_base),
    }
    # Latent attention has a rotary part of its own, whose weights are always interleaved.
    if not model.key_value_rank:
        found["rotary_percent"] = settings.rope_share < 1 and settings.rope_share
        found["rotary_interleaved"] = settings.rope_interleaved
    if every := settings.no_rope_every:
        periods, rest = divmod(model.layers, every)
        found["no_rope_freq"] = f"([0]*{every - 1}+[1])*{periods}+[0]*{rest}"
    if settings.rope_scaling:
        found |= _scaling(settings.rope_scaling, is_latent=bool(model.key_value_rank))
    return found


def _scaling(scaling: "RopeScaling", *, is_latent: bool) -> dict[str, object]:
    if scaling.kind == "linear":
        return {"rotary_seq_len_interpolation_factor": int(scaling.factor)}
    if scaling.kind == "llama3":
        return {"use_rope_scaling": True, "rope_scaling_factor": scaling.factor}
    yarn: dict[str, object] = {"rotary_scaling_factor": scaling.factor}
    if scaling.mscale and scaling.mscale_all_dim:
        yarn |= {"mscale": scaling.mscale, "mscale_all_dim": scaling.mscale_all_dim}
    if is_latent:
        context = scaling.original_context
        return {"rope_type": "yarn", **yarn, "original_max_position_embeddings": context}
    return yarn | {
        "position_embedding_type": "yarn",
        "yarn_original_max_position_embeddings": scaling.original_context,
        "yarn_beta_fast": scaling.beta_fast,
        "yarn_beta_slow": scaling.beta_slow,
        "no_yarn_correction_range_round_to_int": not scaling.truncate,
    }


def _router(model: "Transformer", router: "Router") -> dict[str, object]:
    if router.has_usable_loss:
        balancing, coefficient = _BALANCING[router.balancing], router.balancing_coefficient
    elif router.is_balanced:
        balancing, coefficient = "none", 0.0
    else:
        balancing, coefficient = "aux_loss", BALANCING_COEFFICIENT
    has_groups = _has_groups(model, router)
    return {
        "moe_router_score_function": router.score,
        "moe_router_pre_softmax": router.score == "softmax" and not router.normalised,
        "moe_router_num_groups": has_groups and model.expert_groups,
        "moe_router_group_topk": has_groups and router.groups_per_token,
        "moe_router_topk_scaling_factor": router.scale != 1 and router.scale,
        "moe_router_enable_expert_bias": router.expert_bias,
        "moe_router_bias_update_rate": router.expert_bias and str(router.bias_update_rate),
        "moe_router_load_balancing_type": balancing,
        "moe_aux_loss_coeff": coefficient,
        "moe_shared_expert_gate": router.shared_gate and bool(model.shared_feed_forward),
        "moe_apply_probs_on_input": router.weights_input,
    }


def unbuildable_settings(
    model: "Transformer", settings: "ModelSettings", sequence: int
) -> Iterator[str]:
    """Yield each setting that no argument builds, with its value."""
    yield from (f"`{name}`" for name in settings.unsupported)
    fields = type(settings).model_fields
    lacking: dict[str, object] = {
        name: getattr(settings, name) != field.default
        for name, field in fields.items()
        if name not in _HANDLED
    }
    lacking |= _lacking_in_layers(model, settings) | _lacking_in_rope(model, settings)
    lacking["query_scaling_after"] = (settings.query_scaling_after or sequence) < sequence
    yield from _named(settings, lacking)
    if scaling := settings.rope_scaling:
        yield from _named(scaling, _lacking_in_scaling(model, scaling), "rope_scaling.")
    if model.moe_layers:
        yield from _named(settings.router, _lacking_in_router(model, settings), "router.")


def _named(record: object, lacking: dict[str, object], path: str = "") -> Iterator[str]:
    for name, is_lacking in lacking.items():
        if is_lacking:
            yield f"`{path}{name}: {str(getattr(record, name)).lower()}`"


def _lacking_in_layers(model: "Transformer", settings: "ModelSettings") -> dict[str, object]:
    is_latent, has_biases = bool(model.key_value_rank), settings.feed_forward_bias
    activations = ["silu", "quick_gelu"] if model.gated else ["gelu", "squared_relu"]
    if has_biases and not model.gated and not model.moe_layers:
        activations.append("gelu_tanh")
    is_quick = settings.activation == "quick_gelu"
    can_clamp = is_quick or (settings.activation == "silu" and model.moe_layers)
    return {
        "norm_epsilon": (model.mamba_layers and settings.norm_epsilon != _MAMBA_EPSILON)
        or (is_latent and settings.norm_epsilon > _LARGEST_LATENT_EPSILON),
        # The entry point adds it to dense layers, whose two blocks Megatron calls in one pass.
        "parallel_residual": settings.parallel_residual and (model.moe_layers or model.blocks),
        "qk_norm": settings.qk_norm not in (("none",) if is_latent else ("none", "head")),
        # One argument gives all matrices biases, and another only queries, keys and values.
        "qkv_bias": settings.qkv_bias if is_latent else has_biases and not settings.qkv_bias,
        "attention_output_bias": settings.attention_output_bias != has_biases,
        "activation": settings.activation not in activations,
        "activation_clamp": settings.activation_clamp and not can_clamp,
        "activation_offset": settings.activation_offset and not is_quick,
    }


def _lacking_in_rope(model: "Transformer", settings: "ModelSettings") -> dict[str, object]:
    is_latent = bool(model.key_value_rank)
    scaling, share = settings.rope_scaling, settings.rope_share
    has_plain_yarn = scaling and scaling.kind == "yarn" and not is_latent
    window_base = model.window_layers and settings.window_rope_base
    return {
        "rope_base": settings.rope_base % 1,
        "rope_share": (share and model.positions)
        or (has_plain_yarn and share < 1)
        or (is_latent and not share),
        "rope_interleaved": has_plain_yarn and settings.rope_interleaved,
        "window_rope_base": window_base and (scaling or window_base != settings.rope_base),
        "no_rope_every": is_latent and settings.no_rope_every,
    }


def _lacking_in_scaling(model: "Transformer", scaling: "RopeScaling") -> dict[str, object]:
    is_latent = bool(model.key_value_rank)
    # Only `pretrain_gpt.py` passes the scaling of Llama 3 on, and only to common attention.
    kinds = {"yarn": True, "linear": not is_latent, "llama3": not (is_latent or model.blocks)}
    if not kinds.get(scaling.kind):
        return {"kind": True}
    if scaling.kind == "linear":
        return {"factor": scaling.factor % 1}
    fixed = _LLAMA3 if scaling.kind == "llama3" else _LATENT_YARN if is_latent else {}
    return {name: getattr(scaling, name) != value for name, value in fixed.items()} | {
        "attention_factor": scaling.attention_factor,
        "mscale_all_dim": is_latent and scaling.mscale_all_dim and not scaling.mscale,
    }


def _lacking_in_router(model: "Transformer", settings: "ModelSettings") -> dict[str, object]:
    router, chosen = settings.router, model.experts_per_token or 1
    is_sigmoid = router.score == "sigmoid"
    # Megatron ranks a group by as many scores as it has chosen experts on average. DeepSeek-V3
    # ranks it by its two best, and DeepSeek-V2 by its best.
    ranks_alike = chosen // (router.groups_per_token or 1) == (2 if router.expert_bias else 1)
    # It always normalises several sigmoid scores, and never a single score.
    is_normalised = chosen > 1 and (is_sigmoid or router.normalised)
    return {
        "normalised": router.normalised != is_normalised,
        "groups_per_token": _has_groups(model, router) and not ranks_alike,
        "bias": router.bias != settings.feed_forward_bias,
        "expert_bias": router.expert_bias and not is_sigmoid,
        "weights_input": router.weights_input and chosen > 1,
    }
