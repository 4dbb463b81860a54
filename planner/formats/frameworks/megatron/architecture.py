"""The arguments of Megatron-LM 0.21 for a model's settings: RoPE, norms, biases and router.

`architecture_settings` translates the settings. For example, {"norm_epsilon": 1e-5, "swiglu": True}
stands for `--norm-epsilon 1e-05 --swiglu`. The caller leaves out every argument with a false value.

A model has *latent attention* (MLA, as in DeepSeek-V3) if it has a `key_value_rank`, and an
*indexer* for sparse attention if it has `index_heads`.
`rope_share` is the share of a head that RoPE rotates, and 0 for a model without RoPE.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from planner.models.descriptions.settings import ModelSettings, RopeScaling, Router
    from planner.models.descriptions.transformer import Transformer


BALANCING_COEFFICIENT = 0.01
"""Weight of the auxiliary loss if the model has no balancing; Megatron-LM recommends it."""

LATENT_EPSILON = 1e-6
"""Epsilon of the norms inside latent attention and of the indexer's keys, as in `transformers`."""

_BALANCING = {"batch": "aux_loss", "sequence": "seq_aux_loss", "global_batch": "global_aux_loss"}


def architecture_settings(model: "Transformer", settings: "ModelSettings") -> dict[str, object]:
    """Return the settings by the names of Megatron's arguments; what is false is to be left out."""
    is_latent = bool(model.key_value_rank)
    has_indexer = bool(model.index_heads)
    arguments: dict[str, object] = {
        "normalization": "LayerNorm" if settings.norm == "layer" else "RMSNorm",
        "norm_epsilon": settings.norm_epsilon,
        "apply_layernorm_1p": settings.norm_zero_centred,
        "qk_layernorm": is_latent or settings.qk_norm == "head",
        "dsa_indexer_k_norm_epsilon": LATENT_EPSILON if has_indexer else False,
        "dsa_indexer_rope_interleaved": has_indexer and settings.index_rope_interleaved,
        "disable_bias_linear": not settings.feed_forward_bias,
        "add_qkv_bias": settings.qkv_bias and not settings.feed_forward_bias,
        "softmax_type": "learnable" if settings.attention_sinks else False,
        "attn_logit_softcapping": settings.attention_soft_cap,
        # As text, so that a zero is written: Megatron's default is 0.1.
        "attention_dropout": str(float(settings.attention_dropout)),
        "hidden_dropout": str(float(settings.hidden_dropout)),
    }
    arguments |= _activation(model, settings)
    arguments |= _rope(model, settings)
    if model.moe_layers:
        arguments |= _router(model, settings.router)
    return arguments


def has_group_limit(model: "Transformer", router: "Router") -> bool:
    """Return whether a token may use only some of the groups of experts."""
    groups = model.expert_groups or 1
    return (router.groups_per_token or groups) < groups


def _activation(model: "Transformer", settings: "ModelSettings") -> dict[str, object]:
    activation = settings.activation
    has_dense_blocks = model.feed_forward_layers or model.shared_feed_forward

    # Megatron fuses the bias with GELU by default. That kernel computes the tanh form of GELU, or
    # quick GEGLU in experts, so other forms need it switched off. SiLU has its own kernel.
    may_fuse_bias = activation in ("silu", "gelu_tanh") or (
        activation == "quick_gelu" and not has_dense_blocks
    )
    has_biased_experts = settings.feed_forward_bias and bool(model.moe_layers)
    return {
        "swiglu": activation == "silu",
        "quick_geglu": activation == "quick_gelu",
        "squared_relu": activation == "squared_relu",
        "activation_func_clamp_value": settings.activation_clamp,
        "glu_linear_offset": settings.activation_offset,
        "no_bias_gelu_fusion": settings.feed_forward_bias and not may_fuse_bias,
        "no_bias_swiglu_fusion": has_biased_experts and activation == "silu",
    }


def _rope(model: "Transformer", settings: "ModelSettings") -> dict[str, object]:
    if not settings.rope_share:  # `positions` counts the learned position embeddings.
        return {"position_embedding_type": "learned_absolute" if model.positions else "none"}

    is_latent = bool(model.key_value_rank)
    arguments: dict[str, object] = {
        "position_embedding_type": "rope",
        "rotary_base": int(settings.rope_base),
    }

    # Latent attention has a rotary part of its own, whose weights are always interleaved.
    if not is_latent:
        arguments["rotary_percent"] = settings.rope_share if settings.rope_share < 1 else False
        arguments["rotary_interleaved"] = settings.rope_interleaved

    # This argument is a list expression with a 1 for each layer without RoPE.
    if period := settings.no_rope_every:
        periods, rest = divmod(model.layers, period)
        arguments["no_rope_freq"] = f"([0]*{period - 1}+[1])*{periods}+[0]*{rest}"

    if settings.rope_scaling:
        arguments |= _scaling(settings.rope_scaling, is_latent=is_latent)
    return arguments


def _scaling(scaling: "RopeScaling", *, is_latent: bool) -> dict[str, object]:
    if scaling.kind == "linear":
        return {"rotary_seq_len_interpolation_factor": int(scaling.factor)}
    if scaling.kind == "llama3":
        return {"use_rope_scaling": True, "rope_scaling_factor": scaling.factor}

    # What remains is YaRN, which has other arguments for latent attention.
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
    if router.has_usable_loss:  # An auxiliary loss, with a weight that one can train with.
        balancing = _BALANCING[router.balancing]
        coefficient = router.balancing_coefficient
    elif router.is_balanced:  # A bias per expert balances the loads without a loss.
        balancing = "none"
        coefficient = 0.0
    else:  # The predictions assume even loads, so add a loss.
        balancing = "aux_loss"
        coefficient = BALANCING_COEFFICIENT

    limits_groups = has_group_limit(model, router)
    update_rate = str(router.bias_update_rate)  # As text, so that a zero is written.
    return {
        "moe_router_score_function": router.score,
        "moe_router_pre_softmax": router.score == "softmax" and not router.normalised,
        "moe_router_num_groups": model.expert_groups if limits_groups else False,
        "moe_router_group_topk": router.groups_per_token if limits_groups else False,
        "moe_router_topk_scaling_factor": router.scale if router.scale != 1 else False,
        "moe_router_enable_expert_bias": router.expert_bias,
        "moe_router_bias_update_rate": update_rate if router.expert_bias else False,
        "moe_router_load_balancing_type": balancing,
        "moe_aux_loss_coeff": coefficient,
        "moe_shared_expert_gate": router.shared_gate and bool(model.shared_feed_forward),
        "moe_apply_probs_on_input": router.weights_input,
    }
