"""Lists and ranges of ports in a cell: `25-32`, `swp[25-32]`, `Ethernet1/1-1/8`, `swp1-4,7`."""

import re
from collections.abc import Collection, Iterable

from pydantic_core import PydanticCustomError

from planner.models.descriptions.hostlist import expand_hostlist

may_be_range = re.compile(r"\d ?[-\u2013&+]|\d [A-Za-z]*\d").search
_INNER_COMMA = re.compile(r"\b(([a-z]+) ?\d+),(?= ?(?!\2)(?:[a-z]+ \d|port))", re.IGNORECASE)
"""The comma within one name, as in `Slot 1, Port 32`."""
_SPAN = re.compile(r"([^\[]{0,60}?)(\d{1,30})(?:[-\u2013~]|\.\.|to)(.{0,60}?)(\d{1,30})")


def dashed_prefixes(cells: Iterable[str]) -> set[str]:
    """Return the prefixes of names that only look like ranges, as `Ethernet1-1` or `xe-0-1` do."""
    spans = filter(None, (_SPAN.fullmatch("".join(cell.split())) for cell in cells))
    return {span[1] for span in spans if span[2] == span[4] or span[1].endswith("-")}


def ports_in(cell: str, dashed: Collection[str]) -> list[str]:
    """Return the ports of a cell, by way of Slurm's notation; none if it is malformed or huge."""
    listed = cell.replace("\n", ";")
    if word := re.match(r"[A-Za-z]+", cell):  # Where it recurs, a port begins: `swp1/swp2`.
        listed = re.sub(rf"(?<=\d)(?:[\s,/&+]|and)+(?={word[0]}\W?\d)", ";", listed)
    listed = "".join(_INNER_COMMA.sub(r"\1", listed).split())
    items, prefix = [], ""
    for written in re.split(r"[,;](?![-\d,]{0,999}\])", listed):
        item = prefix + written if re.fullmatch(r"[-\d]+", written) else written
        if span := _SPAN.fullmatch(item):
            stem, first, repeated, last = span.groups()
            if stem not in dashed and stem.endswith(repeated) and int(first) < int(last):
                item = f"{stem}[{first}-{last}]"
        prefix = item.partition("[")[0] if "[" in item else item.rstrip("0123456789")
        items.append(item)
    try:
        ports = expand_hostlist(",".join(items))
    except PydanticCustomError:
        return []
    return ports if len(ports) > 1 else [cell]
