"""The output of `ibnetdiscover`: one block per node, or with `-p` one line per port."""

import re
from collections.abc import Iterator
from pathlib import Path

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
    name="ibnetdiscover",
    summary="An InfiniBand fabric from ibnetdiscover (also -p or -g), with its forwarding tables.",
    problems=PROBLEMS,
    suffixes=(".ibnetdiscover", ".txt"),
    read="planner.formats.flow_splitting.ibnetdiscover:read",
    signature="planner.formats.flow_splitting.ibnetdiscover:signature",
    options=INFINIBAND_OPTIONS,
)

_HEX = r"[0-9a-fA-F]{1,16}"
_NODE_START = rf'(?:Switch|Ca|Rt)\s+\d+\s+"([SHR])-({_HEX})"'
_PORT_START = rf"(SW|CA|RT)\s+(\d{{1,5}})\s+(\d{{1,3}})\s+0x({_HEX})"
_KINDS: dict[str, Kind] = {"S": "switch", "H": "adapter", "C": "adapter", "R": "router"}

_NODE = re.compile(_NODE_START + r'\s*#\s*"(.*)"(?:.* lid (\d{1,5}) lmc \d+)?.*')
_BLOCK_PORT = re.compile(
    rf"\[(?P<port>\d{{1,3}})\](?:\[ext \d+\])?\s*(?:\((?P<guid>{_HEX})\)\s*)?"
    rf'"(?P<kind>[SHR])-(?P<peer>{_HEX})"\[(?P<peer_port>\d{{1,3}})\](?:\[ext \d+\])?\s*'
    rf"(?:\((?P<peer_guid>{_HEX})\)\s*)?#\s*(?:lid (?P<lid>\d{{1,5}}) lmc \d+\s+)?"
    r'"(?P<description>.*)"\s+lid (?P<peer_lid>\d{1,5})\s+(?P<speed>\S+).*'
)
_BLOCK_OTHER = re.compile(r"(vendid|devid|\w+guid)=0x|Chassis \d|Non-Chassis Nodes|Hostname:")
_PORT = re.compile(
    rf"{_PORT_START}\s+(\S+)\s+(\S+)\s+(?:'.*'|-\s+{_PORT_START}\s+\(\s*'(.*?)' - '(.*)'\s*\))"
)


def signature(sample: Sample) -> Match:
    """Match the heading of a node, a line of `-p`, or the progress lines that can precede them."""
    progress = r"DR path slid .* -> new "
    return Match.of(sample.has(rf"^[ \t]*(?:{_NODE_START}|{_PORT_START}\s+\d+x\s|{progress})"))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    file = Source(source)
    has_blocks = re.search(rf"^[ \t]*{_NODE_START}", file.text, re.MULTILINE) is not None
    lines = _block_links(file) if has_blocks else _port_links(file)
    cables, one_ended = merge_ends(file, [check_speed(file, link) for link in lines])
    if has_blocks:
        refuse_one_ended(file, one_ended)
    excerpt = Finding(
        "The file is an excerpt or was cut off. Cables listed from one end only",
        [f"line {link.line}" for link in one_ended],
    )
    return fabric_data(file, cables, options, doubts=[excerpt])


def _block_links(file: Source) -> Iterator[Link]:
    node = None
    for number, line in dump_lines(file, _NODE_START):
        if (port := _BLOCK_PORT.fullmatch(line)) and node is not None:
            near = End(
                _KINDS[node[1]],
                guid(port["guid"] or node[2]),
                port["port"],
                node[3].strip(),
                int(port["lid"] or node[4] or 0),
            )
            far = End(
                _KINDS[port["kind"]],
                guid(port["peer_guid"] or port["peer"]),
                port["peer_port"],
                port["description"].strip(),
                int(port["peer_lid"]),
            )
            yield Link(near, far, port["speed"], number)
        elif heading := _NODE.fullmatch(line):
            node = heading
        elif not _BLOCK_OTHER.match(line):
            message = f"{quote(line)} is not a complete line of `ibnetdiscover`"
            file.stop("import-syntax", message, AGAIN, line=number)


def _port_links(file: Source) -> Iterator[Link]:
    def end(kind: str, lid: str, port: str, digits: str, description: str) -> End:
        return End(_KINDS[kind[0]], guid(digits), port, description.strip(), int(lid))

    for number, line in dump_lines(file, r"(SW|CA|RT)\s+\d"):
        match = _PORT.fullmatch(line)
        if match is None:
            message = f"{quote(line)} is not a complete line of `ibnetdiscover -p`"
            file.stop("import-syntax", message, AGAIN, line=number)
        width, speed, peer_kind = match.group(5, 6, 7)
        if peer_kind is not None:  # A port without a peer is down, whatever speed it shows.
            near = end(*match.group(1, 2, 3, 4, 11))
            far = end(*match.group(7, 8, 9, 10, 12))
            yield Link(near, far, width + speed, number)
