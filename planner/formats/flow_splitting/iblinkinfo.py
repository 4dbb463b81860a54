"""The output of `iblinkinfo`: a heading per node and a line per port, or with `-l` only lines."""

import re
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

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

_GUID = r"0x([0-9a-fA-F]{1,16})"
_KINDS: dict[str, Kind] = {"Switch": "switch", "CA": "adapter", "Router": "router"}
_HEADING = re.compile(rf"(Switch|CA|Router):?\s+(?:{_GUID}\s*)?(.*):")
_PORT = re.compile(
    rf'(?:{_GUID}\s+(?:"(.*?)"\s+)?)?(\d{{1,5}})\s+(\d{{1,3}})\[[ \d]*\]\s*==\((.*)\)==>\s*(.*)'
)
_PEER = re.compile(rf'(?:{_GUID}\s+)?(\d{{1,5}})\s+(\d{{1,3}})\[[ \d]*\]\s*"(.*)"\s*\(.*\)')
_NO_PEER = re.compile(r'\[\s*\]\s*""\s*\(.*\)|"Port not available"')
_SPEED = re.compile(r"\s*(\d+)X\s+(\d+\.?\d*) Gbps\s*(\(FDR10\))?")


class _Port(NamedTuple):
    """A line of the file. Kinds are provisional, and the peer may have no GUID."""

    end: End
    peer: End | None
    state: str
    line: int


def signature(sample: Sample) -> Match:
    """Match the arrow between a port and its peer."""
    return Match.of(sample.has(r"\d\[[ \d]*\] *==\(.{0,100}\)==>"))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    file = Source(source)
    ports = _ports(file)
    # Old versions and `--switches-only` name adapters only as peers.
    lists_adapters = any(port.end.kind != "switch" for port in ports)
    cables, one_ended = merge_ends(file, _links(file, ports))
    refuse_one_ended(
        file, [link for link in one_ended if lists_adapters or link.far.kind == "switch"]
    )
    inactive = [
        f"{port.end} in line {port.line}"
        for port in ports
        if "Down" not in port.state and (port.peer is None or "Active" not in port.state)
    ]
    doubts = [
        Finding(
            "The file lists only switches, or was cut off. Cables listed from one end only",
            [f"line {link.line}" for link in one_ended],
        ),
        Finding("Ports that are up but not active, or whose peer does not answer", inactive),
    ]
    return fabric_data(file, cables, options, doubts=doubts)


def _ports(file: Source) -> list[_Port]:
    ports = []
    heading = None
    for number, line in dump_lines(file, r"(Switch|CA|Router):? .*:$|.*\]\s*==\("):
        match = _PORT.fullmatch(line)
        if match is None and (heading := _HEADING.fullmatch(line)):
            continue
        far = _PEER.fullmatch(match[6]) if match else None
        if match is None or not (far or _NO_PEER.fullmatch(match[6])):
            message = f"{quote(line)} is not a complete line of `iblinkinfo`"
            file.stop("import-syntax", message, AGAIN, line=number)
        digits, description, lid, port, state, _ = match.groups()
        kind: Kind = "adapter"
        if description is None:
            if heading is None or not (digits or heading[2]):
                message = "this port follows no heading with a GUID"
                file.stop("import-syntax", message, AGAIN, line=number)
            kind = _KINDS[heading[1]]
            digits = digits or heading[2]
            description = heading[3]
        peer = None
        if far is not None and "Down" not in state:
            peer = End(
                "adapter", guid(far[1]) if far[1] else "", far[3], far[4].strip(), int(far[2])
            )
        end = End(kind, guid(digits), port, description.strip(), int(lid))
        ports.append(_Port(end, peer, state, number))
    # `-l` gives no kinds, but only the ports of a switch share a GUID.
    numbers = defaultdict(set)
    for each in ports:
        numbers[each.end.device].add(each.end.port)
    return [
        each._replace(end=each.end._replace(kind="switch"))
        if heading is None and len(numbers[each.end.device]) > 1
        else each
        for each in ports
    ]


def _links(file: Source, ports: list[_Port]) -> list[Link]:
    """Return the links; a peer without a GUID is found by its LID and description."""
    by_guid = {port.end.device: port.end for port in ports}
    by_address = defaultdict(list)
    for end in by_guid.values():
        by_address[end.lid, end.description].append(end)
    links = []
    for end, peer, state, line in ports:
        if peer is None:
            continue
        if peer.device:
            listed = [by_guid[peer.device]] if peer.device in by_guid else []
        else:
            listed = by_address[peer.lid, peer.description]
        if len(listed) > 1:
            message = f"several devices have LID {peer.lid} and are {quote(peer.description)}"
            fix = "Use `iblinkinfo -l`, which prints the GUID of each peer."
            file.stop("import-reference", message, fix, line=line)
        if listed:
            far = listed[0]._replace(port=peer.port)
        else:
            kind: Kind = "switch" if int(peer.port) > ADAPTER_PORTS else "adapter"
            far = peer._replace(kind=kind, device=peer.device or f"lid{peer.lid}")
        links.append(check_speed(file, Link(end, far, _speed(state), line)))
    return links


def _speed(state: str) -> str:
    """Return `4xNDR` for `4X 106.25 Gbps Active/ LinkUp`; an unknown speed as it is written."""
    if match := _SPEED.match(state):
        for name, lane in SIGNALLING.items():
            if round(float(match[2]), 1) == round(lane, 1):
                return f"{match[1]}x{'FDR10' if match[3] else name}"
    return " ".join(state.split())
