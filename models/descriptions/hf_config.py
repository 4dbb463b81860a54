"""Reads the `config.json` of a Hugging Face model into the fields of `Transformer`.

`read_hf_config` reads the dimensions of a dense model, then the further parts of the model's type
(experts, latent attention and so on), and last its settings, such as RoPE. `hf_types.toml` lists
the parts and the defaults of each `model_type`; they are the `config.traits`. What the fields
cannot hold becomes a note to the user, or an error if it changes the parameter count.

`config.optional` and `config.required` return the integer under the first of their keys that is
present, and reject one below `least`. `config.outer` is the whole file, `config.inner` the section
of the language model, and `config.values` that section with the defaults of its type.

Only model types whose parameter count was compared with `transformers` are read: the same keys
would silently give BERT 39 % too many parameters.
"""

import difflib
from collections.abc import Callable, Mapping
from typing import Any

from planner.models.descriptions.encoders import encoder_parameters
from planner.models.descriptions.hf_keys import Config, Fields, invalid, model_types, uncountable
from planner.models.descriptions.hf_modules import NAMED_TYPES
from planner.models.descriptions.hf_parts.attention import (
    read_latent_attention,
    read_linear_attention,
    read_sparse_attention,
    read_window,
)
from planner.models.descriptions.hf_parts.experts import read_experts
from planner.models.descriptions.hf_parts.gemma4 import read_gemma4
from planner.models.descriptions.hf_parts.mamba import read_blocks
from planner.models.descriptions.hf_settings.read import read_settings
from planner.models.descriptions.number_formats import WeightFormat, format_in_config
from planner.models.descriptions.variants import MAX_LAYERS

__all__ = ["is_hf_config", "longest_sequence", "model_types", "read_hf_config", "unread_keys"]

_MISSPELLING_SIMILARITY = 0.93
"""Similarity from which an unused key counts as a misspelling of an absent one."""


def is_hf_config(data: object) -> bool:
    """Return whether parsed data is a Hugging Face configuration and not a model description."""
    # The planner's own descriptions are marked by the key `kind`.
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
        # This abbreviation is too far from the real key to be found by similarity.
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
    fields["weight_format"] = _weight_format(config)
    if config.outer.get("vision_config"):
        fields["vision_encoder"] = encoder_parameters(config.type)
    _note_omissions(config, fields)
    return fields


def _weight_format(config: Config) -> WeightFormat | None:
    """Return the number format of a quantised checkpoint; `None` for any other."""
    key = "quantization_config"
    quantization = config.outer.get(key) or config.values.get(key)
    if not quantization:
        return None
    return format_in_config(quantization) if isinstance(quantization, Mapping) else "other"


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

    # A hybrid model may list the type of each layer, which then gives their number.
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
        "gated": not config.traits.get("plain"),  # A plain feed-forward block has two matrices.
        "tied": config.flag("tie_word_embeddings"),
        "biases": config.traits.get("biases"),
        "fused_projections": config.traits.get("fused_projections"),
        # The type is kept only if it cannot be recognised by the shape and the settings.
        "model_type": config.type if config.type in NAMED_TYPES else None,
    }


def _feed_forward_width(config: Config, hidden: int) -> int | None:
    """Return the inner width of a dense feed-forward block; `None` for a type without one."""
    if config.type == "gpt2":
        return config.optional("n_inner", least=1) or 4 * hidden
    if config.type == "qwen3_5_moe":  # All its feed-forward blocks consist of experts.
        return None
    return config.optional("intermediate_size_mlp", least=1) or config.required("intermediate_size")


def _positions(config: Config, _: Fields) -> Fields:
    """Return the number of learned position embeddings."""
    return {"positions": config.required("n_positions")}


_PART_READERS: Mapping[str, Callable[[Config, Fields], Fields]] = {
    "positions": _positions,
    "experts": read_experts,
    "latent_attention": read_latent_attention,
    "sparse_attention": read_sparse_attention,
    "linear_attention": read_linear_attention,
    "blocks": read_blocks,
    "window": read_window,
    "gemma4": read_gemma4,
}
"""The reader of each name that `parts` in `hf_types.toml` can list."""


def _note_omissions(config: Config, fields: Fields) -> None:
    """Add a note for each thing that the file describes and that is not read."""
    for part in ("vision", "audio"):
        if config.outer.get(f"{part}_config") and not fields.get(f"{part}_encoder"):
            config.notes.append(f"Only the language model is read; the {part} part is left out.")

    depth = config.optional("num_nextn_predict_layers", "mtp_num_hidden_layers", "num_mtp_modules")
    if depth:
        config.notes.append(
            f"Multi-token prediction is left out; to train it, set `prediction_layers: {depth}`."
        )

    if weight_format := fields["weight_format"]:
        config.notes.append(
            f"`quantization_config` gives `weight_format: {weight_format}`, which counts only in "
            "`expert_placement`."
        )

    architectures = config.outer.get("architectures")
    if isinstance(architectures, list) and architectures:
        model_class = str(architectures[0])
        if not model_class.endswith(("CausalLM", "LMHeadModel", "ConditionalGeneration")):
            config.notes.append(
                f"`{model_class[:60]}` is counted as a language model, with an output layer."
            )
