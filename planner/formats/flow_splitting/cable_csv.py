"""A cable sheet: rows with two devices, a rate, and optionally ports, a count and a status."""

# A row may stand for several cables, by a count or by ranges of ports. Rows that are not working
# network cables, such as the last one here, are left out and named in a note.
#
#     Device A,Port A,Device B,Port B,Speed,Status
#     gpu1,eth0,leaf1,swp1,400G,connected
#     leaf1,swp[25-28],spine1,swp[1-4],400G,connected
#     leaf1,swp29,spine2,swp1,400G,planned
#
# Whatever the headings, a row's cells are keyed by the names of the options, such as `from_column`.
# `DEVICE_COLUMNS` and `PORT_COLUMNS` each hold two such keys, one for each end. A missing column
# gives empty cells. A *rate* is a number of bit/s, and a *speed* is the text that shows it.

import re
from collections import defaultdict
from collections.abc import Callable, Iterable
from fractions import Fraction
from pathlib import Path

from pydantic_core import PydanticCustomError

from planner.formats.accounting import note
from planner.formats.fabrics.ethernet import ETHERNET_OPTIONS, ethernet_data, port_of
from planner.formats.fabrics.importer import PROBLEMS
from planner.formats.fabrics.inventory import clean_name
from planner.formats.fabrics.links import Link, merge_ends
from planner.formats.fabrics.port_ranges import dashed_prefixes, may_be_range, ports_in
from planner.formats.fabrics.report import Finding
from planner.formats.fabrics.units import rate_text
from planner.formats.flow_splitting.fabrics.sheet_columns import (
    AVD_COLUMNS,
    DEVICE_COLUMNS,
    PORT_COLUMNS,
    rate_unit,
    read_sheet,
)
from planner.formats.flow_splitting.fabrics.sheet_rows import NO_PORT, Cells, skip_reasons
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source, whole_cell
from planner.formats.yaml_writer import InstanceData
from planner.loading.data_files.tables import Table
from planner.loading.words import in_lines, quote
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
"""Most cables that one row may stand for."""
MOST_ADDED = 100_000
"""Most cables that counts and ranges may add to the rows of a sheet."""
_BITS_PER_BYTE = 8

_PortSplitter = Callable[[str], list[str]]
"""A function that returns the ports which one cell names."""


def signature(sample: Sample) -> Match:
    """Match a table with two headings of devices, or possibly of ports; an edge list has none."""
    has_devices = sample.has_columns(DEVICE_COLUMNS) or sample.has_columns(AVD_COLUMNS)
    return Match.of(has_devices, possible=sample.has_columns(PORT_COLUMNS))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    file = Source(source)
    table = read_sheet(file, options)
    links, rate_of_speed = _read_links(file, table, options)

    # Arista AVD marks its servers, whose names may look like a switch's: `dc1-leaf1-server1`.
    is_switch = {
        clean_name(cells["to_column"]): False
        for _, cells in table.records()
        if cells.get("peer_type") == "server"
    }

    # Two rows that name the same two ports are one cable.
    cables, listed_once = merge_ends(file, links)

    # Unmerged rows from A to B and from B to A may be one cable too, so warn of them.
    pairs = {(link.near.device, link.far.device) for link in listed_once}
    both_ways = [f"{a} and {b}" for a, b in sorted(pairs) if a < b and (b, a) in pairs]
    title = "Devices listed in both directions without matching ports; each row counts as a cable"
    doubt = Finding(title, both_ways)
    return ethernet_data(file, cables, options, rate_of_speed, doubt, is_switch=is_switch)


def _read_links(
    file: Source, table: Table, options: Options
) -> tuple[list[Link], dict[str, Fraction]]:
    """Return the working cables, and the rate for each speed that occurs among them."""
    unit = rate_unit(table, options)
    rows = {line: defaultdict(str, cells) for line, cells in table.records()}
    skip_reason = skip_reasons(file, rows, options)  # By line; empty for a working cable.

    reads_ranges = not options.flag("single_ports")
    split_ports = _range_splitter(rows.values()) if reads_ranges else _as_single_port

    links: list[Link] = []
    rate_of_speed: dict[str, Fraction] = {}
    lines_by_note: defaultdict[str, list[int]] = defaultdict(list)
    for line, cells in rows.items():
        if reason := skip_reason[line]:
            lines_by_note[f"Left out as no working network cable ({quote(reason)})"].append(line)
            continue
        if not all(clean_name(cells[column]) for column in DEVICE_COLUMNS):
            fix = "Remove totals and section titles, and fill in merged cells."
            file.stop("import-syntax", "the row does not name two devices", fix, line=line)

        rate = _bits_per_second(file, line, cells["rate_column"], unit, options)
        speed = rate_text(rate)
        rate_of_speed[speed] = rate

        port_pairs = _port_pairs(file, line, cells, split_ports)
        if len(port_pairs) > 1:
            lines_by_note[f"Read as {len(port_pairs)} cables of {speed} each"].append(line)
        elif reads_ranges and any(map(may_be_range, port_pairs[0])):
            lines_by_note["Read as one cable, not as a port range such as `swp[1-8]`"].append(line)

        for column in DEVICE_COLUMNS:
            _check_single_device(file, line, cells[column])
        links += _links_of_row(line, cells, port_pairs, speed)
        if len(links) > len(rows) + MOST_ADDED:
            message = f"counts and ranges add more than {MOST_ADDED:,} cables"
            file.stop("import-size", message, "Check them, or import a part.", line=line)

    for text, lines in lines_by_note.items():
        note(f"{text}: {in_lines(lines, 20)}.")
    return links, rate_of_speed


def _range_splitter(rows: Iterable[Cells]) -> _PortSplitter:
    """Return a function that expands the lists and ranges in the port cells of this sheet.

    `Ethernet1-2` is normally a range of two ports. But if the sheet also has `Ethernet1-1`, which
    cannot be a range, then the dash is part of all names with the prefix `Ethernet`.
    """
    port_cells = {cells[column] for cells in rows for column in PORT_COLUMNS}
    prefixes_without_ranges = dashed_prefixes(port_cells)
    return lambda cell: ports_in(cell, prefixes_without_ranges)


def _as_single_port(cell: str) -> list[str]:
    return [cell]


def _port_pairs(
    file: Source, line: int, cells: Cells, split_ports: _PortSplitter
) -> list[tuple[str, str]]:
    """Return the two ports of each cable of a row; a port without a name is empty."""
    # Each filled port cell, and the count cell, states a number of cables.
    count_by_quoted_cell = {}
    ports_by_column = {}
    for column in PORT_COLUMNS:
        cell = cells[column]
        if not NO_PORT.fullmatch(cell):  # Neither empty nor a filler such as `TBD`.
            ports_by_column[column] = split_ports(cell)
            count_by_quoted_cell[quote(cell)] = len(ports_by_column[column])
    if count_cell := cells["count_column"]:
        count_by_quoted_cell[f"count {quote(count_cell)}"] = whole_cell(count_cell) or 0
    count = _agreed_count(file, line, count_by_quoted_cell)

    near_ports, far_ports = (ports_by_column.get(column, [""] * count) for column in PORT_COLUMNS)
    return list(zip(near_ports, far_ports, strict=True))


def _agreed_count(file: Source, line: int, count_by_quoted_cell: dict[str, int]) -> int:
    """Return the number of cables of a row; raises `InputError` unless its cells agree on it."""
    if not count_by_quoted_cell:
        return 1

    distinct_counts = set(count_by_quoted_cell.values())
    count = min(distinct_counts)
    if len(distinct_counts) > 1:
        problem = "different numbers of cables"
    elif not 0 < count <= MOST_PER_ROW:
        problem = "no valid number of cables"
    else:
        return count

    message = f"the row gives {problem}: {', '.join(count_by_quoted_cell)}"
    fix = (
        f"Give equally many ports at both ends, at most {MOST_PER_ROW}, and a row to each leg "
        "of a breakout. Or use `single_ports=true` (`1-2` is a name) or `count_column=none`."
    )
    file.stop("import-count", message, fix, line=line)


def _links_of_row(
    line: int, cells: Cells, port_pairs: list[tuple[str, str]], speed: str
) -> list[Link]:
    """Return a link for each pair of ports. Unnamed ports become `(line 7)`, `(line 7.1)`, ..."""
    links = []
    for index, (near_port, far_port) in enumerate(port_pairs):
        place = f"{line}.{index}" if index else line
        near = port_of(cells["from_column"], near_port, place)
        far = port_of(cells["to_column"], far_port, place)
        links.append(Link(near, far, speed=speed, line=line))
    return links


def _check_single_device(file: Source, line: int, device: str) -> None:
    if device.startswith("#"):
        problem = "a comment"
    elif re.search(r"\d,\S|\[\d+[-,]", device):  # Such as `gpu1,gpu2` or `gpu[1-4]`.
        problem = "several devices"
    else:
        return

    message = f"{quote(device)} is {problem}"
    file.stop("import-syntax", message, "Name one device at each end.", line=line)


def _bits_per_second(file: Source, line: int, cell: str, unit: str, options: Options) -> Fraction:
    """Return the rate of a cable; `unit` is that of a bare number, and empty if it is unknown."""
    if not cell and "rate" in options:
        return _BITS_PER_BYTE * Fraction(options.quantity("rate", LINK_RATE, ""))

    is_bare_number = re.fullmatch(r"[\d.]+([eE]\+?\d+)?", cell)  # Such as `400` or `4E+05`.
    if is_bare_number:
        if not unit:
            fix = "Give it with the option `rate_unit`, such as `Gbit/s`."
            file.stop("import-syntax", f"the rate `{cell[:40]}` has no unit", fix, line=line)
        cell = f"{cell} {unit}"

    try:
        bytes_per_second = parse(cell or "0", LINK_RATE)
    except PydanticCustomError as error:
        file.stop("import-syntax", error.message(), fix_of(error), line=line)
    if bytes_per_second <= 0:
        fix = "Fill it in, name its column with `rate_column`, or give the option `rate`."
        file.stop("import-syntax", "the cable has no rate above zero", fix, line=line)
    return _BITS_PER_BYTE * Fraction(bytes_per_second)
