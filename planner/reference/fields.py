"""The fields of an instance as lists: one section for each record, from its docstrings."""

import inspect
import typing
from collections.abc import Iterator
from typing import Any, Literal

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from planner.loading.validation.schema import kinds
from planner.models.base.docstrings import field_descriptions
from planner.models.base.former import is_former
from planner.models.base.instance import Instance
from planner.models.base.quantities import Quantity
from planner.models.base.sidecar import Sidecar
from planner.reference.entries import Index, Section
from planner.reference.types import words

COMMON = {"problem", "schema_version", "name", "description", "source", "units"}
"""Fields of every instance, which `guides/writing_input.md` describes."""
TOP = "Fields"
"""The heading of a file's top level."""


def sections(model: type[BaseModel], page: str, index: Index, head: str = TOP) -> Iterator[str]:
    """Yield a Markdown section for `model`, and for each record in it that has none yet."""
    titles = _titles(model, head, index)
    index.records |= {record: Section(page, title) for record, title in titles.items()}
    replaced = {each.path: each.meaning for each in getattr(model, "_defaults", ())}
    for record in titles:
        yield from _section(record, index, replaced)


def former_rows(model: type[BaseModel]) -> Iterator[str]:
    """Yield a row of a Markdown table for each field of former behaviour in `model`."""
    for record, title in _titles(model, TOP, Index()).items():
        for name, info in record.model_fields.items():
            if is_former(info):
                path = f"{title}.{name}".removeprefix(f"{TOP}.")
                yield f"| `{path}` | {' '.join(field_descriptions(record)[name].split())} |"


def _titles(model: type[BaseModel], head: str, index: Index) -> dict[type[BaseModel], str]:
    """Return the heading of each record's section, from the head downwards.

    It is the path of the record; where several kinds may stand there, with the kind.
    """
    found: dict[type[BaseModel], str] = {}
    waiting: list[tuple[type[BaseModel], str]] = [(model, head)]
    while waiting:
        record, title = waiting.pop(0)
        if record in found or record in index.records:
            continue
        place = "" if title == TOP else f"{title.split(':')[0]}."
        if title in found.values():
            title = f"{title} ({record.__name__})"
        found[record] = title
        inner: list[tuple[type[BaseModel], str]] = []
        for name, info in record.model_fields.items():
            records = _records(info.annotation)
            for kind in records:
                tag = _tag(kind) if len(records) > 1 else None
                path = f"{place}{info.alias or name}"
                inner.append((kind, path if tag is None else f"{path}: {tag}"))
        waiting = inner + waiting
    return found


def _records(annotation: Any) -> list[type[BaseModel]]:
    """Return the records that may stand in a field, be it in lists; side-cars are no records."""
    found: dict[type[BaseModel], None] = {}
    for kind in kinds(annotation):
        if kind.model is not None:
            if not issubclass(kind.model, Sidecar):
                found[kind.model] = None
        elif typing.get_origin(kind.type) is not Literal:
            for argument in typing.get_args(kind.type):
                if argument is not Ellipsis:
                    found |= dict.fromkeys(_records(argument))
    return list(found)


def _tag(record: type[BaseModel]) -> str | None:
    """Return what tells a record from the others in its place: the word of its field `kind`."""
    info = record.model_fields.get("kind")
    if info is None or typing.get_origin(info.annotation) is not Literal:
        return None
    return ", ".join(map(str, typing.get_args(info.annotation)))


def _section(record: type[BaseModel], index: Index, replaced: dict[str, str]) -> Iterator[str]:
    """Yield the fields of a record; `replaced` has the defaults of version 2 by their paths."""
    section = index.records[record]
    yield f"## {section.title}\n"
    yield f"{inspect.cleandoc(record.__doc__ or '')}\n"

    def link(kind: type[BaseModel]) -> str:
        if issubclass(kind, Sidecar):
            return f"[file]({Section('guides/writing_input.md', 'Data files').url(section.page)})"
        target = index.records[kind]
        name = target.title.split(": ")[-1].split(".")[-1]
        return f"[{name}]({target.url(section.page)})"

    entries = {}
    for name, info in record.model_fields.items():
        is_common = issubclass(record, Instance) and name in COMMON
        if is_common or is_former(info):
            continue
        default = _default(info)
        if newer := replaced.get(f"{section.title}.{name}".removeprefix(f"{TOP}.")):
            default = f"default: {newer}; in version 1 {default.removeprefix('default ') or 'none'}"
        details = "; ".join(filter(None, (words(info, link), default)))
        meaning = " ".join((field_descriptions(record).get(info.alias or name) or "").split())
        entries[info.alias or name] = f" ({details}): {meaning}".removesuffix(": ")
    yield from index.listed(section, entries)


def _default(info: FieldInfo) -> str:
    if info.is_required():
        return "required"
    value = info.get_default(call_default_factory=True)
    if isinstance(value, BaseModel) or value in (None, (), {}):
        return ""
    quantity = next((mark for mark in info.metadata if isinstance(mark, Quantity)), None)
    if quantity is not None and isinstance(value, float):
        return f"default `{value:.10g} {quantity.dimension.unit}`"
    return f"default `{_as_written(value)}`"


def _as_written(value: Any) -> str:
    """Return a default as a user would write it in YAML."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, tuple | list):
        return f"[{', '.join(map(_as_written, value))}]"
    if isinstance(value, BaseModel):
        given = value.model_dump(exclude_defaults=True)
        return f"{{{', '.join(f'{key}: {_as_written(item)}' for key, item in given.items())}}}"
    return f"{value:.10g}" if isinstance(value, float) else str(value)
