"""The base class of records in which a name, such as a NIC's `profile`, gives the omitted fields.

The named values are filled in when the record is read, and left out again when it is written.
"""

from abc import abstractmethod
from collections.abc import Callable, Mapping
from typing import Any

from pydantic import model_serializer, model_validator

from planner.models.base.record import Record


class Preset(Record):
    """A record in which a name gives the fields that are left out."""

    @classmethod
    @abstractmethod
    def named_fields(cls, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields that the name among these values gives."""

    @model_validator(mode="before")
    @classmethod
    def _filled(cls, values: Any) -> Any:
        """Add the fields that the name gives; explicit values take precedence."""
        if not isinstance(values, Mapping):
            return values
        return {**cls.named_fields(values), **values}

    @model_serializer(mode="wrap")
    def _as_given(self, write: Callable[[Any], dict[str, Any]]) -> dict[str, Any]:
        """Leave out what the name gives, so that `--set` of another name has its effect."""
        values = write(self)
        from_name = self.named_fields(values)
        if not from_name:
            return values

        # Compare validated values, since the same quantity can be written in different units.
        preset = self.model_validate(values | from_name)
        # A field that the name gives and that was not written is considered with the value `None`.
        values = dict.fromkeys(from_name) | values
        return {
            key: value
            for key, value in values.items()
            if key not in from_name or getattr(preset, key) != getattr(self, key)
        }
