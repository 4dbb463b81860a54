"""A list of edges as a table: the two ends and the attributes of each link.

The ends are `a` and `b`, or what other programs call them (`source` and `target` of Gephi and
networkx, `from` and `to`). Attributes are recognised by column name, ignoring case and a prefix
`edge` or `link`: `distance`, `length` or `km`; `capacity`, `bandwidth` or `rate`; `latency` or
`delay`; `cost` or `weight`. Rates and latencies carry their unit in the cell (`10 Gbit/s`) or in
the name of the column (`latency_ms`); costs and lengths in km are bare.

A link may be listed once or in both directions; then the slower counts. A list that mixes
both forms, or whose `Type` is `Directed`, gets a warning about its one-way edges.

An exchange costs 1, which counts messages. `costs=latency` takes 0.0085 ms/km + 4 ms (Marfoq, Xu,
Neglia and Vidal 2020, arXiv 2010.12229), `costs=time` adds the transfer of a message. Rates and
latencies of the file are always kept; if the costs ignore them, a comment in the instance and a
line on stderr say so.
"""

# For example:
#
#     a,b,bandwidth,latency_ms
#     paris,london,10 Gbit/s,8
#     london,oslo,1 Gbit/s,21

from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.accounting import note
from planner.formats.format import Format
from planner.formats.gossip_rates.gossip.links import OPTIONS
from planner.formats.graphs.figures import FigureError, figure, meaning, value_error_of
from planner.formats.graphs.one_way import note_one_way
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.data_files.decimal_signs import write_points
from planner.loading.data_files.edge_columns import FIRST_END, SECOND_END
from planner.loading.data_files.tables import Table, TableError
from planner.loading.words import choices
from planner.models.base.lookalikes import lookalike_notes

if TYPE_CHECKING:
    from planner.formats.gossip_rates.gossip.attributes import Edge

FORMAT = Format(
    name="edge-csv",
    summary=(
        "An edge list: a table with the columns a and b, and optionally bandwidth, latency "
        "and cost."
    ),
    problems=("gossip_rates",),
    suffixes=(".csv", ".tsv"),
    read="planner.formats.gossip_rates.edge_csv:read",
    signature="planner.formats.gossip_rates.edge_csv:signature",
    options=OPTIONS,
)
_FORM = "Write a header such as `a,b,bandwidth,latency` and one edge per line."
"""The suggested fix for a table without edges."""


def signature(sample: Sample) -> Match:
    """Match a table with a column for each end of an edge."""
    has_ends = sample.has_columns({"a": FIRST_END, "b": SECOND_END})
    # With a column `c` as well, `a` and `b` are more likely the names of workers or experts.
    return Match.of(has_ends and not sample.has_columns({"c": ()}), possible=has_ends)


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of an edge list.

    Raises `InputError` (`import-syntax`) with every error of the file.
    """
    from planner.formats.gossip_rates.gossip.attributes import links_of
    from planner.formats.gossip_rates.gossip.links import network

    file = Source(source)
    # The end columns are renamed to `a` and `b` from any of their accepted headings.
    table = file.table({"a": FIRST_END, "b": SECOND_END}, needed=("a", "b"), is_used=_is_used)
    table = _without_planned_rates(table)
    _normalise_numbers(file, table)
    _note_competing_columns(table)

    workers, edges = _edges(file, table)
    if not edges:
        file.add_error("import-syntax", "there are no edges", _FORM)
    file.stop_if_faulty()
    for warning in lookalike_notes(workers, "workers"):
        note(warning)

    # Gephi's column `Type` says of each edge whether it is directed.
    types = [str(cells.get("Type")).lower() for _, _, cells in edges]
    arcs = [
        (a, b)
        for (a, b, _), edge_type in zip(edges, types, strict=True)
        if a != b and edge_type != "undirected"
    ]

    # Without types, only a link that is listed both ways shows that rows have a direction.
    has_opposite_arcs = not set(arcs).isdisjoint((b, a) for a, b in arcs)
    if "directed" in types or has_opposite_arcs:
        note_one_way(workers, arcs)

    # Unless some row is marked undirected, rows in opposite directions merge into one link. The
    # table has no coordinates (`places`) from which lengths could follow.
    links = links_of(edges, places={}, options=options, is_directed="undirected" not in types)
    return network(source.stem, f"{source.name} (edge list)", workers, links, options)


def _is_used(column: str) -> bool:
    # `meaning` gives the quantity that a column's name stands for, and `None` for other names.
    return column == "Type" or meaning(column) is not None


def _without_planned_rates(table: Table) -> Table:
    """Rename the column `rate` of our export `gossip-rates`, so that it is not read as a bandwidth.

    That export counts exchanges per second there, and is recognised by its column `share`.
    """
    if not {"rate", "share"} <= set(table.columns):
        return table
    note("Columns not used: `rate`, which is a planned rate next to `share`.")
    columns = ["planned rate" if name == "rate" else name for name in table.columns]
    return replace(table, columns=tuple(columns))


def _normalise_numbers(file: Source, table: Table) -> None:
    """Check the units in the header, and replace decimal commas by points in numeric columns."""
    attributes = dict.fromkeys(name for name in table.columns if name not in ("a", "b"))
    for name in attributes:
        # The value 1 is always valid, so an error can only concern the unit in the column's name.
        unit_error = value_error_of(name, 1)
        if unit_error is not None:
            file.stop("import-syntax", unit_error.message, unit_error.fix, line=table.header.line)

    numeric = [table.columns.index(name) for name in attributes if meaning(name) is not None]
    try:
        write_points(table.rows, numeric, table.separator)
    except TableError as error:
        file.stop("import-syntax", error.message, error.fix, line=error.line)


def _note_competing_columns(table: Table) -> None:
    """Warn of columns that give the same quantity, such as `capacity` and `bandwidth`."""
    quantity_of = {}
    for name in table.columns:
        if attribute := meaning(name):
            quantity_of[name] = attribute.kind

    column_counts = Counter(quantity_of.values())
    competing = [name for name, quantity in quantity_of.items() if column_counts[quantity] > 1]
    if competing:
        note(f"Only one column per quantity is used in each row, of {choices(competing)}.")


def _edges(file: Source, table: Table) -> "tuple[list[str], list[Edge]]":
    """Return the workers in order of appearance, and the edges; invalid cells add errors."""
    number_of: dict[str, int] = {}
    edges: list[Edge] = []
    for line, cells in table.records():
        a = number_of.setdefault(cells.pop("a"), len(number_of))
        b = number_of.setdefault(cells.pop("b"), len(number_of))
        for name, cell in cells.items():
            try:
                # Parse only to validate. Strict parsing demands a unit for rates and latencies.
                figure(name, cell, is_strict=True)
            except FigureError as error:
                file.add_error("import-syntax", error.message, error.fix, line=line)
        edges.append((a, b, cells))
    return list(number_of), edges
