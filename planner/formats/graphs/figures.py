"""Reads the length, rate, latency and cost of a link from freely named attributes or columns.

Such a value is called a *figure* here, and a `row` holds the attributes of one link. An attribute's
name says what it measures. The unit may be in the value (`10 Gbit/s`) or in the name (`latency_ms`,
`capacity (Gbit/s)`). Without one, lengths are read as kilometres, rates as bits per second and
latencies as milliseconds.
"""

import functools
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Literal

from pydantic_core import PydanticCustomError

from planner.formats.accounting import note
from planner.loading.words import with_values
from planner.models.base.errors import PicklableError
from planner.models.base.field_errors import fix_of
from planner.models.base.quantities import DURATION, LENGTH, LINK_RATE, Dimension, parse

Kind = Literal["length", "rate", "latency", "cost"]

NAMES: dict[Kind, tuple[str, ...]] = {
    "length": ("distance", "dist", "length", "km"),
    "rate": ("capacity", "linkspeedraw", "bandwidth", "bw", "rate"),
    "latency": ("latency", "delay"),
    "cost": ("cost", "weight"),
}
"""The names of each kind, without case, separators and a leading `edge` or `link`. If a link has
several attributes of one kind, the earliest name in this order is used."""
_DIMENSION = {"length": LENGTH, "rate": LINK_RATE, "latency": DURATION}
_DEFAULT_UNIT = {"length": "km", "rate": "bit/s", "latency": "ms"}

# `capacity (Gbit/s)` and `latency_ms`. Groups: the name proper, and the possible unit.
_UNIT_IN_BRACKETS = re.compile(r"(.+?)[\s_-]*[(\[]\s*(\S+)\s*[)\]]\s*")
_UNIT_AS_SUFFIX = re.compile(r"(.+)[\s_-](\S+)")
# `25 GB/s`, `25 GBps` or `25 Gbyte/s`.
_BYTES = re.compile(r"[Bb]yte|B\b|Bps")
UNKNOWN = ("", "-", "?", "n/a", "na", "none", "null", "unknown")
"""Texts that stand for an unknown value."""
LEAST, MOST = 1e-18, 1e18
"""The range of valid numbers."""
FIX = f"Write a number from {LEAST:g} to {MOST:g}; write 0 or nothing if it is unknown."


class FigureError(PicklableError, ValueError):
    """A value that no link can have, and the fix."""

    def __init__(self, message: str, fix: str = FIX) -> None:
        self.message, self.fix = message, fix
        super().__init__(f"{message}. {fix}")


@dataclass(frozen=True, slots=True)
class Meaning:
    """What the name of an attribute says."""

    kind: Kind
    rank: int
    """The position of the name in `NAMES[kind]`; a lower rank takes precedence."""
    unit: str | None = None


@functools.lru_cache
def meaning(name: str) -> Meaning | None:
    """Return what an attribute measures according to its name; `None` if it is not a figure."""
    if (plain := _meaning_without_unit(name)) is not None:
        return plain

    match = _UNIT_IN_BRACKETS.fullmatch(name.strip()) or _UNIT_AS_SUFFIX.fullmatch(name.strip())
    if match is None:
        return None
    stem, unit_word = match.groups()
    plain = _meaning_without_unit(stem)
    if plain is None or plain.kind == "cost":  # A cost has no unit.
        return None

    unit = _unit(unit_word, _DIMENSION[plain.kind])
    return None if unit is None else Meaning(plain.kind, plain.rank, unit)


def _meaning_without_unit(name: str) -> Meaning | None:
    # `Link_Delay` becomes `linkdelay`, and is then also tried as `delay`.
    folded = re.sub(r"[\s_-]+", "", name).lower()
    for word in (folded, re.sub("^(edge|link)", "", folded)):
        for kind, names in NAMES.items():
            if word in names:
                return Meaning(kind, names.index(word))
    return None


def _unit(word: str, dimension: Dimension) -> str | None:
    """Return the unit that the last word of a name stands for; `None` if it is not a unit."""
    # Programs capitalise names, as in `Latency Ms`. In a rate, however, case tells bits from bytes.
    spellings = (word, word.lower()) if dimension is LINK_RATE else (word.lower(),)
    for unit in spellings:
        if _is_known_unit(unit, dimension):
            return unit

        # An ambiguous unit, such as `GBPS`, is accepted here so that `figure` can refuse its
        # values with an explanation. An ambiguous single letter is not taken for a unit.
        if _is_ambiguous_unit(unit, dimension) and len(unit) > 1:
            return unit
    return None


def _is_known_unit(unit: str, dimension: Dimension) -> bool:
    """Return whether a unit has exactly one conversion factor."""
    return isinstance(dimension.meaning(unit), Fraction)


def _is_ambiguous_unit(unit: str, dimension: Dimension) -> bool:
    """Return whether a unit has a pair of readings, such as bits and bytes."""
    return isinstance(dimension.meaning(unit), tuple)


def figure(name: str, value: object, *, is_strict: bool = False) -> float | None:
    """Return the value of an attribute in km, bytes per second, seconds or as a bare cost.

    The result is `None` if the attribute is not a figure, or if its value is unknown: zero, or a
    text that does not begin with a number. Raises `FigureError` for an invalid value.

    With `is_strict`, the only such texts that are allowed are those in `UNKNOWN`, and rates and
    latencies need a unit.
    """
    attribute = meaning(name)
    text = str(value).strip()
    number = _number(text)
    if attribute is None or number == 0 or text.lower() in UNKNOWN:
        return None

    if number is None:
        return _figure_from_text(name, text, attribute, is_strict=is_strict)
    if not LEAST <= number <= MOST:
        raise FigureError(f"`{name}` is `{text[:40]}`, which is not a valid length, rate or cost")
    if attribute.kind == "cost":
        return number
    return _figure_from_bare_number(name, text, attribute, is_strict=is_strict)


def _figure_from_text(name: str, text: str, attribute: Meaning, *, is_strict: bool) -> float | None:
    """Read a value that is not a bare number, such as `10 Gbit/s` or `fast`."""
    begins_with_number = re.match(r"[-+.]*[0-9]", text) is not None
    if not begins_with_number and not is_strict:
        return None
    if attribute.kind == "cost":
        raise FigureError(f"`{name}` is `{text[:40]}`, which is not a plain number")
    return _parse_quantity(name, text, attribute.kind)


def _figure_from_bare_number(
    name: str, text: str, attribute: Meaning, *, is_strict: bool
) -> float | None:
    """Read a length, rate or latency in the unit of its name, or else in the default unit."""
    may_assume_unit = attribute.kind == "length" or not is_strict
    if attribute.unit:
        text += f" {attribute.unit}"
    elif may_assume_unit:
        text += f" {_DEFAULT_UNIT[attribute.kind]}"
    return _parse_quantity(name, text, attribute.kind)  # It refuses a text without a unit.


def _parse_quantity(name: str, text: str, kind: Kind) -> float | None:
    """Convert a number with a unit to the units of `figure`; `None` for zero.

    Raises `FigureError` for a negative quantity and for any other text.
    """
    try:
        quantity = parse(text, _DIMENSION[kind])
    except PydanticCustomError as error:
        fix = fix_of(error, FIX)
        raise FigureError(f"`{name}`: {error.message()}", fix) from None
    if quantity < 0:
        raise FigureError(f"`{name}` is `{text[:40]}`, which no length, rate or cost can be")

    if kind == "length":
        quantity /= 1e3  # From metres to kilometres.
    return quantity or None


def measured(text: str) -> Kind | None:
    """Return the kind of a text with a unit, such as `10 Gbit/s`; `None` for any other text."""
    if _number(text) is not None:
        return None

    kinds: tuple[Kind, ...] = ("rate", "length", "latency")
    for kind in kinds:
        try:
            parse(text, _DIMENSION[kind])
        except PydanticCustomError:
            continue
        return kind
    return None


def _number(text: str) -> float | None:
    """Return a bare number, which may be infinite or `nan`; `None` for any other text."""
    try:
        return float(text)
    except ValueError:
        return None


def value_error_of(name: str, value: object) -> FigureError | None:
    """Return the error in the value of an attribute; `None` if it is valid."""
    try:
        figure(name, value)
    except FigureError as error:
        return error
    return None


def figures(row: Mapping[str, object]) -> dict[Kind, float]:
    """Return a link's known figures by kind, in the units of `figure`; raises `FigureError`."""
    values: dict[Kind, float] = {}
    ranks: dict[Kind, int] = {}
    for name, value in row.items():
        attribute = meaning(name)
        if attribute is None:
            continue
        is_outranked = attribute.kind in ranks and ranks[attribute.kind] < attribute.rank
        if is_outranked:
            continue

        number = figure(name, value)
        if number is not None:
            values[attribute.kind] = number
            ranks[attribute.kind] = attribute.rank

    if "rate" not in values:
        rate = _topology_zoo_rate(row)
        if rate is not None:
            values["rate"] = rate
    return values


def _topology_zoo_rate(row: Mapping[str, object]) -> float | None:
    """Return the rate that the Topology Zoo writes as `LinkSpeed 10` and `LinkSpeedUnits G`."""
    if "LinkSpeed" not in row or "LinkSpeedUnits" not in row:
        return None

    prefix = str(row["LinkSpeedUnits"]).strip().replace("K", "k")
    try:
        return figure("rate", f"{row['LinkSpeed']} {prefix}bit/s")
    except FigureError:  # A range, such as `10-40`, counts as unknown.
        return None


def note_assumptions(rows: Sequence[Mapping[str, object]]) -> None:
    """Tell the user which units are assumed, and which values, such as `n/a`, count as unknown."""
    for name, unit in assumed(rows).items():
        note(f"`{name}` of links has no unit and is read in {unit}.", is_warning=False)

    names = dict.fromkeys(name for row in rows for name in row)
    for name in filter(meaning, names):
        values = (row[name] for row in rows if row.get(name) not in ("", None))
        if unknown := [value for value in values if figure(name, value) is None]:
            note(f"Read as unknown, so that a default applies: {with_values(name, unknown)}.")


def assumed(rows: Iterable[Mapping[str, object]]) -> dict[str, str]:
    """Return the default unit of each rate and latency that some link gives as a bare number."""
    units: dict[str, str] = {}
    for row in rows:
        for name, value in row.items():
            # The Topology Zoo defines `LinkSpeedRaw` in bit/s, so nothing is assumed there.
            if name in units or name == "LinkSpeedRaw":
                continue
            attribute = meaning(name)
            if attribute is None or attribute.kind not in ("rate", "latency"):
                continue
            if attribute.unit is None and _number(str(value)):
                units[name] = _DEFAULT_UNIT[attribute.kind]
    return units


def is_in_bytes(text: str) -> bool:
    """Return whether a rate is written in bytes, as that of a GPU, and not in bits."""
    return _BYTES.search(text) is not None


def writes_bytes(row: Mapping[str, object]) -> bool:
    """Return whether the rate of a link is written in bytes, in its value or in its name."""
    rates = rate_attributes(row)
    return any(is_in_bytes(f"{row[name]} {attribute.unit}") for name, attribute in rates.items())


def bare_rate(row: Mapping[str, object]) -> float | None:
    """Return the rate of a link in a file whose demands have no unit; `None` if it is unknown.

    Unlike in `figure`, zero is a known rate. Raises `FigureError` if the rate has a unit.
    """
    rates = rate_attributes(row)
    for name in sorted(rates, key=lambda name: rates[name].rank):
        number = _number(str(row[name]))
        is_known = number == 0 or figure(name, row[name]) is not None
        if not is_known:
            continue

        # A known rate is either a bare number or a text with a unit, such as `10 Gbit/s`.
        name_has_unit = rates[name].unit is not None
        if number is not None and not name_has_unit:
            return number
        fix = "Write it as a plain number, in the unit of the demands."
        raise FigureError(f"`{name}` has a unit, and the demands have none", fix)
    return None


def rate_attributes(row: Mapping[str, object]) -> dict[str, Meaning]:
    """Return those attributes of a link whose names say that they are rates."""
    rates = {}
    for name in row:
        attribute = meaning(name)
        if attribute is not None and attribute.kind == "rate":
            rates[name] = attribute
    return rates
