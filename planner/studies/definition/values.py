"""The values that a study gives a field: their labels, the quantities of labels, and ranges.

A label is the text of a value, such as `16`, `40 %` or `400 Gbit/s`. A `Dimension` is a kind of
quantity, such as a size or a duration, and has a base unit. A range is written as

    {from: 1 Gbit/s, to: 64 Gbit/s, factor: 2}

and is expanded in decimal arithmetic, so that steps of 0.1 lead to exactly 0.3.
"""

import contextlib
import functools
import json
import re
from collections.abc import Hashable, Mapping
from decimal import Context, Decimal, DecimalException
from typing import Annotated, Any, NamedTuple

from pydantic import TypeAdapter

from planner.loading.words import quote
from planner.models.base.field_errors import field_error
from planner.models.base.measures import Unit
from planner.models.base.numbers import NUMBER, SHARE
from planner.models.base.quantities import (
    FREQUENCY,
    LINK_RATE,
    PERCENT,
    Dimension,
    dimension_of,
    parse,
)
from planner.results import shown

RANGE_KEYS = frozenset(("from", "to", "step", "factor", "points"))

_NUMBERS: tuple[TypeAdapter[float], ...] = (
    TypeAdapter(Annotated[float, NUMBER]),
    TypeAdapter(Annotated[float, SHARE]),
)
"""Parsers of values without a dimension: plain numbers, and shares such as `40 %`."""
_COUNTS_PER_SECOND = ("ebit/s", "1/s")
"""Units of metrics whose limits may also be written in Hz."""
_NUMBER_AND_UNIT = re.compile(r"\s*([+-]?(?:\d[\d_]*\.?\d*|\.\d+)(?:[eE][+-]?\d{1,2})?)(\D*)")
"""A number, and the unit after it: `1.5e3 GB` gives `1.5e3` and ` GB`."""
_PER = re.compile(r"\s+per\s+|\s*/\s*")
"""Separates a weight from its unit, in `40 per ms` or `40/ms`."""
_FLOAT_DIGITS = Context(prec=15)
"""Rounds to the number of decimal digits that a float always preserves."""


class Magnitude(NamedTuple):
    """A number in the base unit of its dimension, which is `None` for a plain number."""

    value: float
    dimension: Dimension | None


def label_of(value: Any) -> str:
    """Return a value as it would stand in a file; round numbers from a million on as `20e9`."""
    if isinstance(value, str):
        return value
    if isinstance(value, int | float) and abs(value) >= 1e6 and not value % 1000:
        return Decimal(repr(value)).normalize().to_eng_string().replace("E+", "e")
    if isinstance(value, float):
        value = float(f"{value:.15g}")  # NumPy's steps of 0.1 lead to 0.30000000000000004.
    return json.dumps(value, ensure_ascii=False, default=str).replace('"', "")


@functools.lru_cache(maxsize=65_536)
def magnitude(label: str) -> Magnitude | None:
    """Return the number or quantity that a label stands for; `None` for any other label."""
    if _NUMBER_AND_UNIT.fullmatch(label) is None:
        return None

    dimension = dimension_of(label)
    if dimension is None:
        for parser in _NUMBERS:
            with contextlib.suppress(ValueError):
                return Magnitude(parser.validate_python(label), None)
        dimension = LINK_RATE  # Only link rates have a short form, such as `400G`.
    elif dimension.name == "rate" and "B" not in label:
        dimension = LINK_RATE  # A rate in bits, not bytes, is taken to be that of a link.

    try:
        return Magnitude(parse(label, dimension), dimension)
    except ValueError:
        return None


def is_integer(label: str) -> bool:
    """Return whether a label is that of an integer: `16` or `1.5e9`, but not `1.0` or `16 GB`."""
    number = magnitude(label)
    if number is None or not re.fullmatch(r"-?(\d+|[\d.]+e\d+)", label):  # `-16` or `1.5e9`
        return False
    # Beyond 2^53, a float cannot represent every integer.
    return number.value.is_integer() and abs(number.value) <= 2**53


def threshold(written: Any, unit: Unit) -> float:
    """Parse the user's limit on a metric, and return it in base units.

    The metric's `unit` is a dimension, or a name such as `periods`; `1` means a plain number.
    Raises `PydanticCustomError`.
    """
    dimension = shown.dimension_of(unit)  # `None` for a unit that takes no prefixes.
    if dimension is not None and dimension != PERCENT:
        return parse(written, dimension)

    # Remove the unit, which may follow the number: `40 periods`, or `40/s` for the unit `1/s`.
    text = label_of(written)
    if unit not in ("1", PERCENT):
        text = text.removesuffix(str(unit).removeprefix("1")).strip()

    number = magnitude(text)
    accepted_dimensions = (None, FREQUENCY) if unit in _COUNTS_PER_SECOND else (None,)
    if number is None or number.dimension not in accepted_dimensions:
        fix = "Write it as in `150000`, `1.5e5` or `40 %`."
        raise field_error("quantity-syntax", f"{quote(written)} is not a plain number", fix)
    return number.value


def weight(written: Any, unit: Unit) -> float:
    """Parse the weight of a metric, such as `1950` or `12 per 100 Gbit/s`; return it per base unit.

    The metric's `unit` is as in `threshold`. Raises `PydanticCustomError`.
    """
    text, *per = _PER.split(label_of(written), maxsplit=1)
    number = magnitude(text)
    if number is None or number.dimension is not None:
        fix = "Write it as in `1950` or `40 per ms`."
        raise field_error("quantity-syntax", f"{quote(written)} is not a weight", fix)

    if not per:
        # The base unit is rarely the one that is meant: link rates are in bytes per second.
        dimension = shown.dimension_of(unit)
        if dimension is not None and dimension != PERCENT:
            fix = f"Say per what it counts, as in `{text} per {dimension.unit}`."
            raise field_error("quantity-syntax", f"the weight {quote(written)} has no unit", fix)
        return number.value

    (amount,) = per
    size = threshold(amount if _NUMBER_AND_UNIT.fullmatch(amount) else f"1 {amount}", unit)
    if size <= 0:
        fix = "Give the weight per a positive amount."
        raise field_error("quantity-syntax", f"{quote(written)} is not a weight", fix)
    return number.value / size


def meaning(label: str) -> Hashable:
    """Return a key that is the same for equal values, such as `1000 Mbit/s` and `1 Gbit/s`."""
    quantity = magnitude(label)
    if quantity is None:
        return label
    return quantity.value, _base_unit(quantity)


def _base_unit(quantity: Magnitude) -> str | None:
    return None if quantity.dimension is None else quantity.dimension.unit


def expand_range(written: Mapping[str, Any], most: int) -> list[Any]:
    """Return the values of `{from, to}` with `step` (1 if not given), `factor` or `points`.

    Both ends are included, also where the last step is a shorter one. Values have the unit of
    `from`. Raises `ValueError` with what is wrong, also for more than `most` values.
    """
    has_both_ends = "from" in written and "to" in written
    spacing_keys = written.keys() - {"from", "to"}
    if not has_both_ends or len(spacing_keys) > 1 or not spacing_keys.issubset(RANGE_KEYS):
        raise ValueError("a range has `from`, `to` and one of `step`, `factor` and `points`")

    first, unit = _split(written["from"])
    if not first and not unit:  # Zero needs no unit, so the range takes that of `to`.
        _, unit = _split(written["to"])
    last = _in_unit(written["to"], unit)

    factor, step, step_count = _progression(written, first, last, unit)
    if step_count >= most:
        raise ValueError(f"the range has more than {most:,} values")
    numbers = [first * factor**index + step * index for index in range(int(step_count) + 1)]

    has_exact_decimals = step == step.normalize(_FLOAT_DIGITS)
    if not has_exact_decimals:
        numbers = [numbers[0], *(_rounded_for_step(number, step) for number in numbers[1:-1])]

    values = (_joined(number, unit) for number in (*numbers, last))
    return list(dict.fromkeys(values))  # The steps may have reached `last` already.


def _rounded_for_step(number: Decimal, step: Decimal) -> Decimal:
    """Round to the fourth significant digit of the step: in steps of 1/3, 2/3 becomes 0.6667."""
    resolution = Decimal(1).scaleb(step.adjusted() - 3)
    return round(number / resolution) * resolution


def _progression(
    written: Mapping[str, Any], first: Decimal, last: Decimal, unit: str
) -> tuple[Decimal, Decimal, Decimal]:
    """Return the factor, the step, and the number of steps to `last`, which may be fractional.

    Value i of the range is first * factor^i + step * i. A geometric range has the step 0, and an
    arithmetic one the factor 1.
    """
    factor = Decimal(1)
    step = Decimal(0)
    try:
        if "factor" in written:
            factor = _in_unit(written["factor"], "")
            step_count = (last / first).ln() / factor.ln()
        elif "points" in written:
            step_count = _in_unit(written["points"], "") - 1
            if step_count % 1:
                raise ValueError("`points` is not an integer")
            step = (last - first) / step_count
        else:
            size = _in_unit(written["step"], unit) if "step" in written else Decimal(1)
            step = size.copy_sign(last - first)
            step_count = (last - first) / step
    except DecimalException:  # Such as a division by a step of 0.
        reaches_last = False
    else:
        reaches_last = step_count >= 0 and factor > 0 and step_count.is_finite()

    if not reaches_last:
        raise ValueError("these steps do not lead from `from` to `to`")
    return factor, step, step_count


def _split(value: Any) -> tuple[Decimal, str]:
    """Return the number and the unit of a value; the unit keeps the space before it."""
    match = _NUMBER_AND_UNIT.fullmatch(str(value))
    if match is None:
        raise ValueError(f"{quote(value)} is neither a number nor a quantity")
    return Decimal(match[1]), match[2].rstrip()


def _in_unit(value: Any, unit: str) -> Decimal:
    """Convert a value to a number of `unit`, which is empty for a plain number."""
    number, written_unit = _split(value)
    if written_unit.strip() == unit.strip() or not number:
        return number

    target = magnitude(f"1{unit}")
    source = magnitude(f"1{written_unit}")
    if target is None or source is None or _base_unit(target) != _base_unit(source):
        wanted = f"in `{unit.strip()}`, the unit of `from`" if unit else "as a bare number"
        raise ValueError(f"{quote(value)} cannot be expressed {wanted}")
    return number * Decimal(repr(source.value)) / Decimal(repr(target.value))


def _joined(number: Decimal, unit: str) -> Any:
    """Return a value as a user would write it: a text if it has a unit, or else a number."""
    number = number.normalize(_FLOAT_DIGITS)
    if unit:
        return f"{number:f}{unit}"
    return int(number) if number == number.to_integral() else float(number)
