"""Defaults of input fields that depend on the `schema_version` of a file.

Versions 1 and 2 have the same fields, but some different defaults. A file of version 1 must keep
its meaning, so the classes keep the defaults of version 1. Each problem lists the differences in
`Instance._defaults`. For a file of version 2, the loader writes these into the fields that the user
left unset, so later code never asks for the version.

An instance is a tree of frozen pydantic models (records), and a path names one field in that tree.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from pydantic import BaseModel


@dataclass(frozen=True, slots=True, kw_only=True)
class Default:
    """A field whose default differs between versions 1 and 2."""

    path: str
    """The path of the field, as `--set` takes it, such as `workload.collective.algorithm`."""
    value: Callable[[Any], Any]
    """Returns the default of version 2 for an instance. That instance has the earlier entries of
    `_defaults` applied, but its fields have not been validated against each other yet."""
    meaning: str
    """What that value describes, as a noun phrase: `NCCL's ring`."""
    matters: Callable[[Any], bool] = lambda _: True
    """Whether the difference is worth a warning for an instance of version 1."""

    @property
    def field(self) -> str:
        """The name of the field in its record."""
        return self.path.rpartition(".")[2]

    def record(self, instance: BaseModel) -> BaseModel | None:
        """Return the record that contains the field; `None` if the instance has no such record."""
        parent = value_at(instance, steps_of(self.path)[:-1])
        return parent if hasattr(parent, self.field) else None

    def is_unset(self, instance: BaseModel) -> bool:
        """Return whether an instance has the field, and was given no value for it."""
        record = self.record(instance)
        if record is None:
            return False
        return self.field not in record.model_fields_set or getattr(record, self.field) is None

    def applied[Model: BaseModel](self, instance: Model) -> Model:
        """Return the instance with the value of version 2, unless it was given one."""
        if not self.is_unset(instance):
            return instance
        changed: Model = with_value(instance, steps_of(self.path), self.value(instance))
        return changed

    def stored(self, instance: Any) -> Any:
        """Return the field's current value in JSON form; `None` if the instance lacks the field."""
        record = self.record(instance)
        if record is None:
            return None
        # A normalised instance writes its sizes and rates as bare numbers, without units.
        context = {"normalised": instance.is_normalised}
        return record.model_dump(mode="json", include={self.field}, context=context)[self.field]


def steps_of(path: str) -> list[str]:
    """Return the field names and list positions of a path such as `jobs[0].name`."""
    # A key may be a user's name, as in `fabrics.ib-1` or `fabrics["hall.a"]`.
    return re.findall(r'(?<=\[")[^"]+|[\w*-]+', path)


def value_at(parent: Any, steps: Sequence[str]) -> Any:
    """Return the value that `steps` lead to in a record or tuple; `None` for a missing field."""
    for step in steps:
        parent = parent[int(step)] if step.isdigit() else getattr(parent, step, None)
    return parent


def with_value(parent: Any, steps: Sequence[str], value: Any) -> Any:
    """Return a copy of a record or tuple, with `value` at the path that `steps` lead along."""
    if not steps:
        return value

    step, *inner_steps = steps
    if step.isdigit():
        index = int(step)
        entry = with_value(parent[index], inner_steps, value)
        return (*parent[:index], entry, *parent[index + 1 :])

    field_value = with_value(getattr(parent, step), inner_steps, value)
    return parent.model_copy(update={step: field_value})
