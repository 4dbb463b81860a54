"""A cable sheet: one row per cable, with its two devices, optionally their ports, and its rate."""

import re
from collections import Counter, defaultdict
from collections.abc import Collection
from fractions import Fraction
from pathlib import Path

from pydantic_core import PydanticCustomError

from planner.formats.fabrics.importer import FABRIC_OPTIONS, PROBLEMS, fabric_data
from planner.formats.fabrics.inventory import clean_name, matching
from planner.formats.fabrics.links import End, Link, merge_ends
from planner.formats.fabrics.report import Finding
from planner.formats.fabrics.units import rate_text
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.data_files.tables import FIRST_END, SECOND_END, Table
from planner.loading.words import fold
from planner.models.base.faults import fix_of
from planner.models.base.lookalikes import lookalike_notes
from planner.models.base.quantities import LINK_RATE, parse
from planner.models.descriptions.hostlist import natural

FORMAT = Format(
    name="cable-csv",
    summary="A cable sheet, such as SONiC's: two devices, optional ports and a rate in each row.",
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
        "rate": "the rate of cables that have none in the sheet, such as 400G",
        "switches": "the devices that forward, such as leaf*,spine* (default: guessed, and listed)",
        **FABRIC_OPTIONS,
    },
)

SERVER_PORTS = 8
"""Most cables to a single neighbour with which a device is still guessed to be a server."""


def _headings(sides: Collection[str], *nouns: str) -> tuple[str, ...]:
    pairs = [(side, noun) for side in sides for noun in nouns]
    return (*(side + noun for side, noun in pairs), *(noun + side for side, noun in pairs))


_FIRST = ("start", "source", "src", "from", "local", "a", "side a", "1")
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
    "2",
)
_DEVICES = {"from_column": _headings(_FIRST, "device"), "to_column": _headings(_SECOND, "device")}
_PORTS = {
    "from_port_column": _headings(_FIRST, "port", "interface"),
    "to_port_column": _headings(_SECOND, "port", "interface"),
}
_COLUMNS = {
    "from_column": (*_DEVICES["from_column"], *FIRST_END),
    "to_column": (*_DEVICES["to_column"], *SECOND_END),
    **_PORTS,
    "rate_column": _headings(
        ("", "Gbps", "Gbit/s", "Mbps", "Mbit/s"), "bandwidth", "speed", "rate"
    ),
}
_SWITCH_NAME = re.compile(
    r"leaf|spine|switch|core|(?<![a-z])(sw|tor|aggr?|t[0-2])(?![a-z])", re.IGNORECASE
)


def signature(sample: Sample) -> Match:
    """Match a table with two columns of devices; an edge list has none that are called so."""
    return Match.of(sample.has_columns(_DEVICES), possible=sample.has_columns(_PORTS))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    file = Source(source)
    named = {name: (options.text(name, ""),) for name in _COLUMNS if name in options}
    needed = list(_DEVICES | named)
    table = file.table(_COLUMNS | named, needed=needed, numbers=["rate_column"])
    unit = _unit(table, options)
    rates: dict[str, Fraction] = {}
    links = []
    for line, cells in table.records():
        rate = _rate(file, line, cells.get("rate_column", ""), unit, options)
        rates[rate_text(rate)] = rate
        near, far = (_end(file, line, cells, side) for side in ("from", "to"))
        links.append(Link(near, far, rate_text(rate), line))
    cables, _ = merge_ends(file, links)
    devices = {end.device for link in cables for end in (link.near, link.far)}
    doubts = [Finding("Similar names", list(lookalike_notes(sorted(devices), "devices")))]
    if "from_port_column" not in table.columns or "to_port_column" not in table.columns:
        pairs = {(link.near.device, link.far.device) for link in cables}
        both_ways = [f"{a} and {b}" for a, b in sorted(pairs) if a < b and (b, a) in pairs]
        title = "Devices listed in both directions without ports; each row counts as a cable"
        doubts.append(Finding(title, both_ways))
    if "switches" in options:
        switches = matching(options, "switches", devices)
    else:
        switches = _guess_switches(cables)
        title = "Devices taken as switches, which the option `switches` corrects"
        doubts.append(Finding(title, sorted(switches, key=natural)))

    def typed(end: End) -> End:
        return (
            end._replace(kind="switch", description=end.device) if end.device in switches else end
        )

    cables = [link._replace(near=typed(link.near), far=typed(link.far)) for link in cables]
    return fabric_data(
        file, cables, options, doubts=doubts, rate_of=rates.__getitem__, protocol="roce"
    )


def _end(file: Source, line: int, cells: dict[str, str], side: str) -> End:
    device = clean_name(cells[f"{side}_column"])
    if not device:
        file.stop("import-syntax", "a device has no name", "Name both devices.", line=line)
    port = cells.get(f"{side}_port_column") or f"(line {line})"
    return End("adapter", device, port, f"{device} {port}")


def _unit(table: Table, options: Options) -> str:
    """Return the unit of rates that are bare numbers; empty if it is unknown."""
    headings = dict(zip(table.columns, map(fold, table.header.cells), strict=False))
    if in_heading := re.search(r"([gm])b(ps|its)", headings.get("rate_column", "")):
        return options.text("rate_unit", f"{in_heading[1].upper()}bit/s")
    is_sonic = (headings["from_column"], headings.get("rate_column")) == (
        "startdevice",
        "bandwidth",
    )
    return options.text("rate_unit", "Mbit/s" if is_sonic else "")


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


def _guess_switches(cables: Collection[Link]) -> set[str]:
    """Return the devices named like switches, and those not cabled like servers.

    A server is cabled only to devices named like switches, or to one device by a few cables.
    """
    peers: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for link in cables:
        peers[link.near.device][link.far.device] += 1
        peers[link.far.device][link.near.device] += 1
    named = {device for device in peers if _SWITCH_NAME.search(device)}
    return named | {
        device
        for device, own in peers.items()
        if not named.issuperset(own) and (len(own) > 1 or own.total() > SERVER_PORTS)
    }
