"""The output of `ibnetdiscover`: one block per node, or with `-p` one line per port."""

# A block begins with the node's kind, number of ports, GUID (unique number) and description. Each
# further line has a port, its peer and the speed. A LID is an InfiniBand address.
#
#     Switch  40 "S-10"  # "leaf1" enhanced port 0 lid 1 lmc 0
#     [1]  "H-c0"[1](c1)  # "gpu01 mlx5_0" lid 12 4xNDR
#
#     Ca  1 "H-c0"  # "gpu01 mlx5_0"
#     [1](c1)  "S-10"[1]  # lid 12 lmc 0 "leaf1" lid 1 4xNDR
#
# With `-p`, a line has the kind, LID, port and GUID of both ends, and then their descriptions:
#
#     SW  1  1 0x10 4x NDR - CA  12  1 0xc1 ( 'leaf1' - 'gpu01 mlx5_0' )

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

_KINDS: dict[str, Kind] = {"S": "switch", "H": "adapter", "C": "adapter", "R": "router"}
"""By the letter before a GUID, or by the first letter of `SW`, `CA` and `RT`."""
_HEX = r"[0-9a-fA-F]{1,16}"

# The heading of a block: Switch  40 "S-10"  # "leaf1" enhanced port 0 lid 1 lmc 0
_NODE_START = rf'(?:Switch|Ca|Rt)\s+\d+\s+"(?P<node_kind>[SHR])-(?P<node_guid>{_HEX})"'
_NODE = re.compile(
    _NODE_START + r'\s*#\s*"(?P<description>.*)"(?:.* lid (?P<lid>\d{1,5}) lmc \d+)?.*'
)
# A port of a block. Only an adapter's port has its own GUID, `(c1)`, and LID, `lid 12 lmc 0`.
# A port number may be followed by an external one, as in `[1][ext 7]`.
#     [1](c1)  "S-10"[1]  # lid 12 lmc 0 "leaf1" lid 1 4xNDR
_BLOCK_PORT = re.compile(
    rf"\[(?P<port>\d{{1,3}})\](?:\[ext \d+\])?\s*(?:\((?P<guid>{_HEX})\)\s*)?"
    rf'"(?P<peer_kind>[SHR])-(?P<peer_node>{_HEX})"'
    rf"\[(?P<peer_port>\d{{1,3}})\](?:\[ext \d+\])?\s*"
    rf"(?:\((?P<peer_guid>{_HEX})\)\s*)?#\s*(?:lid (?P<lid>\d{{1,5}}) lmc \d+\s+)?"
    r'"(?P<peer_description>.*)"\s+lid (?P<peer_lid>\d{1,5})\s+(?P<speed>\S+).*'
)
# Lines without links, such as `vendid=0x2c9`, `switchguid=0x10` and `Chassis 1`.
_BLOCK_IGNORED = re.compile(r"(vendid|devid|\w+guid)=0x|Chassis \d|Non-Chassis Nodes|Hostname:")

# The line of `-p`. A port without a peer has only its own description after the speed.
#     SW  1  1 0x10 4x NDR - CA  12  1 0xc1 ( 'leaf1' - 'gpu01 mlx5_0' )
#     SW  1  2 0x10 4x SDR 'leaf1'
_PORT_START = rf"(?P<kind>SW|CA|RT)\s+(?P<lid>\d{{1,5}})\s+(?P<port>\d{{1,3}})\s+0x(?P<guid>{_HEX})"
_PEER_START = _PORT_START.replace("?P<", "?P<peer_")  # The same, with groups such as `peer_lid`.
_PORT = re.compile(
    rf"{_PORT_START}\s+(?P<width>\S+)\s+(?P<speed>\S+)\s+"
    rf"(?:'.*'|-\s+{_PEER_START}\s+\(\s*'(?P<description>.*?)' - '(?P<peer_description>.*)'\s*\))"
)


def signature(sample: Sample) -> Match:
    """Match the heading of a node, a line of `-p`, or the progress lines that can precede them."""
    progress = r"DR path slid .* -> new "  # DR path slid 0; dlid 0; 0,1 -> new ...
    return Match.of(sample.has(rf"^[ \t]*(?:{_NODE_START}|{_PORT_START}\s+\d+x\s|{progress})"))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    file = Source(source)
    has_blocks = re.search(rf"^[ \t]*{_NODE_START}", file.text, re.MULTILINE) is not None
    links = _block_links(file) if has_blocks else _port_links(file)
    cables, one_ended = merge_ends(file, [check_speed(file, link) for link in links])

    # A complete dump lists each cable from both ends. An excerpt is refused, except with `-p`.
    if has_blocks:
        refuse_one_ended(file, one_ended)

    # This warning goes into the import's report, unless its list of lines is empty.
    excerpt = Finding(
        "The file is an excerpt or was cut off. Cables listed from one end only",
        [f"line {link.line}" for link in one_ended],
    )
    return fabric_data(file, cables, options, doubts=[excerpt])


def _block_links(file: Source) -> Iterator[Link]:
    """Yield a link for each port of each block; text before the first heading is skipped."""
    node = None  # The heading of the current block.
    for line, text in dump_lines(file, first=_NODE_START):
        port = _BLOCK_PORT.fullmatch(text)
        if port is not None and node is not None:
            yield _block_link(node, port, line)
        elif heading := _NODE.fullmatch(text):
            node = heading
        elif not _BLOCK_IGNORED.match(text):
            message = f"{quote(text)} is not a complete line of `ibnetdiscover`"
            file.stop("import-syntax", message, AGAIN, line=line)


def _block_link(node: re.Match[str], port: re.Match[str], line: int) -> Link:
    """Return the link of a port. An adapter's port has its own GUID and LID, unlike a switch's."""
    near = End(
        kind=_KINDS[node["node_kind"]],
        device=guid(port["guid"] or node["node_guid"]),
        port=port["port"],
        description=node["description"].strip(),
        lid=int(port["lid"] or node["lid"] or 0),  # 0 means that it has none.
    )
    far = End(
        kind=_KINDS[port["peer_kind"]],
        device=guid(port["peer_guid"] or port["peer_node"]),
        port=port["peer_port"],
        description=port["peer_description"].strip(),
        lid=int(port["peer_lid"]),
    )
    return Link(near, far, port["speed"], line)


def _port_links(file: Source) -> Iterator[Link]:
    """Yield a link for each line of `-p` with a peer, skipping any text before the first port."""
    for line, text in dump_lines(file, first=r"(SW|CA|RT)\s+\d"):
        match = _PORT.fullmatch(text)
        if match is None:
            message = f"{quote(text)} is not a complete line of `ibnetdiscover -p`"
            file.stop("import-syntax", message, AGAIN, line=line)

        # A port without a peer is down, whatever speed it shows.
        if match["peer_kind"] is not None:
            near = _port_end(match, prefix="")
            far = _port_end(match, prefix="peer_")
            yield Link(near, far, match["width"] + match["speed"], line)


def _port_end(match: re.Match[str], prefix: str) -> End:
    """Return the end of a line of `-p` whose group names begin with `prefix`."""
    return End(
        kind=_KINDS[match[f"{prefix}kind"][0]],
        device=guid(match[f"{prefix}guid"]),
        port=match[f"{prefix}port"],
        description=match[f"{prefix}description"].strip(),
        lid=int(match[f"{prefix}lid"]),
    )
