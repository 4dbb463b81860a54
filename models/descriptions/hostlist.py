"""Expands and compresses host names in Slurm's range notation: `gpu[01-08,11],login1`."""

import itertools
import math
import re
from collections.abc import Iterable
from typing import Annotated

from pydantic import BeforeValidator

from planner.models.base.field_errors import field_error
from planner.models.base.record import Name

INPUT_ERRORS = {
    "hostlist-invalid": (
        "A host range is malformed or too large.",
        "`gpu[08-01]`",
        'Write it as Slurm does: `"gpu[01-08,11]"`.',
    ),
}

MAX_HOSTS = 1_000_000
"""The most names to which a list may expand."""

_ITEM = re.compile(r"(?:[^\s,\[\]]|\[[^\[\]]*\])+")
"""One item of a list, up to a comma or space outside brackets: `gpu[01-08,11]`."""
_BRACKET = re.compile(r"\[([^\[\]]*)\]")
_RANGE = re.compile(r"\s*(?P<first>[0-9]{1,18})(?:\s*-\s*(?P<last>[0-9]{1,18}))?\s*")
_NUMBERED = re.compile(r"(?P<prefix>.*?)[0-9]{1,18}(?P<suffix>[^0-9]*)")
"""A name around its last number."""
_FIX = 'Write it as Slurm does, in quotes: `"gpu[01-08,11]"`.'


def expand_hostlist(text: str) -> list[str]:
    """Return the names that a list stands for, in its order; raises `hostlist-invalid`."""
    # Items contain only matched brackets, so any bracket outside them is unmatched.
    outside_items = _ITEM.sub("", text)
    if re.search(r"[\[\]]", outside_items):
        raise field_error("hostlist-invalid", f"the brackets of `{text[:80]}` do not match", _FIX)

    hosts: list[str] = []
    for item in _ITEM.findall(text):
        # Splitting at the brackets leaves literal text at even places, ranges at odd ones.
        choices = []
        for index, piece in enumerate(_BRACKET.split(item)):
            is_range = index % 2 == 1
            choices.append(_numbers(piece) if is_range else [piece])
        _check_count(len(hosts) + math.prod(map(len, choices)))
        hosts += map("".join, itertools.product(*choices))
    return hosts


def _numbers(ranges: str) -> list[str]:
    """Return the numbers of `01-03,7`, each padded to the width of its range's start."""
    numbers: list[str] = []
    for text in ranges.split(","):
        match = _RANGE.fullmatch(text)
        span = range(0)  # It stays empty if the text is malformed, or the range decreases.
        if match:
            span = range(int(match["first"]), int(match["last"] or match["first"]) + 1)
        if match is None or not span:
            raise field_error(
                "hostlist-invalid", f"`{text[:40]}` is not an increasing range of numbers", _FIX
            )

        _check_count(len(numbers) + len(span))
        width = len(match["first"])
        numbers += (str(number).zfill(width) for number in span)
    return numbers


def _check_count(count: int) -> None:
    if count > MAX_HOSTS:
        message = f"the list expands to more than {MAX_HOSTS:,} hosts"
        raise field_error("hostlist-invalid", message, "Check the ends of its ranges.")


def _expanded(value: object) -> object:
    """Expand the ranges in a string or a list; other values are left for pydantic to refuse."""
    items = [value] if isinstance(value, str) else value
    if not isinstance(items, list | tuple):
        return value

    hosts: list[object] = []
    for item in items:
        hosts += expand_hostlist(item) if isinstance(item, str) else [item]
        _check_count(len(hosts))
    return hosts


Hosts = Annotated[
    tuple[Name, ...], BeforeValidator(_expanded, json_schema_input_type=str | list[str | int])
]
"""Host names, as a list or in range notation."""


def hostlist(names: Iterable[str]) -> str:
    """Return names in Slurm's range notation, in their order: `gpu[01-03,07],login`."""
    items: list[str] = []
    for (prefix, suffix), group in itertools.groupby(names, key=_prefix_and_suffix):
        similar = list(group)
        if suffix is None or len(similar) == 1:
            items += similar
        else:
            numbers = [name.removeprefix(prefix).removesuffix(suffix) for name in similar]
            items.append(f"{prefix}[{_ranges(numbers)}]{suffix}")
    return ",".join(items)


def _prefix_and_suffix(name: str) -> tuple[str, str | None]:
    """Return the text before and after a name's last number; without one, the name and `None`."""
    match = _NUMBERED.fullmatch(name)
    if match is None:
        return name, None
    return match["prefix"], match["suffix"]


def _ranges(numbers: list[str]) -> str:
    """Return `01-03,07` for the numbers 01, 02, 03 and 07."""
    runs: list[list[str]] = []
    expected: str | None = None  # The number that continues the last run, padded like its first.
    for number in numbers:
        if number != expected:
            runs.append([])
        run = runs[-1]
        run.append(number)
        expected = str(int(number) + 1).zfill(len(run[0]))
    return ",".join(run[0] if len(run) == 1 else f"{run[0]}-{run[-1]}" for run in runs)


def natural(name: str) -> list[str | int]:
    """Return a sort key that compares the numbers in a name as numbers: `n2` before `n10`."""
    # The split leaves text at even places, and numbers at odd ones.
    pieces = re.split(r"([0-9]{1,18})", name)
    return [int(piece) if index % 2 else piece for index, piece in enumerate(pieces)]
