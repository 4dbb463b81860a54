"""`Record`, the frozen pydantic base class of all inputs and plans, and the common field types.

Records build their validators on first use, so that commands start quickly. The annotated types at
the end, such as `Name`, `Count` and `Share`, give fields of the same kind the same limits.
"""

import functools
import re
from collections.abc import Mapping
from typing import Annotated, Any, Self, get_args

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, StringConstraints

from planner.models.base.docstrings import deferred, field_descriptions
from planner.models.base.numbers import NUMBER, SHARE, WHOLE


class Record(BaseModel):
    """A frozen set of named values; unknown keys, NaN and infinities are refused."""

    model_config = ConfigDict(
        frozen=True,
        # A command uses few of the records that it imports; this saves a quarter of its start-up.
        defer_build=True,
        # Parsing the docstrings of fields slows imports. The command line turns it off with the
        # flag `deferred`; the docstrings are then read when a JSON Schema is made.
        use_attribute_docstrings=not deferred.is_set(),
        extra="forbid",
        allow_inf_nan=False,
        arbitrary_types_allowed=True,
        ser_json_inf_nan="constants",
    )

    @classmethod
    def __get_pydantic_json_schema__(cls, core_schema: Any, handler: Any) -> dict[str, Any]:
        """Add the docstrings of the fields to the JSON Schema."""
        schema: dict[str, Any] = handler(core_schema)
        properties = handler.resolve_ref_schema(schema).get("properties", {})
        for key, text in field_descriptions(cls).items():
            if key in properties:
                properties[key]["description"] = text
        return schema

    @classmethod
    def model_rebuild(cls, **options: Any) -> bool | None:
        """Build the validators of nested records first, so that every parent reuses them."""
        pending: list[Any] = [info.annotation for info in cls.model_fields.values()]

        # Walk the field types, including those inside unions and containers. Records that refer to
        # each other have incomplete fields until they are built, and skip the walk.
        while pending and cls.__pydantic_fields_complete__ and not cls.__pydantic_complete__:
            annotation = pending.pop()
            pending += get_args(annotation)
            is_record = isinstance(annotation, type) and issubclass(annotation, Record)
            if is_record and annotation is not cls:
                annotation.model_rebuild(raise_errors=False)

        return super().model_rebuild(**options)

    def model_copy(self, *, update: Mapping[str, Any] | None = None, deep: bool = False) -> Self:
        """Return a copy with the fields in `update` replaced; their values are not validated."""
        copy = super().model_copy(update=update, deep=deep)
        if update:
            # pydantic copies cached properties too, which were computed from the old fields.
            for name in _cached_properties(type(self)) - update.keys():
                vars(copy).pop(name, None)
        return copy


@functools.cache
def _cached_properties(model: type) -> set[str]:
    """Return the names of a class's cached properties, including inherited ones."""
    names = set()
    for base in model.__mro__:
        for name, member in vars(base).items():
            if isinstance(member, functools.cached_property):
                names.add(name)
    return names


class ListValidator(BeforeValidator):
    """A validator that puts a single value into a list; its JSON Schema accepts both forms."""

    def __get_pydantic_json_schema__(self, core_schema: Any, handler: Any) -> dict[str, Any]:
        schema: dict[str, Any] = handler(core_schema)
        return {"anyOf": [schema, schema["items"]]} if handler.mode == "validation" else schema


ONE_OR_MORE = ListValidator(lambda value: [value] if isinstance(value, str | int) else value)
"""Lets a single text or integer stand for a list of one."""


class _NameValidator(BeforeValidator):
    """A validator that reads an integer as a name; its JSON Schema accepts both types."""

    def __get_pydantic_json_schema__(self, core_schema: Any, handler: Any) -> dict[str, Any]:
        schema: dict[str, Any] = handler(core_schema)
        return schema | {"type": ["string", "integer"]} if handler.mode == "validation" else schema


def _integer_as_text(name: object) -> object:
    """Convert an integer of up to 200 digits to a name, since nodes are often numbered."""
    return str(name) if type(name) is int and abs(name) < 10**200 else name


AS_TEXT = _NameValidator(_integer_as_text)
"""Lets an integer stand for its digits."""

Name = Annotated[
    str,
    StringConstraints(strict=True, min_length=1, max_length=200, pattern=r"^[^\s,;]+$"),
    AS_TEXT,
]
"""The name of a host, link or flow. It has no blanks, commas or semicolons, which separate values
in CSV files and on the command line."""


def node_name(node: object) -> str:
    """Return the name of a node; the node `(1, 2)` of a grid is `1_2`."""
    return "_".join(map(node_name, node)) if isinstance(node, tuple | list) else str(node)


def is_coordinates(node: object) -> bool:
    """Return whether a value is a node such as `(1, 2)` or `("leaf", 0)`, not a list of names."""
    if not isinstance(node, tuple | list):
        return False
    entry_types = set(map(type, node))
    return entry_types in ({int}, {int, str})


NODE_PATTERN = r"^[^\s,;]+( [^\s,;]+)*$"
_AS_NODE = BeforeValidator(lambda node: node_name(node) if is_coordinates(node) else node)
NodeName = Annotated[
    str,
    StringConstraints(strict=True, min_length=1, max_length=200, pattern=NODE_PATTERN),
    _AS_NODE,
    AS_TEXT,
]
"""The name of a node of a network, which may have single spaces between its words."""

_SELECTION_WORD = r"([^\s,;]|\[[0-9,-]*\])+"
SELECTION_PATTERN = rf"^{_SELECTION_WORD}( {_SELECTION_WORD})*$"
NodeSelection = Annotated[
    str,
    StringConstraints(strict=True, min_length=1, max_length=2_000, pattern=SELECTION_PATTERN),
    _AS_NODE,
    AS_TEXT,
]
"""The name of a node, a range such as `leaf[1-4,7]`, or a pattern with `*` and `?`."""


def _split_at_commas(value: object) -> object:
    """Return a text as the list of its items; a comma inside brackets belongs to a range."""
    if isinstance(value, str):
        return [item.strip() for item in re.split(r",(?![^\[\]]*\])", value)]
    return [value] if isinstance(value, int) else value


NodeSelections = Annotated[tuple[NodeSelection, ...], ListValidator(_split_at_commas)]
"""Several of them, as a list or in one text as Slurm writes it: `gpu[01-04],gpu09`."""

Text = Annotated[str, StringConstraints(strict=True, max_length=10_000)]
"""Free text: a description or the source of the figures."""

# `WHOLE`, `NUMBER` and `SHARE` also accept numbers as text, such as `1e6`, `1_000.5` and `90 %`.
Count = Annotated[int, Field(strict=True, ge=1, le=10_000_000), WHOLE]
"""A number of things, at least one."""

Index = Annotated[int, Field(strict=True, ge=0, le=2**53), WHOLE]
"""A position, counted from zero."""

Number = Annotated[float, Field(ge=0), NUMBER]
"""A finite number, zero or more, without a unit."""

Share = Annotated[float, Field(ge=0, le=1), SHARE]
"""A share from 0 to 1, or in per cent."""
