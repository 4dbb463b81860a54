"""Marks the fields that only restore the behaviour of an earlier release, or have no effect.

They load like other fields, but only the JSON Schemas and the page on former behaviour list them.
"""

from typing import Annotated, TypeVar

from pydantic import Field
from pydantic.fields import FieldInfo

from planner.models.base.record import Record

Owner = TypeVar("Owner", bound=Record)

# With `Field(deprecated=True)`, pydantic would warn whenever an evaluator reads the field.
FORMER: FieldInfo = Field(json_schema_extra={"deprecated": True})
"""The mark of such a field, for `Annotated`."""

Correction = Annotated[bool | None, FORMER]
"""A switch that is on in a new solve, and unset in results from before the correction."""


def is_former(field: FieldInfo) -> bool:
    """Return whether a field has the mark `FORMER`."""
    return field.json_schema_extra == FORMER.json_schema_extra


def switched_on(owner: Owner, section: str, *names: str) -> Owner:
    """Return `owner` with the named switches of a section on, except those that are given."""
    record = getattr(owner, section)
    unset = [name for name in names if getattr(record, name) is None]
    if not unset:
        return owner

    updated_record = record.model_copy(update=dict.fromkeys(unset, True))
    return owner.model_copy(update={section: updated_record})
