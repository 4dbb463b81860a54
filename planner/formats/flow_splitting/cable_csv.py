"""A cable sheet: rows with two devices, a rate, and optionally ports, a count and a status."""

import re
from collections import defaultdict
from collections.abc import Collection
from fractions import Fraction
from pathlib import Path

from pydantic_core import PydanticCustomError

from planner.formats.accounting import note
from planner.formats.fabrics.ethernet import ETHERNET_OPTIONS, ethernet_data, port_of
from planner.formats.fabrics.importer import PROBLEMS
from planner.formats.fabrics.inventory import UNNAMED_PORT, clean_name
from planner.formats.fabrics.links import End, Link, merge_ends
from planner.formats.fabrics.port_ranges import dashed_prefixes, may_be_range, ports_in
from planner.formats.fabrics.report import Finding
from planner.formats.fabrics.units import rate_text
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source, whole_cell
from planner.formats.yaml_writer import InstanceData
from planner.loading.data_files.tables import FIRST_END, SECOND_END, Table
from planner.loading.words import fold, in_lines, quote
from planner.models.base.field_errors import fix_of
from planner.models.base.quantities import LINK_RATE, parse

FORMAT = Format(
    name="cable-csv",
    summary="A cable sheet, such as SONiC's or NetBox's: two devices and a rate in each row.",
    problems=PROBLEMS,
    suffixes=(".csv", ".tsv"),
    read="planner.formats.flow_splitting.cable_csv:read",
    signature="planner.formats.flow_splitting.cable_csv:signature",
    options={
        "from_column": "the column of the first device (default: StartDevice, source, from, ...)",
        "to_column": "the column of the second device (default: EndDevice, target, to, ...)",
        "from_port_column": "the column of the first port (default: StartPort, ..., or none)",
        "to_port_column": "the column of the second port (default: EndPort, ..., or none)",
        "rate_column": "the column of the rate (default: BandWidth, speed, rate, ...)",
        "rate_unit": "the unit of bare rates (default: from the heading; Mbit/s in SONiC's sheets)",
        "count_column": "the column of the number of cables, or `none` (default: Qty, count, ...)",
        "status_column": "the column of the status, or `none` (default: status, state, ...)",
        "connected": "statuses of working cables besides connected, up, active, ...",
        "single_ports": "true: a port such as 1-2 is a name, not a range (default: false)",
        **ETHERNET_OPTIONS,
    },
)

MOST_PER_ROW = 1024
MOST_ADDED = 100_000
"""Most cables that counts and ranges may add to the rows of a sheet."""


def _headings(sides: Collection[str], *nouns: str) -> tuple[str, ...]:
    pairs = [(side, noun) for side in sides for noun in nouns]
    return (*(side + noun for side, noun in pairs), *(noun + side for side, noun in pairs))


_FIRST = ("start", "source", "src", "from", "local", "a", "side a", "a end", "1")
_SECOND = (
    "end",
    "target",
    "destination",
    "dest",
    "dst",
    "to",
    "remote",
    "peer",
    "b",
    "side b",
    "z",
    "z end",
    "2",
)
_DEVICES = {
    "from_column": ("Device A", *_headings(_FIRST, "device"), "side a"),
    "to_column": ("Device B", *_headings(_SECOND, "device"), "side b"),
}
_PORTS = {
    "from_port_column": (*_headings(_FIRST, "port", "interface"), "side a name", "termination a"),
    "to_port_column": (*_headings(_SECOND, "port", "interface"), "side b name", "termination b"),
}
_TYPES = ("type", "cable_type", "side_a_type", "side_b_type")
_UNITS = ("", "link", "Gbps", "Gbit/s", "Mbps", "Mbit/s")
_COUNTS = ("qty", "quantity", "count", "cables", "links")
_COLUMNS = {
    "from_column": (*_DEVICES["from_column"], *FIRST_END),
    "to_column": (*_DEVICES["to_column"], *SECOND_END),
    **_PORTS,
    "rate_column": _headings(_UNITS, "bandwidth", "speed", "rate"),
    "count_column": _headings(("", "cable", "link", "number of", "no of", "num"), *_COUNTS),
    "status_column": (*_headings(("", "cable", "link", "oper"), "status", "state"), "connected"),
    **dict.fromkeys(_TYPES, ()),
}
_CONNECTED = re.compile(
    r"connected|(link)?up|active|ok|installed|in(service|use)|live|online|enabled|y(es)?|true|1"
)
_NOT_CONNECTED = re.compile(
    r"planned|decom\w*|(dis|not|un)connect(ed)?|\w*(down|disabled)|failed|faulty|broken|offline"
    r"|inactive|spare|reserved|unused|removed|retired|pending|maintenance|no?|false|0"
)
_OTHER_TYPE = re.compile(r"(dcim)?(power|console)(\w*port|outlet|feed|cable|cord)?|circuit\w*")
_OTHER_PORT = re.compile(r"psu|pwr|power|outlet|console|mgmt|management|bmc|ipmi|idrac|ilo")
_NO_PORT = re.compile(r"n/?a|tb[acd]|none|null|unknown|[-?\u2013\u2014]*", re.IGNORECASE)
_PANEL = re.compile(r"(?<![a-z])(patch|odf)|panel|(front|rear) ?port", re.IGNORECASE)


def signature(sample: Sample) -> Match:
    """Match a table with two columns of devices; an edge list has none that are called so."""
    return Match.of(sample.has_columns(_DEVICES), possible=sample.has_columns(_PORTS))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    file = Source(source)
    named = {name: (options.text(name, ""),) for name in _COLUMNS if name in options}
    ignored = {name for name in named if named[name] == ("none",)} - _DEVICES.keys()
    empty = dict.fromkeys(_PORTS, "unnamed ports") | dict.fromkeys(_TYPES, "network cables")
    empty |= {"count_column": "one cable per port", "status_column": "connected"}
    # Power cables and circuits have no rate or device; in other rows these are required later.
    empty |= dict.fromkeys(_DEVICES, "missing") | {"rate_column": options.text("rate", "missing")}
    table = file.table(
        {name: headings for name, headings in (_COLUMNS | named).items() if name not in ignored},
        needed=[name for name in _DEVICES | named if name not in ignored],
        numbers=["rate_column", "count_column"],
        quantities={"rate_column": LINK_RATE},
        empty=empty,
    )
    rates: dict[str, Fraction] = {}
    cables, unconfirmed = merge_ends(file, _links(file, table, options, rates))
    pairs = {(link.near.device, link.far.device) for link in unconfirmed}
    both_ways = [f"{a} and {b}" for a, b in sorted(pairs) if a < b and (b, a) in pairs]
    title = "Devices listed in both directions without matching ports; each row counts as a cable"
    return ethernet_data(file, cables, options, rates, Finding(title, both_ways))


def _links(file: Source, table: Table, options: Options, rates: dict[str, Fraction]) -> list[Link]:
    """Return the working cables, add their bit/s to `rates`, and name the rows read specially."""
    unit = _unit(table, options)
    rows = {line: defaultdict(str, cells) for line, cells in table.records()}
    reasons = {line: _reason_to_skip(file, line, cells, options) for line, cells in rows.items()}
    # A cable that is listed from both ends is down if either row says so.
    mirrored = {_ends(rows[line])[::-1]: reason for line, reason in reasons.items() if reason}
    ports = {cells[name] for cells in rows.values() for name in _PORTS}
    dashed = None if options.flag("single_ports") else dashed_prefixes(ports)
    links: list[Link] = []
    readings: defaultdict[str, list[int]] = defaultdict(list)
    for line, cells in rows.items():
        has_ports = not any(_NO_PORT.fullmatch(cells[name]) for name in _PORTS)
        if reason := reasons[line] or (has_ports and mirrored.get(_ends(cells))):
            readings[f"Left out as no working network cable ({quote(reason)})"].append(line)
            continue
        if not all(clean_name(cells[name]) for name in _DEVICES):
            fix = "Remove totals and section titles, and fill in merged cells."
            file.stop("import-syntax", "the row does not name two devices", fix, line=line)
        rate = _rate(file, line, cells["rate_column"], unit, options)
        speed = rate_text(rate)
        rates[speed] = rate
        pairs = _port_pairs(file, line, cells, dashed)
        if len(pairs) > 1:
            readings[f"Read as {len(pairs)} cables of {speed} each"].append(line)
        elif dashed is not None and any(map(may_be_range, pairs[0])):
            readings["Read as one cable, not as a port range such as `swp[1-8]`"].append(line)
        for number, (near, far) in enumerate(pairs):
            unnamed = f"{UNNAMED_PORT} {line}{f'.{number}' if number else ''})"
            first = _end(file, line, cells["from_column"], near or unnamed)
            second = _end(file, line, cells["to_column"], far or unnamed)
            links.append(Link(first, second, speed, line))
        if len(links) > len(rows) + MOST_ADDED:
            message = f"counts and ranges add more than {MOST_ADDED:,} cables"
            file.stop("import-size", message, "Check them, or import a part.", line=line)
    for reading, lines in readings.items():
        note(f"{reading}: {in_lines(lines, 20)}.")
    return links


def _ends(cells: dict[str, str]) -> tuple[tuple[str, str], ...]:
    return tuple((cells[at], cells[port]) for at, port in zip(_DEVICES, _PORTS, strict=True))


def _reason_to_skip(file: Source, line: int, cells: dict[str, str], options: Options) -> str:
    """Return the cell that shows that a row is no working network cable; empty if it is one."""
    reasons = [cells[name] for name in _TYPES if _OTHER_TYPE.fullmatch(fold(cells[name]))]
    if not cells["rate_column"]:  # The option `rate` must not turn these into fabric links.
        reasons += [cells[name] for name in _PORTS if _OTHER_PORT.match(fold(cells[name]))]
    if reasons or whole_cell(cells["count_column"]) == 0:
        return reasons[0] if reasons else "count 0"
    status = cells["status_column"]
    listed = map(fold, options.text("connected", "").split(","))
    if status and fold(status) not in listed and not _CONNECTED.fullmatch(fold(status)):
        if "connected" in options or _NOT_CONNECTED.fullmatch(fold(status)):
            return status
        fix = (
            "List further statuses of working cables in the option `connected`; other unknown "
            "ones are then left out. The option `status_column=none` ignores the column."
        )
        file.stop("import-syntax", f"the status {quote(status)} is unknown", fix, line=line)
    if panel := next(filter(_PANEL.search, (cells[name] for name in (*_TYPES, *_DEVICES))), ""):
        fix = "Write one row for the whole path, with the devices at its two ends."
        file.stop("import-unsupported", f"{quote(panel)} is a patch panel", fix, line=line)
    return ""


def _port_pairs(
    file: Source, line: int, cells: dict[str, str], dashed: Collection[str] | None
) -> list[tuple[str, str]]:
    """Return both ports of each cable of a row; with `dashed=None` no cell is a range."""
    written = ["" if _NO_PORT.fullmatch(cells[name]) else cells[name] for name in _PORTS]
    ends = [[cell] if dashed is None else ports_in(cell, dashed) for cell in written]
    counts = {quote(cell): len(end) for cell, end in zip(written, ends, strict=True) if cell}
    if cell := cells["count_column"]:
        counts[f"count {quote(cell)}"] = whole_cell(cell) or 0
    count, *others = set(counts.values()) or {1}
    if others or not 0 < count <= MOST_PER_ROW:
        problem = "different numbers of cables" if others else "no valid number of cables"
        fix = (
            f"Give equally many ports at both ends, at most {MOST_PER_ROW}, and a row to each leg "
            "of a breakout. Or use `single_ports=true` (`1-2` is a name) or `count_column=none`."
        )
        file.stop("import-count", f"the row gives {problem}: {', '.join(counts)}", fix, line=line)
    near, far = (end * (count // len(end)) for end in ends)
    return list(zip(near, far, strict=True))


def _end(file: Source, line: int, cell: str, port: str) -> End:
    if re.search(r"^#|\d,\S|\[\d+[-,]", cell):
        message = f"{quote(cell)} is {'a comment' if cell[0] == '#' else 'several devices'}"
        file.stop("import-syntax", message, "Name one device at each end.", line=line)
    return port_of(cell, port)


def _unit(table: Table, options: Options) -> str:
    """Return the unit of rates that are bare numbers; empty if it is unknown."""
    headings = dict(zip(table.columns, table.header.cells, strict=True))
    heading = headings.get("rate_column", "")
    anywhere = re.search(r"[gm]b(ps|it/?s)", heading, re.IGNORECASE)
    is_sonic = (fold(headings["from_column"]), fold(heading)) == ("startdevice", "bandwidth")
    unit = anywhere[0] if anywhere else "Mbit/s" if is_sonic else ""
    return options.text("rate_unit", table.units.get("rate_column", unit))


def _rate(file: Source, line: int, cell: str, unit: str, options: Options) -> Fraction:
    """Return the bit/s of a cable."""
    if not cell and "rate" in options:
        return 8 * Fraction(options.quantity("rate", LINK_RATE, ""))
    if re.fullmatch(r"[\d.]+([eE]\+?\d+)?", cell):
        if not unit:
            fix = "Give it with the option `rate_unit`, such as `Gbit/s`."
            file.stop("import-syntax", f"the rate `{cell[:40]}` has no unit", fix, line=line)
        cell = f"{cell} {unit}"
    try:
        rate = parse(cell or "0", LINK_RATE)
    except PydanticCustomError as error:
        file.stop("import-syntax", error.message(), fix_of(error), line=line)
    if rate <= 0:
        fix = "Fill it in, name its column with `rate_column`, or give the option `rate`."
        file.stop("import-syntax", "the cable has no rate above zero", fix, line=line)
    return 8 * Fraction(rate)
