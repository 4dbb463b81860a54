"""Formats quantities for display, with three significant digits and a unit that suits them."""

import math

from planner.models.base.quantities import (
    COMPUTE,
    DURATION,
    FREQUENCY,
    LENGTH,
    LINK_RATE,
    MEMORY,
    PERCENT,
    RATE,
    SIZE,
    Dimension,
    parse,
)

_PREFIXES = ((1e18, "E"), (1e15, "P"), (1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k"), (1.0, ""))
_SCALES: dict[Dimension, tuple[tuple[float, str], ...]] = {
    SIZE: tuple((factor, f"{prefix}B") for factor, prefix in _PREFIXES),
    MEMORY: ((2.0**40, "TiB"), (2.0**30, "GiB"), (2.0**20, "MiB"), (2.0**10, "KiB"), (1.0, "B")),
    RATE: tuple((factor, f"{prefix}B/s") for factor, prefix in _PREFIXES),
    LINK_RATE: tuple((factor / 8, f"{prefix}bit/s") for factor, prefix in _PREFIXES),
    FREQUENCY: tuple((factor, f"{prefix}Hz") for factor, prefix in _PREFIXES),
    COMPUTE: tuple((factor, f"{prefix}FLOP/s") for factor, prefix in _PREFIXES),
    PERCENT: ((0.01, "%"),),
    LENGTH: ((1e3, "km"), (1.0, "m"), (1e-3, "mm")),
    DURATION: (
        (86_400.0, "d"),
        (3_600.0, "h"),
        (60.0, "min"),
        (1.0, "s"),
        (1e-3, "ms"),
        (1e-6, "us"),
        (1e-9, "ns"),
    ),
}
"""The units that a quantity is shown in, largest first, and how many base units each is."""


def readable(value: float, dimension: Dimension, digits: int = 3) -> str:
    """Return a quantity in a natural unit: `400 Gbit/s`, `25 GB/s`, `15.0 GB`, `1.34 ms`.

    Parameters
    ----------
    value
        In the base unit of the dimension (B, B/s, s, m, Hz); finite.
    dimension
        `RATE` shows bytes per second, as is usual of memory and links between GPUs, `LINK_RATE`
        bits per second, as is usual of networks.
    digits
        Significant digits. Trailing zeros are shown only if the value was rounded.
    """
    factor, unit = natural_unit(value, dimension, digits)
    scaled = value / factor
    shown = f"{scaled:.{digits}g}"

    # Binary units reach 1024, which needs four digits: `1020 MiB`, not `1.02e+03 MiB`.
    has_exponent = 10**digits <= abs(round(scaled))
    if has_exponent and abs(round(scaled)) <= 1024:
        return f"{float(shown):.0f} {unit}"

    was_rounded = not math.isclose(float(shown), scaled, rel_tol=1e-12)
    if was_rounded:
        shown = f"{scaled:#.{digits}g}".rstrip(".")  # `#` keeps the trailing zeros.
    return f"{shown} {unit}"


def natural_unit(value: float, dimension: Dimension, digits: int = 3) -> tuple[float, str]:
    """Return the largest unit in which the rounded value is at least one, as (factor, name)."""
    scale = _SCALES[dimension]
    for factor, unit in scale:
        # Minutes, hours and days are clearer from two on: 90 s, not 1.5 min.
        minimum = 2.0 if unit in ("min", "h", "d") else 1.0
        rounded = float(f"{value / factor:.{digits}g}")
        if abs(rounded) >= minimum:
            return factor, unit

    # A tiny value gets the smallest unit. Zero gets the largest unit that is at most the base unit,
    # which gives `0 s` rather than `0 ns`.
    if value:
        return scale[-1]
    return next((factor, unit) for factor, unit in scale if factor <= 1)


class Aside(str):
    """Marks a text as a detail, which `explain`, reports and the web page show.

    Short answers leave it out.
    """

    __slots__ = ()


def counted(number: int, one: str, many: str | None = None) -> str:
    """Return a number with its noun: `1 leaf`, `1,024 leaves`; without `many` an s is added."""
    plural = many or f"{one}s"
    return f"{number:,} {one if number == 1 else plural}"


def limit(value: float, dimension: Dimension, *, upper: bool) -> str:
    """Format a limit with six digits, so that a user who copies the text stays within the limit.

    An `upper` limit is rounded down and a lower limit up, unless six digits are exact.
    """
    # Prefer a text that reads back exactly, in the natural unit or else in the base unit.
    for text in (readable(value, dimension, 6), f"{value:.6g} {dimension.unit}"):
        if parse(text, dimension) == value:
            return text

    # Rounding to six digits changes a value by at most this share.
    margin = 5e-6
    safe_value = value * (1 - margin if upper else 1 + margin)
    return readable(safe_value, dimension, 6)
