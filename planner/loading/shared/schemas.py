"""The JSON Schemas of description files, and what the descriptions add to that of an instance."""

import functools
import json
from collections.abc import Sequence
from typing import Any

from planner.loading.shared.sources import Descriptions

_PREFIX = "Shared"
"""Keeps the definitions apart from a problem's own `Gpu` or `Link`."""


def with_descriptions(schema: dict[str, Any], beside_model: Sequence[str]) -> dict[str, Any]:
    """Return the schema of a problem's instances with `cluster`, `model` and `job`.

    `beside_model` are the fields of the problem's own `model` that the shared one also takes.
    """
    shared = json.loads(_shared_schema())
    definitions = {_PREFIX + name: each for name, each in shared["$defs"].items()}
    del definitions[f"{_PREFIX}_ListedModel"]
    properties = dict(schema["properties"])
    for key in ("cluster", "model"):
        # A file or a catalog entry supplies the fields that are otherwise required.
        source = definitions[f"{_PREFIX}{key.title()}Source"]
        source["anyOf"] = [
            {"required": each} for each in (source.pop("required"), ["file"], ["base"])
        ]
        shared["properties"][key]["anyOf"].append({"type": "string"})
    for name in beside_model:
        own_model = schema["$defs"][properties["model"]["$ref"].rpartition("/")[2]]
        definitions[f"{_PREFIX}ModelSource"]["properties"][name] = own_model["properties"][name]
    for key in ("cluster", "model", "job"):
        own = properties.get(key)
        described = shared["properties"][key]
        properties[key] = described if own is None else {"anyOf": [own, described]}
    if "models" in properties:
        entry = schema["$defs"][properties["models"]["items"]["$ref"].rpartition("/")[2]]
        entry["properties"]["model"] = shared["properties"]["model"]
    any_shared = [{"required": [key]} for key in ("cluster", "job")]
    return schema | {
        "properties": properties,
        "required": ["problem"],
        "anyOf": [{"required": schema["required"]}, *any_shared, _has_shared_model()],
        "$defs": schema.get("$defs", {}) | definitions,
    }


@functools.cache
def _shared_schema() -> str:
    """Return the schema of the descriptions as text, from which each caller makes its own copy."""
    return json.dumps(Descriptions.model_json_schema()).replace("#/$defs/", f"#/$defs/{_PREFIX}")


def _has_shared_model() -> dict[str, Any]:
    marked = [{"required": [key]} for key in ("kind", "file", "base")]
    return {"required": ["model"], "properties": {"model": {"anyOf": marked}}}
