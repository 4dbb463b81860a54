"""Looks up the dimensions of a published model, such as `llama-3-70b`, in the catalog.

The current edition of the catalog is `models.toml`. Old results store only a model's name, so they
read the "frozen" edition, which never changes. An entry may inherit from a `base` entry. Some
entries have only `moe`, the sizes of the experts, which is enough for `expert_placement`.
"""

import copy
from collections import Counter
from collections.abc import Container
from typing import Any

from planner.models.base.field_errors import field_error
from planner.models.descriptions import names
from planner.models.descriptions.encoders import encoder_parameters
from planner.models.descriptions.tables import Edition, active, table

INPUT_ERRORS = {
    "architecture-unknown": (
        "The model name is not in the catalog, or the `model_type` of a `config.json` is not "
        "supported.",
        "`model: llama`",
        "Use a name from the message, or give the model's dimensions.",
    ),
    "model-unsupported": (
        "The model has a feature for which this problem has no cost model.",
        "`deepseek-v3` in `operator_sharding`",
        "Use one of the problems that the message names.",
    ),
}
"""For each error code: its meaning, an example, and the fix."""

_NOT_FIELDS = ("aliases", "any_suffix", "base", "moe", "repository")
"""The keys of an entry that are not fields of `Transformer`."""

_DERIVED = (
    (r"rea[pm]\d*|(?<!data-)prun(ed?|ing)(?!-data)", "a pruned model", "experts"),
    (r"p?eagle\d+|peagle|draft-[\d.]+[mb]|nextn|dflash\d*|speculator", "a draft model", "experts"),
    # DeepSeek-V4's own DSpark checkpoints hold the whole model beside the draft.
    (r"^(?!deepseek-v4).*dspark", "a draft model", "experts"),
)
"""Words for a checkpoint that is named after a model of another shape. Each pattern is followed by
what it marks, and by the field with which a user takes charge of the shape."""

_DERIVED_BESIDE_PARENT = (
    (r"eagle|medusa|draft(er|model)?", "a draft model", "experts"),
    (r"\d+-?layers?", "a truncated model", "layers"),
)
"""Further such words, which fine-tunes use too. They count only directly beside the parent's
name: `Qwen3-8B-draft` and `EAGLE-Qwen3-8B` are draft models, but `draft-email-Qwen3-8B` is not."""

_BEFORE_PARENT = (r"v?\d", "for", "heads?", "meta", "model", "vicuna")
"""What may follow such a first word, besides a family of the catalog: `medusa-1.0-zephyr-7b`."""


def model_catalog(edition: Edition | None = None) -> names.Catalog:
    """Return the entries of the catalog by name.

    Without an `edition`, the `active` one applies, which the caller's context has selected.
    """
    return _frozen_catalog() if (edition or active()) == "frozen" else table("models", edition)


def _frozen_catalog() -> names.Catalog:
    """Return the frozen edition in the form of `models.toml`.

    It is stored as two tables, which are merged here. `architectures` maps a name to a full shape.
    Each entry of `known_models` has the sizes of some experts, and the `names` of their models.
    """
    catalog = {name: dict(shape) for name, shape in table("architectures", "frozen").items()}
    moe_models = table("known_models", "frozen")["models"]

    # A prefix of a name, such as `olmoe` of `olmoe-1b-7b`, is an alias if no other name has it.
    prefix_counts: Counter[str] = Counter()
    for model in moe_models:
        for name in model["names"]:
            prefix_counts.update(_prefixes(name))

    for model in moe_models:
        sizes = {field: size for field, size in model.items() if field != "names"}
        for name in model["names"]:
            entry = catalog.setdefault(name, {})
            aliases = [prefix for prefix in _prefixes(name) if prefix_counts[prefix] == 1]
            # With `any_suffix`, the name also matches if further words follow it.
            entry |= {"moe": sizes, "any_suffix": True, "aliases": aliases}

            # Only a full shape has `experts`. It takes the experts per token from `known_models`.
            if "experts" in entry:
                entry["experts_per_token"] = sizes["experts_per_token"]
    return catalog


def _prefixes(name: str) -> list[str]:
    """Return a name up to each of its hyphens: `olmoe` and `olmoe-1b` for `olmoe-1b-7b`."""
    return [name[:end] for end, letter in enumerate(name) if letter == "-"]


def has_only_experts(name: str) -> bool:
    """Return whether the catalog knows the experts of a model, but not its other layers."""
    catalog = model_catalog()
    keys = names.matches(name, catalog)  # Several if the name is ambiguous.
    return len(keys) == 1 and "layers" not in _entry(catalog, keys[0])


def _entry(catalog: names.Catalog, key: str) -> dict[str, Any]:
    """Return an entry together with the keys that it inherits from its `base`."""
    entry = catalog[key]
    base = catalog.get(entry.get("base", ""), {})
    return {**base, **entry}


def lacks_shape(name: object, given: Container[str] = ()) -> tuple[str, str] | None:
    """Return what a pruned or draft model is and which field it needs, unless that is `given`."""
    for pattern, kind, field in _DERIVED:
        if field not in given and names.has_word(name, pattern):
            return kind, field

    for pattern, kind, field in _DERIVED_BESIDE_PARENT:
        head = names.before_word(name, pattern)
        if field in given or head is None:
            continue

        catalog = model_catalog()
        parent_start = "|".join((*_BEFORE_PARENT, *sorted(names.families(catalog))))
        precedes_parent = names.has_word(name, rf"^({pattern})-({parent_start})\d*")
        if precedes_parent or names.matches(head, catalog, by_prefix=False):
            return kind, field
    return None


def refuse_other_shape(name: object, given: Container[str] = ()) -> None:
    """Raise a validation error if a name would get the shape of the model that it derives from."""
    lacking = lacks_shape(name, given)
    # Stored results, which read other editions, keep the meaning that their names had.
    if lacking is None or active() != "current":
        return

    kind, field = lacking
    message = f"`{str(name)[:80]}` names {kind}, whose shape the catalog does not have"
    fix = f"Give its `config.json`, or set `model.{field}` and any other size that differs."
    raise field_error("architecture-unknown", message, fix)


def model_fields_of(
    name: object, edition: Edition | None = None, *, given: Container[str] = ()
) -> dict[str, Any]:
    """Return the fields of `Transformer` for a name; an unknown name is a validation error.

    `given` has the names of the fields that the user overrides.
    """
    refuse_other_shape(name, given)
    catalog = model_catalog(edition)
    key = names.find(
        name, catalog, code="architecture-unknown", what="model", otherwise="give its dimensions"
    )

    entry = _entry(catalog, key)
    if "layers" not in entry:
        message = f"only the experts of `{key}` are known; its other layers cannot be described"
        fix = "Use the name in `expert_placement`, or give a shape that approximates the model."
        raise field_error("architecture-unknown", message, fix)

    fields = {field: value for field, value in entry.items() if field not in _NOT_FIELDS}
    if encoder := encoder_parameters(key):
        fields["vision_encoder"] = encoder
    return {"name": key, **copy.deepcopy(fields)}
