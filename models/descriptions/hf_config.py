"""Reads the `config.json` of a Hugging Face model into the fields of `Transformer`.

Only model types whose parameter count was compared with `transformers` are read: the same keys
give BERT 39 % too many parameters, without any sign.
"""

from collections.abc import Mapping
from typing import Any

from pydantic_core import PydanticCustomError

from planner.models.base.faults import fault
from planner.models.descriptions.variants import MAX_LAYERS

FAULTS = {
    "hf-config": (
        "A Hugging Face `config.json` lacks a key, or has a value that cannot be used.",
        '`"num_hidden_layers": "many"`',
        "Correct the key that the message names, or download the file again.",
    ),
}

Fields = dict[str, Any]

MODEL_TYPES: Mapping[str, Mapping[str, Any]] = {
    "deepseek_v3": {},
    "deepseek_v32": {},
    "gemma2": {"tie_word_embeddings": True, "sliding_window_pattern": 2},
    "gemma3": {"tie_word_embeddings": True, "sliding_window_pattern": 6, "vocab_size": 262_208},
    "glm_moe_dsa": {},
    "gpt2": {"tie_word_embeddings": True},
    "gpt_oss": {"sliding_window_pattern": 2},
    "kimi_k2": {},
    "llama": {},
    "llama4": {"sliding_window_pattern": 4, "n_shared_experts": 1},
    "minimax_m2": {},
    "mixtral": {},
    "nemotron_h": {},
    "phi3": {},
    "phimoe": {},
    "qwen2": {},
    "qwen3": {},
    "qwen3_5": {},
    "qwen3_5_moe": {},
    "qwen3_moe": {},
    "qwen3_next": {},
    "qwen3_vl_moe": {},
}
"""The types that are read, each with the values of the keys that its files may leave out."""

_NOT_GATED = ("gpt2", "nemotron_h")
_BY_HAND = (
    "Describe the model by hand: `model: {kind: transformer, layers: ..., hidden: ..., heads: ..., "
    "key_value_heads: ..., feed_forward: ..., vocabulary: ..., gated: ..., tied: ...}`, with "
    "`experts`, `experts_per_token` and `expert_feed_forward` if it has experts."
)


def is_hf_config(data: object) -> bool:
    """Return whether parsed data is a Hugging Face configuration and not a model description."""
    keys = ("model_type", "architectures", "text_config", "num_hidden_layers")
    return isinstance(data, Mapping) and "kind" not in data and any(key in data for key in keys)


def read_hf_config(data: Mapping[str, Any]) -> tuple[Fields, list[str]]:
    """Return the fields of `Transformer`, and notes on what the file has beyond them.

    Raises the validation errors `architecture-unknown` and `hf-config`.
    """
    config = _Config(data)
    fields = _dense(config)
    for part in (_experts, _latent_attention, _linear_attention, _blocks, _window):
        fields |= part(config, fields)
    return {field: value for field, value in fields.items() if value is not None}, _notes(config)


def _unsupported(what: str) -> PydanticCustomError:
    return fault("architecture-unknown", f"{what}, so its parameters cannot be counted", _BY_HAND)


def _invalid(key: str, value: object, expected: str) -> PydanticCustomError:
    message = f"`{key}` in config.json is `{str(value)[:40]}`, not {expected}"
    return fault("hf-config", message, "Correct it, or download the file again.")


class _Config:
    """The keys of the language model, checked as they are read; null counts as absent."""

    def __init__(self, outer: Mapping[str, Any]) -> None:
        inner = outer.get("text_config") or outer
        if not isinstance(inner, Mapping):
            raise _invalid("text_config", inner, "a mapping")
        written = inner.get("model_type") or outer.get("model_type")
        if written is None:
            raise _unsupported("config.json has no `model_type`")
        self.type = str(written).removesuffix("_text")
        if self.type not in MODEL_TYPES:
            raise _unsupported(f"the model type `{str(written)[:60]}` is not known")
        self.outer = outer
        self.values = dict(MODEL_TYPES[self.type])
        tied = {"tie_word_embeddings": outer.get("tie_word_embeddings")}
        for source in (tied, inner):
            self.values |= {key: value for key, value in source.items() if value is not None}

    def optional(self, *keys: str, least: int = 0) -> int | None:
        """Return the whole number under the first of the keys that is present."""
        for key in keys:
            if (value := self.values.get(key)) is None:
                continue
            if type(value) not in (int, float) or not least <= value <= 10**9 or value % 1:
                raise _invalid(key, value, f"a whole number from {least} to 1e9")
            return int(value)
        return None

    def required(self, *keys: str) -> int:
        """Return the positive whole number under the first of the keys that is present."""
        if (value := self.optional(*keys, least=1)) is None:
            message = f"config.json of type `{self.type}` lacks `{keys[0]}`"
            raise fault("hf-config", message, "Add it, or download the complete file.")
        return value

    def flag(self, key: str, *, default: bool = False) -> bool:
        """Return true or false."""
        value = self.values.get(key, default)
        if not isinstance(value, bool):
            raise _invalid(key, value, "true or false")
        return value

    def listed(self, key: str, kind: type) -> list[Any] | None:
        """Return a list of strings or whole numbers."""
        value = self.values.get(key)
        if value is None:
            return None
        if not isinstance(value, list | tuple) or any(type(each) is not kind for each in value):
            raise _invalid(key, value, f"a list of {'names' if kind is str else 'whole numbers'}")
        return list(value)


def _dense(config: _Config) -> Fields:
    is_gpt2 = config.type == "gpt2"
    layers = config.required("num_hidden_layers", "n_layer")
    if layers > MAX_LAYERS:
        raise _invalid("num_hidden_layers", layers, f"at most {MAX_LAYERS}")
    hidden = config.required("hidden_size", "n_embd")
    heads = config.required("num_attention_heads", "n_head")
    head_size = config.optional("qk_nope_head_dim", "head_dim", "attention_head_dim", least=1)
    width = config.optional("intermediate_size_mlp", "intermediate_size", "n_inner", least=1)
    return {
        "layers": layers,
        "hidden": hidden,
        "heads": heads,
        "key_value_heads": config.optional("num_key_value_heads", least=1) or heads,
        "head_size": head_size or (None if hidden % heads else hidden // heads),
        "feed_forward": width or (4 * hidden if is_gpt2 else None),
        "vocabulary": config.required("vocab_size"),
        "gated": config.type not in _NOT_GATED,
        "tied": config.flag("tie_word_embeddings"),
        "biases": is_gpt2 or None,
        "positions": config.required("n_positions") if is_gpt2 else None,
    }


def _experts(config: _Config, fields: Fields) -> Fields:
    experts = config.optional("n_routed_experts", "num_local_experts", "num_experts")
    if not experts:
        return {}
    width = config.required("moe_intermediate_size", "intermediate_size")
    shared = config.optional(
        "shared_expert_intermediate_size", "moe_shared_expert_intermediate_size"
    )
    if shared is None:
        shared = (config.optional("n_shared_experts") or 0) * width
    leading = config.optional("first_k_dense_replace") or 0
    listed = set(config.listed("mlp_only_layers", int) or ())
    step = config.optional("interleave_moe_layer_step", "decoder_sparse_step", least=1) or 1
    dense = [
        layer
        for layer in range(fields["layers"])
        if layer < leading or layer in listed or (layer + 1) % step
    ]
    groups = config.optional("n_group") or 1
    return {
        "experts": experts,
        "experts_per_token": config.required("num_experts_per_tok"),
        "expert_feed_forward": width,
        "shared_feed_forward": shared or None,
        "expert_groups": groups if groups > 1 else None,
        "dense_layers": dense or None,
    }


def _latent_attention(config: _Config, fields: Fields) -> Fields:
    if not config.optional("kv_lora_rank"):
        return {}
    return {
        "query_rank": config.optional("q_lora_rank") or None,
        "key_value_rank": config.required("kv_lora_rank"),
        "rope_size": config.required("qk_rope_head_dim"),
        "value_size": config.required("v_head_dim"),
        "index_heads": config.optional("index_n_heads"),
        "index_head_size": config.optional("index_head_dim"),
        "index_tokens": config.optional("index_topk"),
    }


def _linear_attention(config: _Config, fields: Fields) -> Fields:
    if config.type not in ("qwen3_next", "qwen3_5", "qwen3_5_moe"):
        return {}
    return {
        "full_attention_every": config.required("full_attention_interval"),
        "attention_gate": True,
        "linear_key_heads": config.required("linear_num_key_heads"),
        "linear_key_size": config.required("linear_key_head_dim"),
        "linear_value_heads": config.required("linear_num_value_heads"),
        "linear_value_size": config.required("linear_value_head_dim"),
    }


def _blocks(config: _Config, fields: Fields) -> Fields:
    if config.type != "nemotron_h":
        return {}
    return {
        "blocks": config.values.get("hybrid_override_pattern"),
        "mamba_heads": config.required("mamba_num_heads"),
        "mamba_head_size": config.required("mamba_head_dim"),
        "mamba_groups": config.required("n_groups"),
        "mamba_state_size": config.required("ssm_state_size"),
    }


def _window(config: _Config, fields: Fields) -> Fields:
    window = config.optional("attention_chunk_size", "sliding_window")
    if not window or not config.flag("use_sliding_window", default=True):
        return {}
    if window >= (config.optional("max_position_embeddings") or window + 1):
        return {}
    return {
        "window": window,
        "chunked": config.type == "llama4" or None,
        "full_attention_every": config.optional("sliding_window_pattern"),
    }


def _notes(config: _Config) -> list[str]:
    notes = []
    if config.outer.get("vision_config"):
        notes.append("Only the language model is read; the vision part is left out.")
    return notes
