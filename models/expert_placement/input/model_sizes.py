"""The sizes and weight format of a mixture-of-experts model, from its name or description.

The functions return values for the fields of `fields.Model`, such as `layers` and `experts`.
"""

from collections.abc import Mapping
from typing import Any

from planner.models.base.field_errors import field_error
from planner.models.descriptions import names
from planner.models.descriptions.catalog import lacks_shape, model_catalog, model_fields_of
from planner.models.descriptions.number_formats import (
    SCALED_WEIGHT_BYTES,
    WEIGHT_BYTES,
    WeightFormat,
    format_in_name,
)
from planner.models.descriptions.tables import Edition, active
from planner.models.descriptions.transformer import Transformer
from planner.models.expert_placement.input.engine_support import UNKNOWN, Family, family_of

INPUT_ERRORS = {
    "moe-model-unknown": (
        "No mixture-of-experts model has this name, or the width of its weights is unknown.",
        "`model: {name: qwen3}`",
        "Use one of the names in the message, or give the sizes.",
    ),
}

_PUBLISHERS_IN_4_BITS = ("deepseek-ai", "moonshotai", "openai")
"""The owners of the repositories of the families that are published in 4 bits."""


def named_sizes(name: str | None, edition: Edition | None = None) -> dict[str, Any]:
    """Return the fields of `Model` for a key of the catalog; none for any other name."""
    entry = model_catalog(edition).get(name or "")
    if entry is None:
        return {}

    # An entry describes either a whole transformer, or under the key `moe` only its experts.
    if "moe" not in entry:
        return moe_sizes(Transformer.model_validate(model_fields_of(name, edition)))
    return {
        field: tuple(size) if isinstance(size, list) else size
        for field, size in entry["moe"].items()
    }


def longest_context(model: Transformer) -> int | None:
    """Return the tokens of the longest request, as SGLang derives them from a `config.json`."""
    if model.settings is None:
        return None

    length = model.settings.context_length
    scaling = model.settings.rope_scaling

    # A scaling that states no original context extends the model's own.
    if length and scaling and scaling.original_context is None:
        return int(scaling.factor * length)
    return length


def named_family(name: object) -> Family | None:
    """Return the family of a name as the user wrote it; `None` if it is unknown."""
    keys = names.matches(name, model_catalog())
    return family_of(keys[0]) if len(keys) == 1 else None


def named_format(name: object) -> WeightFormat | None:
    """Return the format that a name states, or else for a repository id the publisher's."""
    # Stored results, which read other editions of the catalog, hold their own width.
    if not isinstance(name, str) or active() != "current":
        return None
    if stated := format_in_name(name):
        return stated

    family = named_family(name)
    is_repository = "/" in name.rstrip("/ ")
    if family is None or not is_repository:
        return None

    # Models are quantised to 4 bits in post-training, so that their base models are still in FP8.
    if family.bytes_per_weight < 1 and names.has_word(name, "base"):
        return "FP8"

    # Trainers convert 4-bit weights to 16 bits, and by default save them in that width.
    if family.bytes_per_weight < 1 and _is_third_party_fine_tune(name):
        return None
    return family.precision


def _is_third_party_fine_tune(name: str) -> bool:
    """Return whether another owner has added words to a model's name, and kept its shape."""
    owner = name.rstrip("/ ").lower().split("/")[-2]
    if owner in _PUBLISHERS_IN_4_BITS or lacks_shape(name):
        return False
    return not names.matches(name, model_catalog(), by_prefix=False)


def _is_derived(name: str) -> bool:
    """Return whether a name is that of a base model or a fine-tune of the catalog's model."""
    return names.has_word(name, "base") or not names.matches(name, model_catalog(), by_prefix=False)


def name_in_version(name: object, schema_version: object) -> object:
    """Return a name without its owner in schema version 1, where an id means no more than that."""
    if schema_version != 1 or not isinstance(name, str):
        return name
    return name.rstrip("/ ").rpartition("/")[2]


def precision_fields(name: object, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the defaults of `bytes_per_weight` and `weight_format` for a name as it was written.

    `given` has the model's other fields. Raises a validation error if the width stays unknown.
    """
    weight_format = given.get("weight_format") or named_format(name)
    if weight_format == "other":
        if "bytes_per_weight" not in given:
            message = "the checkpoint is quantised, but the width of its weights is unknown"
            raise field_error("moe-model-unknown", message, "Set `model.bytes_per_weight`.")
        return {"weight_format": weight_format}

    # A stated width keeps a derived model from getting the published 4 bits.
    published = named_family(name) or UNKNOWN
    if weight_format is None and published.bytes_per_weight < 1 and _is_derived(str(name)):
        return {"bytes_per_weight": WEIGHT_BYTES["BF16"]}

    width = SCALED_WEIGHT_BYTES.get(str(weight_format))
    if width is None:
        return {}

    # A width alone means BF16 or FP8, unless the model is published in a narrower format.
    if weight_format in ("BF16", "FP8") and width <= published.bytes_per_weight:
        return {"bytes_per_weight": width} if weight_format == "FP8" else {}
    if weight_format == published.precision and "bytes_per_weight" in given:
        return {}
    return {"bytes_per_weight": width, "weight_format": weight_format}


def moe_sizes(model: Transformer) -> dict[str, Any]:
    """Return the fields of `Model` for a whole transformer, or raise a validation error."""
    label = f"`{model.name}`" if model.name else "the model"
    if model.experts and not model.moe_layers:
        message = f"{label} has only dense layers with `layers: {model.layers}`"
        raise field_error("moe-model-unknown", message, "Remove `model.layers`, or raise it.")
    if not model.moe_layers:
        fix = "Use a mixture-of-experts model, such as `deepseek-v3`."
        raise field_error("moe-model-unknown", f"{label} has no experts", fix)

    # Shared experts are counted in units of one routed expert.
    width = model.effective_expert_feed_forward
    shared_experts, remainder = divmod(model.shared_feed_forward or 0, width)
    if remainder or not model.gated:
        feature = "experts with two weight matrices"
        if remainder:
            feature = "shared experts of a different width"
        fix = "Give `layers`, `experts`, `experts_per_token`, `hidden` and `intermediate` instead."
        raise field_error(
            "model-unsupported", f"{label} has {feature}, which are not modelled here", fix
        )

    sizes = {
        "layers": len(model.moe_layers),
        "experts": model.experts,
        "experts_per_token": model.experts_per_token,
        "shared_experts": shared_experts,
        "groups": model.expert_groups,
        "dense_layers": tuple(sorted(set(range(model.layers)).difference(model.moe_layers))),
        "hidden": model.effective_expert_latent,
        "intermediate": width,
    }
    return {field: size for field, size in sizes.items() if size}
