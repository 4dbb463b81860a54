"""Rates, sizes and durations: from the spellings of simulators to the text of an instance."""

import functools
import re
from fractions import Fraction

_NUMBER = r"([0-9]{1,15}\.?[0-9]{0,15}|\.[0-9]{1,15})"
_RATE = re.compile(_NUMBER + r"(|k|K|Ki|M|Mi|G|Gi|T|Ti)([bB])(?:ps|/s)")
_TIME = re.compile(_NUMBER + r"(min|h|s|ms|us|ns|ps|fs)")
_EXPONENTS = {"": 0, "k": 1, "K": 1, "M": 2, "G": 3, "T": 4}
"""The power of 1000 of each prefix, or of 1024 if an `i` follows."""
_WRITTEN_PREFIXES = {"": 1, "k": 10**3, "M": 10**6, "G": 10**9}
_SECONDS = {
    "h": Fraction(3600),
    "min": Fraction(60),
    "s": Fraction(1),
    "ms": Fraction(1, 10**3),
    "us": Fraction(1, 10**6),
    "ns": Fraction(1, 10**9),
    "ps": Fraction(1, 10**12),
    "fs": Fraction(1, 10**15),
}


@functools.lru_cache
def read_rate(text: str) -> Fraction | None:
    """Return bit/s of an ns-3 data rate such as `400Gbps` or `50GB/s`; `None` if it is none."""
    match = _RATE.fullmatch(text)
    if match is None:
        return None
    number, prefix, unit = match.groups()

    base = 1024 if prefix.endswith("i") else 1000
    factor: int = base ** _EXPONENTS[prefix.removesuffix("i")]
    bits_per_unit = 8 if unit == "B" else 1
    return Fraction(number) * factor * bits_per_unit


@functools.lru_cache
def read_time(text: str) -> Fraction | None:
    """Return the seconds of an ns-3 time such as `0.0005ms`; `None` if it is none."""
    match = _TIME.fullmatch(text)
    if match is None:
        return None
    number, unit = match.groups()
    return Fraction(number) * _SECONDS[unit]


@functools.lru_cache
def rate_text(bits: Fraction) -> str:
    """Return a rate, given in bit/s, as an instance writes it: `400 Gbit/s`."""
    return _with_prefix(bits, "bit/s")


@functools.lru_cache
def size_text(size: Fraction) -> str:
    """Return a size, given in bytes, as an instance writes it: `16 MB`."""
    return _with_prefix(size, "B")


@functools.lru_cache
def time_text(seconds: Fraction) -> str:
    """Return a duration as an instance writes it: `500 ns`."""
    names = ("ps", "ns", "us", "ms", "s")
    return _in_largest_unit(seconds, [(name, _SECONDS[name]) for name in names])


def _with_prefix(value: Fraction, unit: str) -> str:
    units = [(prefix + unit, Fraction(factor)) for prefix, factor in _WRITTEN_PREFIXES.items()]
    return _in_largest_unit(value, units)


def _in_largest_unit(value: Fraction, units: list[tuple[str, Fraction]]) -> str:
    """Return `value` in the largest unit that leaves a number of at least one, or in the smallest.

    `units` holds the name and the factor of each unit, from the smallest up.
    """
    fitting = [(name, factor) for name, factor in units if factor <= value]
    name, factor = fitting[-1] if fitting else units[0]

    number = value / factor
    digits = str(int(number)) if number.denominator == 1 else repr(float(number))
    return f"{digits} {name}"
