"""Quantities with their unit in the value: `400 Gbit/s`, `16 MiB`, `500 ns`, `5 km`.

Values are stored as floats in one base unit per dimension (byte, byte per second, second, metre),
each correctly rounded from the decimal text. An instance with `units: normalised` writes bare
numbers for sizes and rates instead.

`parse` splits a text into number and unit, looks up the unit's exact factor in `units`, and
multiplies the two. `Quantity` is the pydantic annotation that applies it to a field, and the
aliases at the end of this file, such as `Rate` and `Size`, are the types that instances use.
"""

import functools
import math
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from decimal import Context, Decimal
from fractions import Fraction
from typing import Annotated, Any

from pydantic import Field, GetCoreSchemaHandler, GetJsonSchemaHandler
from pydantic_core import PydanticCustomError, PydanticSerializationUnexpectedValue, core_schema
from pydantic_core.core_schema import SerializationInfo, ValidationInfo

from planner.models.base import units
from planner.models.base.field_errors import field_error
from planner.models.base.numbers import number_text

INPUT_ERRORS = {
    "quantity-unit-missing": (
        "A non-zero quantity has no unit.",
        "`size: 16`",
        "Write the unit: `16 MB`. Bare numbers need `units: normalised`.",
    ),
    "quantity-unit-unknown": (
        "The unit is unknown or ambiguous.",
        "`400 gb/s`, `16M`",
        "Write an unambiguous unit: `400 Gbit/s`, `16 MiB`.",
    ),
    "quantity-unit-unexpected": (
        "A value has a unit, but the instance has `units: normalised`.",
        "`size: 1 MB`",
        "Write the bare number, or remove `units`.",
    ),
    "quantity-dimension": (
        "The unit has the wrong dimension.",
        "`link_rate: 5 km`",
        "Use a unit of the quantity that the field expects.",
    ),
    "quantity-syntax": (
        "The text is not a number with a unit.",
        "`fast`",
        "Write it as `400 Gbit/s`.",
    ),
    "quantity-range": (
        "The quantity is non-zero and outside 1e-30 to 1e30 of its base unit.",
        "`1e40 B`",
        "Check the value and its unit.",
    ),
    "quantity-not-finite": (
        "The quantity is not a finite number.",
        "`1e999 B`",
        "Write a finite number.",
    ),
    "bandwidth-missing": (
        "A metric needs a bandwidth, but none is given: a utilisation, or the transfer time "
        "of a message.",
        "no `link.bandwidth`",
        "Give a bandwidth such as `10 Gbit/s`, per link or for the whole topology.",
    ),
    "units-physical": (
        "The problem does not support `units: normalised`.",
        "`units: normalised`",
        "Remove `units`, and give each quantity its unit.",
    ),
}

_SIMPLE_QUANTITY = re.compile(
    r"\s*([+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d{1,3})?)\s*((?:[^\W\d_]|/)\S{0,29})?\s*"
)
"""A plain float, and optionally a unit without spaces: `2.5 GB/s`. `[^\\W\\d_]` is any letter."""
_FREE_FORM_QUANTITY = re.compile(r"(.*?\d\.?)(\s*(?:(?:1/|/|[^\W\d_])\D{0,39})?)")
"""Splits any other text into number and unit: `1 000 GB per second`, `5 1/s`."""
_PER = re.compile(r"\s*(?:/|\bper\b)\s*")
_EXACT = Context(prec=1_100, traps=[])
"""Enough digits for the product of any number and any unit."""

SMALLEST, LARGEST = 1e-30, 1e30
"""Limits of a quantity in its base unit, so that no sum or quotient of quantities overflows."""


@dataclass(frozen=True, slots=True, eq=False)
class Dimension:
    """A kind of quantity: its name, the unit it is stored in, and how a user may write it."""

    name: str
    unit: str
    """The base unit, in which values are stored."""
    examples: tuple[str, ...]
    """Quantities to quote in error messages, each as a number, a space and a unit."""
    meaning: Callable[[str], units.Meaning]
    """Maps a unit to its factor (a `Fraction`), to a tuple of its two readings if it is ambiguous,
    or to `None` if it is unknown."""
    normalisable: bool = False
    """Whether its values are bare numbers in an instance with `units: normalised`."""


_RATES = ("400 Gbit/s", "25 GB/s")
RATE = Dimension("rate", "B/s", _RATES, units.rate, normalisable=True)
"""Any data rate, such as that of memory or of links between GPUs."""
LINK_RATE = Dimension("rate", "B/s", _RATES, units.link_rate, normalisable=True)
"""The rate of a network link or NIC, where `400G` is 400 Gbit/s."""
SIZE = Dimension("size", "B", ("16 MB", "16 MiB", "1 Gbit"), units.size, normalisable=True)
MEMORY = replace(SIZE)  # A copy, which differs from `SIZE` since dimensions compare by identity.
"""A size that is shown in GiB, as `nvidia-smi` and training logs show that of a GPU's memory."""
DURATION = Dimension("duration", "s", ("500 ns", "2 ms"), units.duration)
LENGTH = Dimension("length", "m", ("5 km", "30 m"), units.length)
FREQUENCY = Dimension("frequency", "Hz", ("1400 Hz", "2 kHz"), units.frequency)
COMPUTE = Dimension("compute rate", "FLOP/s", ("400 TFLOP/s", "1 PFLOP/s"), units.compute)
PERCENT = Dimension("share", "1", ("50 %",), {"%": Fraction(1, 100)}.get)
"""A ratio that is shown as a percentage."""


def parse(text: object, dimension: Dimension, *, normalised: bool = False) -> float:
    """Return the quantity that `text` writes, in `dimension.unit` (or bare, if `normalised`).

    Zero needs no unit. Raises `PydanticCustomError` with the codes `number-ambiguous`,
    `quantity-unit-missing`, `quantity-unit-unknown`, `quantity-unit-unexpected`,
    `quantity-dimension`, `quantity-not-finite`, `quantity-range` or `quantity-syntax`.
    """
    if isinstance(text, str):
        return _read(text, dimension, normalised)
    if isinstance(text, float) and not math.isfinite(text):
        raise field_error("quantity-not-finite", f"{text} is not a number", _hint(dimension))
    if isinstance(text, int | float) and not isinstance(text, bool):
        return _read(str(text), dimension, normalised)
    raise field_error("quantity-syntax", f"{text!r} is not a {dimension.name}", _hint(dimension))


@functools.lru_cache(maxsize=1_024)
def _read(text: str, dimension: Dimension, normalised: bool) -> float:
    """Parse a text; cached, because tables repeat the same few quantities.

    Here and in the helpers, `value` is the text of the number, and `number` is a float.
    """
    unit: str | None
    match = _SIMPLE_QUANTITY.fullmatch(text)
    if match is not None:
        value, unit = match.groups()
    else:
        value, unit = _split_free_form(text, dimension, normalised)

    if unit is None or (normalised and dimension.normalisable):
        number = _bare_number(value, unit, dimension, normalised=normalised)
    else:
        number = _in_base_unit(value, unit, dimension)

    if number and not SMALLEST <= abs(number) <= LARGEST:
        raise _range_error(number, value, dimension)
    return number


def _in_base_unit(value: str, unit: str, dimension: Dimension) -> float:
    """Multiply a decimal text by its unit's factor exactly, and round only the product."""
    factor = _factor(unit, dimension)
    if factor is None:
        raise _unit_error(value, unit, dimension)

    if factor == 1:
        return float(value)
    if isinstance(factor, Fraction):
        return float(Fraction(value) * factor)
    return float(_EXACT.multiply(Decimal(value), factor))


def unit_in(heading: str, dimension: Dimension) -> str | None:
    """Return the unit in a heading such as `Traffic (MB)`; a single letter needs brackets."""
    # A candidate is a word of two or more characters, or one character in brackets. The last wins.
    words: list[str] = re.findall(r"[^\s_()\[\],:-]{2,}|(?<=[(\[])\w(?=[)\]])", heading[:200])
    for word in reversed(words):
        if dimension.meaning(word) is not None:
            return word
    return None


def dimension_of(text: str) -> Dimension | None:
    """Return the dimension of a text such as `5 ms`; `None` if it has no known unit."""
    match = _SIMPLE_QUANTITY.fullmatch(text)
    if match is None:
        return None
    _, unit = match.groups()
    if not unit:
        return None

    for dimension in (SIZE, RATE, DURATION, LENGTH, FREQUENCY):
        if _factor(unit, dimension) is not None:
            return dimension
    return None


def factor_of(unit: str, dimension: Dimension) -> float:
    """Return how many `dimension.unit` one `unit` is; raises the errors of `parse`."""
    factor = _factor(unit, dimension)
    if factor is None:
        raise _unit_error("", unit, dimension)
    return float(factor)


def _split_free_form(text: str, dimension: Dimension, normalised: bool) -> tuple[str, str | None]:
    """Return the number and the unit, if any, of a text such as `1 000 GB per second`."""
    match = _FREE_FORM_QUANTITY.fullmatch(text.strip()) if len(text) <= 1_000 else None
    if match is not None:
        written_number, written_unit = match.groups()
        unit = _PER.sub("/", written_unit).strip() or None

        if normalised and dimension.normalisable:
            is_unit_valid = unit is None
        else:
            is_unit_valid = bool(unit and _factor(unit, dimension))

        # `number_text` removes digit separators, or returns `None` if the text is no number. For an
        # ambiguous number, such as `1,500`, it raises an error that suggests each reading up to
        # `largest_suggestion`. With a wrong unit no reading would be valid, so -inf excludes all.
        largest_suggestion = math.inf if is_unit_valid else -math.inf
        value = number_text(written_number, written_unit, largest_suggestion)
        if value is not None:
            return value, unit

    message = f"`{text[:60]}` is not a {dimension.name}"
    raise field_error("quantity-syntax", message, _hint(dimension))


@functools.lru_cache(maxsize=1_024)
def _factor(unit: str, dimension: Dimension) -> Decimal | Fraction | None:
    """Return how many base units one `unit` is; `None` if the unit is unknown or ambiguous.

    The factor is a `Decimal` if that is exact, and otherwise a `Fraction`, such as 1/60.
    """
    meaning = dimension.meaning(unit)
    if not isinstance(meaning, Fraction):
        return None

    decimal = _EXACT.divide(Decimal(meaning.numerator), Decimal(meaning.denominator))
    return decimal if Fraction(decimal) == meaning else meaning


def _bare_number(value: str, unit: str | None, dimension: Dimension, *, normalised: bool) -> float:
    """Return a number that needs no unit: zero, or a size or rate of a normalised instance.

    Raises an error for any other number, and if there is a unit.
    """
    if unit is not None:
        message = f"`{value} {unit}` has a unit, but this instance says `units: normalised`"
        fix = "Write the bare number, or remove `units: normalised` and give every value its unit."
        raise field_error("quantity-unit-unexpected", message, fix)

    number = float(value)
    if number == 0 or (normalised and dimension.normalisable):
        return number

    suggested_unit = example_unit(dimension) if dimension.normalisable else dimension.unit
    if dimension is SIZE and number >= 1e6:
        suggested_unit = dimension.unit  # So large a number probably counts bytes.
    message = f"the {dimension.name} {value[:60]} has no unit"
    fix = f"Add the unit, for example `{value[:60]} {suggested_unit}`."
    raise field_error("quantity-unit-missing", message, fix)


def example_unit(dimension: Dimension) -> str:
    """Return the unit of a dimension's first example, such as `MB` of `16 MB`."""
    return dimension.examples[0].split()[1]


def _unit_error(value: str, unit: str, dimension: Dimension) -> PydanticCustomError:
    """Return the error for an unknown or ambiguous unit; `value` is empty if there is no number."""
    meaning = dimension.meaning(unit)
    if isinstance(meaning, tuple):
        # Quote the unit as written and in its two readings, such as `16 M`, `16 MB` and `16 MiB`.
        # Without a number, the space after the opening backtick is removed.
        quoted = (f"`{value} {name}`" for name in (unit, *meaning))
        given, one, other = (text.replace("` ", "`") for text in quoted)
        message = f"{given} can mean {one} or {other}"
        return field_error("quantity-unit-unknown", message, f"Write {one} or {other}.")

    fix = _hint(dimension)
    if not value:
        fix = f"Write `{example_unit(dimension)}`, for example."
    if units.measures_something(unit):  # It is a unit of another dimension.
        message = f"`{unit}` does not measure a {dimension.name}"
        return field_error("quantity-dimension", message, fix)
    return field_error("quantity-unit-unknown", f"`{unit}` is not a unit", fix)


def _range_error(number: float, value: str, dimension: Dimension) -> PydanticCustomError:
    """Return the error for a quantity outside `SMALLEST` to `LARGEST`; `value` is its text."""
    if math.isinf(number):
        message = f"`{value[:60]}` is too large for a number"
        return field_error("quantity-not-finite", message, _hint(dimension))
    message = f"{number:g} {dimension.unit} is out of range for a {dimension.name}"
    fix = f"Give a {dimension.name} between {SMALLEST:g} and {LARGEST:g} {dimension.unit}."
    return field_error("quantity-range", message, fix)


def _hint(dimension: Dimension) -> str:
    """Return the suggested fix that shows how to write a quantity of this dimension."""
    example = " or ".join(f"`{text}`" for text in dimension.examples[:2])
    return f"Write the {dimension.name} as in {example}."


class Quantity:
    """Marks a float field as a quantity of one dimension, read and written with its unit."""

    def __init__(self, dimension: Dimension) -> None:
        self.dimension = dimension

    def _read(self, value: object, info: ValidationInfo) -> float:
        normalised = bool((info.context or {}).get("normalised"))
        return parse(value, self.dimension, normalised=normalised)

    def _write(self, value: float | str | tuple[Any, ...], info: SerializationInfo) -> str | float:
        """Serialise a value with its base unit, or as a bare number in a normalised instance."""
        if isinstance(value, tuple):  # The field also allows a list; pydantic tries that next.
            raise PydanticSerializationUnexpectedValue("a list is not one quantity")
        if isinstance(value, str):
            return value  # A keyword that the field also allows, such as `unlimited`.

        normalised = isinstance(info.context, dict) and bool(info.context.get("normalised"))
        bare = normalised and self.dimension.normalisable
        return value if bare else f"{value!r} {self.dimension.unit}"

    def __get_pydantic_core_schema__(
        self, source: object, handler: GetCoreSchemaHandler
    ) -> core_schema.CoreSchema:
        return core_schema.with_info_before_validator_function(
            self._read,
            handler(source),
            serialization=core_schema.plain_serializer_function_ser_schema(
                self._write, info_arg=True
            ),
        )

    def __get_pydantic_json_schema__(
        self, schema: core_schema.CoreSchema, handler: GetJsonSchemaHandler
    ) -> dict[str, Any]:
        return {
            "type": ["string", "number"],
            "description": f"a {self.dimension.name} with its unit",
            "examples": list(self.dimension.examples),
        }


class PerSecond(float):
    """A float that is marked as bytes per second, in a field that may also hold a size in bytes."""

    __slots__ = ()


class SizeOrRate(Quantity):
    """Marks a float field that takes a size or a rate. A rate is stored as a `PerSecond`."""

    def __init__(self) -> None:
        super().__init__(SIZE)

    def _read_either(self, value: object, handler: Any, info: ValidationInfo) -> float:
        """Parse a rate or a size; `handler` applies the field's own constraints to the number."""
        is_normalised = (info.context or {}).get("normalised")
        if isinstance(value, str) and not is_normalised and dimension_of(value) is RATE:
            return PerSecond(handler(parse(value, RATE)))
        return float(handler(self._read(value, info)))

    def _write(self, value: float | str | tuple[Any, ...], info: SerializationInfo) -> str | float:
        if isinstance(value, PerSecond):
            return f"{value!r} {RATE.unit}"
        return super()._write(value, info)

    def __get_pydantic_core_schema__(
        self, source: object, handler: GetCoreSchemaHandler
    ) -> core_schema.CoreSchema:
        writer = core_schema.plain_serializer_function_ser_schema(self._write, info_arg=True)
        return core_schema.with_info_wrap_validator_function(
            self._read_either, handler(source), serialization=writer
        )


Rate = Annotated[float, Field(gt=0), Quantity(RATE)]
"""Bytes per second, above zero."""
LinkRate = Annotated[float, Field(gt=0), Quantity(LINK_RATE)]
"""Bytes per second of a network link or NIC, above zero."""
Size = Annotated[float, Field(gt=0), Quantity(SIZE)]
"""Bytes, above zero."""
AnySize = Annotated[float, Field(ge=0), Quantity(SIZE)]
"""Bytes, zero or more."""
Duration = Annotated[float, Field(ge=0), Quantity(DURATION)]
"""Seconds, zero or more."""
Length = Annotated[float, Field(ge=0), Quantity(LENGTH)]
"""Metres, zero or more."""
Frequency = Annotated[float, Field(gt=0), Quantity(FREQUENCY)]
"""Hertz, above zero."""
Compute = Annotated[float, Field(gt=0), Quantity(COMPUTE)]
"""Floating-point operations per second, above zero."""
