"""A cabling plan in Graphviz's DOT language: `"leaf01":"swp51" -- "spine01":"swp1"`."""

# An edge is a cable between two ports. The attribute `function` or `role` of a node tells a switch
# from a server; `fake` marks a placeholder, whose cables are left out.
#
#     graph site {
#       "leaf01" [function="leaf"]
#       "leaf01":"swp51" -- "spine01":"swp1"
#     }

import re
from pathlib import Path

from planner.formats.accounting import note_unused_keys
from planner.formats.fabrics.ethernet import ETHERNET_OPTIONS, data_at_one_rate, port_of
from planner.formats.fabrics.importer import PROBLEMS
from planner.formats.fabrics.links import End, Link, last_line, merge_ends
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.documents.places import Lines
from planner.loading.words import quote

FORMAT = Format(
    name="topology-dot",
    summary="The cabling plan `topology.dot` of Cumulus PTM and NVIDIA Air.",
    problems=PROBLEMS,
    suffixes=(".dot", ".gv"),
    read="planner.formats.flow_splitting.topology_dot:read",
    signature="planner.formats.flow_splitting.topology_dot:signature",
    options=ETHERNET_OPTIONS,
    required=("rate",),
)

# The part of DOT's grammar that is read. The quantifiers `*+` and `++` never backtrack.
_QUOTED = r'"(?:[^"\\]|\\.)*+"'  # `"leaf 01"`, with backslash escapes
_ID = rf"(?:{_QUOTED}|(?:[\w./]|-(?![->]))++)"  # A bare name may contain `-`, but no `--` or `->`.
_END = rf"{_ID}(?:\s*:\s*{_ID})*+"  # `device` or `device:port`
_HEADER = rf"(?i:(?:strict\s+)?(?:di|sub)?graph)\s*+{_ID}?\s*\{{"  # `graph site {`
_STATEMENT = re.compile(
    rf"{_HEADER}|[{{}};]|{_ID}\s*=\s*{_ID}"  # These are skipped, as is a setting like `rankdir=LR`.
    rf"|(?P<ends>{_END}(?:\s*-[->]\s*{_END})*)"  # A node or an edge,
    rf'(?P<attributes>(?:\s*\[(?:{_QUOTED}|[^]["])*+\])*)'  # followed by any `[key=value]`.
    r"|(?P<unknown>\S.*)"
)
# A string, `// comment`, `# comment`, or `/* comment */`, which may be left open.
_STRING_OR_COMMENT = re.compile(rf"(?P<string>{_QUOTED})|(?://|#).*|/\*(?s:.*?)(?:\*/|\Z)")
_SWITCH_ROLES = ("leaf", "spine", "switch", "exit", "core")
# A word in the value of `function` or `role`, such as `spine` in `"superspine"`.
_ROLE = re.compile("|".join((*_SWITCH_ROLES, "host", "server", "fake")), re.IGNORECASE)
_FIX = 'Write each cable as `"leaf01":"swp51" -- "spine01":"swp1"`, within `graph { ... }`.'


def signature(sample: Sample) -> Match:
    """Match the first line of a graph."""
    return Match.of(sample.has(rf"^[ \t]*{_HEADER}"))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    file = Source(source)
    links, roles = _read_graph(file)

    placeholders = {device for device, role in roles.items() if role == "fake"}
    note_unused_keys(sorted(placeholders), "Placeholders with the function `fake` are")
    links = [link for link in links if placeholders.isdisjoint((link.near.device, link.far.device))]

    # DOT gives no rates, so the option `rate` supplies the `speed` of every cable.
    is_switch = {device: role.lower() in _SWITCH_ROLES for device, role in roles.items()}
    cables, _ = merge_ends(file, links)  # A cable that is listed from both ends counts once.
    return data_at_one_rate(file, cables, options, is_switch)


def _read_graph(file: Source) -> tuple[list[Link], dict[str, str]]:
    """Return the edges, and the known roles of devices, such as `{"leaf01": "leaf"}`."""
    text = _without_comments(file.text)
    if not text.rstrip("; \t\n").endswith("}"):
        file.stop("import-syntax", "the graph does not end with `}`", _FIX, line=last_line(file))

    lines = Lines(text)
    links: list[Link] = []
    roles = {}
    unused_attributes: set[str] = set()
    for statement in _STATEMENT.finditer(text):
        line = lines.place(statement.start()).line
        ends = _ends(statement["ends"] or "", cable_id=f"{line}.{len(links)}")
        if statement["unknown"] or len(ends) > 2 or not all(end.device for end in ends):
            file.stop("import-syntax", f"{quote(statement.group())} is no cable", _FIX, line=line)

        # The pairs in `[function="leaf", os=cumulus]`.
        attributes = dict(re.findall(rf"\b(\w+)\s*=\s*({_ID})", statement["attributes"] or ""))
        if len(ends) == 2:  # An edge; its speed is filled in later.
            near, far = ends
            links.append(Link(near, far, speed="", line=line))
        elif len(ends) == 1:  # A node.
            role = _ROLE.search(attributes.pop("function", "") + attributes.pop("role", ""))
            if role:
                roles[ends[0].device] = role.group()
        unused_attributes.update(attributes)

    note_unused_keys(sorted(unused_attributes), "Attributes")
    return links, roles


def _without_comments(text: str) -> str:
    """Remove the comments outside strings, but keep their line breaks for the line numbers."""

    def replacement(match: re.Match[str]) -> str:
        if match["string"]:
            return match["string"]
        return "\n" * match.group().count("\n")

    return _STRING_OR_COMMENT.sub(replacement, text)


def _ends(node_or_edge: str, cable_id: str) -> list[End]:
    """Return the ports in `a:p1 -- b:p2`. A port without a name is called after `cable_id`."""
    # Remove the edge operators. Names are matched first, since a quoted one may contain `--`.
    without_operators = re.sub(rf"({_ID})|-[->]", r"\1 ", node_or_edge)

    ends = []
    for text in re.findall(_END, without_operators):
        device, _, port = text.replace('"', "").partition(":")
        ends.append(port_of(device, port.strip(), cable_id))
    return ends
