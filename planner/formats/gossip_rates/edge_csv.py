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
    table = file.table({"a": FIRST_END, "b": SECOND_END}, needed=("a", "b"), is_used=_is_used)
    if {"rate", "share"} <= set(table.columns):
        # The export `gossip-rates` counts averages per second there, and not bits.
        columns = ["planned rate" if name == "rate" else name for name in table.columns]
        table = replace(table, columns=tuple(columns))
        note("Columns not used: `rate`, which is a planned rate next to `share`.")
    _write_points(file, table)
    kinds = {name: found.kind for name in table.columns if (found := meaning(name))}
    if rivals := [name for name in kinds if list(kinds.values()).count(kinds[name]) > 1]:
        note(f"Only one column per quantity is used in each row, of {choices(rivals)}.")
    names: dict[str, int] = {}
    edges = _edges(file, table, names)
    if not edges:
        file.add_error("import-syntax", "there are no edges", _FORM)
    file.stop_if_faulty()
    for similar in lookalike_notes(names, "workers"):
        note(similar)
    # Gephi says of each edge whether it has a direction.
    typed = [(a, b, str(cells.get("Type")).lower()) for a, b, cells in edges]
    types = {kind for _, _, kind in typed}
    arcs = [(a, b) for a, b, kind in typed if a != b and kind != "undirected"]
    # Without types, only a link that is listed both ways shows that rows have a direction.
    if "directed" in types or set(arcs) & {(b, a) for a, b in arcs}:
        note_one_way(list(names), arcs)
    links = links_of(edges, {}, options, is_directed="undirected" not in types)
    origin = f"{source.name} (edge list)"
    return network(source.stem, origin, list(names), links, options)


def _is_used(column: str) -> bool:
    return column == "Type" or meaning(column) is not None


def _write_points(file: Source, table: Table) -> None:
    """Give the figures decimal points."""
    known = {name: meaning(name) is not None for name in table.columns if name not in ("a", "b")}
    for name in known:
        # Any number shows whether the unit in the name has one meaning.
        if (invalid := value_error_of(name, 1)) is not None:
            file.stop("import-syntax", invalid.message, invalid.fix, line=table.header.line)
    try:
        columns = [table.columns.index(name) for name, is_figure in known.items() if is_figure]
        write_points(table.rows, columns, table.separator)
    except TableError as error:
        file.stop("import-syntax", error.message, error.fix, line=error.line)


def _edges(file: Source, table: Table, names: dict[str, int]) -> "list[Edge]":
    """Return the edges and number their ends in `names`; note every cell that cannot be used."""
    edges: list[Edge] = []
    for line, cells in table.records():
        a, b = cells.pop("a"), cells.pop("b")
        for name, cell in cells.items():
            try:
                figure(name, cell, is_strict=True)
            except FigureError as error:
                file.add_error("import-syntax", error.message, error.fix, line=line)
        edges.append((names.setdefault(a, len(names)), names.setdefault(b, len(names)), cells))
    return edges
