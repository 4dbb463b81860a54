"""Introspection of the pydantic types of an instance: which types may stand at a given path.

A field's annotation may be a union, so a place has several candidate types, each a `Kind`. `kinds`
takes an annotation apart, `Kind.child` steps into a field or an entry, and `kinds_matching`
keeps the candidates that suit the data. `kinds_at` repeats the last two steps along a path.

The class `Kind` is distinct from the field `kind`, the tag by which a user selects one record of a
union, as in `kind: leaf_spine`.
"""

import functools
import typing
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import NoneType, UnionType
from typing import Annotated, Any, Literal

from pydantic import BaseModel, Tag
from pydantic.fields import FieldInfo

from planner.loading.documents.paths import Path
from planner.loading.documents.tree import at, inside
from planner.models.base.docstrings import field_descriptions
from planner.models.base.quantities import Dimension, Quantity

ANY_KEY = ""
"""A step into a mapping with arbitrary keys, whose values all have the same type."""


@dataclass(frozen=True, slots=True)
class Kind:
    """One type that a value may have: a member of a union, without its annotations."""

    type: Any
    labels: frozenset[str] = frozenset()
    """The names by which the path of a pydantic error may refer to this member of a union."""
    dimension: Dimension | None = None
    """What it measures, such as a size or a rate; `None` unless it is a quantity with a unit."""

    @property
    def model(self) -> type[BaseModel] | None:
        """The type if it is a *record*, which is a pydantic model; otherwise `None`."""
        is_model = isinstance(self.type, type) and issubclass(self.type, BaseModel)
        return self.type if is_model else None

    @property
    def fields(self) -> dict[str, FieldInfo]:
        """The fields of a record by the names the user writes."""
        return _fields(self.model) if self.model is not None else {}

    @property
    def is_mapping(self) -> bool:
        """Whether any key may stand in it."""
        return _is_subclass(typing.get_origin(self.type) or self.type, Mapping)

    @property
    def has_extras(self) -> bool:
        """Whether it is a record that takes other keys too, which are checked later."""
        return self.model is not None and self.model.model_config.get("extra") == "allow"

    @property
    def is_list(self) -> bool:
        """Whether it is a list of values."""
        origin = typing.get_origin(self.type) or self.type
        return _is_subclass(origin, Sequence) and origin not in (str, bytes)

    @property
    def is_open(self) -> bool:
        """Whether nothing is known about what is inside."""
        return self.type is Any or self.type is object

    def child(self, step: str | int) -> "tuple[Kind, ...]":
        """Return the kinds of the value under a key or at a position; empty if there is none."""
        if isinstance(step, str):
            return self._value_kinds(step)
        return self._entry_kinds(step)

    def _value_kinds(self, key: str) -> "tuple[Kind, ...]":
        if self.model is not None:
            info = self.fields.get(key)
            return kinds(info.annotation, info.metadata) if info is not None else ()

        arguments = typing.get_args(self.type)
        if self.is_mapping and len(arguments) == 2:
            _, value_type = arguments
            return kinds(value_type)
        return ()

    def _entry_kinds(self, position: int) -> "tuple[Kind, ...]":
        arguments = typing.get_args(self.type)
        if not self.is_list or not arguments:
            return ()

        # `tuple[A, B]` has a type per position, whereas `tuple[A, ...]` and `list[A]` have one.
        has_fixed_length = len(arguments) > 1 and arguments[1] is not Ellipsis
        if not has_fixed_length:
            return kinds(arguments[0])
        return kinds(arguments[position]) if position < len(arguments) else ()


@functools.cache
def _fields(model: type[BaseModel]) -> dict[str, FieldInfo]:
    return {info.alias or name: info for name, info in model.model_fields.items()}


def kinds(annotation: Any, marks: Sequence[Any] = ()) -> tuple[Kind, ...]:
    """Return the types other than `None` that an annotation allows.

    `marks` is the field's `Annotated` metadata, which pydantic keeps apart from the annotation.
    """
    return tuple(_kinds(annotation, frozenset(), _dimension(marks)))


def _dimension(marks: Sequence[Any]) -> Dimension | None:
    return next((mark.dimension for mark in marks if isinstance(mark, Quantity)), None)


def _kinds(annotation: Any, labels: frozenset[str], dimension: Dimension | None) -> Iterator[Kind]:
    """Unwrap aliases, `Annotated` and unions, passing down the labels and the dimension."""
    origin = typing.get_origin(annotation)
    if isinstance(annotation, typing.TypeAliasType):
        yield from _kinds(annotation.__value__, labels, dimension)
    elif origin is Annotated:
        inner, *marks = typing.get_args(annotation)
        tags = {mark.tag for mark in marks if isinstance(mark, Tag)}
        yield from _kinds(inner, labels | tags, _dimension(marks) or dimension)
    elif origin is typing.Union or origin is UnionType:
        for member in typing.get_args(annotation):
            yield from _kinds(member, labels, dimension)
    elif annotation is not NoneType:
        kind = Kind(annotation)
        yield Kind(annotation, labels | set(_own_labels(kind)), dimension)


def _own_labels(kind: Kind) -> Iterator[str]:
    """Yield the names by which pydantic may label a record: its class name, or one of its tags."""
    if kind.model is not None:
        yield kind.model.__name__
        for info in kind.fields.values():
            yield from _literals(info)


def _literals(info: FieldInfo) -> tuple[str, ...]:
    """Return the values that a `Literal` field allows; empty for a field of another type."""
    if typing.get_origin(info.annotation) is not Literal:
        return ()
    return tuple(str(value) for value in typing.get_args(info.annotation))


def kinds_matching(candidates: Sequence[Kind], data: object) -> tuple[Kind, ...]:
    """Return the candidates that match `data` in shape and tags; all of them if none matches."""
    if isinstance(data, dict):
        mappings = [kind for kind in candidates if kind.model is not None or kind.is_mapping]
        matches = [kind for kind in mappings if _tags_agree(kind, data)] or mappings
    elif isinstance(data, list):
        matches = [kind for kind in candidates if kind.is_list]
    else:
        matches = []
    return tuple(matches or candidates)


def _tags_agree(kind: Kind, data: dict[str, Any]) -> bool:
    """Return whether each `Literal` field that `data` gives has a value that the record allows."""
    return all(
        key not in data or not _literals(info) or str(data[key]) in _literals(info)
        for key, info in kind.fields.items()
    )


def kinds_at(model: type[BaseModel], path: Path, data: object) -> tuple[Kind, ...]:
    """Return the kinds of the value at `path` in a record of type `model`.

    `data` is the whole record as plain data, or `None`. It only serves to choose within unions.
    """
    candidates: tuple[Kind, ...] = (Kind(model),)
    for step in path:
        parents = kinds_matching(candidates, data)
        candidates = tuple(child for kind in parents for child in kind.child(step))
        data = inside(data, step)  # `None` if the data has nothing there.
    return kinds_matching(candidates, data)


def implied_kind(model: type[BaseModel], path: Path, data: object) -> str | None:
    """Return the tag `kind` that the keys of the mapping at `path` imply; `None` if ambiguous.

    A tag is implied if only one record of the union suits the keys that the user has given.
    """
    given = at(data, path)
    candidates = kinds_at(model, path, data)
    if not isinstance(given, dict):
        return None

    # A key that no candidate has is reported later, with the field that it may have meant.
    known_keys = given.keys() & set(field_names(candidates))
    keys = {"kind"} | known_keys
    if keys == {"kind"}:
        return None

    # Of the records that have all these keys, prefer those that require no further key.
    suited = [record for record in candidates if keys <= record.fields.keys()]
    complete = [record for record in suited if _required_names(record) <= keys]
    tags = [tag for record in complete or suited for tag in _literals(record.fields["kind"])]
    return tags[0] if len(tags) == 1 else None


def _required_names(kind: Kind) -> set[str]:
    return {name for name, info in kind.fields.items() if info.is_required()}


def description_at(model: type[BaseModel], path: Path, data: object) -> str:
    """Return the description of the field at `path` in an instance; empty if it has none."""
    records = (kind.model for kind in kinds_at(model, path[:-1], data) if kind.model)
    texts = (field_descriptions(record).get(str(path[-1])) for record in records)
    return next(filter(None, texts), "")


def field_names(candidates: Sequence[Kind]) -> list[str]:
    """Return the names of the fields that the kinds have, each once."""
    return list(dict.fromkeys(name for kind in candidates for name in kind.fields))


def _is_subclass(candidate: Any, base: type) -> bool:
    return isinstance(candidate, type) and issubclass(candidate, base)
