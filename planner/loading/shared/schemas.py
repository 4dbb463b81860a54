"""Extension of a problem's JSON Schema by the shared descriptions `cluster`, `model` and `job`.

The schema of an instance record has only the problem's own fields. A file may instead have
descriptions, from which the loader derives those fields, so the published schema allows both.
"""

import functools
import json
from collections.abc import Sequence
from typing import Any

from planner.loading.shared.sources import Descriptions
from planner.loading.validation.json_schema import InputSchema

_PREFIX = "Shared"
"""Keeps the definitions apart from a problem's own `Gpu` or `Link`."""


def with_descriptions(schema: dict[str, Any], beside_model: Sequence[str]) -> dict[str, Any]:
    """Return the schema of a problem's instances with `cluster`, `model` and `job`.

    `beside_model` are the fields of the problem's own `model` that the shared one also takes.
    """
    shared_properties, shared_definitions = _description_schemas()
    properties = dict(schema["properties"])
    for name in beside_model:
        own_model = _referenced(properties["model"], schema)
        shared_model = shared_definitions[f"{_PREFIX}ModelSource"]
        shared_model["properties"][name] = own_model["properties"][name]

    # If the problem has an own field with the name of a description, either form is valid.
    for key in ("cluster", "model", "job"):
        if properties.get(key) is None:
            properties[key] = shared_properties[key]
        else:
            properties[key] = {"anyOf": [properties[key], shared_properties[key]]}

    if "models" in properties:
        entry = _referenced(properties["models"]["items"], schema)
        entry["properties"]["model"] = shared_properties["model"]

    # An instance needs either all its required own fields, or at least one description.
    has_own_fields = {"required": schema["required"]}
    has_cluster_or_job = [{"required": [key]} for key in ("cluster", "job")]
    return schema | {
        "properties": properties,
        "required": ["problem"],
        "anyOf": [has_own_fields, *has_cluster_or_job, _has_shared_model()],
        "$defs": schema.get("$defs", {}) | shared_definitions,
    }


def _description_schemas() -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the `properties` and the prefixed `$defs` of the descriptions, as users write them."""
    shared = json.loads(_shared_schema())
    definitions = {_PREFIX + name: definition for name, definition in shared["$defs"].items()}
    del definitions[f"{_PREFIX}_ListedModel"]  # The entries of `models` have the problem's type.

    for key in ("cluster", "model"):
        # A file or a catalog entry supplies the fields that are otherwise required.
        source = definitions[f"{_PREFIX}{key.title()}Source"]
        alternatives = (source.pop("required"), ["file"], ["base"])
        source["anyOf"] = [{"required": names} for names in alternatives]

        # The description may also be just a name.
        shared["properties"][key]["anyOf"].append({"type": "string"})
    return shared["properties"], definitions


def _referenced(reference: dict[str, Any], schema: dict[str, Any]) -> Any:
    """Return the definition in `schema` to which `{"$ref": "#/$defs/NAME"}` points."""
    name = reference["$ref"].rpartition("/")[2]
    return schema["$defs"][name]


@functools.cache
def _shared_schema() -> str:
    """Return the schema of the descriptions as text, from which each caller makes its own copy."""
    schema = Descriptions.model_json_schema(schema_generator=InputSchema)
    return json.dumps(schema).replace("#/$defs/", f"#/$defs/{_PREFIX}")


def _has_shared_model() -> dict[str, Any]:
    """Return a schema that requires `model` to be a description, which one of its keys shows."""
    marked = [{"required": [key]} for key in ("kind", "file", "base")]
    return {"required": ["model"], "properties": {"model": {"anyOf": marked}}}
