"""Finds out whether the user gave a field, in nested records or in plain input data.

A path is a list of steps: field names, list positions, and `*` for any entry of a list. For
example, `jobs[*].name` has the steps `jobs`, `*` and `name`. A field of a record counts only if it
was set, and not if it merely has its default.
"""

from collections.abc import Mapping
from typing import Any

from pydantic import BaseModel


def is_given(root: object, steps: list[str]) -> bool:
    """Return whether the user set a value at the path that `steps` lead along from `root`."""
    # `values` has everything that the path matches so far.
    values: list[Any] = [root]
    for step in steps:
        if step == "*" or step.isdigit():
            values = _list_entries(values, step)
        else:
            values = [_given(value, step) for value in values]
    return any(value is not None for value in values)


def _given(parent: object, name: str) -> Any:
    """Return a field of a record or mapping if the user set it, and else `None`."""
    if isinstance(parent, BaseModel):
        return getattr(parent, name) if name in parent.model_fields_set else None
    return parent.get(name) if isinstance(parent, Mapping) else None


def _list_entries(values: list[Any], step: str) -> list[Any]:
    """Return the entry at index `step`, or all entries for `*`, of each list among `values`."""
    entries: list[Any] = []
    for value in values:
        if isinstance(value, list | tuple):
            entries += [entry for index, entry in enumerate(value) if step in ("*", str(index))]
    return entries
