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

from pydantic import ValidationError

from planner.models.descriptions.hf_keys import Config, invalid
from planner.models.descriptions.settings import ModelSettings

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
_ORIGINAL_LENGTH = "original_max_position_embeddings"
_SCALING_KEYS = {
    "linear": {},
    "dynamic": {},
    "llama3": {
        "low_freq_factor": "low_frequency_factor",
        "high_freq_factor": "high_frequency_factor",
    },
    "yarn": {
        key: key
        for key in (
            "beta_fast",
            "beta_slow",
            "truncate",
            "mscale",
            "mscale_all_dim",
            "attention_factor",
        )
    },
    "longrope": {
        "short_factor": "short_factors",
        "long_factor": "long_factors",
        "attention_factor": "attention_factor",
    },
}
"""For each `rope_type`, its keys beyond the factor and the original length, with their fields."""
_WITHOUT_EFFECT = (
    "mrope_section",
    "mrope_interleaved",
    "max_position_embeddings",
    _ORIGINAL_LENGTH,
)
"""Keys of RoPE that may be left over. On text, multimodal RoPE is ordinary RoPE."""
_OPTIONAL_SCALING_KEYS = frozenset(_SCALING_KEYS["yarn"])
"""The parameters of scaling that a file may omit."""
_MAX_UNSUPPORTED = 100
"""The most names that the field `unsupported` holds."""
_MAX_KEY_LENGTH = 100
"""The characters of an unknown key that are reported."""


class _Draft:
    """The fields of `ModelSettings` that have been read so far.

    `origins` has the key and value in the file that gave each field, for error messages.
    """

    def __init__(self, config: Config) -> None:
        self.config = config
        self.fields: dict[str, Any] = dict(config.traits["settings"])
        self.fields["router"] = dict(config.traits.get("router", {}))
        self.origins: dict[str, tuple[str, object]] = {}

    def put(self, path: str, key: str, value: object) -> None:
        """Set the field at a dotted `path` to a value from the file's `key`, unless it is null."""
        if value is None:
            return
        record, _, field = path.rpartition(".")
        fields = self.fields[record] if record else self.fields
        fields[field] = value
        self.origins[path] = (key, value)

    def checked(self) -> ModelSettings:
        """Return the record; an error names the key of the file, not the field."""
        try:
            return ModelSettings.model_validate(self.fields)
        except ValidationError as errors:
            error = errors.errors()[0]
            path = ".".join(part for part in error["loc"] if isinstance(part, str))
            key, value = self.origins.get(path, (path, error["input"]))
            # Keep only the first clause of pydantic's "should be ..., unable to parse ...".
            reason = error["msg"].partition(", unable")[0].lower()
            raise invalid(key, value, f"valid ({reason})") from None


def read_settings(config: Config, shape: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of `ModelSettings` that differ from their defaults.

    `shape` holds the fields of `Transformer` that were read from the same file.
    """
    settings = _Draft(config)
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

    has_rope = config.traits["settings"].get("rope_share") != 0
    if has_rope:
        _read_rope(settings, config, shape)
    if _type_reads(config, "no_rope_layer_interval"):
        _read_no_rope_layers(settings, config, shape["layers"])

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
    for key, accepted in config.traits["only"].items():
        if config.values.get(key) not in (None, *accepted):
            config.unsupported.append(key)

    # Custom code may compute anything, unless the type's traits describe that very code.
    has_custom_code = "AutoModel" in str(config.outer.get("auto_map"))
    if has_custom_code and not config.traits.get("remote_code"):
        config.unsupported.append("auto_map")


def _read_activation(settings: _Draft, config: Config) -> None:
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


def _read_multipliers(settings: _Draft, config: Config, shape: Mapping[str, Any]) -> None:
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
        # Llama 4 counts positions from 1.
        unscaled_tokens = max(config.required("floor_scale") - 1, 1)
        settings.put("query_scaling_after", "floor_scale", unscaled_tokens)


def _mapping(key: str, value: object) -> dict[str, Any]:
    """Return a copy of the mapping under a key, without null entries; empty if it is null."""
    if value is None:
        return {}
    if not isinstance(value, Mapping):
        raise invalid(key, value, "a mapping")
    return {str(name): entry for name, entry in value.items() if entry is not None}


def _read_rope(settings: _Draft, config: Config, shape: Mapping[str, Any]) -> None:
    """Read the base of RoPE, the rotated share of a head, and the scaling for long contexts.

    Older files describe these in the section `rope_scaling`, and transformers 5 writes
    `rope_parameters` instead. If a file has both, the old section wins.
    """
    old_style = _mapping("rope_scaling", config.values.get("rope_scaling"))
    new_style = _mapping("rope_parameters", config.values.get("rope_parameters"))
    section = "rope_scaling" if old_style else "rope_parameters"  # The name used in messages.

    # `unread` has the entries that apply. They are removed as they are read.
    if new_style.keys() & {"full_attention", "sliding_attention"}:
        # The layers with and without a window have separate parameters.
        _read_window_rope(settings, config, new_style.get("sliding_attention"))
        full_attention = _mapping(f"{section}.full_attention", new_style.get("full_attention"))
        unread = (full_attention | old_style) or new_style
    else:
        unread = old_style or new_style or dict(config.traits.get("rope_parameters", {}))

    # Even where the old section wins, the new one supplies these two values if the old lacks them.
    base = unread.pop("rope_theta", new_style.get("rope_theta"))
    share = unread.pop("partial_rotary_factor", new_style.get("partial_rotary_factor"))
    settings.put("rope_base", f"{section}.rope_theta", base)
    _read_rotary_dim(settings, config, shape["head_size"])
    _read_rope_share(settings, config, section, share)

    if config.type == "ministral3" and unread.pop("llama_4_scaling_beta", None):
        original_length = unread.get(_ORIGINAL_LENGTH, 1)
        settings.put("query_scaling_after", f"{section}.{_ORIGINAL_LENGTH}", original_length)

    kind = _pop_scaling_kind(config, section, unread)
    if kind in _SCALING_KEYS:
        _read_scaling(settings, kind, section, unread)
    elif kind not in ("default", "mrope"):
        # Report the unknown kind instead of its parameters.
        config.unsupported.append(f"{section}.rope_type")
        return

    for key in unread:
        if key not in _WITHOUT_EFFECT:
            config.unsupported.append(f"{section}.{key[:_MAX_KEY_LENGTH]}")


def _pop_scaling_kind(config: Config, section: str, unread: dict[str, Any]) -> str:
    """Remove and return the kind of scaling, whose key is `rope_type` or else `type`."""
    kind = unread.pop("rope_type", unread.pop("type", "default"))
    if not isinstance(kind, str):
        raise invalid(f"{section}.rope_type", kind, "the name of a kind of scaling")
    if config.type == "phi3" and kind in ("su", "yarn"):
        return "longrope"  # Phi-3's files may have these other names for it.
    return kind


def _read_rotary_dim(settings: _Draft, config: Config, head_size: int | None) -> None:
    """Set the rotated share of a head from MiniMax-M2's `rotary_dim`, unless a key has given it."""
    is_share_given = "rope_share" in settings.origins
    if config.type == "minimax_m2" and head_size and not is_share_given:
        rotated_width = config.optional("rotary_dim", least=1)
        if rotated_width is not None:
            settings.put("rope_share", "rotary_dim", rotated_width / head_size)


def _read_rope_share(settings: _Draft, config: Config, section: str, share: object) -> None:
    """Set the rotated share of a head; `share` is the `partial_rotary_factor` in `section`."""
    can_rotate_part = "rope_share" in config.traits["settings"]
    if can_rotate_part:
        settings.put("rope_share", f"{section}.partial_rotary_factor", share)
        return

    # Other types rotate the whole head, so no other share may be asked for, here or at top level.
    asked_share = share or config.values.get("partial_rotary_factor")
    if asked_share not in (None, 1):
        config.unsupported.append("partial_rotary_factor")


def _read_window_rope(settings: _Draft, config: Config, parameters: object) -> None:
    """Set the RoPE base of the layers with a window, which cannot have any scaling."""
    section = "rope_parameters.sliding_attention"
    rope = _mapping(section, parameters)
    settings.put("window_rope_base", f"{section}.rope_theta", rope.pop("rope_theta", None))
    # Beside the base, only `rope_type: default` is acceptable; any other entry means scaling.
    if any(value != "default" for value in rope.values()):
        config.unsupported.append(section)


def _read_scaling(settings: _Draft, kind: str, section: str, unread: dict[str, Any]) -> None:
    """Move the parameters of a kind of scaling from `unread` to `settings`."""
    context_length = settings.checked().context_length or 1
    settings.fields["rope_scaling"] = {"kind": kind}

    # These kinds extend the context from an original length.
    if kind in ("llama3", "yarn", "longrope"):
        key_path = f"{section}.{_ORIGINAL_LENGTH}"
        given_length = _original_length(settings.config, key_path, unread.get(_ORIGINAL_LENGTH))
        original_length = given_length or context_length
        settings.put("rope_scaling.original_context", key_path, original_length)
        if kind in ("yarn", "longrope"):
            unread.setdefault("factor", context_length / original_length)

    field_of_key = {"factor": "factor", **_SCALING_KEYS[kind]}
    for key, field in field_of_key.items():
        if key not in unread and key not in _OPTIONAL_SCALING_KEYS:
            raise invalid(section, kind, f"complete: it lacks `{key}`")
        settings.put(f"rope_scaling.{field}", f"{section}.{key}", unread.pop(key, None))


def _original_length(config: Config, key_path: str, in_section: object) -> int | None:
    """Return the original length at the file's top level (as in Phi-3), or else `in_section`."""
    # `optional` validates only top-level values, so the section's value is stored as one.
    config.values[key_path] = in_section
    return config.optional(_ORIGINAL_LENGTH, key_path, least=1)


def layers_without_rope(config: Config, layers: int) -> list[int]:
    """Return the layers without RoPE; despite its name, `no_rope_layers` has a 0 for each."""
    if marks := config.listed("no_rope_layers", int):
        return [layer for layer, has_rope in enumerate(marks[:layers]) if not has_rope]
    every = config.required("no_rope_layer_interval")
    return list(range(every - 1, layers, every))


def _read_no_rope_layers(settings: _Draft, config: Config, layers: int) -> None:
    """Set `no_rope_every`, if the layers without RoPE recur at a fixed interval."""
    without_rope = layers_without_rope(config, layers)
    if not without_rope:
        return

    period = without_rope[0] + 1
    if without_rope == list(range(period - 1, layers, period)):
        settings.fields["no_rope_every"] = period
    else:
        config.unsupported.append("no_rope_layers")


def _read_router(settings: _Draft, config: Config, shape: Mapping[str, Any]) -> None:
    """Correct the type's router settings where the file switches off groups or balancing."""
    router = settings.fields["router"]
    is_greedy = config.type == "deepseek_v2" and config.values["topk_method"] in (None, "greedy")
    if is_greedy or not shape.get("expert_groups"):
        router.pop("groups_per_token", None)

    if not config.flag("seq_aux", default=True):
        router["balancing"] = "batch"
    if not settings.checked().router.balancing_coefficient:
        router["balancing"] = "none"
