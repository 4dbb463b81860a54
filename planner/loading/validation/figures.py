"""Summary of an instance's quantities with their units, so that a user can spot a misread value."""

import functools
import itertools
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple, get_args

from pydantic import BaseModel

from planner.catalog import get
from planner.loading.documents.tree import exists
from planner.loading.shared.keys import shared_paths
from planner.models.base.instance import Instance
from planner.models.base.quantities import LINK_RATE, Dimension, PerSecond, Quantity
from planner.models.base.readable import readable

_DIGITS = 6
"""Significant digits that are shown."""


class _FieldValues(NamedTuple):
    """All values that the user gave for one field, in base units."""

    path: str
    dimension: Dimension
    values: list[float]


def figures(instance: BaseModel) -> dict[str, str]:
    """Return the quantities of an instance, or of another record, as text by field path.

    The values of a field in a list become one range: `{"workload.flows.size": "1 MB to 64 MB"}`.
    """
    is_normalised = isinstance(instance, Instance) and instance.is_normalised

    texts: dict[str, str] = {}
    for path, dimension, values in _quantities((instance,), ""):
        if is_normalised and dimension.normalisable:
            continue  # With `units: normalised`, sizes and rates are bare numbers.

        smallest = readable(min(values), dimension, _DIGITS)
        largest = readable(max(values), dimension, _DIGITS)
        texts[path] = smallest if smallest == largest else f"{smallest} to {largest}"
    return texts


def written_figures(instance: Instance) -> dict[str, str]:
    """Return the `figures` of the fields that the user wrote.

    A user may write *descriptions* (`cluster`, `model` and `job`), from which the loader derives
    the problem's own fields. The quantities of the descriptions then replace the derived ones.
    """
    written = dict(instance._written or {})  # The data of the file, before anything was derived.
    problem = get(instance.problem)
    description_paths = shared_paths(written, problem)  # Such as `[("cluster",), ("job",)]`.
    if not description_paths:
        return figures(instance)

    from planner.loading.shared.expand import descriptions_in

    texts = figures(descriptions_in(written, problem))
    for field, text in figures(instance).items():
        # Add the fields that the user wrote beside the descriptions. A section may be partly
        # derived, so `workload.flows.size` counts only if `workload.flows` was written.
        keys = tuple(field.split("."))
        path = keys[:2] if isinstance(written.get(keys[0]), dict) else keys[:1]
        if exists(written, path) and path not in description_paths:
            texts[field] = text
    return texts


def _quantities(records: Iterable[BaseModel], prefix: str) -> Iterable[_FieldValues]:
    """Yield the values of each quantity in some records, and in the records inside them.

    The records all stand at the path `prefix`, for example as the entries of one list.
    """
    records_by_type: dict[type[BaseModel], list[BaseModel]] = {}
    for record in records:
        records_by_type.setdefault(type(record), []).append(record)

    for model, group in records_by_type.items():
        for name, field in model.model_fields.items():
            dimension, holds_records = _contents(model, name)
            if dimension is None and not holds_records:
                continue

            path = f"{prefix}{field.alias or name}"
            given = [getattr(record, name) for record in group if name in record.model_fields_set]
            values = _flattened(given)
            numbers = [value for value in values if isinstance(value, float)]
            if any(isinstance(number, PerSecond) for number in numbers):
                dimension = LINK_RATE  # The field takes sizes or rates.
            if dimension is not None and numbers:
                yield _FieldValues(path, dimension, numbers)

            inner_records = (value for value in values if isinstance(value, BaseModel))
            yield from _quantities(inner_records, f"{path}.")


def _flattened(values: list[Any]) -> list[Any]:
    """Replace tuples and mappings by the values inside them, at any depth."""
    while any(isinstance(value, tuple | Mapping) for value in values):
        values = list(itertools.chain.from_iterable(map(_inside, values)))
    return values


def _inside(value: Any) -> Iterable[Any]:
    if isinstance(value, Mapping):
        return value.values()
    return value if isinstance(value, tuple) else (value,)


@functools.cache
def _contents(model: type[BaseModel], name: str) -> tuple[Dimension | None, bool]:
    """Return what a field measures, and whether it holds records, wherever in its type."""
    field = model.model_fields[name]

    # Collect all nested types and `Annotated` marks, breadth first: the list is its own queue.
    parts = [*field.metadata, field.annotation]
    for part in parts:
        parts += [*getattr(part, "__metadata__", ()), *get_args(part)]

    dimensions = [part.dimension for part in parts if isinstance(part, Quantity)]
    holds_records = any(isinstance(part, type) and issubclass(part, BaseModel) for part in parts)
    return (dimensions[0] if dimensions else None), holds_records
