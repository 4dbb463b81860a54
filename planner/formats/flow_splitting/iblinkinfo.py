"""The output of `iblinkinfo`: a heading per node and a line per port, or with `-l` only lines."""

# A port's line has its LID (InfiniBand address) and number, the state of the link, and the peer's
# LID, port and description. A GUID is the unique number of a switch or of an adapter's port.
#
#     Switch: 0x10 leaf1:
#       1  1[  ] ==( 4X 106.25 Gbps Active/ LinkUp)==>  12  1[  ] "gpu01 mlx5_0" ( )
#     CA: gpu01 mlx5_0:
#       0xc1  12  1[  ] ==( 4X 106.25 Gbps Active/ LinkUp)==>  1  1[  ] "leaf1" ( )
#
# With `-l`, a line begins with its device's GUID and description, and has the peer's GUID too:
#
#     0x10 "leaf1" 1 1[  ] ==( 4X 106.25 Gbps Active/ LinkUp)==> 0xc1 12 1[  ] "gpu01 mlx5_0" ( )

import re
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple, NoReturn

from planner.formats.fabrics.importer import INFINIBAND_OPTIONS, PROBLEMS, fabric_data
from planner.formats.fabrics.links import (
    AGAIN,
    End,
    Kind,
    Link,
    check_speed,
    dump_lines,
    guid,
    merge_ends,
    refuse_one_ended,
)
from planner.formats.fabrics.report import Finding
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import quote

FORMAT = Format(
    name="iblinkinfo",
    summary="An InfiniBand fabric from iblinkinfo (also -l), with its forwarding tables.",
    problems=PROBLEMS,
    suffixes=(".iblinkinfo", ".txt"),
    read="planner.formats.flow_splitting.iblinkinfo:read",
    signature="planner.formats.flow_splitting.iblinkinfo:signature",
    options=INFINIBAND_OPTIONS,
)

SIGNALLING = {
    "SDR": 2.5,
    "DDR": 5.0,
    "QDR": 10.0,
    "FDR": 14.0625,
    "EDR": 25.78125,
    "HDR": 53.125,
    "NDR": 106.25,
    "XDR": 212.5,
}
"""Gbit/s on the wire of one lane, which is what the program prints."""
ADAPTER_PORTS = 2
"""A device that is only named as a peer is a switch if its port number is higher."""

_KINDS: dict[str, Kind] = {"Switch": "switch", "CA": "adapter", "Router": "router"}

_GUID = r"0x(?P<guid>[0-9a-fA-F]{1,16})"
_LID_AND_PORT = r"(?P<lid>\d{1,5})\s+(?P<port>\d{1,3})\[[ \d]*\]"
# `Switch: 0x10 leaf1:` or `CA: gpu01 mlx5_0:`. A CA (channel adapter) is a server's NIC.
_HEADING = re.compile(rf"(?P<kind>Switch|CA|Router):?\s+(?:{_GUID}\s*)?(?P<description>.*):")
# A whole port line, as in the samples above. `peer` is all that follows the arrow.
_PORT = re.compile(
    rf'(?:{_GUID}\s+(?:"(?P<description>.*?)"\s+)?)?{_LID_AND_PORT}'
    r"\s*==\((?P<state>.*)\)==>\s*(?P<peer>.*)"
)
# `12  1[  ] "gpu01 mlx5_0" ( )`, with `-l` after a GUID.
_PEER = re.compile(rf'(?:{_GUID}\s+)?{_LID_AND_PORT}\s*"(?P<description>.*)"\s*\(.*\)')
# `[  ] "" ( )` or `"Port not available"`.
_NO_PEER = re.compile(r'\[\s*\]\s*""\s*\(.*\)|"Port not available"')
# `4X 106.25 Gbps`: the number of lanes, and the rate of each.
_SPEED = re.compile(r"\s*(?P<width>\d+)X\s+(?P<lane_rate>\d+\.?\d*) Gbps\s*(?P<fdr10>\(FDR10\))?")


class _Port(NamedTuple):
    """The line of one port."""

    end: End
    """The port itself. Its `device` is a GUID, and its `kind` is one of `_KINDS`."""
    peer: End | None
    """The port at the other end, or `None` if the link is down or the line names no peer.

    The line does not give the peer's kind, and may lack its GUID.
    """
    state: str
    """Such as `4X 106.25 Gbps Active/ LinkUp`."""
    line: int


def signature(sample: Sample) -> Match:
    """Match the arrow between a port and its peer."""
    # As in `1[  ] ==( 4X 106.25 Gbps Active/ LinkUp)==>`.
    return Match.of(sample.has(r"\d\[[ \d]*\] *==\(.{0,100}\)==>"))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    file = Source(source)
    ports = _read_ports(file)
    cables, one_ended = merge_ends(file, _links(file, ports))

    # A complete dump lists each cable from both ends. But old versions of `iblinkinfo`, and its
    # option `--switches-only`, name adapters only as peers. Then only the cables between switches
    # must be listed twice.
    lists_adapters = any(port.end.kind != "switch" for port in ports)
    incomplete = [link for link in one_ended if lists_adapters or link.far.kind == "switch"]
    refuse_one_ended(file, incomplete)

    inactive = []
    for port in ports:
        is_up = "Down" not in port.state
        if is_up and (port.peer is None or "Active" not in port.state):
            inactive.append(f"{port.end} in line {port.line}")
    doubts = [
        Finding(
            "The file lists only switches, or was cut off. Cables listed from one end only",
            [f"line {link.line}" for link in one_ended],
        ),
        Finding("Ports that are up but not active, or whose peer does not answer", inactive),
    ]
    return fabric_data(file, cables, options, doubts=doubts)


def _read_ports(file: Source) -> list[_Port]:
    """Return the ports in the order of the file."""
    ports = []
    heading = None
    # Anything before the first heading or port line is skipped.
    for line, text in dump_lines(file, first=r"(Switch|CA|Router):? .*:$|.*\]\s*==\("):
        port_match = _PORT.fullmatch(text)
        if port_match is None:
            heading = _HEADING.fullmatch(text)
            if heading is None:
                _refuse_line(file, line, text)
            continue

        peer_match = _PEER.fullmatch(port_match["peer"])
        if peer_match is None and not _NO_PEER.fullmatch(port_match["peer"]):
            _refuse_line(file, line, text)

        end = _local_end(file, line, port_match, heading)
        state = port_match["state"]
        peer = None
        if peer_match is not None and "Down" not in state:
            peer = _peer_end(peer_match)
        ports.append(_Port(end, peer, state, line))

    states_device_kinds = heading is not None  # The output of `-l` has no headings.
    if not states_device_kinds:
        return _with_switches_marked(ports)
    return ports


def _refuse_line(file: Source, line: int, text: str) -> NoReturn:
    message = f"{quote(text)} is not a complete line of `iblinkinfo`"
    file.stop("import-syntax", message, AGAIN, line=line)  # `AGAIN` advises a new dump.


def _local_end(file: Source, line: int, match: re.Match[str], heading: re.Match[str] | None) -> End:
    """Return the port that a line describes. Without `-l`, its device is in the last heading."""
    kind: Kind = "adapter"  # With `-l`, this stands until `_with_switches_marked` corrects it.
    guid_digits, description = match["guid"], match["description"]
    if description is None:  # Only a line of `-l` has one.
        if heading is None or not (guid_digits or heading["guid"]):
            file.stop("import-syntax", "this port follows no heading with a GUID", AGAIN, line=line)
        kind = _KINDS[heading["kind"]]
        guid_digits = guid_digits or heading["guid"]
        description = heading["description"]
    return _end(match, kind=kind, device=guid(guid_digits), description=description)


def _peer_end(match: re.Match[str]) -> End:
    """Return the peer of a line, provisionally as an adapter; `device` is empty without a GUID."""
    device = guid(match["guid"]) if match["guid"] else ""
    return _end(match, kind="adapter", device=device, description=match["description"])


def _end(match: re.Match[str], *, kind: Kind, device: str, description: str) -> End:
    lid = int(match["lid"])
    return End(kind, device, port=match["port"], description=description.strip(), lid=lid)


def _with_switches_marked(ports: list[_Port]) -> list[_Port]:
    """Find the switches in the output of `-l`: only the ports of a switch share a GUID."""
    port_numbers = defaultdict(set)
    for port in ports:
        port_numbers[port.end.device].add(port.end.port)

    marked = []
    for port in ports:
        if len(port_numbers[port.end.device]) > 1:
            marked.append(port._replace(end=port.end._replace(kind="switch")))
        else:
            marked.append(port)
    return marked


def _links(file: Source, ports: list[_Port]) -> list[Link]:
    """Return a link for each port with a peer.

    The peer's kind and GUID are taken from the lines that list the peer's own ports.
    """
    by_guid = {port.end.device: port.end for port in ports}
    by_address = defaultdict(list)
    for end in by_guid.values():
        by_address[end.lid, end.description].append(end)

    links = []
    for end, peer, state, line in ports:
        if peer is None:
            continue

        # A peer without a GUID is found by its LID and description.
        if peer.device:
            candidates = [by_guid[peer.device]] if peer.device in by_guid else []
        else:
            candidates = by_address[peer.lid, peer.description]
        if len(candidates) > 1:
            message = f"several devices have LID {peer.lid} and are {quote(peer.description)}"
            fix = "Use `iblinkinfo -l`, which prints the GUID of each peer."
            file.stop("import-reference", message, fix, line=line)

        if candidates:
            far = candidates[0]._replace(port=peer.port)
        else:  # The peer has no lines of its own, so its kind is guessed.
            kind: Kind = "switch" if int(peer.port) > ADAPTER_PORTS else "adapter"
            far = peer._replace(kind=kind, device=peer.device or f"lid{peer.lid}")
        links.append(check_speed(file, Link(end, far, speed=_speed(state), line=line)))
    return links


def _speed(state: str) -> str:
    """Return `4xNDR` for `4X 106.25 Gbps Active/ LinkUp`; an unknown speed as it is written."""
    if match := _SPEED.match(state):
        for name, lane_rate in SIGNALLING.items():
            if round(float(match["lane_rate"]), 1) == round(lane_rate, 1):
                # The lane rate does not identify FDR10, so the line names it in brackets.
                generation = "FDR10" if match["fdr10"] else name
                return f"{match['width']}x{generation}"
    return " ".join(state.split())
