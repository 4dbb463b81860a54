"""Checked access to the keys of a Hugging Face `config.json`, with the defaults of its model type.

`Config` wraps a parsed file. Its methods return a key's value as an integer, flag, list or number,
and raise a validation error that names the key if the value is unusable. `hf_types.toml` describes
each supported `model_type`.
"""

import functools
import re
import tomllib
from collections.abc import Mapping
from importlib import resources
from typing import Any

from pydantic_core import PydanticCustomError

from planner.models.base.field_errors import field_error
from planner.models.descriptions.settings import merged

# For the reference manual: the meaning of each error code, an example, and the fix.
INPUT_ERRORS = {
    "hf-config": (
        "A Hugging Face `config.json` lacks a key, or has a value that cannot be used.",
        '`"num_hidden_layers": "many"`',
        "Correct the key that the message names, or download the file again.",
    ),
}

Fields = dict[str, Any]
"""Fields of `Transformer`, the planner's description of a model; `None` leaves a field out."""

BY_HAND = (
    "Describe the model by hand: `model: {kind: transformer, layers: ..., hidden: ..., heads: ..., "
    "key_value_heads: ..., feed_forward: ..., vocabulary: ..., gated: ..., tied: ...}`, with "
    "`experts`, `experts_per_token` and `expert_feed_forward` if it has experts."
)


@functools.cache
def model_types() -> Mapping[str, Mapping[str, Any]]:
    """Return the types that are read, as `hf_types.toml` describes them."""
    file = resources.files("planner.models.descriptions") / "hf_types.toml"
    tables = tomllib.loads(file.read_text(encoding="utf-8"))

    # Each type inherits from the earlier type that it is `like`, or else from `common`.
    types = {"common": tables.pop("common")}
    for name, table in tables.items():
        types[name] = merged(types[table.get("like", "common")], table)
    del types["common"]
    return types


def uncountable(what: str) -> PydanticCustomError:
    """Return the error for a model that the fields of `Transformer` cannot describe."""
    return field_error(
        "architecture-unknown", f"{what}, so its parameters cannot be counted", BY_HAND
    )


def invalid(key: str, value: object, expected: str) -> PydanticCustomError:
    """Return the error for a key whose value is not what is `expected`."""
    message = f"`{key}` in config.json is `{str(value)[:40]}`, not {expected}"
    context = {"message": message, "fix": "Correct it, or download the file again.", "key": key}
    return PydanticCustomError("hf-config", "{message}", context)


def place_of(error: PydanticCustomError, data: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the path in the file of the key that an error names; empty if it has none."""
    path = tuple((error.context or {}).get("key", "").split("."))  # `invalid` stores this key.

    # A multimodal model has the keys of its language model in the section `text_config`.
    inner = data.get("text_config")
    if isinstance(inner, Mapping) and path[0] in inner:
        return ("text_config", *path)
    return path if path[0] in data else ()


class _Values(dict[str, Any]):
    """A mapping that records which keys were asked for, so that unused keys can be reported."""

    asked: frozenset[str] = frozenset({"model_type", "architectures"})
    """The keys read so far. The two that name the model are never reported as unused."""

    def get(self, key: str, default: Any = None) -> Any:
        """Return a value, or the default."""
        self.asked |= {key}
        return super().get(key, default)


def _supported_type(outer: Mapping[str, Any], inner: Mapping[str, Any]) -> str:
    """Return the `model_type` of the language model; raises an error unless it is supported.

    `outer` is the whole file, and `inner` its section for the language model.
    """
    written = inner.get("model_type") or outer.get("model_type")
    if written is None:
        raise uncountable("config.json has no `model_type`")

    # The language model of a multimodal type has a name such as `gemma3_text`.
    model_type = str(written).removesuffix("_text")
    if re.search(r"bert|^m?t5$|bart$|^electra$", model_type):
        message = f"`{model_type[:60]}` is an encoder or encoder-decoder model"
        fix = "Only decoder-only language models can be planned."
        raise field_error("architecture-unknown", message, fix)
    if model_type not in model_types():
        raise uncountable(f"the model type `{str(written)[:60]}` is not known")
    return model_type


class Config:
    """The keys of the language model, checked as they are read.

    Attributes
    ----------
    outer
        The whole file.
    inner
        The section of the language model: `text_config` if there is one, else the whole file.
    type
        Its `model_type`.
    traits
        The entry of that type in `hf_types.toml`.
    values
        `inner` with the type's defaults. It records the keys that are read with `get`.
    notes
        Sentences for the user on the parts of the model that were left out while reading the file.
    unsupported
        The keys whose values the planner's description of a model cannot express.
    """

    def __init__(self, outer: Mapping[str, Any]) -> None:
        inner = outer.get("text_config") or outer
        if not isinstance(inner, Mapping):
            raise invalid("text_config", inner, "a mapping")

        self.outer = outer
        self.inner = inner
        self.type = _supported_type(outer, inner)
        self.traits = model_types()[self.type]
        self.notes: list[str] = []
        self.unsupported: list[str] = []

        defaults = self.traits.get("defaults", {})
        self.values = _Values({**defaults, **inner})

        # Either section may say whether the embeddings are tied, and the inner one normally wins.
        # For the Qwen3 types the outer one does, because the transformers library saves
        # Qwen3-VL-MoE with an inner value that it does not use.
        sections = (outer, inner) if self.type.startswith("qwen3") else (inner, outer)
        tied = defaults.get("tie_word_embeddings", False)
        for section in sections:
            if section.get("tie_word_embeddings") is not None:
                tied = section["tie_word_embeddings"]
                break
        self.values["tie_word_embeddings"] = tied

    def optional(self, *keys: str, least: int = 0) -> int | None:
        """Return the integer, at least `least`, under the first key that is present; or `None`."""
        for key in keys:
            value = self.values.get(key)
            if value is None:
                continue

            # A quoted number and a float such as 4096.0 are accepted too, but a boolean is not.
            if isinstance(value, str) and re.fullmatch(r"[0-9]{1,10}", value.strip()):
                value = int(value)
            is_in_range = type(value) in (int, float) and least <= value <= 10**9
            if not is_in_range or value % 1 != 0:
                raise invalid(key, value, f"an integer from {least} to 1e9")
            return int(value)
        return None

    def required(self, *keys: str) -> int:
        """Return the positive integer under the first of the keys that is present."""
        value = self.optional(*keys, least=1)
        if value is None:
            message = f"config.json of type `{self.type}` lacks `{keys[0]}`"
            raise field_error("hf-config", message, "Add it, or download the complete file.")
        return value

    def flag(self, key: str, *, default: bool = False) -> bool:
        """Return the boolean under a key, or `default` if the key is absent."""
        value = self.values.get(key)
        if value is None:
            return default
        if not isinstance(value, bool):
            raise invalid(key, value, "true or false")
        return value

    def listed(self, key: str, kind: type) -> list[Any] | None:
        """Return the list under a key, whose items must be of `kind` (str or int); or `None`."""
        value = self.values.get(key)
        if value is None:
            return None
        if not isinstance(value, list | tuple) or any(type(item) is not kind for item in value):
            raise invalid(key, value, f"a list of {'names' if kind is str else 'integers'}")
        return list(value)

    def per_layer(self, key: str, layers: int) -> list[str] | None:
        """Return the list under `key`, with one word per layer; `None` if the key is absent."""
        words = self.listed(key, str)
        if words is None:
            return None
        if len(words) < layers:
            raise invalid(key, f"{len(words)} entries", f"one for each of the {layers} layers")
        return words[:layers]  # A model that was shortened may still have the longer list.

    def positive(self, key: str) -> float:
        """Return the number under a key, which must be present, positive and not extreme."""
        value: Any = self.values.get(key)
        if type(value) not in (int, float) or not 1e-30 < value < 1e30:
            raise invalid(key, value, "a positive number")
        return float(value)
