"""The catalog of published models."""

import copy
from typing import Any

from planner.models.descriptions import names
from planner.models.descriptions.tables import table


def model_fields_of(name: object) -> dict[str, Any]:
    """Return the fields of `Transformer` for a name; an unknown name is a validation error."""
    catalog = table("models")
    key = names.find(
        name, catalog, code="architecture-unknown", what="model", otherwise="give the shape"
    )
    fields = {field: value for field, value in catalog[key].items() if field != "aliases"}
    return {"name": key, **copy.deepcopy(fields)}
