"""The columns of a cable sheet: their usual headings, and the unit of the rates.

Every tool and site has its own headings, such as `StartDevice`, `Device A` or `src device`. Within
the program, a column is named after the option with which the user can give its heading, such as
`from_column`. Headings are compared without case, spaces and punctuation.
"""

import re
from collections.abc import Collection

from planner.formats.options import Options
from planner.formats.sample import Sample
from planner.formats.source import Source
from planner.loading.data_files.edge_columns import FIRST_END, SECOND_END
from planner.loading.data_files.tables import Table
from planner.loading.words import fold
from planner.models.base.quantities import LINK_RATE


def _headings(qualifiers: Collection[str], *nouns: str) -> tuple[str, ...]:
    """Return each qualifier joined to each noun in both orders, as in `srcport` and `portsrc`."""
    pairs = [(qualifier, noun) for qualifier in qualifiers for noun in nouns]
    qualifier_first = [qualifier + noun for qualifier, noun in pairs]
    noun_first = [noun + qualifier for qualifier, noun in pairs]
    return (*qualifier_first, *noun_first)


# Words for the first and for the second end of a cable.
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
DEVICE_COLUMNS = {
    "from_column": ("Device A", *_headings(_FIRST, "device"), "side a"),
    "to_column": ("Device B", *_headings(_SECOND, "device"), "side b"),
}
PORT_COLUMNS = {
    "from_port_column": (*_headings(_FIRST, "port", "interface"), "side a name", "termination a"),
    "to_port_column": (*_headings(_SECOND, "port", "interface"), "side b name", "termination b"),
}
AVD_COLUMNS = {
    "from_column": ("Node",),
    "from_port_column": ("Node Interface",),
    "to_column": ("Peer Node",),
}
"""Arista AVD's headings. They count only together, since other sheets use `Node` for other data."""
TYPE_COLUMNS = ("type", "cable_type", "side_a_type", "side_b_type")
_RATE_QUALIFIERS = ("", "link", "Gbps", "Gbit/s", "Mbps", "Mbit/s")
_COUNTS = ("qty", "quantity", "count", "cables", "links")
_COLUMNS = {
    "from_column": (*DEVICE_COLUMNS["from_column"], *FIRST_END),
    "to_column": (*DEVICE_COLUMNS["to_column"], *SECOND_END),
    **PORT_COLUMNS,
    "rate_column": _headings(_RATE_QUALIFIERS, "bandwidth", "speed", "rate"),
    "count_column": _headings(("", "cable", "link", "number of", "no of", "num"), *_COUNTS),
    "status_column": (*_headings(("", "cable", "link", "oper"), "status", "state"), "connected"),
    **dict.fromkeys(TYPE_COLUMNS, ()),
}
"""The accepted headings of every column. A column of types is known only by its own name."""


def read_sheet(file: Source, options: Options) -> Table:
    """Return a cable sheet as a table, with the columns named as in `_COLUMNS`."""
    # An option gives the heading of its column. With `none`, an optional column is ignored.
    user_headings = {name: (options.text(name, ""),) for name in _COLUMNS if name in options}
    set_to_none = {name for name in user_headings if user_headings[name] == ("none",)}
    ignored = set_to_none - DEVICE_COLUMNS.keys()
    headings = _usual_headings(Sample(file.path)) | user_headings

    # An empty cell is refused, unless it has a meaning here, which a note then tells the user.
    # Power cables and circuits have no rate or device; in other rows these are required later.
    empty_means = {
        **dict.fromkeys(PORT_COLUMNS, "unnamed ports"),
        **dict.fromkeys(TYPE_COLUMNS, "network cables"),
        "count_column": "one cable per port",
        "status_column": "connected",
        "peer_type": "unknown",
        **dict.fromkeys(DEVICE_COLUMNS, "missing"),
        "rate_column": options.text("rate", "missing"),
    }
    return file.table(
        {name: headings[name] for name in headings if name not in ignored},
        needed=[name for name in DEVICE_COLUMNS | user_headings if name not in ignored],
        numbers=["rate_column", "count_column"],
        quantities={"rate_column": LINK_RATE},
        empty=empty_means,
    )


def _usual_headings(sample: Sample) -> dict[str, tuple[str, ...]]:
    """Return the headings of the columns that the user has not named."""
    if sample.has_columns(AVD_COLUMNS) and not sample.has_columns(DEVICE_COLUMNS):
        statuses = (*_COLUMNS["status_column"], "Node Interface Enabled")
        return {**_COLUMNS, **AVD_COLUMNS, "status_column": statuses, "peer_type": ()}
    return _COLUMNS


def rate_unit(table: Table, options: Options) -> str:
    """Return the unit of rates that are bare numbers; empty if it is unknown."""
    headings = dict(zip(table.columns, table.header.cells, strict=True))
    rate_heading = headings.get("rate_column", "")
    unit_in_heading = re.search(r"[gm]b(ps|it/?s)", rate_heading, re.IGNORECASE)
    is_sonic = (fold(headings["from_column"]), fold(rate_heading)) == ("startdevice", "bandwidth")

    if "rate_column" in table.units:  # The table reader has recognised the unit.
        unit = table.units["rate_column"]
    elif unit_in_heading:
        unit = unit_in_heading.group()
    elif is_sonic:
        unit = "Mbit/s"
    else:
        unit = ""
    return options.text("rate_unit", unit)
