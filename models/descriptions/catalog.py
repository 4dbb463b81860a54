"""Looks up the dimensions of a published model, such as `llama-3-70b`, in the catalog.

The current edition of the catalog is `models.toml`. Old results store only a model's name, so they
read the "frozen" edition, which never changes. An entry may inherit from a `base` entry. Some
entries have only `moe`, the sizes of the experts, which is enough for `expert_placement`.
"""

import copy
from collections import Counter
from typing import Any

from planner.models.base.field_errors import field_error
from planner.models.descriptions import names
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


def model_fields_of(name: object, edition: Edition | None = None) -> dict[str, Any]:
    """Return the fields of `Transformer` for a name; an unknown name is a validation error."""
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
    return {"name": key, **copy.deepcopy(fields)}
