"""The sizes of a mixture-of-experts model, from the catalog or from a whole transformer.

The functions return values for the fields of `fields.Model`, such as `layers` and `experts`.
"""

from typing import Any

from planner.models.base.field_errors import field_error
from planner.models.descriptions.catalog import model_catalog, model_fields_of
from planner.models.descriptions.tables import Edition
from planner.models.descriptions.transformer import Transformer

INPUT_ERRORS = {
    "moe-model-unknown": (
        "No mixture-of-experts model has this name.",
        "`model: {name: qwen3}`",
        "Use one of the names in the message, or give the sizes.",
    ),
}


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


def named_precision(name: object) -> dict[str, float]:
    """Return the width of the weights if a name, as the user wrote it, ends in `FP8`."""
    is_fp8 = isinstance(name, str) and name.lower().rstrip("/ ").endswith("fp8")
    return {"bytes_per_weight": 1.0} if is_fp8 else {}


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
