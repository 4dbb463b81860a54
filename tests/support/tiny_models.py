"""Tiny Hugging Face configurations: at least one for each model type that is read.

Settings differ from the defaults of `transformers`, Megatron-LM and TorchTitan, so that an export
which drops one changes the logits. A name is the model type, then `-variant` if there are several.
"""

from typing import Any

SEQUENCE = 64
"""Tokens of a sample: more than the windows and the original context of YaRN."""

_DENSE = {
    "num_hidden_layers": 4,
    "hidden_size": 64,
    "num_attention_heads": 4,
    "num_key_value_heads": 2,
    "intermediate_size": 96,
    "vocab_size": 128,
    "max_position_embeddings": 128,
    "rope_theta": 700.0,
    "rms_norm_eps": 3e-3,
    "tie_word_embeddings": False,
    "pad_token_id": None,
    "bos_token_id": 1,
    "eos_token_id": 2,
}
_WIDE = _DENSE | {"head_dim": 32}
_TIED = {"tie_word_embeddings": True}
_WINDOW = {"sliding_window": 24}

# Megatron-LM and the published checkpoints have these values for all but `factor`.
_LLAMA3 = {
    "rope_theta": 500000.0,
    "max_position_embeddings": 131072,
    "rope_scaling": {
        "rope_type": "llama3",
        "factor": 32.0,
        "low_freq_factor": 1.0,
        "high_freq_factor": 4.0,
        "original_max_position_embeddings": 8192,
    },
}
_YARN = {"rope_type": "yarn", "factor": 4.0, "original_max_position_embeddings": 32}
_YARN_RAMP = _YARN | {"beta_fast": 4.0, "beta_slow": 0.5}
# DeepSeek's own code and `transformers` both scale the softmax by `mscale_all_dim`.
_LATENT_YARN = _YARN | {"beta_fast": 32.0, "beta_slow": 1.0, "mscale": 0.9, "mscale_all_dim": 0.7}

_ROUTER = {"num_experts_per_tok": 3, "router_aux_loss_coef": 0.02}
_LOCAL_EXPERTS = _ROUTER | {"num_local_experts": 8}
_QWEN_EXPERTS = _ROUTER | {"num_experts": 8, "moe_intermediate_size": 32}
_SHARED = {"shared_expert_intermediate_size": 48}
_GROUPED_EXPERTS = {
    "n_routed_experts": 16,
    "num_experts_per_tok": 4,
    "moe_intermediate_size": 32,
    "n_shared_experts": 2,
    "n_group": 4,
    "topk_group": 2,
    "norm_topk_prob": True,
    "routed_scaling_factor": 1.7,
    "first_k_dense_replace": 1,
}
_UNGROUPED = {"n_group": 1, "topk_group": 1}
_LATENT = {
    "num_key_value_heads": 4,
    "q_lora_rank": 48,
    "kv_lora_rank": 32,
    "qk_nope_head_dim": 16,
    "qk_rope_head_dim": 8,
    "v_head_dim": 24,
    # `transformers` gives the norms of the two latents this epsilon, whatever the file says.
    "rms_norm_eps": 1e-6,
}
_DEEPSEEK = _DENSE | _LATENT | _GROUPED_EXPERTS
# With few heads, the scores of several tokens are all 0, and the choice among them is arbitrary.
_INDEXER = {"index_n_heads": 32, "index_head_dim": 16, "index_topk": 24}
_DELTA_NET = {
    "full_attention_interval": 2,
    "linear_num_key_heads": 2,
    "linear_key_head_dim": 16,
    "linear_num_value_heads": 4,
    "linear_value_head_dim": 16,
    "partial_rotary_factor": 0.5,
}
_GPT = {"vocab_size": 128, "bos_token_id": 1, "eos_token_id": 2}


def _mrope(*sections: int) -> dict[str, Any]:
    """Return the RoPE of a vision-language model, which is plain RoPE on text."""
    return {"rope_scaling": {"rope_type": "default", "mrope_section": list(sections)}}


_SETTINGS: dict[str, dict[str, Any]] = {
    "apertus": _DENSE | _LLAMA3,
    "arcee": _DENSE,
    "cohere2": _DENSE | _TIED | _WINDOW,
    "deepseek_v2": _DEEPSEEK
    | {"topk_method": "greedy", "norm_topk_prob": False}
    | _UNGROUPED
    | {"rope_scaling": _LATENT_YARN},
    "deepseek_v2-groups": _DEEPSEEK
    | {"topk_method": "group_limited_greedy", "norm_topk_prob": False},
    "deepseek_v2-lite": _DEEPSEEK | _UNGROUPED | {"norm_topk_prob": False, "q_lora_rank": None},
    "deepseek_v3": _DEEPSEEK | {"rope_scaling": _LATENT_YARN},
    "deepseek_v32": _DEEPSEEK | _INDEXER | {"rope_scaling": _LATENT_YARN},
    "exaone4": _DENSE | _WINDOW,
    "gemma": _WIDE | _TIED,
    "gemma2": _WIDE
    | _TIED
    | _WINDOW
    | {"query_pre_attn_scalar": 20, "attn_logit_softcapping": 5.0, "final_logit_softcapping": 3.0},
    "gemma3": _WIDE
    | _TIED
    | _WINDOW
    | {"query_pre_attn_scalar": 20, "sliding_window_pattern": 2, "rope_local_base_freq": 90.0},
    "glm4": _WIDE,
    "glm4_moe": _WIDE
    | _GROUPED_EXPERTS
    | {"partial_rotary_factor": 0.5, "attention_bias": True, "use_qk_norm": True},
    "glm4_moe_lite": _DEEPSEEK | _UNGROUPED,
    "glm_moe_dsa": _DEEPSEEK | _INDEXER | _UNGROUPED,
    "gpt2": _GPT
    | {"n_layer": 4, "n_embd": 64, "n_head": 4, "n_positions": 128, "layer_norm_epsilon": 3e-3},
    "gpt_neox": _GPT
    | {"num_hidden_layers": 4, "hidden_size": 64, "num_attention_heads": 4}
    | {"intermediate_size": 96, "max_position_embeddings": 128, "layer_norm_eps": 3e-3}
    | {"rotary_pct": 0.5, "rotary_emb_base": 700},
    "gpt_oss": _WIDE
    | _WINDOW
    | _LOCAL_EXPERTS
    | {"swiglu_limit": 1.5, "rope_scaling": _YARN_RAMP | {"truncate": False}},
    "granite": _DENSE
    | {"embedding_multiplier": 3.0, "logits_scaling": 2.0}
    | {"residual_multiplier": 0.5, "attention_multiplier": 0.125},
    "kimi_k2": _DEEPSEEK
    | _UNGROUPED
    | {"rope_scaling": _LATENT_YARN | {"beta_fast": 1.0, "mscale": 1.0, "mscale_all_dim": 1.0}},
    "llama": _DENSE | _TIED,
    "llama-3.1": _WIDE | _LLAMA3,
    "llama-biases": _DENSE | {"attention_bias": True, "mlp_bias": True},
    "llama-linear": _DENSE | {"rope_scaling": {"rope_type": "linear", "factor": 4.0}},
    "llama4": _WIDE
    | _LOCAL_EXPERTS
    | {"num_experts_per_tok": 1, "intermediate_size_mlp": 128, "interleave_moe_layer_step": 2}
    | {"attention_chunk_size": SEQUENCE, "floor_scale": 16},
    "mimo": _DENSE,
    "minimax_m2": _WIDE | _LOCAL_EXPERTS | {"rotary_dim": 16},
    "ministral3": _WIDE
    | {"rope_parameters": _YARN_RAMP | {"rope_theta": 700.0, "llama_4_scaling_beta": 0.1}},
    "mistral": _WIDE | _WINDOW,
    "mixtral": _DENSE | _LOCAL_EXPERTS,
    "nemotron_h": _WIDE
    | _GROUPED_EXPERTS
    | {"hybrid_override_pattern": "M*E-", "first_k_dense_replace": 0, "n_shared_experts": 1}
    | {"moe_shared_expert_intermediate_size": 48, "mamba_num_heads": 8, "mamba_head_dim": 16}
    | {"n_groups": 2, "ssm_state_size": 16, "chunk_size": 16},
    "olmo": _DENSE,
    "olmo2": _DENSE,
    "olmo3": _DENSE | _WINDOW,
    "olmoe": _DENSE | _ROUTER | {"num_experts": 8},
    "phi": _DENSE,
    "phi3": _DENSE | _WINDOW | {"partial_rotary_factor": 0.75},
    "phimoe": _DENSE
    | _LOCAL_EXPERTS
    | {"num_experts_per_tok": 2, "attention_bias": True, "lm_head_bias": True},
    "qwen2": _DENSE,
    "qwen2-yarn": _DENSE | {"rope_scaling": _YARN},
    "qwen2_5_vl": _DENSE | _mrope(2, 3, 3),
    "qwen2_moe": _DENSE | _QWEN_EXPERTS | _SHARED | {"mlp_only_layers": [1]},
    "qwen2_vl": _DENSE | _mrope(2, 3, 3),
    "qwen3": _WIDE,
    "qwen3_5": _WIDE | _DELTA_NET | _mrope(2, 3, 3),
    "qwen3_5_moe": _WIDE | _DELTA_NET | _QWEN_EXPERTS | _SHARED | _mrope(2, 3, 3),
    "qwen3_moe": _WIDE | _QWEN_EXPERTS | {"norm_topk_prob": True},
    "qwen3_next": _WIDE | _DELTA_NET | _QWEN_EXPERTS | _SHARED,
    "qwen3_vl": _WIDE | _mrope(6, 5, 5),
    "qwen3_vl_moe": _WIDE | _QWEN_EXPERTS | _mrope(6, 5, 5),
    "seed_oss": _WIDE | {"attention_dropout": 0.0, "residual_dropout": 0.0},
    "smollm3": _DENSE | _TIED | {"no_rope_layer_interval": 2},
    "starcoder2": _DENSE | _WINDOW | {"norm_epsilon": 3e-3},
}

_TEXT_TOWERS = (
    "gemma3",
    "llama4",
    "qwen2_5_vl",
    "qwen2_vl",
    "qwen3_5",
    "qwen3_5_moe",
    "qwen3_vl",
    "qwen3_vl_moe",
)
"""The types whose language model has a `model_type` of its own."""


def model_type(name: str) -> str:
    """Return the type of a tiny model, as `hf_types.toml` names it."""
    return name.partition("-")[0]


TINY_MODELS: dict[str, dict[str, Any]] = {
    name: {"model_type": model_type(name) + "_text" * (model_type(name) in _TEXT_TOWERS)} | settings
    for name, settings in _SETTINGS.items()
}
"""The contents of `config.json`, by name."""
