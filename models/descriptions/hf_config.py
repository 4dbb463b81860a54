"""Reads the `config.json` of a Hugging Face model into the fields of `Transformer`.

`read_hf_config` reads the dimensions of a dense model, then the further parts of the model's type
(experts, latent attention and so on), and last its settings, such as RoPE. `hf_types.toml` lists
the parts and the defaults of each `model_type`; they are the `config.traits`. What the fields
cannot hold becomes a note to the user, or an error if it changes the parameter count.

`config.optional` and `config.required` return the integer under the first of their keys that is
present. `config.inner` is the section of the language model, and `config.outer` the whole file.

Only model types whose parameter count was compared with `transformers` are read: the same keys
would silently give BERT 39 % too many parameters.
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
"""Fields of `Transformer` by name; `None` stands for a field that is left out."""

_MISSPELLING_SIMILARITY = 0.93
"""Similarity from which an unused key counts as a misspelling of an absent one; a tuning value."""
_LETTERS = {
    "attention": "*",
    "full_attention": "*",
    "mlp": "-",
    "moe": "E",
    "mamba": "M",
    "linear_attention": "M",
}
"""The letter in `blocks` for each word of `layers_block_type`."""
_TYPES_WITHOUT_EXPERT_WIDTH = ("gpt_oss", "llama4", "minimax_m2", "mixtral", "olmoe", "phimoe")
"""The model types whose `intermediate_size` is the width of an expert."""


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
    _note_suspicious_keys(config, fields)
    return {field: value for field, value in fields.items() if value is not None}, config.notes


def _note_suspicious_keys(config: Config, fields: Fields) -> None:
    """Add a note for each unused key that looks misspelt, or that suggests unread experts."""
    # `asked` has every key that the readers have looked up, whether or not the file has it.
    absent_keys = config.values.asked.difference(config.inner)
    unused_keys = config.inner.keys() - config.values.asked
    for key in sorted(unused_keys):
        shown = key[:100]
        spelt_out = shown.replace("kv_head", "key_value_head")
        similar = difflib.get_close_matches(
            spelt_out, absent_keys, n=1, cutoff=_MISSPELLING_SIMILARITY
        )
        if similar:
            config.notes.append(f"The key `{shown}` is not used. Did you mean `{similar[0]}`?")
        elif "expert" in key and config.inner[key] and not fields.get("experts"):
            config.notes.append(f"The key `{shown}` is not used: the model is read as dense.")


def unread_keys(data: Mapping[str, Any]) -> list[str]:
    """Return the keys of the language model on which no field depends."""
    config = Config(data)
    _fields(config)  # Reading records the keys in `asked`.
    return sorted(config.inner.keys() - config.values.asked)


def _fields(config: Config) -> Fields:
    """Return all fields; the reader of each part sees the fields that were read before it."""
    fields = _dense(config)
    for part in config.traits.get("parts", ()):
        fields |= _PART_READERS[part](config, fields)
    fields["settings"] = read_settings(config, fields)
    _note_omissions(config)
    return fields


def longest_sequence(data: Mapping[str, Any]) -> int | None:
    """Return the tokens that the model takes at most, if the file says so."""
    text_config = data.get("text_config")
    section = text_config if isinstance(text_config, Mapping) else data
    longest = section.get("max_position_embeddings")
    return longest if type(longest) is int and longest > 0 else None


def _dense(config: Config) -> Fields:
    """Return the dimensions that every transformer has."""
    if config.flag("add_cross_attention") or config.flag("is_encoder_decoder"):
        raise uncountable("the model has cross-attention")

    blocks = config.listed("layers_block_type", str)
    layers = len(blocks) if blocks else config.required("num_hidden_layers", "n_layer")
    if layers > MAX_LAYERS:
        raise invalid("num_hidden_layers", layers, f"at most {MAX_LAYERS}")

    hidden = config.required("hidden_size", "n_embd")
    heads = config.required("num_attention_heads", "n_head")
    head_size = config.optional("qk_nope_head_dim", "head_dim", "attention_head_dim", least=1)
    feed_forward = _feed_forward_width(config, hidden)
    return {
        "layers": layers,
        "hidden": hidden,
        "heads": heads,
        "key_value_heads": config.optional("num_key_value_heads", least=1) or heads,
        "head_size": head_size or hidden // heads or None,
        "feed_forward": feed_forward,
        "vocabulary": config.required("vocab_size"),
        "gated": not config.traits.get("plain"),
        "tied": config.flag("tie_word_embeddings"),
        "biases": config.traits.get("biases"),
        "fused_projections": config.traits.get("fused_projections"),
        "model_type": config.type if config.type in NAMED_TYPES else None,
    }


def _feed_forward_width(config: Config, hidden: int) -> int | None:
    """Return the inner width of a dense feed-forward block; `None` for a type without one."""
    if config.type == "gpt2":
        return config.optional("n_inner", least=1) or 4 * hidden
    if config.type == "qwen3_5_moe":
        return None
    return config.optional("intermediate_size_mlp", least=1) or config.required("intermediate_size")


def _positions(config: Config, _: Fields) -> Fields:
    """Return the number of learned position embeddings."""
    return {"positions": config.required("n_positions")}


def _experts(config: Config, fields: Fields) -> Fields:
    """Return the fields of mixture-of-experts layers."""
    latent = config.optional("moe_latent_size") or None
    if latent and config.type != "nemotron_h":
        raise uncountable(f"`moe_latent_size` is not known for the type `{config.type}`")
    if config.values.get("moe_layer_freq") not in (None, 1):
        raise uncountable("`moe_layer_freq` is not 1")

    if config.type in _TYPES_WITHOUT_EXPERT_WIDTH:
        width = config.required("intermediate_size")
    else:
        width = config.required("moe_intermediate_size")

    # Shared experts are given by their total width, or as a number of experts of the usual width.
    shared_width = config.optional(
        "shared_expert_intermediate_size", "moe_shared_expert_intermediate_size"
    )
    if shared_width is None:
        shared_width = (config.optional("n_shared_experts") or 0) * width
    groups = config.optional("n_group") or 1
    return {
        "experts": config.required("n_routed_experts", "num_local_experts", "num_experts"),
        "experts_per_token": config.required("num_experts_per_tok", "top_k_experts"),
        "expert_feed_forward": width,
        "shared_feed_forward": shared_width or None,
        "expert_groups": groups if groups > 1 else None,
        "expert_latent": latent,
        "dense_layers": _dense_layers(config, fields["layers"]) or None,
    }


def _dense_layers(config: Config, layers: int) -> list[int]:
    """Return the layers without experts, which the model types state in three different ways."""
    kinds = _per_layer(config, "mlp_layer_types", layers)
    if kinds:
        return [layer for layer, kind in enumerate(kinds) if kind == "dense"]

    moe_layers = config.listed("moe_layers", int)
    if moe_layers is not None:
        return sorted(set(range(layers)).difference(moe_layers))

    # Otherwise every n-th layer has experts, except for some leading layers and the listed ones.
    leading = config.optional("first_k_dense_replace") or 0
    listed = set(config.listed("mlp_only_layers", int) or ())
    period = config.optional("interleave_moe_layer_step", "decoder_sparse_step", least=1) or 1
    return [
        layer
        for layer in range(layers)
        if layer < leading or layer in listed or (layer + 1) % period != 0
    ]


def _per_layer(config: Config, key: str, layers: int) -> list[str] | None:
    """Return the list under `key`, with one word per layer; `None` if the key is absent."""
    words = config.listed(key, str)
    if words is None:
        return None
    if len(words) < layers:
        raise invalid(key, f"{len(words)} entries", f"one for each of the {layers} layers")
    return words[:layers]  # A model that was shortened may still have the longer list.


def _latent_attention(config: Config, _: Fields) -> Fields:
    """Return the fields of multi-head latent attention (MLA)."""
    return {
        "head_size": config.required("qk_nope_head_dim"),
        "query_rank": config.optional("q_lora_rank") or None,
        "key_value_rank": config.required("kv_lora_rank"),
        "rope_size": config.required("qk_rope_head_dim"),
        "value_size": config.required("v_head_dim"),
    }


def _sparse_attention(config: Config, fields: Fields) -> Fields:
    """Return the fields of the indexer, which selects the tokens that a query sees."""
    indexer_types = _per_layer(config, "indexer_types", fields["layers"]) or []
    sharing = indexer_types.count("shared")
    if sharing:
        config.notes.append(f"{sharing} layers share an indexer; each is counted with its own.")
        config.unsupported.append("indexer_types")
    return {
        "index_heads": config.required("index_n_heads"),
        "index_head_size": config.required("index_head_dim"),
        "index_tokens": config.optional("index_topk", least=1),
    }


def _full_attention_every(kinds: list[str]) -> int | None:
    """Return n if exactly every n-th layer has full attention, and `None` if they are irregular.

    If no layer has full attention, n exceeds the number of layers.
    """
    full_layers = [layer for layer, kind in enumerate(kinds) if kind == "full_attention"]
    if not full_layers:
        return len(kinds) + 1

    period = full_layers[0] + 1
    is_periodic = full_layers == list(range(period - 1, len(kinds), period))
    return period if is_periodic else None


def _linear_attention(config: Config, fields: Fields) -> Fields:
    """Return the fields of a hybrid of Gated DeltaNet and full attention."""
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
    """Return the fields of a Mamba hybrid, in which each layer is a single block."""
    key = "layers_block_type"
    if words := config.listed(key, str):
        blocks = "".join(_LETTERS.get(word, "?") for word in words)
    else:
        key = "hybrid_override_pattern"
        blocks = str(config.values.get(key))

    if len(blocks) < fields["layers"] or not set(blocks) <= set(_LETTERS.values()):
        raise invalid(key, config.values.get(key), "a known kind of block for each layer")

    expert_fields = _experts(config, fields) if "E" in blocks else {}
    return {
        **expert_fields,
        "blocks": blocks,
        "mamba_heads": config.required("mamba_num_heads"),
        "mamba_head_size": config.required("mamba_head_dim"),
        "mamba_groups": config.required("n_groups"),
        "mamba_state_size": config.required("ssm_state_size"),
    }


def _implied_layer_types(config: Config, layers: int) -> list[str] | None:
    """Return `layer_types` for the model types that imply it by other keys; else `None`.

    Each branch lists the layers with a window, by the rule of that type in `transformers`.
    """
    if config.type == "smollm3":
        windowed = layers_without_rope(config, layers)
    elif config.type == "llama4":
        windowed = sorted(set(range(layers)).difference(layers_without_rope(config, layers)))
    elif config.type == "qwen2_moe":
        end = min(config.optional("max_window_layers") or 0, layers)
        windowed = list(range(0, end, 2))
    elif "max_window_layers" in config.traits.get("defaults", {}):
        start = config.optional("max_window_layers") or 0
        windowed = list(range(start, layers))
    else:
        return None

    kinds = dict.fromkeys(windowed, "window")
    return [kinds.get(layer, "full_attention") for layer in range(layers)]


def _window(config: Config, fields: Fields) -> Fields:
    """Return the fields of sliding-window or chunked attention; none if all attention is full."""
    layers = fields["layers"]
    chunk = config.optional("attention_chunk_size")
    window = chunk or config.optional("sliding_window")
    if not window or not config.flag("use_sliding_window", default=True):
        return {}

    # A window that covers every sequence matters only if its layers have another RoPE base.
    longest = config.optional("max_position_embeddings")
    if longest and window >= longest and "window_rope_base" not in config.traits["settings"]:
        return {}

    # Every `period`-th layer has full attention. A period of 1 thus leaves no window. A period
    # above `layers`, or a file with neither layer types nor a pattern, gives all layers a window.
    kinds = _per_layer(config, "layer_types", layers) or _implied_layer_types(config, layers)
    if kinds is None:
        period = config.optional("sliding_window_pattern", least=1)
    else:
        period = _full_attention_every(kinds)
        is_irregular = period is None
        if is_irregular:
            config.notes.append(
                f"The window of {window:,} tokens is left out, because full attention does not "
                "recur at a fixed interval; all layers count as full attention."
            )
            config.unsupported.append("layer_types")
            return {}
    if period == 1:
        return {}

    has_full_layers = period is not None and period <= layers
    return {
        "window": window,
        "chunked": True if chunk else None,
        "full_attention_every": period if has_full_layers else None,
    }


def _gemma4(config: Config, fields: Fields) -> Fields:
    """Return Gemma 4's separate heads of full attention, and its experts beside the dense block."""
    for key in ("hidden_size_per_layer_input", "num_kv_shared_layers"):
        if config.optional(key):
            raise uncountable(f"the model has `{key}`")

    # transformers makes the last layer one of full attention, whatever the file says.
    period = fields.get("full_attention_every")
    if not period or fields["layers"] % period != 0:
        raise uncountable("full attention does not recur at a fixed interval up to the last layer")

    # Full attention has its own number of key heads only if its keys are also its values.
    keys_as_values = config.flag("attention_k_eq_v")
    if not keys_as_values:
        config.values.pop("num_global_key_value_heads", None)
    if "per_layer_config" in config.values:
        _translate_per_layer_config(config, full_layers=fields["layers"] // period)

    gemma_fields = {
        "full_head_size": config.required("global_head_dim"),
        "full_key_value_heads": config.optional("num_global_key_value_heads", least=1),
        "full_keys_as_values": keys_as_values or None,
    }
    if config.flag("enable_moe_block"):
        gemma_fields |= _experts(config, fields) | {"shared_feed_forward": fields["feed_forward"]}
    return gemma_fields


def _translate_per_layer_config(config: Config, full_layers: int) -> None:
    """Set the `global` keys from `per_layer_config`, where transformers 5 saves those heads.

    It must have one entry for each of the `full_layers`, all equal and only about the heads.
    """
    global_keys = {
        "head_dim": "global_head_dim",
        "num_key_value_heads": "num_global_key_value_heads",
    }
    per_layer = config.values.get("per_layer_config")
    entries = list(per_layer.values()) if isinstance(per_layer, Mapping) else []

    first = entries[0] if entries else None
    is_uniform = entries == [first] * full_layers
    if not is_uniform or not isinstance(first, Mapping) or first.keys() - global_keys.keys():
        raise uncountable("`per_layer_config` sets more than the heads of full attention")

    for key, global_key in global_keys.items():
        config.values[global_key] = first.get(key, config.values[key])


_PART_READERS: Mapping[str, Callable[[Config, Fields], Fields]] = {
    "positions": _positions,
    "experts": _experts,
    "latent_attention": _latent_attention,
    "sparse_attention": _sparse_attention,
    "linear_attention": _linear_attention,
    "blocks": _blocks,
    "window": _window,
    "gemma4": _gemma4,
}
"""The reader of each name that `parts` in `hf_types.toml` can list."""


def _note_omissions(config: Config) -> None:
    """Add a note for each thing that the file describes and that is not read."""
    for part in ("vision", "audio"):
        if config.outer.get(f"{part}_config"):
            config.notes.append(f"Only the language model is read; the {part} part is left out.")

    depth = config.optional("num_nextn_predict_layers", "mtp_num_hidden_layers", "num_mtp_modules")
    if depth:
        config.notes.append(
            f"Multi-token prediction is left out; to train it, set `prediction_layers: {depth}`."
        )

    if config.outer.get("quantization_config") or config.values.get("quantization_config"):
        config.notes.append(
            "`quantization_config` describes the checkpoint; it sets neither precision nor bytes."
        )

    architectures = config.outer.get("architectures")
    if isinstance(architectures, list) and architectures:
        model_class = str(architectures[0])
        if not model_class.endswith(("CausalLM", "LMHeadModel", "ConditionalGeneration")):
            config.notes.append(
                f"`{model_class[:60]}` is counted as a language model, with an output layer."
            )
