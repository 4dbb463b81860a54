"""Reads the `config.json` of a Hugging Face model into the fields of `Transformer`.

Only model types whose parameter count was compared with `transformers` are read: the same keys
give BERT 39 % too many parameters, without any sign.
"""

import difflib
from collections.abc import Callable, Mapping
from typing import Any

from planner.models.descriptions.hf_keys import Config, invalid, model_types, uncountable
from planner.models.descriptions.hf_modules import NAMED_TYPES
from planner.models.descriptions.hf_settings import layers_without_rope, read_settings
from planner.models.descriptions.variants import MAX_LAYERS

__all__ = ["is_hf_config", "longest_sequence", "model_types", "read_hf_config", "unread_keys"]

Fields = dict[str, Any]

_MISSPELT = 0.93
"""Likeness from which a key that is not used is taken for a misspelling of an absent one."""
_LETTERS = {
    "attention": "*",
    "full_attention": "*",
    "mlp": "-",
    "moe": "E",
    "mamba": "M",
    "linear_attention": "M",
}
"""The letter in `blocks` for each word of `layers_block_type`."""


def is_hf_config(data: object) -> bool:
    """Return whether parsed data is a Hugging Face configuration and not a model description."""
    keys = ("model_type", "architectures", "text_config", "num_hidden_layers")
    return isinstance(data, Mapping) and "kind" not in data and any(key in data for key in keys)


def read_hf_config(data: Mapping[str, Any]) -> tuple[Fields, list[str]]:
    """Return the fields of `Transformer`, and notes on what the file has beyond them.

    Raises the validation errors `architecture-unknown` and `hf-config`.
    """
    config = Config(data)
    fields = _fields(config)
    absent = config.values.asked.difference(config.inner)
    for key in sorted(config.inner.keys() - config.values.asked):
        in_full = key[:100].replace("kv_head", "key_value_head")
        if meant := difflib.get_close_matches(in_full, absent, n=1, cutoff=_MISSPELT):
            config.notes.append(f"The key `{key[:100]}` is not used. Did you mean `{meant[0]}`?")
        elif "expert" in key and config.inner[key] and not fields.get("experts"):
            config.notes.append(f"The key `{key[:100]}` is not used: the model is read as dense.")
    return {field: value for field, value in fields.items() if value is not None}, config.notes


def unread_keys(data: Mapping[str, Any]) -> list[str]:
    """Return the keys of the language model on which no field depends."""
    _fields(config := Config(data))
    return sorted(config.inner.keys() - config.values.asked)


def _fields(config: Config) -> Fields:
    fields = _dense(config)
    for part in config.traits.get("parts", ()):
        fields |= _PARTS[part](config, fields)
    fields["settings"] = read_settings(config, fields)
    _note_omissions(config)
    return fields


def longest_sequence(data: Mapping[str, Any]) -> int | None:
    """Return the tokens that the model takes at most, if the file says so."""
    inner = data.get("text_config")
    longest = (inner if isinstance(inner, Mapping) else data).get("max_position_embeddings")
    return longest if type(longest) is int and longest > 0 else None


def _dense(config: Config) -> Fields:
    if config.flag("add_cross_attention") or config.flag("is_encoder_decoder"):
        raise uncountable("the model has cross-attention")
    blocks = config.listed("layers_block_type", str)
    layers = len(blocks) if blocks else config.required("num_hidden_layers", "n_layer")
    if layers > MAX_LAYERS:
        raise invalid("num_hidden_layers", layers, f"at most {MAX_LAYERS}")
    hidden = config.required("hidden_size", "n_embd")
    heads = config.required("num_attention_heads", "n_head")
    head_size = config.optional("qk_nope_head_dim", "head_dim", "attention_head_dim", least=1)
    if config.type == "gpt2":
        width = config.optional("n_inner", least=1) or 4 * hidden
    elif config.type == "qwen3_5_moe":  # It has no dense block, and no key for one.
        width = None
    else:
        width = config.optional("intermediate_size_mlp", least=1)
        width = width or config.required("intermediate_size")
    return {
        "layers": layers,
        "hidden": hidden,
        "heads": heads,
        "key_value_heads": config.optional("num_key_value_heads", least=1) or heads,
        "head_size": head_size or hidden // heads or None,
        "feed_forward": width,
        "vocabulary": config.required("vocab_size"),
        "gated": not config.traits.get("plain"),
        "tied": config.flag("tie_word_embeddings"),
        "biases": config.traits.get("biases"),
        "fused_projections": config.traits.get("fused_projections"),
        "model_type": config.type if config.type in NAMED_TYPES else None,
    }


def _positions(config: Config, _: Fields) -> Fields:
    return {"positions": config.required("n_positions")}


def _experts(config: Config, fields: Fields) -> Fields:
    latent = config.optional("moe_latent_size") or None
    if latent and config.type != "nemotron_h":
        raise uncountable(f"`moe_latent_size` is not known for the type `{config.type}`")
    if config.values.get("moe_layer_freq") not in (None, 1):
        raise uncountable("`moe_layer_freq` is not 1")
    own_width = ("moe_intermediate_size",)
    if config.type in ("gpt_oss", "llama4", "minimax_m2", "mixtral", "olmoe", "phimoe"):
        own_width = ("intermediate_size",)
    width = config.required(*own_width)
    shared = config.optional(
        "shared_expert_intermediate_size", "moe_shared_expert_intermediate_size"
    )
    if shared is None:
        shared = (config.optional("n_shared_experts") or 0) * width
    groups = config.optional("n_group") or 1
    return {
        "experts": config.required("n_routed_experts", "num_local_experts", "num_experts"),
        "experts_per_token": config.required("num_experts_per_tok", "top_k_experts"),
        "expert_feed_forward": width,
        "shared_feed_forward": shared or None,
        "expert_groups": groups if groups > 1 else None,
        "expert_latent": latent,
        "dense_layers": _dense_layers(config, fields["layers"]) or None,
    }


def _dense_layers(config: Config, layers: int) -> list[int]:
    if kinds := _per_layer(config, "mlp_layer_types", layers):
        return [layer for layer, kind in enumerate(kinds) if kind == "dense"]
    if (with_experts := config.listed("moe_layers", int)) is not None:
        return sorted(set(range(layers)).difference(with_experts))
    leading = config.optional("first_k_dense_replace") or 0
    listed = set(config.listed("mlp_only_layers", int) or ())
    step = config.optional("interleave_moe_layer_step", "decoder_sparse_step", least=1) or 1
    return [
        layer for layer in range(layers) if layer < leading or layer in listed or (layer + 1) % step
    ]


def _per_layer(config: Config, key: str, layers: int) -> list[str] | None:
    """Return a word for each layer; a longer list is that of a model that was shortened."""
    words = config.listed(key, str)
    if words is not None and len(words) < layers:
        raise invalid(key, f"{len(words)} entries", f"one for each of the {layers} layers")
    return words and words[:layers]


def _latent_attention(config: Config, _: Fields) -> Fields:
    return {
        "head_size": config.required("qk_nope_head_dim"),
        "query_rank": config.optional("q_lora_rank") or None,
        "key_value_rank": config.required("kv_lora_rank"),
        "rope_size": config.required("qk_rope_head_dim"),
        "value_size": config.required("v_head_dim"),
    }


def _sparse_attention(config: Config, fields: Fields) -> Fields:
    if sharing := (_per_layer(config, "indexer_types", fields["layers"]) or []).count("shared"):
        config.notes.append(f"{sharing} layers share an indexer; each is counted with its own.")
        config.unsupported.append("indexer_types")
    return {
        "index_heads": config.required("index_n_heads"),
        "index_head_size": config.required("index_head_dim"),
        "index_tokens": config.optional("index_topk", least=1),
    }


def _full_attention_every(kinds: list[str]) -> int | None:
    """Return n if exactly every n-th layer has full attention; beyond the layers if none has."""
    full = [layer for layer, kind in enumerate(kinds) if kind == "full_attention"]
    every = full[0] + 1 if full else len(kinds) + 1
    return every if full == list(range(every - 1, len(kinds), every)) else None


def _linear_attention(config: Config, fields: Fields) -> Fields:
    kinds = _per_layer(config, "layer_types", fields["layers"])
    every = _full_attention_every(kinds) if kinds else config.required("full_attention_interval")
    if every is None:
        raise uncountable("full attention does not recur at a fixed interval in `layer_types`")
    return {
        "full_attention_every": every,
        "attention_gate": True,
        "linear_key_heads": config.required("linear_num_key_heads"),
        "linear_key_size": config.required("linear_key_head_dim"),
        "linear_value_heads": config.required("linear_num_value_heads"),
        "linear_value_size": config.required("linear_value_head_dim"),
    }


def _blocks(config: Config, fields: Fields) -> Fields:
    key = "layers_block_type"
    if words := config.listed(key, str):
        blocks = "".join(_LETTERS.get(word, "?") for word in words)
    else:
        key = "hybrid_override_pattern"
        blocks = str(config.values.get(key))
    if len(blocks) < fields["layers"] or not set(blocks) <= set(_LETTERS.values()):
        raise invalid(key, config.values.get(key), "a known kind of block for each layer")
    return {
        **(_experts(config, fields) if "E" in blocks else {}),
        "blocks": blocks,
        "mamba_heads": config.required("mamba_num_heads"),
        "mamba_head_size": config.required("mamba_head_dim"),
        "mamba_groups": config.required("n_groups"),
        "mamba_state_size": config.required("ssm_state_size"),
    }


def _implied_layer_types(config: Config, layers: int) -> list[str] | None:
    """Return the `layer_types` of the types that derive them from other keys than a period."""
    if config.type == "smollm3":
        windowed = layers_without_rope(config, layers)
    elif config.type == "llama4":
        windowed = sorted(set(range(layers)).difference(layers_without_rope(config, layers)))
    elif config.type == "qwen2_moe":
        windowed = list(range(0, min(config.optional("max_window_layers") or 0, layers), 2))
    elif "max_window_layers" in config.traits.get("defaults", {}):
        windowed = list(range(config.optional("max_window_layers") or 0, layers))
    else:
        return None
    kinds = dict.fromkeys(windowed, "window")
    return [kinds.get(layer, "full_attention") for layer in range(layers)]


def _window(config: Config, fields: Fields) -> Fields:
    layers = fields["layers"]
    chunk = config.optional("attention_chunk_size")
    window = chunk or config.optional("sliding_window")
    if not window or not config.flag("use_sliding_window", default=True):
        return {}
    longest = config.optional("max_position_embeddings")
    if longest and window >= longest and "window_rope_base" not in config.traits["settings"]:
        return {}  # No sequence is longer than the window, and its layers are like the others.
    kinds = _per_layer(config, "layer_types", layers) or _implied_layer_types(config, layers)
    if kinds is None:
        every = config.optional("sliding_window_pattern", least=1)
    elif (every := _full_attention_every(kinds)) is None:
        config.notes.append(
            f"The window of {window:,} tokens is left out, because full attention does not recur "
            "at a fixed interval; all layers count as full attention."
        )
        config.unsupported.append("layer_types")
        return {}
    if every == 1:
        return {}
    return {
        "window": window,
        "chunked": True if chunk else None,
        "full_attention_every": every if every and every <= layers else None,
    }


def _gemma4(config: Config, fields: Fields) -> Fields:
    """Return the heads of full attention, and the experts beside the dense block."""
    for key in ("hidden_size_per_layer_input", "num_kv_shared_layers"):
        if config.optional(key):
            raise uncountable(f"the model has `{key}`")
    # transformers makes the last layer one of full attention, whatever the file says.
    if fields["layers"] % (fields.get("full_attention_every") or MAX_LAYERS + 1):
        raise uncountable("full attention does not recur at a fixed interval up to the last layer")
    keys_as_values = config.flag("attention_k_eq_v")
    if not keys_as_values:
        config.values.pop("num_global_key_value_heads", None)
    if "per_layer_config" in config.values:
        _as_global_keys(config, fields["layers"] // fields["full_attention_every"])
    found = {
        "full_head_size": config.required("global_head_dim"),
        "full_key_value_heads": config.optional("num_global_key_value_heads", least=1),
        "full_keys_as_values": keys_as_values or None,
    }
    if config.flag("enable_moe_block"):
        found |= _experts(config, fields) | {"shared_feed_forward": fields["feed_forward"]}
    return found


def _as_global_keys(config: Config, full_layers: int) -> None:
    """Read `per_layer_config`, in which transformers 5 saves the heads of full attention."""
    names = {"head_dim": "global_head_dim", "num_key_value_heads": "num_global_key_value_heads"}
    given = config.values.get("per_layer_config")
    layers = list(given.values()) if isinstance(given, Mapping) else []
    is_uniform = bool(layers) and layers == layers[:1] * full_layers
    if not is_uniform or not isinstance(layers[0], Mapping) or layers[0].keys() - names.keys():
        raise uncountable("`per_layer_config` sets more than the heads of full attention")
    config.values |= {new: layers[0].get(key, config.values[key]) for key, new in names.items()}


_PARTS: Mapping[str, Callable[[Config, Fields], Fields]] = {
    "positions": _positions,
    "experts": _experts,
    "latent_attention": _latent_attention,
    "sparse_attention": _sparse_attention,
    "linear_attention": _linear_attention,
    "blocks": _blocks,
    "window": _window,
    "gemma4": _gemma4,
}


def _note_omissions(config: Config) -> None:
    for part in ("vision", "audio"):
        if config.outer.get(f"{part}_config"):
            config.notes.append(f"Only the language model is read; the {part} part is left out.")
    extra = config.optional("num_nextn_predict_layers", "mtp_num_hidden_layers", "num_mtp_modules")
    if extra:
        config.notes.append(
            f"Multi-token prediction is left out; to train it, set `prediction_layers: {extra}`."
        )
    if config.outer.get("quantization_config") or config.values.get("quantization_config"):
        config.notes.append(
            "`quantization_config` describes the checkpoint; it sets neither precision nor bytes."
        )
    classes = config.outer.get("architectures")
    if isinstance(classes, list) and classes:
        generating = ("CausalLM", "LMHeadModel", "ConditionalGeneration")
        if not str(classes[0]).endswith(generating):
            config.notes.append(
                f"`{str(classes[0])[:60]}` is counted as a language model, with an output layer."
            )
