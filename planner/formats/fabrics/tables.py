"""InfiniBand forwarding tables: the output of `dump_fts` or `ibroute`, and `opensm-lfts.dump`."""

import gzip
import lzma
import re
import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.formats.fabrics.inventory import Inventory
from planner.formats.fabrics.links import AGAIN, End, guid, is_noise, last_line
from planner.formats.fabrics.report import Finding
from planner.formats.source import Source
from planner.loading.words import quote
from planner.models.base.arrays import BoolArray, IntArray

LARGEST_TABLES = 512 * 2**20
"""Bytes after unpacking: about six million entries, or 8,192 ports on 640 switches."""
NO_PORT = 255
"""The port of an unused entry."""
NO_ENTRY = -1

Owners = dict[int, tuple[str, int]]
"""By LID: the port GUID that the tables give for it, and the first line that does."""

_HEADER = re.compile(
    r"^[ \t]*Unicast\s+lids\s+\[\w+-(0x[0-9a-f]{1,4}|[1-9]\d{0,4}|0)\].{0,300}?"
    r"guid\s+0x([0-9a-f]{1,16})\b.*:[ \t]*$",
    re.MULTILINE | re.IGNORECASE,
)
_ENTRY = re.compile(
    r"0x([0-9a-fA-F]{4})\s+(\d{3})"
    r"(?:\s+[:#].*?portguid\s+0x([0-9a-fA-F]{16}).*|\s+[:#].*|)"
)
_FOOTER = re.compile(r"(\d{1,5})\s+(valid\s+)?lids\s+dumped")
_TITLES = re.compile(r"Lid\s+Out\s+Destination|Port\s+Info")
_SAME_TIME = "Dump the fabric and its tables at the same time."


class _PackedSource(Source):
    """A text file that may be packed with gzip or xz."""

    def _content(self) -> bytes:
        with self.path.open("rb") as file:
            magic = file.read(2)
        unpack = {b"\x1f\x8b": gzip.open, b"\xfd7": lzma.open}.get(magic, open)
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
class _Table:
    """The table of one switch."""

    switch: str
    line: int
    ports: dict[int, int] = field(default_factory=dict)
    """The output port by LID."""
    lines: dict[int, int] = field(default_factory=dict)
    """The line by LID."""


class Tables(NamedTuple):
    """The tables of all switches."""

    forwarding: dict[str, object]
    """The field of that name."""
    findings: list[Finding]
    has_detours: bool
    """Whether some route between end ports takes more than two cables between switches."""


def read_tables(path: Path, fabric: Inventory) -> Tables:
    """Return the tables in a file.

    Raises `InputError` with the first line that is malformed or contradicts the fabric.
    """
    file = _PackedSource(path)
    wiring = fabric.wiring
    adapters = [link.near for _, link in fabric.host_cables().values()]
    if silent := [end for end in adapters if not end.lid]:
        fix = f"Check that a subnet manager runs, or use `exclude`. {_SAME_TIME}"
        file.stop("import-reference", f"the fabric dump gives {silent[0]} no LID", fix)
    switches, exits = _exits(fabric)
    next_hop = np.full((len(switches), len(adapters)), NO_ENTRY, dtype=np.int32)
    lane = np.zeros(next_hop.shape, dtype=np.int16)
    owners: Owners = {}
    first_lines: dict[int, int] = {}
    for table in _tables(file, owners):
        if table.switch not in switches:
            message = f"the fabric has no switch with the GUID 0x{table.switch}"
            file.stop("import-reference", message, _SAME_TIME, line=table.line)
        switch = switches[table.switch]
        if switch in first_lines:
            message = f"`{wiring.names[switch]}` already has a table in line {first_lines[switch]}"
            file.stop("import-reference", message, "Keep one dump only.", line=table.line)
        first_lines[switch] = table.line
        for column, end in enumerate(adapters):
            port = table.ports.get(end.lid, NO_PORT)
            peer, lane[switch, column] = exits.get((switch, port), (NO_ENTRY, 0))
            if peer == wiring.hosts[column]:
                peer = switch
            elif port != NO_PORT and not 0 <= peer < len(switches):
                # A different assignment of LIDs is the more useful explanation.
                _check_owners(file, owners, adapters)
                message = (
                    f"`{wiring.names[switch]}` sends traffic for {quote(end.description)} to port "
                    f"{port}, which is cabled neither to it nor to another switch"
                )
                file.stop("import-reference", message, _SAME_TIME, line=table.lines[end.lid])
            next_hop[switch, column] = peer
    _check_owners(file, owners, adapters)
    if without := [wiring.names[switch] for switch in wiring.switches if switch not in first_lines]:
        message = (
            f"the file ends without the tables of {len(without)} of {len(switches)} switches, "
            f"such as `{without[0]}`"
        )
        file.stop("import-count", message, AGAIN, line=last_line(file))
    forwarding: dict[str, object] = {
        "switches": list(wiring.names[: len(switches)]),
        "targets": list(wiring.names[len(switches) :]),
        "next_hop": next_hop,
    }
    if lane.any():
        forwarding["lane"] = lane
    home = np.array([cable.b for cable, _ in fabric.host_cables().values()])
    arrives = _reached(next_hop, len(switches)) == home
    is_detour = arrives & (_reached(next_hop, 2) != home)
    found = [_unreachable(wiring.names, home, arrives), *_address_findings(fabric, owners)]
    return Tables(forwarding, found, bool(is_detour[np.unique(home)].any()))


def _tables(file: Source, owners: Owners) -> Iterator[_Table]:
    """Yield the tables, and fill `owners`."""
    headers = list(_HEADER.finditer(file.text))
    if not headers:
        fix = "Give the output of `dump_fts` or `ibroute`, or OpenSM's `opensm-lfts.dump`."
        file.stop("import-syntax", "the file has no line `Unicast lids ... guid ...:`", fix, line=1)
    number = file.text.count("\n", 0, headers[0].start()) + 1
    for header, end in zip(headers, [*(each.start() for each in headers[1:]), None], strict=True):
        table = _Table(guid(header[2]), number)
        is_closed = False
        for number, raw in enumerate(file.text[header.end() : end].split("\n"), start=table.line):
            line = raw.strip()
            if entry := _ENTRY.fullmatch(line):
                _add_entry(file, table, owners, entry, number)
            elif footer := _FOOTER.fullmatch(line):
                is_closed = True
                # OpenSM's footer, without `valid`, gives the highest LID and not a count.
                if footer[2] and int(footer[1]) != len(table.ports):
                    message = f"the table has {len(table.ports)} entries, not {footer[1]}"
                    file.stop("import-count", message, AGAIN, line=number)
            elif not (is_noise(line) or _TITLES.fullmatch(line)):
                message = f"{quote(line)} is not an entry of a forwarding table"
                file.stop("import-syntax", message, AGAIN, line=number)
        # Old versions of `ibroute` print an error in place of the footer of a complete table.
        highest = int(header[1], 0)
        if not is_closed and highest not in table.ports:
            message = f"the table that starts in line {table.line} ends before LID {highest}"
            file.stop("import-count", message, AGAIN, line=max([table.line, *table.lines.values()]))
        yield table


def _add_entry(
    file: Source, table: _Table, owners: Owners, entry: re.Match[str], line: int
) -> None:
    lid = int(entry[1], 16)
    port = int(entry[2])
    owner = entry[3]
    if table.ports.setdefault(lid, port) != port:
        message = f"LID {lid} has another port in line {table.lines[lid]}"
        file.stop("import-reference", message, AGAIN, line=line)
    table.lines[lid] = line
    if owner and owners.setdefault(lid, (owner, line))[0] != owner:
        message = f"LID {lid} has another port GUID in line {owners[lid][1]}"
        fix = f"Import each subnet on its own. {_SAME_TIME}"
        file.stop("import-reference", message, fix, line=line)


def _exits(fabric: Inventory) -> tuple[dict[str, int], dict[tuple[int, int], tuple[int, int]]]:
    """Return the switches by GUID, and by (switch, port) the peer and which parallel cable."""
    switches = {}
    exits = {}
    parallel: Counter[tuple[int, int]] = Counter()
    for cable, link in zip(fabric.wiring.cables, fabric.links, strict=True):
        for end, device, peer in ((link.near, cable.a, cable.b), (link.far, cable.b, cable.a)):
            if end.kind == "switch":
                switches[end.device] = device
                exits[device, int(end.port)] = (peer, parallel[cable.a, cable.b])
        parallel[cable.a, cable.b] += 1
    return switches, exits


def _check_owners(file: Source, owners: Owners, adapters: list[End]) -> None:
    """Refuse tables that give an adapter's LID to another port, or the adapter another LID."""
    base_lids = {guid(owner): lid for lid, (owner, _) in sorted(owners.items(), reverse=True)}
    for end in adapters:
        lid = end.lid if end.lid in owners else base_lids.get(end.device)
        if lid is None or end.device.startswith("lid"):  # That dump had no GUIDs to compare.
            continue
        owner, line = owners[lid]
        # The simulator ibsim adds the port number to GUIDs of adapters that do not.
        offset = int(owner, 16) - int(end.device, 16)
        if lid != end.lid or offset not in (0, int(end.port)):
            message = (
                f"LID {lid} belongs to the port 0x{owner} here, but in the fabric dump "
                f"{quote(end.description)} (0x{end.device}) has LID {end.lid}"
            )
            file.stop("import-reference", message, _SAME_TIME, line=line)


def _address_findings(fabric: Inventory, owners: Owners) -> list[Finding]:
    names = fabric.wiring.names
    lids = Counter(guid(owner) for owner, _ in owners.values())
    several = [
        names[host]
        for host, (_, link) in fabric.host_cables().items()
        if lids[link.near.device] > 1
    ]
    links = [*fabric.links, *(link for some in fabric.left_out.values() for link in some)]
    ends = [end for link in links for end in (link.near, link.far)]
    known = {end.device for end in ends} | {end.lid for end in ends}
    absent = [
        f"0x{owner} in line {line}"
        for lid, (owner, line) in owners.items()
        if known.isdisjoint((lid, guid(owner)))
    ]
    return [
        Finding("Ports with several LIDs (LMC above 0), of which the base LID is used", several),
        Finding("Ports in the tables that the fabric dump does not have", absent),
    ]


def _reached(next_hop: NDArray[np.int32], hops: int) -> IntArray:
    """Return switch[switch, port] after `hops` hops, rounded up to a power of two."""
    # An extra last row, which `NO_ENTRY` selects, holds the paths that have failed.
    reached = np.vstack([next_hop, np.full_like(next_hop[0], NO_ENTRY)])
    for _ in range((hops - 1).bit_length()):
        reached = np.take_along_axis(reached, reached, axis=0)
    return reached[:-1]


def _unreachable(names: Sequence[str], home: IntArray, arrives: BoolArray) -> Finding:
    """Return the pairs of ports without a route, from switch[port] and arrives[switch, port]."""
    switches = len(arrives)
    senders = np.bincount(home, minlength=switches)[:, None] - (
        np.arange(switches)[:, None] == home
    )
    lost = senders * ~arrives
    items = [
        f"to {names[switches + target]}, for example from {names[int(lost[:, target].argmax())]}"
        for target in np.flatnonzero(lost.any(axis=0)).tolist()
    ]
    return Finding("Pairs of end ports without a route", items, int(lost.sum()))
