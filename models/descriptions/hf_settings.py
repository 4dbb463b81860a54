"""Reads `ModelSettings` from a `config.json`, with the meaning that `transformers` gives it."""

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
_ORIGINAL = "original_max_position_embeddings"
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
_WITHOUT_EFFECT = ("mrope_section", "mrope_interleaved", "max_position_embeddings", _ORIGINAL)
"""Keys of RoPE that may be left over. On text, multimodal RoPE is ordinary RoPE."""


class _Settings:
    """The fields of `ModelSettings` as they are read, and the key that gave each."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.fields: dict[str, Any] = dict(config.traits["settings"])
        self.fields["router"] = dict(config.traits.get("router", {}))
        self.origins: dict[str, tuple[str, object]] = {}

    def put(self, path: str, key: str, value: object) -> None:
        """Set the field at a dotted path, unless the value of the key is null."""
        if value is not None:
            record, _, field = path.rpartition(".")
            (self.fields[record] if record else self.fields)[field] = value
            self.origins[path] = (key, value)

    def checked(self) -> ModelSettings:
        """Return the record; an error names the key of the file, not the field."""
        try:
            return ModelSettings.model_validate(self.fields)
        except ValidationError as errors:
            error = errors.errors()[0]
            path = ".".join(part for part in error["loc"] if isinstance(part, str))
            key, value = self.origins.get(path, (path, error["input"]))
            raise invalid(
                key, value, f"valid ({error['msg'].partition(', unable')[0].lower()})"
            ) from None


def read_settings(config: Config, shape: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of `ModelSettings` that differ from their defaults."""
    settings = _Settings(config)
    for key, paths in config.traits["keys"].items():
        for path in paths:
            settings.put(path, key, config.values.get(key))
    _note_unsupported_keys(config)
    _activation(settings, config)
    _multipliers(settings, config, shape)
    if "use_qk_norm" in config.traits.get("defaults", {}) and not config.flag("use_qk_norm"):
        del settings.fields["qk_norm"]
    if config.type == "gpt2" and config.values.get("embd_pdrop") != config.values["resid_pdrop"]:
        config.unsupported.append("embd_pdrop")
    if config.traits["settings"].get("rope_share") != 0:
        _rope(settings, config, shape)
    if "no_rope_layer_interval" in config.traits.get("defaults", {}):
        _no_rope(settings, config, shape["layers"])
    if shape.get("experts"):
        _router(settings, config, shape)
    else:
        del settings.fields["router"]
    unsupported = (*settings.fields.get("unsupported", ()), *config.unsupported)
    settings.fields["unsupported"] = list(dict.fromkeys(unsupported))[:100]
    return settings.checked().model_dump(mode="json", exclude_defaults=True)


def _note_unsupported_keys(config: Config) -> None:
    for key, accepted in config.traits["only"].items():
        if config.values.get(key) not in (None, *accepted):
            config.unsupported.append(key)
    if "AutoModel" in str(config.outer.get("auto_map")) and not config.traits.get("remote_code"):
        config.unsupported.append("auto_map")  # Its own code may compute anything.


def _activation(settings: _Settings, config: Config) -> None:
    key = config.traits["activation_key"]
    if not key or (name := config.values.get(key)) is None:
        return
    if not isinstance(name, str):
        raise invalid(key, name, "the name of an activation")
    name = name.strip().lower()
    if config.type == "gemma" and name == "gelu":  # The published files mean the approximation.
        name = "gelu_pytorch_tanh"
    if name not in _ACTIVATIONS:
        config.unsupported.append(key)
    settings.put("activation", key, _ACTIVATIONS.get(name))


def _multipliers(settings: _Settings, config: Config, shape: Mapping[str, Any]) -> None:
    """Set the settings that are a function of a key, which the type's `defaults` then has."""
    defaults = config.traits.get("defaults", {})
    if config.traits.get("scaled_embeddings"):
        settings.fields["embedding_multiplier"] = math.sqrt(shape["hidden"])
    if "query_pre_attn_scalar" in defaults:
        scalar = config.positive("query_pre_attn_scalar")
        if scalar != shape["head_size"]:
            settings.put("attention_scale", "query_pre_attn_scalar", scalar**-0.5)
    if "logits_scaling" in defaults:
        settings.put("logit_multiplier", "logits_scaling", 1 / config.positive("logits_scaling"))
    if "floor_scale" in defaults and config.values["attn_temperature_tuning"]:
        # Llama 4 counts positions from 1.
        settings.put("query_scaling_after", "floor_scale", config.required("floor_scale") - 1 or 1)


def _mapping(key: str, value: object) -> dict[str, Any]:
    if value is not None and not isinstance(value, Mapping):
        raise invalid(key, value, "a mapping")
    return {str(name): each for name, each in (value or {}).items() if each is not None}


def _rope(settings: _Settings, config: Config, shape: Mapping[str, Any]) -> None:
    """Read `rope_scaling` or, as transformers 5 writes it, `rope_parameters`."""
    scaling = _mapping("rope_scaling", config.values.get("rope_scaling"))
    parameters = _mapping("rope_parameters", config.values.get("rope_parameters"))
    where = "rope_scaling" if scaling else "rope_parameters"
    if parameters.keys() & {"full_attention", "sliding_attention"}:
        _window_rope(settings, config, parameters.get("sliding_attention"))
        scaling = _mapping(f"{where}.full_attention", parameters.get("full_attention")) | scaling
    # Keys are removed as they are read, so that the others can be named.
    rope = scaling or parameters or dict(config.traits.get("rope_parameters", {}))
    # A `rope_scaling` that was added to a file of transformers 5 leaves the base where it is.
    base = rope.pop("rope_theta", parameters.get("rope_theta"))
    settings.put("rope_base", f"{where}.rope_theta", base)
    if config.type == "minimax_m2" and shape["head_size"] and "rope_share" not in settings.origins:
        rotated = config.optional("rotary_dim", least=1)
        settings.put("rope_share", "rotary_dim", rotated and rotated / shape["head_size"])
    share = rope.pop("partial_rotary_factor", parameters.get("partial_rotary_factor"))
    if "rope_share" in config.traits["settings"]:
        settings.put("rope_share", f"{where}.partial_rotary_factor", share)
    elif (share or config.values.get("partial_rotary_factor")) not in (None, 1):
        config.unsupported.append("partial_rotary_factor")
    if config.type == "ministral3" and rope.pop("llama_4_scaling_beta", None):
        settings.put("query_scaling_after", f"{where}.{_ORIGINAL}", rope.get(_ORIGINAL, 1))
    kind = rope.pop("rope_type", rope.pop("type", "default"))
    if not isinstance(kind, str):
        raise invalid(f"{where}.rope_type", kind, "the name of a kind of scaling")
    if config.type == "phi3" and kind in ("su", "yarn"):  # Earlier names.
        kind = "longrope"
    if kind in _SCALING_KEYS:
        _scaling(settings, kind, where, rope)
    elif kind not in ("default", "mrope"):
        rope = {"rope_type": kind}
    config.unsupported += [f"{where}.{key[:100]}" for key in rope if key not in _WITHOUT_EFFECT]


def _window_rope(settings: _Settings, config: Config, parameters: object) -> None:
    where = "rope_parameters.sliding_attention"
    rope = _mapping(where, parameters)
    settings.put("window_rope_base", f"{where}.rope_theta", rope.pop("rope_theta", None))
    if any(value != "default" for value in rope.values()):
        config.unsupported.append(where)


def _scaling(settings: _Settings, kind: str, where: str, rope: dict[str, Any]) -> None:
    """Move the parameters of a kind of scaling from `rope` to the settings."""
    longest = settings.checked().context_length or 1
    settings.fields["rope_scaling"] = {"kind": kind}
    if kind in ("llama3", "yarn", "longrope"):
        # Phi-3 has the original length beside the parameters, and that one counts.
        inner = f"{where}.{_ORIGINAL}"
        settings.config.values[inner] = rope.get(_ORIGINAL)
        original = settings.config.optional(_ORIGINAL, inner, least=1) or longest
        settings.put("rope_scaling.original_context", inner, original)
        if kind != "llama3":
            rope.setdefault("factor", longest / original)
    for key, field in {"factor": "factor", **_SCALING_KEYS[kind]}.items():
        if key not in rope and key not in _SCALING_KEYS["yarn"]:  # Those alone have defaults.
            raise invalid(where, kind, f"complete: it lacks `{key}`")
        settings.put(f"rope_scaling.{field}", f"{where}.{key}", rope.pop(key, None))


def layers_without_rope(config: Config, layers: int) -> list[int]:
    """Return the layers without RoPE; despite its name, `no_rope_layers` has a 0 for each."""
    if marks := config.listed("no_rope_layers", int):
        return [layer for layer, has_rope in enumerate(marks[:layers]) if not has_rope]
    every = config.required("no_rope_layer_interval")
    return list(range(every - 1, layers, every))


def _no_rope(settings: _Settings, config: Config, layers: int) -> None:
    if not (without := layers_without_rope(config, layers)):
        return
    every = without[0] + 1
    if without == list(range(every - 1, layers, every)):
        settings.fields["no_rope_every"] = every
    else:
        config.unsupported.append("no_rope_layers")


def _router(settings: _Settings, config: Config, shape: Mapping[str, Any]) -> None:
    router = settings.fields["router"]
    is_greedy = config.type == "deepseek_v2" and config.values["topk_method"] in (None, "greedy")
    if is_greedy or not shape.get("expert_groups"):
        router.pop("groups_per_token", None)
    if not config.flag("seq_aux", default=True):
        router["balancing"] = "batch"
    if not settings.checked().router.balancing_coefficient:
        router["balancing"] = "none"
