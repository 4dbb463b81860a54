"""Parses unit names as engineers write them, and detects ambiguous spellings.

There is one function per dimension. It maps a unit to a `Meaning`: the exact factor to the base
unit, or the two units that an ambiguous spelling may stand for, or `None` if the unit is unknown.

Prefixes of data are powers of 1000 in either case (`MB`, `mbps`), since there are no millibits, and
`Ki`, `Mi` and `Gi` are powers of 1024. `B` is a byte and `b` a bit, but `gb` and `GBPS` are
ambiguous. For other dimensions, case matters: `Ms` is a million seconds, and `ms` a thousandth.
"""

import re
from fractions import Fraction

Meaning = Fraction | tuple[str, str] | None
"""How many base units (B, B/s, s, m, Hz) a unit is, or the two that it can mean; else `None`."""

_PREFIX_POWERS = {
    **dict(zip("pnuµμmckMGT", (-12, -9, -6, -6, -6, -3, -2, 3, 6, 9, 12), strict=True)),
    **{"pico": -12, "nano": -9, "micro": -6, "milli": -3, "": 0, "kilo": 3, "mega": 6, "giga": 9},
}
"""The power of ten of each metric prefix. Micro is `u`, the micro sign, or the Greek letter mu."""
_SECONDS_PER_UNIT = {
    **dict.fromkeys(("min", "minute"), 60),
    **dict.fromkeys(("h", "hr", "hour"), 3_600),
    **dict.fromkeys(("d", "day"), 86_400),
    "week": 604_800,
}
_DATA = re.compile(
    r"(kilo|mega|giga|tera|peta|exa|kibi|mebi|gibi|tebi|[kmgtpe]i?|)(bits?|bytes?|b)",
    re.IGNORECASE | re.ASCII,
)
"""A unit of data, as its prefix and the word or letter for bits or bytes."""
_BITS = re.compile(r".*[bB][iI][tT][sS]?|[KMGTPE]i?b")
"""A unit that clearly counts bits: `Gbit` in any case, or a capital prefix with `b`, as in `Gb`."""
_BARE_PREFIX = re.compile(r"[kKMGTPgt]")
"""A prefix without a unit, as in `400G`."""
_PER_TIME = re.compile(r"(.*?)(?:(ps)|/(.+))", re.IGNORECASE)
"""A unit of data, followed by `ps` or by a slash and a unit of time."""
_ETHERNET = {"gbe": 9, "gige": 9, "ge": 9, "gig": 9, "tbe": 12}
"""Names of Ethernet speeds, each with its power of ten in bit/s."""
_EVENTS = re.compile(r"(?:|1|ebits?|pairs?)/(.+)")
"""A count per unit of time: `/s`, `1/s`, `pairs/s`."""
_OTHER_UNITS = re.compile(r"[kmgtpe]?(?:flops?(?:/s)?|wh?)|db|%", re.IGNORECASE)
"""Units of compute, power, energy and ratios."""


def size(unit: str) -> Meaning:
    """Return how many bytes a unit is: `MB`, `MiB`, `Gbit`, `kilobytes`."""
    if _BARE_PREFIX.fullmatch(unit):
        return f"{_standard_prefix(unit)}B", f"{unit.upper()}iB"
    return _data(unit, "")


def rate(unit: str) -> Meaning:
    """Return how many bytes per second a unit is: `Gbit/s`, `GB/s`, `gbps`, `GbE`."""
    if _BARE_PREFIX.fullmatch(unit):
        return f"{_standard_prefix(unit)}bit/s", f"{_standard_prefix(unit)}B/s"
    if unit.lower() in _ETHERNET:
        return Fraction(10 ** _ETHERNET[unit.lower()], 8)

    match = _PER_TIME.fullmatch(unit)
    if match is None:  # As a rate, `100 Gbit` can only mean per second.
        return _data(unit, "/s") if _BITS.fullmatch(unit) else None
    data_unit, ps_suffix, time_unit = match.groups()
    is_in_capitals = ps_suffix == "PS" or time_unit == "S"
    if time_unit in (None, "S"):
        time_unit = "s"

    # `gbps` always means bits. In `GBPS` the case says nothing, so it is as ambiguous as `gb`.
    if ps_suffix == "ps" and data_unit.endswith("b"):
        data_unit += "it"
    elif is_in_capitals and data_unit.endswith("B"):
        data_unit = data_unit.lower()

    amount = _data(data_unit, f"/{time_unit}")
    seconds = duration(time_unit)
    if isinstance(amount, Fraction) and isinstance(seconds, Fraction):
        return amount / seconds
    return amount if isinstance(amount, tuple) else None  # Pass on an ambiguous unit of data.


def link_rate(unit: str) -> Meaning:
    """Return the same as `rate`, except that a bare prefix means bits: `400G` is 400 Gbit/s."""
    return rate(f"{unit}bit/s" if _BARE_PREFIX.fullmatch(unit) else unit)


def duration(unit: str) -> Meaning:
    """Return how many seconds a unit is: `ms`, `µs`, `min`, `days`."""
    if unit == "m":  # Ambiguous.
        return "min", "ms"

    seconds = _SECONDS_PER_UNIT.get(unit.lower().removesuffix("s"))
    if seconds is not None:
        return Fraction(seconds)
    return _metric(unit, "s", "second|sec")


def length(unit: str) -> Meaning:
    """Return how many metres a unit is: `km`, `m`, `kilometres`."""
    if unit.lower() in ("km", "kms"):  # Also accept `KM`, `Km` and the plural.
        unit = "km"
    return _metric(unit, "m", "metre|meter")


def frequency(unit: str) -> Meaning:
    """Return how many hertz a unit is: `kHz`, `/s`, `pairs/s`."""
    match = _EVENTS.fullmatch(unit)
    if match is not None:
        seconds = duration(match[1])
        return 1 / seconds if isinstance(seconds, Fraction) else None

    if unit == "mhz":  # Ambiguous.
        return "MHz", "mHz"

    # Correct the case of spellings such as `KHZ` and `ghz`.
    if unit.lower().endswith("hz"):
        prefix = unit[:-2]
        if prefix not in _PREFIX_POWERS:
            prefix = _standard_prefix(prefix)
        unit = f"{prefix}Hz"
    return _metric(unit, "Hz", "hertz")


def compute(unit: str) -> Meaning:
    """Return how many floating-point operations per second a unit is: `TFLOP/s`, `TFLOPS`."""
    match = re.fullmatch(r"([kmgtpe]?)flop(?:s|s?/s(?:ec|econd)?)", unit.lower())
    if match is None:
        return None
    return Fraction(1000) ** _prefix_rank(match[1])


def measures_something(unit: str) -> bool:
    """Return whether a text is a known unit of any dimension."""
    readers = (size, rate, duration, length, frequency)
    is_known = any(isinstance(read(unit), Fraction) for read in readers)
    return is_known or _OTHER_UNITS.fullmatch(unit) is not None


def _metric(unit: str, symbol: str, names: str) -> Fraction | None:
    """Return the factor of a unit's metric prefix; `None` if the prefix or the unit is unknown.

    `symbol` is the base unit's symbol, and `names` a regular expression for its full names.
    """
    # A one-letter prefix is case-sensitive (`ms`, `msec`), and a word is not (`Milliseconds`).
    # All prefixes that are words have four or five letters.
    match = re.fullmatch(rf"(.?)(?:{symbol}|(?:{names})s?)", unit)
    if match is None:
        match = re.fullmatch(rf"(|.{{4,5}})(?:{names})s?", unit.lower())
    if match is None:
        return None

    power = _PREFIX_POWERS.get(match[1])
    return None if power is None else Fraction(10) ** power


def _data(unit: str, per: str) -> Meaning:
    """Return how many bytes a unit of data is.

    If it may be bits or bytes, return both spellings, each followed by `per`, such as `/s`.
    """
    match = _DATA.fullmatch(unit)
    if match is None or unit.startswith("eb"):  # An ebit is an entangled pair.
        return None
    written_prefix, name = match.groups()
    prefix = _standard_prefix(written_prefix)

    # `Gb` is a gigabit, but in `gb` the case may be an accident.
    if name == "b" and not written_prefix[:1].isupper():
        return f"{prefix}bit{per}", f"{prefix}B{per}"

    base = 1024 if prefix.endswith("i") else 1000
    factor = Fraction(base) ** _prefix_rank(prefix)
    is_bytes = name == "B" or name.lower().startswith("by")
    return factor if is_bytes else factor / 8


def _prefix_rank(prefix: str) -> int:
    """Return 0 without a prefix, 1 for kilo or kibi, 2 for mega or mebi, and so on."""
    if not prefix:
        return 0
    return "KMGTPE".index(prefix[0].upper()) + 1


def _standard_prefix(prefix: str) -> str:
    """Return a prefix as it should be written: `k`, `M`, `Mi`."""
    letter = prefix[:1].upper()
    # A binary prefix is a symbol of two letters, such as `Mi`, or a word such as `mebi`.
    is_binary = len(prefix) == 2 or prefix.lower().endswith("bi")
    return f"{letter}i" if is_binary else letter.replace("K", "k")
