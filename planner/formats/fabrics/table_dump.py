"""Parses InfiniBand forwarding tables, as `dump_fts`, `ibroute` and OpenSM write them.

A switch's table gives the output port for each *LID*, the address that the subnet manager has
assigned to a destination port. An entry may also name that port's permanent identifier, its GUID:

    Unicast lids [0x0-0x2] of switch Lid 1 guid 0x0002c90300000001 (leaf1):
      Lid  Out   Destination
           Port     Info
    0x0001 000 : (Switch portguid 0x0002c90300000001: 'leaf1')
    0x0002 017 : (Channel Adapter portguid 0x0002c90300000a01: 'gpu01 mlx5_0')
    2 valid lids dumped
"""

import gzip
import lzma
import re
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from planner.formats.fabrics.links import AGAIN, guid, is_noise
from planner.formats.source import Source
from planner.loading.words import quote

LARGEST_TABLES = 512 * 2**20
"""The most bytes after unpacking: about six million entries, or 8,192 ports on 640 switches."""
SAME_TIME = "Dump the fabric and its tables at the same time."

_OPENER_BY_MAGIC = {b"\x1f\x8b": gzip.open, b"\xfd7": lzma.open}
"""The function that opens an archive, by the first two bytes of the file."""

# Such as `Unicast lids [0x0-0x2] of switch Lid 1 guid 0x0002c90300000001 (leaf1):`.
_HEADER = re.compile(
    r"^[ \t]*Unicast\s+lids\s+\[\w+-(?P<highest_lid>0x[0-9a-f]{1,4}|[1-9]\d{0,4}|0)\].{0,300}?"
    r"guid\s+0x(?P<guid>[0-9a-f]{1,16})\b.*:[ \t]*$",
    re.MULTILINE | re.IGNORECASE,
)
# Such as `0x0001 000 : (Switch portguid 0x0002c90300000001: 'leaf1')`, or just `0x0001 000`.
_ENTRY = re.compile(
    r"0x(?P<lid>[0-9a-fA-F]{4})\s+(?P<port>\d{3})"
    r"(?:\s+[:#].*?portguid\s+0x(?P<guid>[0-9a-fA-F]{16}).*|\s+[:#].*|)"
)
# Such as `2 valid lids dumped`, or OpenSM's `2 lids dumped`.
_FOOTER = re.compile(r"(?P<count>\d{1,5})\s+(?P<valid>valid\s+)?lids\s+dumped")
# The two lines of column headings: `Lid  Out   Destination` and `Port     Info`.
_TITLES = re.compile(r"Lid\s+Out\s+Destination|Port\s+Info")


class PackedSource(Source):
    """A text file that may be packed with gzip or xz."""

    def _content(self) -> bytes:
        """Return the unpacked bytes. `stop` raises `InputError`; `AGAIN` asks for a new dump."""
        with self.path.open("rb") as file:
            magic = file.read(2)
        unpack = _OPENER_BY_MAGIC.get(magic, open)

        try:
            with unpack(self.path, "rb") as stream:  # type: ignore[operator]
                content: bytes = stream.read(LARGEST_TABLES + 1)
        except (EOFError, OSError, lzma.LZMAError, zlib.error):
            self.stop("import-encoding", "the archive is incomplete or damaged", AGAIN)

        if len(content) > LARGEST_TABLES:
            message = f"the tables have more than {LARGEST_TABLES // 2**20} MiB when unpacked"
            self.stop("import-size", message, "Dump them without descriptions: `dump_fts -n`.")
        return content


@dataclass(slots=True)
class SwitchTable:
    """The forwarding table of one switch."""

    guid: str
    line: int
    """The line of the table's header."""
    port_by_lid: dict[int, int] = field(default_factory=dict)
    line_by_lid: dict[int, int] = field(default_factory=dict)


class LidOwner(NamedTuple):
    """The port that has a LID according to the tables, and the first line that says so."""

    guid: str
    line: int


def parse_tables(file: Source, owners: dict[int, LidOwner]) -> Iterator[SwitchTable]:
    """Yield the tables one by one, and meanwhile add the owner of each LID to `owners`.

    Raises `InputError` at the first line that is malformed or contradicts an earlier one.
    """
    headers = list(_HEADER.finditer(file.text))
    if not headers:
        fix = "Give the output of `dump_fts` or `ibroute`, or OpenSM's `opensm-lfts.dump`."
        file.stop("import-syntax", "the file has no line `Unicast lids ... guid ...:`", fix, line=1)

    # A table's body runs from the end of its header to the start of the next.
    body_ends = [header.start() for header in headers[1:]] + [len(file.text)]
    header_line = file.text.count("\n", 0, headers[0].start()) + 1
    for header, body_end in zip(headers, body_ends, strict=True):
        body = file.text[header.end() : body_end]
        table = SwitchTable(guid(header["guid"]), header_line)
        has_footer = _read_body(file, body, table, owners)

        # Old versions of `ibroute` print an error in place of the footer. Their table is complete
        # if it reaches the highest LID that the header announces.
        highest_lid = int(header["highest_lid"], 0)
        if not has_footer and highest_lid not in table.port_by_lid:
            message = f"the table that starts in line {table.line} ends before LID {highest_lid}"
            last_line = max(table.line_by_lid.values(), default=table.line)
            file.stop("import-count", message, AGAIN, line=last_line)

        yield table
        header_line += body.count("\n")


def _read_body(file: Source, body: str, table: SwitchTable, owners: dict[int, LidOwner]) -> bool:
    """Add the entries of a table's body to `table` and `owners`; return whether it has a footer."""
    has_footer = False
    for number, raw_line in enumerate(body.split("\n"), start=table.line):
        line = raw_line.strip()
        if entry := _ENTRY.fullmatch(line):
            _add_entry(file, table, owners, entry, number)
        elif footer := _FOOTER.fullmatch(line):
            has_footer = True
            # OpenSM's footer, without `valid`, gives the highest LID and not a count.
            if footer["valid"] and int(footer["count"]) != len(table.port_by_lid):
                message = f"the table has {len(table.port_by_lid)} entries, not {footer['count']}"
                file.stop("import-count", message, AGAIN, line=number)
        elif not (is_noise(line) or _TITLES.fullmatch(line)):
            # Noise is a blank line, a comment, a shell prompt or a tool's message.
            message = f"{quote(line)} is not an entry of a forwarding table"
            file.stop("import-syntax", message, AGAIN, line=number)
    return has_footer


def _add_entry(
    file: Source, table: SwitchTable, owners: dict[int, LidOwner], entry: re.Match[str], line: int
) -> None:
    """Record an entry's port and, if it names one, its GUID; refuse contradictory entries."""
    lid_digits, port_digits, port_guid = entry.groups()
    lid = int(lid_digits, 16)
    port = int(port_digits)

    earlier_port = table.port_by_lid.setdefault(lid, port)
    if earlier_port != port:
        message = f"LID {lid} has another port in line {table.line_by_lid[lid]}"
        file.stop("import-reference", message, AGAIN, line=line)
    table.line_by_lid[lid] = line

    if not port_guid:
        return
    owner = owners.get(lid)
    if owner is None:
        owners[lid] = LidOwner(port_guid, line)
    elif owner.guid != port_guid:
        message = f"LID {lid} has another port GUID in line {owner.line}"
        fix = f"Import each subnet on its own. {SAME_TIME}"
        file.stop("import-reference", message, fix, line=line)
