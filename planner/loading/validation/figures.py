"""The quantities of an instance as they were understood, for people to check."""

import functools
import itertools
from collections.abc import Iterable, Mapping
from typing import Any, get_args

from pydantic import BaseModel

from planner.catalog import get
from planner.loading.documents.tree import exists
from planner.loading.shared.keys import shared_paths
from planner.models.base.instance import Instance
from planner.models.base.quantities import Dimension, Quantity
from planner.models.base.readable import readable


def figures(instance: BaseModel) -> dict[str, str]:
    """Return the quantities of an instance or description, by their field, as they were understood.

    Those of a list are one entry: `{"workload.flows.size": "1 MB to 64 MB"}`.
    """
    shown: dict[str, str] = {}
    is_normalised = isinstance(instance, Instance) and instance.is_normalised
    for path, dimension, values in _quantities((instance,), ""):
        if not (is_normalised and dimension.normalisable):
            ends = dict.fromkeys(readable(end, dimension, 6) for end in (min(values), max(values)))
            shown[path] = " to ".join(ends)
    return shown


def written_figures(instance: Instance) -> dict[str, str]:
    """Return `figures` with those of `cluster`, `model` and `job` in place of the derived ones."""
    written = dict(instance._written or {})
    problem = get(instance.problem)
    shared = shared_paths(written, problem)
    if not shared:
        return figures(instance)

    from planner.loading.shared.expand import descriptions_in

    shown = figures(descriptions_in(written, problem))
    for field, text in figures(instance).items():
        section, *inner = field.split(".")
        # The user may have added only some fields to a section that is otherwise derived.
        path = (section, *inner[:1]) if isinstance(written.get(section), dict) else (section,)
        if exists(written, path) and path not in shared:
            shown[field] = text
    return shown


def _quantities(
    records: Iterable[BaseModel], path: str
) -> Iterable[tuple[str, Dimension, list[float]]]:
    """Yield the values that were given of every field, over all the records at one path."""
    groups: dict[type[BaseModel], list[BaseModel]] = {}
    for record in records:
        groups.setdefault(type(record), []).append(record)
    for model, group in groups.items():
        for name, field in model.model_fields.items():
            dimension, holds_records = _contents(model, name)
            if dimension is None and not holds_records:
                continue
            given: list[Any] = [getattr(one, name) for one in group if name in one.model_fields_set]
            while any(isinstance(value, tuple | Mapping) for value in given):
                given = list(itertools.chain.from_iterable(map(_inside, given)))
            at = f"{path}{field.alias or name}"
            values = [value for value in given if isinstance(value, float)]
            if dimension is not None and values:
                yield at, dimension, values
            yield from _quantities((one for one in given if isinstance(one, BaseModel)), f"{at}.")


def _inside(value: Any) -> Iterable[Any]:
    if isinstance(value, Mapping):
        return value.values()
    return value if isinstance(value, tuple) else (value,)


@functools.cache
def _contents(model: type[BaseModel], name: str) -> tuple[Dimension | None, bool]:
    """Return what a field measures, and whether it holds records, wherever in its type."""
    field = model.model_fields[name]
    parts = [*field.metadata, field.annotation]
    for part in parts:  # The list grows while it is read.
        parts += [*getattr(part, "__metadata__", ()), *get_args(part)]
    dimensions = [part.dimension for part in parts if isinstance(part, Quantity)]
    holds_records = any(isinstance(part, type) and issubclass(part, BaseModel) for part in parts)
    return (dimensions[0] if dimensions else None), holds_records
