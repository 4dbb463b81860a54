"""Reads `ModelSettings` (RoPE, norms, activation, router) from a Hugging Face `config.json`.

Each key has the meaning that `transformers` gives it. `config.values` has the keys of the file, and
`config.traits` what `hf_types.toml` says about its model type. `read_settings` starts from the
settings that the type implies, copies the keys that map directly to a field, and then handles the
keys that need translation.

A key whose value the settings cannot hold is added to `config.unsupported`: such a model can be
planned, but gets no launch file.
"""

import math
from collections.abc import Mapping
from typing import Any

from planner.models.descriptions.hf_keys import Config, invalid
from planner.models.descriptions.hf_settings.draft import SettingsDraft
from planner.models.descriptions.hf_settings.rope import read_no_rope_layers, read_rope

_ACTIVATIONS = {
    "silu": "silu",
    "swish": "silu",
    "gelu": "gelu",
    "gelu_new": "gelu_tanh",
    "gelu_fast": "gelu_tanh",
    "gelu_pytorch_tanh": "gelu_tanh",
    "quick_gelu": "quick_gelu",
    "relu": "relu",
    "relu2": "squared_relu",
}
_MAX_UNSUPPORTED = 100
"""The most names that the field `unsupported` holds."""


def read_settings(config: Config, shape: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of `ModelSettings` that differ from their defaults.

    `shape` holds the fields of `Transformer` that were read from the same file.
    """
    # `put(path, key, value)` sets the field at `path` unless the value is `None`, and records the
    # `key` of the file from which it came. The trait `keys` lists the paths that each key sets.
    settings = SettingsDraft(config)
    for key, paths in config.traits["keys"].items():
        for path in paths:
            settings.put(path, key, config.values.get(key))

    _note_unsupported_keys(config)
    _read_activation(settings, config)
    _read_multipliers(settings, config, shape)
    if _type_reads(config, "use_qk_norm") and not config.flag("use_qk_norm"):
        del settings.fields["qk_norm"]
    if config.type == "gpt2" and config.values.get("embd_pdrop") != config.values["resid_pdrop"]:
        config.unsupported.append("embd_pdrop")  # The settings have one dropout for both.

    # `rope_share` is the share of a head that is rotated. If the type does not set it, it is 1.
    has_rope = config.traits["settings"].get("rope_share") != 0
    if has_rope:
        read_rope(settings, config, shape)
    if _type_reads(config, "no_rope_layer_interval"):
        read_no_rope_layers(settings, config, shape["layers"])

    if shape.get("experts"):
        _read_router(settings, config, shape)
    else:
        del settings.fields["router"]

    unsupported = (*settings.fields.get("unsupported", ()), *config.unsupported)
    settings.fields["unsupported"] = list(dict.fromkeys(unsupported))[:_MAX_UNSUPPORTED]
    return settings.checked().model_dump(mode="json", exclude_defaults=True)


def _type_reads(config: Config, key: str) -> bool:
    """Return whether the model type uses a key that only some do; those have a default for it."""
    return key in config.traits.get("defaults", {})


def _note_unsupported_keys(config: Config) -> None:
    """Record the keys with a value that the type does not accept, and any custom model code."""
    # The trait `only` lists, for some keys, the values that the settings can hold.
    for key, accepted in config.traits["only"].items():
        if config.values.get(key) not in (None, *accepted):
            config.unsupported.append(key)

    # `auto_map`, at the top level of the file (`outer`), names custom code. That may compute
    # anything, unless the type's traits describe that very code (`remote_code`).
    has_custom_code = "AutoModel" in str(config.outer.get("auto_map"))
    if has_custom_code and not config.traits.get("remote_code"):
        config.unsupported.append("auto_map")


def _read_activation(settings: SettingsDraft, config: Config) -> None:
    """Set the activation function, unless the type has a fixed one."""
    key = config.traits["activation_key"]
    if not key:
        return
    name = config.values.get(key)
    if name is None:
        return
    if not isinstance(name, str):
        raise invalid(key, name, "the name of an activation")

    name = name.strip().lower()
    if config.type == "gemma" and name == "gelu":  # The published files mean the approximation.
        name = "gelu_pytorch_tanh"
    if name not in _ACTIVATIONS:
        config.unsupported.append(key)
    settings.put("activation", key, _ACTIVATIONS.get(name))


def _read_multipliers(settings: SettingsDraft, config: Config, shape: Mapping[str, Any]) -> None:
    """Set the scale factors of embeddings, attention scores, logits and queries."""
    if config.traits.get("scaled_embeddings"):
        settings.fields["embedding_multiplier"] = math.sqrt(shape["hidden"])

    if _type_reads(config, "query_pre_attn_scalar"):
        scalar = config.positive("query_pre_attn_scalar")
        if scalar != shape["head_size"]:
            settings.put("attention_scale", "query_pre_attn_scalar", scalar**-0.5)

    if _type_reads(config, "logits_scaling"):
        settings.put("logit_multiplier", "logits_scaling", 1 / config.positive("logits_scaling"))

    if _type_reads(config, "floor_scale") and config.values["attn_temperature_tuning"]:
        # Llama 4 scales its queries from the position `floor_scale` on, counted from 1.
        unscaled_tokens = max(config.required("floor_scale") - 1, 1)
        settings.put("query_scaling_after", "floor_scale", unscaled_tokens)


def _read_router(settings: SettingsDraft, config: Config, shape: Mapping[str, Any]) -> None:
    """Correct the type's router settings where the file switches off groups or balancing."""
    router = settings.fields["router"]
    is_greedy = config.type == "deepseek_v2" and config.values["topk_method"] in (None, "greedy")
    if is_greedy or not shape.get("expert_groups"):
        router.pop("groups_per_token", None)

    # `seq_aux` says whether the balancing loss is taken per sequence, rather than per batch.
    if not config.flag("seq_aux", default=True):
        router["balancing"] = "batch"
    if not settings.checked().router.balancing_coefficient:
        router["balancing"] = "none"
