"""Expands a list or range of ports in a spreadsheet cell, such as `swp1-4,7` or `25-32`.

The cell is rewritten in the notation of Slurm's host lists, `swp[1-4],swp7`, and expanded as one.
"""

import re
from collections.abc import Collection, Iterable

from pydantic_core import PydanticCustomError

from planner.models.descriptions.hostlist import expand_hostlist

may_be_range = re.compile(r"\d ?[-\u2013&+]|\d [A-Za-z]*\d").search
"""Finds signs of several ports in a name, as in `1-4`, `1 & 2` or `swp1 swp2`."""

_INNER_COMMA = re.compile(r"\b(([a-z]+) ?\d+),(?= ?(?!\2)(?:[a-z]+ \d|port))", re.IGNORECASE)
"""The comma within one name, as in `Slot 1, Port 32`; group 1 is the text before it."""
_SEPARATOR = re.compile(r"[,;](?![-\d,]{0,999}\])")
"""A comma or semicolon outside square brackets."""
_RANGE = re.compile(
    r"(?P<stem>[^\[]{0,60}?)(?P<first>\d{1,30})"
    r"(?:[-\u2013~]|\.\.|to)"
    r"(?P<repeated>.{0,60}?)(?P<last>\d{1,30})"
)
"""`Ethernet1/1-1/8` has the stem `Ethernet1/`, of which `1/` is repeated, and runs from 1 to 8."""


def dashed_prefixes(cells: Iterable[str]) -> set[str]:
    """Return the stems of single ports whose names only look like ranges.

    `Ethernet1-1` cannot be a range, so `Ethernet1-4` in the same sheet is one port too. A stem that
    ends in a dash, as in `xe-0-1`, shows that dashes separate the parts of a name.
    """
    stems = set()
    for cell in cells:
        match = _RANGE.fullmatch(_without_spaces(cell))
        if match is None:
            continue
        if match["first"] == match["last"] or match["stem"].endswith("-"):
            stems.add(match["stem"])
    return stems


def ports_in(cell: str, dashed: Collection[str]) -> list[str]:
    """Return the ports of a cell; none if it is malformed or huge.

    `dashed` holds the stems from `dashed_prefixes`. A single port keeps the cell's spelling.
    """
    items = []
    stem = ""
    for item in _split_items(cell):
        # Bare numbers continue the item before them: the 7 in `swp1-4,7` is `swp7`.
        is_bare = re.fullmatch(r"[-\d]+", item) is not None
        in_slurm_form = _bracketed(stem + item if is_bare else item, dashed)
        items.append(in_slurm_form)
        stem = _stem(in_slurm_form)

    try:
        ports = expand_hostlist(",".join(items))
    except PydanticCustomError:
        return []
    return ports if len(ports) > 1 else [cell]


def _split_items(cell: str) -> list[str]:
    """Return the ports and ranges that a cell lists, without spaces."""
    text = cell.replace("\n", ";")

    # A new port begins where the cell's first word recurs, as in `swp1/swp2` or `swp1 and swp2`.
    first_word = re.match(r"[A-Za-z]+", cell)
    if first_word:
        text = re.sub(rf"(?<=\d)(?:[\s,/&+]|and)+(?={first_word[0]}\W?\d)", ";", text)

    text = _INNER_COMMA.sub(r"\1", text)
    return _SEPARATOR.split(_without_spaces(text))


def _bracketed(item: str, dashed: Collection[str]) -> str:
    """Return a range such as `swp1-4` as `swp[1-4]`, and anything else unchanged."""
    match = _RANGE.fullmatch(item)
    if match is None:
        return item

    stem, first, repeated, last = match.groups()
    if stem not in dashed and stem.endswith(repeated) and int(first) < int(last):
        return f"{stem}[{first}-{last}]"
    return item


def _stem(item: str) -> str:
    """Return `swp` for `swp[1-4]` or `swp7`."""
    if "[" in item:
        return item.partition("[")[0]
    return item.rstrip("0123456789")


def _without_spaces(text: str) -> str:
    return "".join(text.split())
