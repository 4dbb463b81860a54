"""Parses a network file of SNDlib, in its native text or as XML, without checking the values.

A native link has its ends, its installed capacity, costs and modules. A native demand has its ends,
its routing unit, its value in such units, and the most hops that it may take:

    LINKS (
      L1 ( A B ) 40.0 0.0 0.0 0.0 ( )
    )
    DEMANDS (
      D1 ( A B ) 1 5.0 UNLIMITED
    )

The same link and demand as XML:

    <link id="L1"><source>A</source><target>B</target>
      <preInstalledModule><capacity>40.0</capacity></preInstalledModule></link>
    <demand id="D1"><source>A</source><target>B</target><demandValue>5.0</demandValue></demand>
"""

import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from planner.formats.accounting import note
from planner.formats.pasted import pasted_text
from planner.formats.source import Source
from planner.loading.words import in_lines

if TYPE_CHECKING:
    from xml.etree.ElementTree import Element

FIX = "Give a network file of SNDlib, as XML or in the native form."
_SECTION = re.compile(r"(?P<name>[A-Z_]+)\s*\(\s*\)?")
"""The first line of a section, such as `LINKS (`, or an empty section, such as `META ( )`."""
_ROW = re.compile(r"(?P<id>\S+)\s*\(\s*(?P<source>\S+)\s+(?P<target>\S+)\s*\)\s*(?P<values>.*)")
"""A link or a demand, such as `D1 ( A B ) 1 5.0 UNLIMITED`."""


class Entry(NamedTuple):
    """A link or a demand as it is written. Its capacity or size is `value` times `unit`."""

    id: str
    source: str
    target: str
    value: str
    unit: str = "1"


@dataclass(slots=True)
class Contents:
    """The nodes, links and demands of a file."""

    nodes: list[str] = field(default_factory=list)
    links: list[Entry] = field(default_factory=list)
    demands: list[Entry] = field(default_factory=list)
    restricts_paths: bool = False
    """Whether some demand has a hop limit or a list of admissible paths."""


def read_contents(file: Source) -> Contents:
    """Return the contents of a file in either form; raises `InputError` (`import-syntax`)."""
    if pasted_text(file.raw, errors="replace").lstrip().startswith("<"):
        return _read_xml(file)
    return _read_native(file)


def _read_xml(file: Source) -> Contents:
    from planner.formats.graphs.xml_text import descendants, parse

    def text(element: "Element", tag: str, default: str = "") -> str:
        """Return the text of the first element with this tag, at any depth inside `element`."""
        matches = descendants(element, tag)
        return (matches[0].text or "").strip() if matches else default

    root = parse(file, FIX)
    contents = Contents(nodes=[node.get("id", "") for node in descendants(root, "node")])

    for link in descendants(root, "link"):
        ends = text(link, "source"), text(link, "target")
        installed = descendants(link, "preInstalledModule")
        capacity = text(installed[0], "capacity", default="0") if installed else "0"
        contents.links.append(Entry(link.get("id", ""), *ends, capacity))

    for demand in descendants(root, "demand"):
        ends = text(demand, "source"), text(demand, "target")
        value = text(demand, "demandValue")
        unit = text(demand, "routingUnit", default="1")
        contents.demands.append(Entry(demand.get("id", ""), *ends, value, unit))

    restrictions = ("maxPathLength", "admissiblePath")
    contents.restricts_paths = any(descendants(root, tag) for tag in restrictions)
    return contents


def _read_native(file: Source) -> Contents:
    contents = Contents()
    section = ""
    unread_lines = []
    for line, text in enumerate(file.text.split("\n"), start=1):
        row = text.partition("#")[0].strip()
        if not row:
            continue

        if heading := _SECTION.fullmatch(row):
            section = heading["name"]
        elif row == ")":
            section = ""
        elif section == "NODES":
            contents.nodes.append(row.split()[0])
        elif section in ("LINKS", "DEMANDS"):
            _add_entry(file, line, row, section, contents)
        elif section == "ADMISSIBLE_PATHS":
            contents.restricts_paths = True
        elif section != "META" and not row.startswith("?"):  # `?SNDlib ...` names the format.
            unread_lines.append(line)

    if unread_lines:
        note(f"Not used, as outside `NODES`, `LINKS` and `DEMANDS`: {in_lines(unread_lines)}.")
    file.stop_if_faulty()  # Raises the errors that `_add_entry` has collected, if there are any.
    return contents


def _add_entry(file: Source, line: int, row: str, section: str, contents: Contents) -> None:
    """Add the link or demand of a native row to `contents`, or an error to `file`."""
    match = _ROW.fullmatch(row)
    values = match["values"].split() if match is not None else []
    # A demand needs its unit and its value, and a link has at least as many numbers.
    if match is None or len(values) < 2:
        message = f"unexpected line `{row[:60]}` in `{section}`"
        file.add_error("import-syntax", message, FIX, line=line)
        return

    name, source, target = match.group("id", "source", "target")
    if section == "LINKS":
        installed_capacity = values[0]
        contents.links.append(Entry(name, source, target, installed_capacity))
    else:
        unit, value, *hop_limit = values
        contents.demands.append(Entry(name, source, target, value, unit))
        if hop_limit and hop_limit[0] != "UNLIMITED":
            contents.restricts_paths = True
