"""The size of a catalog model's KV cache on one GPU, as SGLang allocates it."""

import math

from planner.models.costs.memory import kv_bytes
from planner.models.descriptions.transformer import Transformer

WINDOW_POOL_SHARE = 0.8
"""SGLang's `--swa-full-tokens-ratio`: the tokens in the pool for sliding windows, relative to
those in the pool for full attention."""
WINDOW_PAGE = 64
"""The assumed `--page-size` of a server that only decodes with sliding windows. With pages of one
token, SGLang would reserve each arriving prompt whole in the pool for windows."""
_EVICTION_INTERVAL = 128
"""The tokens that leave a window before SGLang frees them (`SGLANG_SWA_EVICTION_INTERVAL`)."""
_BF16 = 2
_SCALED_FP8 = 1 + 4 / 128
"""Bytes of an FP8 value in sparse attention, with a scale of 4 bytes for every 128 values."""


def token_bytes(model: Transformer, value_bytes: int, tensor_parallel: int) -> float | None:
    """Return a GPU's bytes for each token of its cache; `None` with linear attention."""
    # SGLang divides the memory between such a model's states and its cache by rules of its own.
    if len(model.attention_layers) < model.layers:
        return None
    if model.index_head_size:
        return model.layers * _sparse_layer_bytes(model, value_bytes)

    if model.key_value_rank:  # Every tensor-parallel rank holds the whole latent.
        return float(kv_bytes(model, 1, value_bytes))

    full, windowed = pool_bytes(model, value_bytes, tensor_parallel)
    return full + WINDOW_POOL_SHARE * windowed


def pool_bytes(model: Transformer, value_bytes: int, tensor_parallel: int) -> tuple[float, float]:
    """Return a GPU's bytes for a token in the pool for full attention, and in that for windows."""
    # Beyond the window, only the layers with full attention grow.
    window = model.window or 0
    full = float(kv_bytes(model, window + 1, value_bytes) - kv_bytes(model, window, value_bytes))
    windowed = float(kv_bytes(model, 1, value_bytes)) - full

    full /= head_shards(model.with_full_heads(), tensor_parallel)
    windowed /= head_shards(model, tensor_parallel)
    return full, windowed


def window_tokens(model: Transformer) -> int:
    """Return a decoding request's tokens in the pool for windows (`compute_swa_request_cap`)."""
    # One page aligns the eviction, and another is allocated ahead.
    return (model.window or 0) + _EVICTION_INTERVAL + 2 * WINDOW_PAGE + 1


def head_shards(model: Transformer, tensor_parallel: int) -> int:
    """Return into how many parts the keys and values are divided, as a head is never split."""
    return min(tensor_parallel, model.effective_key_value_heads)


def request_tokens(model: Transformer, context: int) -> int:
    """Return the tokens of capacity that a request takes, in the pool that it fills first."""
    if not model.window_layers:
        return context
    in_window = min(context, model.window or 0)
    return max(context, math.ceil(in_window / WINDOW_POOL_SHARE))


def _sparse_layer_bytes(model: Transformer, value_bytes: int) -> float:
    """Return a token's bytes in a layer: its rotary key is always BF16, its indexer's key FP8."""
    latent_width = _SCALED_FP8 if value_bytes == 1 else _BF16
    latent = (model.key_value_rank or 0) * latent_width
    return latent + (model.rope_size or 0) * _BF16 + (model.index_head_size or 0) * _SCALED_FP8
