"""Host names in Slurm's range notation: `gpu[01-08,11],login1`."""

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

_ITEM = re.compile(r"(?:[^\s,\[\]]|\[[^\[\]]*\])+")
_BRACKET = re.compile(r"\[([^\[\]]*)\]")
_RANGE = re.compile(r"\s*([0-9]{1,18})(?:\s*-\s*([0-9]{1,18}))?\s*")
_NUMBERED = re.compile(r"(.*?)([0-9]{1,18})([^0-9]*)")
_FIX = 'Write it as Slurm does, in quotes: `"gpu[01-08,11]"`.'


def expand_hostlist(text: str) -> list[str]:
    """Return the names that a list stands for, in its order; raises `hostlist-invalid`."""
    if re.search(r"[\[\]]", _ITEM.sub("", text)):
        raise field_error("hostlist-invalid", f"the brackets of `{text[:80]}` do not match", _FIX)
    hosts: list[str] = []
    for item in _ITEM.findall(text):
        # Splitting at the brackets leaves literal text at even places, ranges at odd ones.
        pieces = _BRACKET.split(item)
        choices = [_numbers(each) if at % 2 else [each] for at, each in enumerate(pieces)]
        _check_count(len(hosts) + math.prod(map(len, choices)))
        hosts += map("".join, itertools.product(*choices))
    return hosts


def _numbers(ranges: str) -> list[str]:
    """Return the numbers of `01-03,7`, each padded to the width of its range's start."""
    numbers: list[str] = []
    for each in ranges.split(","):
        match = _RANGE.fullmatch(each)
        span = range(int(match[1]), int(match[2] or match[1]) + 1) if match else range(0)
        if match is None or not span:
            raise field_error(
                "hostlist-invalid", f"`{each[:40]}` is not an increasing range of numbers", _FIX
            )
        _check_count(len(numbers) + len(span))
        numbers += (str(number).zfill(len(match[1])) for number in span)
    return numbers


def _check_count(count: int) -> None:
    if count > MAX_HOSTS:
        message = f"the list expands to more than {MAX_HOSTS:,} hosts"
        raise field_error("hostlist-invalid", message, "Check the ends of its ranges.")


def _listed(value: object) -> object:
    items = [value] if isinstance(value, str) else value
    if not isinstance(items, list | tuple):
        return value
    hosts: list[object] = []
    for item in items:
        hosts += expand_hostlist(item) if isinstance(item, str) else [item]
        _check_count(len(hosts))
    return hosts


Hosts = Annotated[
    tuple[Name, ...], BeforeValidator(_listed, json_schema_input_type=str | list[str | int])
]
"""Host names, as a list or in range notation."""


def hostlist(names: Iterable[str]) -> str:
    """Return names in Slurm's range notation, in their order: `gpu[01-03,07],login`."""

    def around_number(name: str) -> tuple[str, str | None]:
        match = _NUMBERED.fullmatch(name)
        return (match[1], match[3]) if match else (name, None)

    items: list[str] = []
    for (prefix, suffix), group in itertools.groupby(names, around_number):
        alike = list(group)
        if suffix is None or len(alike) == 1:
            items += alike
            continue
        runs: list[list[str]] = []
        for name in alike:
            number = name.removeprefix(prefix).removesuffix(suffix)
            if runs and number == str(int(runs[-1][-1]) + 1).zfill(len(runs[-1][0])):
                runs[-1].append(number)
            else:
                runs.append([number])
        spans = (run[0] if len(run) == 1 else f"{run[0]}-{run[-1]}" for run in runs)
        items.append(f"{prefix}[{','.join(spans)}]{suffix}")
    return ",".join(items)


def natural(name: str) -> list[str | int]:
    """Return a sort key that compares the numbers in a name as numbers: `n2` before `n10`."""
    parts = re.split(r"([0-9]{1,18})", name)
    return [int(part) if at % 2 else part for at, part in enumerate(parts)]
