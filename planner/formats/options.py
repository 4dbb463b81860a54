"""The options of an import or export, with checked names and typed values."""

import copy
from collections.abc import Mapping, Sequence
from typing import Any

from pydantic_core import PydanticCustomError

from planner.formats.format import Format
from planner.models.base.errors import CapabilityError, InputError, refuse
from planner.models.base.field_errors import fix_of
from planner.models.base.numbers import number_text
from planner.models.base.quantities import Dimension, parse

INPUT_ERRORS = {
    "option-value": (
        "The value of an option is not allowed.",
        "`--option hosts=-1`",
        "Give a value of the type that the message names.",
    ),
}


class MissingOptionError(CapabilityError):
    """The format can represent the plan, but only with an option that was not given."""


class Options:
    """The options given to one format.

    Raises `InputError` (`option-unknown`) for a name the format does not have; every getter raises
    `InputError` (`option-value`) for a value it cannot use.
    """

    def __init__(self, format_: Format, given: Mapping[str, Any] | None = None) -> None:
        self._format_name = format_.name
        self._given = {name: value for name, value in (given or {}).items() if value is not None}
        for name in self._given:
            if name not in format_.options:
                known = ", ".join(f"`{option}`" for option in format_.options) or "none"
                message = f"the format `{format_.name}` has no option `{name}`"
                raise refuse("option-unknown", message, f"Its options: {known}.", path=name)

    def __contains__(self, name: object) -> bool:
        return name in self._given

    def extended(self, values: Mapping[str, Any]) -> "Options":
        """Return these options with further values."""
        other = copy.copy(self)
        other._given = {**self._given, **values}
        return other

    def text(self, name: str, default: str) -> str:
        """Return an option as text."""
        return str(self._given.get(name, default))

    def choice(self, name: str, choices: Sequence[str], default: str) -> str:
        """Return an option that is one of a few words."""
        value = self.text(name, default)
        if value not in choices:
            words = ", ".join(f"`{choice}`" for choice in choices)
            fix = f"Write one of {words}."
            raise self.refuse(name, f"`{value}` is not one of the choices", fix)
        return value

    def flag(self, name: str) -> bool:
        """Return an option that is `true` or `false`, false if not given."""
        value = self._given.get(name, False)
        word = str(value).lower()
        if word not in ("true", "false"):
            raise self.refuse(name, f"`{value}` is neither true nor false", "Write true or false.")
        return word == "true"

    def whole(self, name: str, default: int, *, least: int, most: int) -> int:
        """Return an option that is an integer between `least` and `most`, both included."""
        value = self._given.get(name)
        if value is None:
            return default

        number = self._number(name, value, whole=True)
        if number is None or not (number.is_integer() and least <= number <= most):
            fix = f"Write an integer from {least} to {most}."
            raise self.refuse(name, f"`{value}` is not usable here", fix)
        return int(number)

    def quantity(self, name: str, dimension: Dimension, default: str) -> float:
        """Return an option with a unit, in the base unit of its dimension; it is above zero."""
        try:
            number = parse(self._given.get(name, default), dimension)
        except PydanticCustomError as error:
            raise self._parse_error(name, error) from None

        if number <= 0:
            fix = f"Write a {dimension.name} above zero."
            raise self.refuse(name, f"`{self._given.get(name)}` is not above zero", fix)
        return number

    def positive(self, name: str, default: float) -> float:
        """Return an option that is a bare number above zero."""
        value = self._given.get(name, default)
        number = self._number(name, value)
        if number is None or not 0 < number < float("inf"):
            raise self.refuse(name, f"`{value}` is not above zero", "Write a number above zero.")
        return number

    def _number(self, name: str, value: object, *, whole: bool = False) -> float | None:
        """Return a value as a number, or `None` if it is not a number.

        A text whose separators are ambiguous raises an error. With `whole`, that error suggests
        only readings that are integers.
        """
        if isinstance(value, bool):
            return None
        try:
            text = number_text(str(value), whole=whole)
        except PydanticCustomError as error:
            raise self._parse_error(name, error) from None
        return None if text is None else float(text)

    def _parse_error(self, name: str, error: PydanticCustomError) -> InputError:
        return self.refuse(name, error.message(), fix_of(error))

    def refuse(self, name: str, message: str, fix: str) -> InputError:
        """Return the error for a value that cannot be used."""
        full_message = f"option `{name}` of `{self._format_name}`: {message}"
        return refuse("option-value", full_message, fix, path=name)
