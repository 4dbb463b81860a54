"""Parses numbers as people write them: `1_000`, `1,000,000`, `90 %`, `7B`.

The decimal mark is a point. A text in which a comma could be the decimal mark (`0,5`), or points
could separate thousands (`1.000.000`), is rejected with a message that gives its possible readings.

`number_text` normalises the digits. `Written` is the pydantic annotation that applies it to a
field, and that also reads a suffix such as `%` or `million`.
"""

import math
import re
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

from pydantic import GetCoreSchemaHandler, GetJsonSchemaHandler
from pydantic_core import PydanticKnownError, core_schema

from planner.models.base.field_errors import field_error

INPUT_ERRORS = {
    "out-of-range": (
        "A number, a list or a string is too small or too large.",
        "`size: -1 MB`",
        "Stay within the range that the message gives.",
    ),
    "number-ambiguous": (
        "A comma or point could be a decimal mark or a thousands separator.",
        "`0,5 s`, `1.000.000`",
        "Use one of the unambiguous forms that the message lists.",
    ),
}

_PYTHON_FLOAT = re.compile(r"[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d{1,5})?")
"""A number that needs no change: `-1.5e3`."""
_SIGN_DIGITS_EXPONENT = re.compile(r"([+-]?)(\d[\d.,_' ]*|\.\d+)((?:[eE][+-]?\d{1,5})?)")
"""Splits a number into its sign, its digits with any separators, and its exponent."""
_HEX_OR_OCTAL = re.compile(r"0[xX][0-9a-fA-F]{1,40}|0o[0-7]{1,40}")
_UNDERSCORED = re.compile(r"\d+(?:_\d+)*(?:\.\d*(?:_\d+)*)?")
"""Digits with underscores, as in Python: `10_00.5`."""
_GROUPED_THOUSANDS = re.compile(r"\d{1,3}(?:([_' ,])\d{3})(?:\1\d{3})*(?:\.\d*)?")
"""Groups of three digits with the same separator throughout: `1,000,000.5`, `1 000`."""
_POINT_THOUSANDS = re.compile(r"\d{1,3}(?:\.\d{3}){2,}")
"""Two or more points between groups of three digits: `1.000.000`."""
_DECIMAL_COMMA = re.compile(r"(?:\d+|\d{1,3}(?:[.' ]\d{3})+),\d*")
"""A single comma that may be a decimal mark: `0,5`, `1.000,5`."""
_COMMA_THOUSANDS = re.compile(r"[1-9]\d{0,2},\d{3}")
"""A single comma that may just as well separate thousands: `1,500`."""
_TO_ASCII = str.maketrans(
    {"\u2212": "-", "\u2019": "'", "\u00a0": " ", "\u202f": " ", "\u2009": " "}
)
"""Replaces the typographic minus, apostrophe and spaces of word processors and web pages."""

_NUMBER_AND_SUFFIX = re.compile(r"(.*?)(\s*(?:%|percent|[a-z]{1,8}))", re.IGNORECASE | re.DOTALL)
_SHARES = {"%": -2, "percent": -2}
"""The suffixes of a share of one, each with the power of ten that it stands for."""
_COUNTS = {
    **dict.fromkeys(("k", "thousand"), 3),
    **dict.fromkeys(("m", "mn", "million"), 6),
    **dict.fromkeys(("b", "bn", "g", "billion"), 9),
    **dict.fromkeys(("t", "tn", "trillion"), 12),
}
"""The suffixes of a count, each with the power of ten that it stands for."""
_MAX_NUMBER_LENGTH = 400
"""Characters above which a text is not converted; the largest float has 309 digits."""


def number_text(
    text: str, unit: str = "", most: float = math.inf, *, whole: bool = False
) -> str | None:
    """Return a number without its separators, ready for `float`; `None` if the text is no number.

    An ambiguous text raises the error `number-ambiguous`. The other arguments affect only that
    error's message.

    Parameters
    ----------
    unit
        The unit or suffix that follows the number, which the message repeats.
    most, whole
        The field's largest value, and whether it takes only integers. The message suggests only
        readings that the field would accept.
    """
    text = text.translate(_TO_ASCII).strip()
    if _PYTHON_FLOAT.fullmatch(text):
        return text
    if _HEX_OR_OCTAL.fullmatch(text):
        return str(int(text, 0))

    match = _SIGN_DIGITS_EXPONENT.fullmatch(text)
    if match is None:
        return None
    sign, digits, exponent = match.groups()

    if "," in digits or digits.count(".") > 1:
        _check_separators(sign, digits, f"{exponent}{unit}", most, whole=whole)
    if _UNDERSCORED.fullmatch(digits) or _GROUPED_THOUSANDS.fullmatch(digits):
        return sign + re.sub(r"[_' ,]", "", digits) + exponent
    return None


def _check_separators(sign: str, digits: str, suffix: str, maximum: float, *, whole: bool) -> None:
    """Raise `number-ambiguous` if the commas or points in `digits` can be read in several ways."""
    # `readings` maps each possible value to the rule that gives it. `likely` are those to suggest.
    if _POINT_THOUSANDS.fullmatch(digits):
        integer_part, _, decimals = digits.partition(".")
        as_integer = digits.replace(".", "")
        as_decimal = f"{integer_part}.{decimals.replace('.', '')}"
        readings = {
            as_integer: "points are thousands separators",
            as_decimal: "the first is decimal",
        }
        likely = [as_integer]
    elif _DECIMAL_COMMA.fullmatch(digits):
        before_comma, _, decimals = digits.partition(",")
        integer_part = re.sub(r"[.' ]", "", before_comma)
        as_decimal = f"{integer_part}.{decimals or 0}"
        readings = {as_decimal: "the comma is decimal"}
        likely = [as_decimal]

        # The comma can separate thousands only if no other separator does.
        if integer_part == before_comma:
            as_integer = (integer_part + decimals).lstrip("0") or "0"
            readings[as_integer] = "it is a thousands separator"
            if _COMMA_THOUSANDS.fullmatch(digits):
                likely.append(as_integer)
    else:
        return

    explanations = [f"`{sign}{reading}{suffix}` if {rule}" for reading, rule in readings.items()]
    message = f"`{sign}{digits}{suffix}` is {' and '.join(explanations)}"

    suggestions = []
    for reading in likely:
        value = float(reading)
        if value <= maximum and (value.is_integer() or not whole):
            suggestions.append(f"`{sign}{reading}{suffix}`")

    fix = "Use a decimal point and no thousands separators."
    if suggestions:
        fix = f"Write {' or '.join(suggestions)}: use a decimal point and no thousands separators."
    raise field_error("number-ambiguous", message, fix)


class Written:
    """A pydantic annotation for a numeric field that also accepts texts such as `1_000` or `7B`.

    Booleans are rejected.

    Parameters
    ----------
    words
        The suffixes that may follow the number, each with its power of ten.
    whole
        Whether the field is an integer. It then also accepts `1e6` and `4.0`.
    """

    def __init__(self, words: Mapping[str, int] = MappingProxyType({}), *, whole: bool = False):
        self._words = words
        self._whole = whole

    def _read(self, value: object) -> object:
        """Convert a value to a number where possible; pydantic validates the result."""
        kind = type(value)
        if kind is str:
            value = self._number(value)  # type: ignore[arg-type]
        elif kind is bool:
            raise PydanticKnownError("int_type" if self._whole else "float_type")

        if self._whole and type(value) is float and value.is_integer():
            return int(value)

        # A share from 2 to 100 is probably a percentage without its sign.
        if self._words is _SHARES and isinstance(value, int | float) and 2 <= value <= 100:
            fix = f"Write `{value / 100:.12g}` or `{value:.12g} %`."
            raise field_error("out-of-range", f"`{value:.12g}` is above 1", fix)
        return value

    def _number(self, text: str) -> object:
        """Return the number that a text stands for, or the text itself if it is no number."""
        digits = text
        suffix = ""
        power = 0
        match = _NUMBER_AND_SUFFIX.fullmatch(text.strip()) if self._words else None
        if match is not None:
            digits, suffix = match.groups()
            power = self._words.get(suffix.strip().lower(), 0)
        if suffix and not power:  # The suffix is unknown.
            return text

        # The largest number that may precede the suffix: a share is at most 1, or 100 before `%`.
        maximum = 10.0**-power if self._words is _SHARES else math.inf
        number = number_text(digits, suffix, maximum, whole=self._whole)
        if number is None or len(number) > _MAX_NUMBER_LENGTH:
            return text

        # Shifting the exponent in the text avoids the rounding error of a multiplication.
        if power:
            mantissa, _, exponent = number.lower().partition("e")
            number = f"{mantissa}e{int(exponent or 0) + power}"
        return int(number) if number.lstrip("+-").isdigit() else float(number)

    def __get_pydantic_core_schema__(
        self, source: object, handler: GetCoreSchemaHandler
    ) -> core_schema.CoreSchema:
        return core_schema.no_info_before_validator_function(self._read, handler(source))

    def __get_pydantic_json_schema__(
        self, schema: core_schema.CoreSchema, handler: GetJsonSchemaHandler
    ) -> dict[str, Any]:
        inner = handler(schema)
        # A number with a suffix is a string in JSON.
        return {**inner, "type": ["number", "string"]} if self._words else inner


WHOLE = Written(whole=True)
"""An integer: `1_000`, `1e6`."""
NUMBER = Written()
"""Any number: `1_000.5`."""
SHARE = Written(_SHARES)
"""A share of one: `0.9` or `90 %`."""
COUNT = Written(_COUNTS)
"""A number of parameters or tokens: `7B`, `1.5 million`."""
