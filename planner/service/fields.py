"""The fields of an instance with their values, for a list in which people search."""

import itertools
import math
import typing
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Any, Literal

import yaml
from pydantic import BaseModel

from planner.catalog import get
from planner.loading.documents.paths import Path, format_path
from planner.loading.documents.tree import at, exists
from planner.loading.shared.expand import descriptions_in
from planner.loading.shared.sources import Descriptions
from planner.loading.validation.schema import description_at, field_names, kinds_at, offered_names
from planner.models.base.instance import Instance
from planner.service.bodies import Setting
from planner.studies.definition.values import label_of

MOST = 3000
"""Fields that are listed, those nearest to the top first."""
LONGEST = 16
"""Entries of a list of plain values that is one field."""
_ABOUT = {key: {"schema_version", "source", "file", "base"} for key in ("cluster", "model")}


def settings_of(instance: Instance, written: Any) -> list[Setting]:
    """Return the fields that `written`, the data of the file, gives; then those left out."""
    shared = descriptions_in(written, get(instance.problem))
    keys = [key for key in type(shared).model_fields if key in shared.model_fields_set - {"models"}]
    context = {"normalised": instance.is_normalised}
    whole = instance.model_dump(mode="json", by_alias=True, context=context)
    own = [key for key in whole if key not in Instance.model_fields and key not in keys]
    found = itertools.chain(
        _walk(type(shared), shared.model_dump(mode="json", exclude=_ABOUT), written, keys),
        _walk(type(instance), whole, written, own),
    )
    return sorted(itertools.islice(found, MOST), key=lambda setting: setting.is_default)


def text_of(value: Any) -> str:
    """Return a plain value as `--set` reads it."""
    return yaml.safe_dump(
        [value], default_flow_style=True, width=math.inf, allow_unicode=True, sort_keys=False
    ).strip()[1:-1]


def _walk(
    model: type[BaseModel], whole: dict[str, Any], written: Any, roots: Sequence[str]
) -> Iterator[Setting]:
    """Yield the fields under `roots`; `whole` is the data of a `model` with its defaults."""
    waiting: deque[Path] = deque((key,) for key in roots)
    while waiting:
        path = waiting.popleft()
        is_given, full = exists(written, path), at(whole, path)
        if not is_given and _is_former(model, path, whole):
            continue

        value = at(written, path) if is_given else full
        if isinstance(value, dict) and value:
            keys = value | full if isinstance(full, dict) else value
            waiting += [(*path, key) for key in itertools.islice(keys, MOST)]
        elif len(path) == 1 and isinstance(value, str) and model is Descriptions:
            waiting += [(*path, key) for key in full]
        elif isinstance(value, list) and not _is_plain(value):
            waiting += [(*path, place) for place in range(min(len(value), MOST) if is_given else 0)]
        if _is_typed_whole(value) and path[-1] != "name":
            meaning, choices = _described(model, path, whole)
            if choices == [value]:  # A `kind` cannot change without the fields beside it.
                continue
            yield Setting(
                path=format_path(path),
                value=label_of(value) if isinstance(value, float) else text_of(value),
                entry=_entry(whole, path),
                is_default=not is_given,
                meaning=meaning,
                choices=["true", "false"] if isinstance(value, bool) else choices,
            )


def _is_former(model: type[BaseModel], path: Path, data: Any) -> bool:
    """Return whether the field at `path` only restores the behaviour of an earlier release."""
    owners = kinds_at(model, path[:-1], data)
    return path[-1] in field_names(owners) and path[-1] not in offered_names(owners)


def _entry(data: Any, path: Path) -> str:
    for depth in range(len(path), 0, -1):
        if isinstance(path[depth - 1], int) and isinstance(record := at(data, path[:depth]), dict):
            # Links and flows have no name; they begin with their two ends.
            ends = (each for each in list(record.values())[:2] if isinstance(each, str))
            return str(record.get("name") or ", ".join(ends))
    return ""


def _is_plain(values: list[Any]) -> bool:
    return len(values) <= LONGEST and not any(isinstance(each, dict | list) for each in values)


def _is_typed_whole(value: Any) -> bool:
    """Return whether a value is one field; a short list of records is, so that it can grow."""
    if isinstance(value, list):
        return _is_plain(value) or (len(value) <= LONGEST and len(str(value)) <= 120)
    return not (isinstance(value, dict) and value)


def _described(model: type[BaseModel], path: Path, data: Any) -> tuple[str, list[str]]:
    """Return the meaning of a field, and the words that it may be."""
    meaning = description_at(model, path, data)
    words = (kind.type for kind in kinds_at(model, path, data))
    choices = [
        text_of(choice)
        for each in words
        if typing.get_origin(each) is Literal
        for choice in typing.get_args(each)
    ]
    return " ".join(meaning.split()), list(dict.fromkeys(choices))
