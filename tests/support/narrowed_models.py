"""Models of the catalog that are narrow enough for a trace on a CPU.

Every width, the vocabulary and the sequence are divided by `SCALE`, and the layers and heads stay.
All large tensors thus shrink by the square of `SCALE`.
"""

from planner.models.descriptions.transformer import Transformer

SCALE = 16
MODEL_TYPES = {
    "llama": "llama",
    "mistral": "mistral",
    "mixtral": "mixtral",
    "qwen2.5": "qwen2",
    "qwen3-30b": "qwen3_moe",
    "qwen3": "qwen3",
    "gemma-2-": "gemma2",
    "gemma-3-": "gemma3_text",
    "gpt-oss": "gpt_oss",
    "olmoe": "olmoe",
    "phi-4": "phi3",
}
"""By the start of a model's name; the first match counts."""


def narrowed_config(name, scale=SCALE):
    """Return the configuration of `transformers` for a model; `scale=1` keeps its size."""
    model = Transformer.named(name)
    model_type = next(kind for start, kind in MODEL_TYPES.items() if name.startswith(start))
    config = {
        "model_type": model_type,
        "num_hidden_layers": model.layers,
        "num_attention_heads": model.heads,
        "num_key_value_heads": model.effective_key_value_heads,
        "hidden_size": model.hidden // scale,
        "head_dim": model.effective_head_size // scale,
        "intermediate_size": model.effective_feed_forward // scale,
        "vocab_size": model.vocabulary // scale,
        "tie_word_embeddings": model.tied,
        "pad_token_id": None,
        "sliding_window": model.window and model.window // scale,
    }
    if model.experts:
        count_key = "num_local_experts" if model_type in ("mixtral", "gpt_oss") else "num_experts"
        config |= {count_key: model.experts, "num_experts_per_tok": model.experts_per_token}
    if model_type == "qwen3_moe":
        config["moe_intermediate_size"] = model.expert_feed_forward // scale
    return config


def full_size_gib(traced_bytes):
    return traced_bytes * SCALE**2 / 2**30
