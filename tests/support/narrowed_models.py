"""Models of the catalog that are narrow enough for a trace on a CPU.

Every width, the vocabulary and the sequence are divided by `SCALE`, and the layers and heads stay.
All large tensors thus shrink by the square of `SCALE`.
"""

from planner.models.descriptions.transformer import Transformer

SCALE = 16
MODEL_TYPES = {"llama": "llama", "mistral": "mistral", "qwen2.5": "qwen2", "qwen3": "qwen3"}


def narrowed_config(name):
    """Return the configuration of `transformers` for a dense model."""
    model = Transformer.named(name)
    return {
        "model_type": MODEL_TYPES[name.partition("-")[0]],
        "num_hidden_layers": model.layers,
        "num_attention_heads": model.heads,
        "num_key_value_heads": model.effective_key_value_heads,
        "hidden_size": model.hidden // SCALE,
        "head_dim": model.effective_head_size // SCALE,
        "intermediate_size": model.effective_feed_forward // SCALE,
        "vocab_size": model.vocabulary // SCALE,
        "tie_word_embeddings": model.tied,
    }


def full_size_gib(traced_bytes):
    return traced_bytes * SCALE**2 / 2**30
