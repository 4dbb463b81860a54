"""Keeps the 16-bit weights that a catalog name meant for expert placement up to release 0.12.

Such a name now means the publisher's checkpoint. These functions add the former weights to input
that a result or the service has stored.
"""

from collections.abc import Mapping
from typing import Any

from planner.loading.documents.tree import at, put
from planner.loading.shared.keys import written_model_name
from planner.models.descriptions.number_formats import WEIGHT_BYTES, format_in_name

WEIGHT_PATHS = (
    ("model", "weight_format"),
    ("model", "bytes_per_weight"),
    ("job", "parameter_bytes"),
)
"""The fields that state the weights."""
_BF16_BYTES = WEIGHT_BYTES["BF16"]


def omits_weights(written: Mapping[str, Any]) -> bool:
    """Return whether expert placement's input names a model, and leaves its weights to the name."""
    if written.get("problem") != "expert_placement" or written.get("schema_version") == 1:
        return False
    if any(at(written, path) is not None for path in WEIGHT_PATHS):
        return False

    # A repository id, a word such as `AWQ` and a `config.json` always had their own format.
    name = written_model_name(written)
    return name is not None and "/" not in name and not format_in_name(name)


def with_stored_weights(written: dict[str, Any], data: Mapping[str, Any]) -> dict[str, Any]:
    """Return a result's input with BF16 stated, if only that gives the weights in its `data`."""
    if not omits_weights(written) or data.get("schema_version") == 1:
        return written
    width = at(data, ("model", "bytes_per_weight")) or _BF16_BYTES
    if width != _BF16_BYTES:
        return written

    # Imported here, so that other problems load without this one.
    from planner.models.expert_placement.input.engine_support import UNKNOWN, family_of

    family = family_of(at(data, ("model", "name"))) or UNKNOWN
    generation = at(data, ("topology", "gpu_generation")) or "hopper"
    if family.precision == "BF16" or not family.is_published_for(generation):
        return written

    # Unlike a width, the format gives way to an override of either field.
    return _with_model_field(written, "weight_format", "BF16")


def with_former_weights(written: dict[str, Any]) -> dict[str, Any]:
    """Return input with the former width, under which a study's cases keep their identity."""
    if not omits_weights(written):
        return written
    return _with_model_field(written, "bytes_per_weight", _BF16_BYTES)


def _with_model_field(written: dict[str, Any], field: str, value: object) -> dict[str, Any]:
    if isinstance(written["model"], str):
        written = written | {"model": {"name": written["model"]}}
    changed: dict[str, Any] = put(written, ("model", field), value)
    return changed
