"""Finds the side-cars of an instance: the fields that name data files beside it.

The search walks through nested records (pydantic models), mappings and lists. It enters only the
fields whose declared type can hold a `Sidecar`, so that its time does not grow with other data.
"""

import functools
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Literal, get_args, get_origin

import numpy as np
from numpy.typing import NDArray
from pydantic import BaseModel

from planner.models.base.sidecar import Sidecar

_PLAIN = (str, int, float, bool, None, type(None), ...)
"""Type arguments that cannot contain a side-car, including the dots of `tuple[X, ...]`."""


def sidecars_in(value: object) -> Iterator[Sidecar]:
    """Yield every side-car inside a value, at any depth."""
    if isinstance(value, Sidecar):
        yield value
    elif isinstance(value, BaseModel):
        for name in _fields_with_sidecars(type(value)):
            yield from sidecars_in(getattr(value, name))
    elif isinstance(value, Mapping):
        for item in value.values():
            yield from sidecars_in(item)
    elif isinstance(value, list | tuple):
        for item in value:
            yield from sidecars_in(item)


@functools.cache
def _fields_with_sidecars(model: type[BaseModel]) -> tuple[str, ...]:
    """Return the fields of a model whose type can hold a side-car.

    The search skips all other fields, which may be lists of a million flows.
    """
    fields = model.model_fields.items()
    return tuple(name for name, field in fields if _can_hold(field.annotation, frozenset()))


def _can_hold(annotation: Any, enclosing: frozenset[type[BaseModel]]) -> bool:
    """Return whether a value of this type can contain a side-car; true for an unknown type.

    `enclosing` has the models that are being examined already, which ends recursive types.
    """
    origin = get_origin(annotation)
    arguments = get_args(annotation)
    if origin is Literal or annotation in _PLAIN or origin in (np.ndarray, NDArray):
        return False
    if origin is Annotated:
        return _can_hold(arguments[0], enclosing)
    if arguments:  # A union or a container.
        return any(_can_hold(argument, enclosing) for argument in arguments)

    is_model = isinstance(annotation, type) and issubclass(annotation, BaseModel)
    if not is_model or issubclass(annotation, Sidecar):
        return True
    if annotation in enclosing:
        return False
    fields = annotation.model_fields.values()
    return any(_can_hold(field.annotation, enclosing | {annotation}) for field in fields)
