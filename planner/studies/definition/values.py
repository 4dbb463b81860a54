"""Values along an axis: their labels, when two are the same, and ranges in exact decimals."""

import contextlib
import functools
import json
import re
from collections.abc import Hashable, Mapping
from decimal import Context, Decimal, DecimalException
from typing import Annotated, Any

from pydantic import TypeAdapter

from planner.loading.words import quote
from planner.models.base.field_errors import field_error
from planner.models.base.measures import Unit
from planner.models.base.numbers import NUMBER, SHARE
from planner.models.base.quantities import LINK_RATE, PERCENT, Dimension, dimension_of, parse
from planner.results import shown

RANGE_KEYS = frozenset(("from", "to", "step", "factor", "points"))

_NUMBERS: tuple[TypeAdapter[float], ...] = (
    TypeAdapter(Annotated[float, NUMBER]),
    TypeAdapter(Annotated[float, SHARE]),
)
_WRITTEN = re.compile(r"\s*([+-]?(?:\d[\d_]*\.?\d*|\.\d+)(?:[eE][+-]?\d{1,2})?)(\D*)")
_DIGITS = Context(prec=15)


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
def magnitude(label: str) -> tuple[float, Dimension | None] | None:
    """Return what a label measures, in its base unit; `None` where it is no number or quantity."""
    if _WRITTEN.fullmatch(label) is None:
        return None
    dimension = dimension_of(label)
    if dimension is None:
        for number in _NUMBERS:
            with contextlib.suppress(ValueError):
                return number.validate_python(label), None
    if dimension is None or (dimension.name == "rate" and "B" not in label):
        dimension = LINK_RATE
    try:
        return parse(label, dimension), dimension
    except ValueError:
        return None


def is_integer(label: str) -> bool:
    """Return whether a label is that of an integer: `16` or `1.5e9`, but not `1.0` or `16 GB`."""
    found = magnitude(label)
    if found is None or not re.fullmatch(r"-?(\d+|[\d.]+e\d+)", label):
        return False
    return found[0].is_integer() and abs(found[0]) <= 2**53


def threshold(written: Any, unit: Unit) -> float:
    """Return a limit on values of a unit, in base units; raises `PydanticCustomError`."""
    dimension = shown.dimension_of(unit)
    if dimension is not None and dimension != PERCENT:
        return parse(written, dimension)
    text = label_of(written)
    if unit not in ("1", PERCENT):
        text = text.removesuffix(str(unit).removeprefix("1")).strip()
    found = magnitude(text)
    if found is None or found[1] is not None:
        fix = "Write it as in `150000`, `1.5e5` or `40 %`."
        raise field_error("quantity-syntax", f"{quote(written)} is not a plain number", fix)
    return found[0]


def meaning(label: str) -> Hashable:
    """Return what equal values share however they are written: `1000 Mbit/s`, `1 Gbit/s`."""
    found = magnitude(label)
    return label if found is None else (found[0], found[1] and found[1].unit)


def expand_range(written: Mapping[str, Any], most: int) -> list[Any]:
    """Return the values of `{from, to}` with `step` (1 if not given), `factor` or `points`.

    Both ends are included, also where the last step is a shorter one. Values have the unit of
    `from`. Raises `ValueError` with what is wrong, also for more than `most` values.
    """
    kinds = written.keys() - {"from", "to"}
    if not {"from", "to"} <= written.keys() <= RANGE_KEYS or len(kinds) > 1:
        raise ValueError("a range has `from`, `to` and one of `step`, `factor` and `points`")
    first, unit = _split(written["from"])
    if not first and not unit:  # Zero needs no unit.
        unit = _split(written["to"])[1]
    last = _in_unit(written["to"], unit)
    factor, step = Decimal(1), Decimal(0)
    try:
        if "factor" in written:
            factor = _in_unit(written["factor"], "")
            steps = (last / first).ln() / factor.ln()
        elif "points" in written:
            steps = _in_unit(written["points"], "") - 1
            if steps % 1:
                raise ValueError("`points` is not an integer")
            step = (last - first) / steps
        else:
            size = _in_unit(written["step"], unit) if "step" in written else Decimal(1)
            step = size.copy_sign(last - first)
            steps = (last - first) / step
    except DecimalException:
        steps = Decimal(-1)
    if steps < 0 or factor <= 0 or not steps.is_finite():
        raise ValueError("these steps do not lead from `from` to `to`")
    if steps >= most:
        raise ValueError(f"the range has more than {most:,} values")
    numbers = [first * factor**count + step * count for count in range(int(steps) + 1)]
    if step != step.normalize(_DIGITS):  # Thirds have no exact decimals: four digits of the step.
        grain = Decimal(1).scaleb(step.adjusted() - 3)
        numbers[1:] = [round(number / grain) * grain for number in numbers[1:-1]]
    return list(dict.fromkeys(_joined(number, unit) for number in (*numbers, last)))


def _split(value: Any) -> tuple[Decimal, str]:
    match = _WRITTEN.fullmatch(str(value))
    if match is None:
        raise ValueError(f"{quote(value)} is neither a number nor a quantity")
    return Decimal(match[1]), match[2].rstrip()


def _in_unit(value: Any, unit: str) -> Decimal:
    number, own = _split(value)
    if own.strip() == unit.strip() or not number:
        return number
    ours, theirs = magnitude(f"1{unit}"), magnitude(f"1{own}")
    if not (ours and theirs) or (ours[1] and ours[1].unit) != (theirs[1] and theirs[1].unit):
        wanted = f"in `{unit.strip()}`, the unit of `from`" if unit else "as a bare number"
        raise ValueError(f"{quote(value)} cannot be expressed {wanted}")
    return number * Decimal(repr(theirs[0])) / Decimal(repr(ours[0]))


def _joined(number: Decimal, unit: str) -> Any:
    number = number.normalize(_DIGITS)
    if unit:
        return f"{number:f}{unit}"
    return int(number) if number == number.to_integral() else float(number)
