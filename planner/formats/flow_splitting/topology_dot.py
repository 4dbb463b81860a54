"""A cabling plan in Graphviz's DOT language: `"leaf01":"swp51" -- "spine01":"swp1"`."""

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

_QUOTED = r'"(?:[^"\\]|\\.)*+"'
_ID = rf"(?:{_QUOTED}|(?:[\w./]|-(?![->]))++)"
_END = rf"{_ID}(?:\s*:\s*{_ID})*+"
_HEADER = rf"(?i:(?:strict\s+)?(?:di|sub)?graph)\s*+{_ID}?\s*\{{"
_COMMENT = re.compile(rf"({_QUOTED})|(?://|#).*|/\*(?s:.*?)(?:\*/|\Z)")
_STATEMENT = re.compile(
    rf"{_HEADER}|[{{}};]|{_ID}\s*=\s*{_ID}"
    rf'|(?P<ends>{_END}(?:\s*-[->]\s*{_END})*)(?P<attributes>(?:\s*\[(?:{_QUOTED}|[^]["])*+\])*)'
    r"|(?P<unknown>\S.*)"
)
_ROLE = re.compile(r"(?P<switch>leaf|spine|switch|exit|core)|host|server|fake", re.IGNORECASE)
_FIX = 'Write each cable as `"leaf01":"swp51" -- "spine01":"swp1"`, within `graph { ... }`.'


def signature(sample: Sample) -> Match:
    """Match the first line of a graph."""
    return Match.of(sample.has(rf"^[ \t]*{_HEADER}"))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    file = Source(source)
    text = _COMMENT.sub(lambda match: match[1] or "\n" * match[0].count("\n"), file.text)
    if not text.rstrip("; \t\n").endswith("}"):
        file.stop("import-syntax", "the graph does not end with `}`", _FIX, line=last_line(file))
    lines, links, roles, keys = Lines(text), list[Link](), {}, set[str]()
    for statement in _STATEMENT.finditer(text):
        line = lines.place(statement.start()).line
        written = re.findall(_END, re.sub(rf"({_ID})|-[->]", r"\1 ", statement["ends"] or ""))
        ends = [_end(each, f"{line}.{len(links)}") for each in written]
        if statement["unknown"] or len(ends) > 2 or not all(end.device for end in ends):
            file.stop("import-syntax", f"{quote(statement[0])} is no cable", _FIX, line=line)
        attributes = dict(re.findall(rf"\b(\w+)\s*=\s*({_ID})", statement["attributes"] or ""))
        if len(ends) == 2:
            links.append(Link(ends[0], ends[1], "", line))
        elif role := _ROLE.search(attributes.pop("function", "") + attributes.pop("role", "")):
            roles[ends[0].device] = role
        keys.update(attributes)
    note_unused_keys(sorted(keys), "Attributes")
    fake = {device for device, role in roles.items() if role[0] == "fake"}
    note_unused_keys(sorted(fake), "Placeholders with the function `fake` are")
    links = [link for link in links if fake.isdisjoint((link.near.device, link.far.device))]
    is_switch = {device: bool(role["switch"]) for device, role in roles.items()}
    return data_at_one_rate(file, merge_ends(file, links)[0], options, is_switch)


def _end(text: str, place: str) -> End:
    device, _, port = text.replace('"', "").partition(":")
    return port_of(device, port.strip(), place)
