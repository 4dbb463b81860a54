"""JSON Schema generator that accepts the short forms of records, as their `Form` declares them."""

from typing import Any, get_args

from pydantic import BaseModel
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue

from planner.loading.validation.forms import form_of
from planner.models.descriptions.fabric import Fabric


class InputSchema(GenerateJsonSchema):
    """Generates the schema of records as users write them."""

    def tagged_union_schema(self, schema: Any) -> JsonSchemaValue:
        """Return `anyOf`, since a record without its `kind` may match several branches."""
        union = super().tagged_union_schema(schema)
        union["anyOf"] = union.pop("oneOf")
        return union

    def model_schema(self, schema: Any) -> JsonSchemaValue:
        """Return the schema of a record, with its implied fields, synonyms and list forms."""
        record = super().model_schema(schema)
        fields = record.get("properties", {})
        form = form_of(schema["cls"])

        if implied := implied_fields(schema["cls"]):
            record["required"] = [name for name in record["required"] if name not in implied]

        if {"a", "b"} <= fields.keys():  # A link may be `[a, b]` or `[a, b, {...}]`.
            record["type"] = ["object", "array"]

        if form.is_demands:  # A bare list stands for `pairs` or for `matrix`.
            record["type"] = ["object", "array"]
            record["anyOf"] = [{"type": "object"}, fields["pairs"], fields["matrix"]]

        if form.capability.fields:  # A quantum link may have the fields of its only capability.
            capability = form.capability.models[0].model_json_schema()
            fields |= capability["properties"]
            needed = capability.get("required", [])
            record["dependentRequired"] = dict.fromkeys(capability["properties"], needed)

        for name in filter(form.synonyms, form.fields):
            _add_synonyms(record, name, form.synonyms(name))
        return record


def _add_synonyms(record: JsonSchemaValue, name: str, synonyms: list[str]) -> None:
    """Accept other names for a field, as a pattern so that editors offer only the standard one."""
    pattern = f"^({'|'.join(synonyms)})$"
    record.setdefault("patternProperties", {})[pattern] = record["properties"][name]
    if name in record.get("required", ()):
        record["required"].remove(name)
        record["anyOf"] = [{"required": [word]} for word in (name, *synonyms)]


def implied_fields(model: type[BaseModel]) -> list[str]:
    """Return the required fields of a record that the loader can infer from its other fields."""
    kind = model.model_fields.get("kind")
    if kind is None or not kind.is_required():
        return []
    if form_of(model).graph is not None:
        return ["kind", "nodes"]
    has_fixed_kind = len(get_args(kind.annotation)) == 1
    return ["kind"] if has_fixed_kind or model is Fabric else []
