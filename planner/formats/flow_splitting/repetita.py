"""Networks and demands of REPETITA: `.graph` with arcs, `.demands` with a traffic matrix.

`NODES 2`, `label x y`, a line per node; `EDGES 2`, `label src dest weight bw delay`, a line per
arc, its ends counted from 0; in the other file `DEMANDS 1`, `label src dest bw`, a line per demand.
Capacities and demands are in one unit, kbit/s as a rule (Gay, Schaus, Vissicchio 2017, arXiv
1710.08665).
"""

# A `.graph` file, and beside it a `.demands` file:
#
#     NODES 2                               DEMANDS 1
#     label x y                             label src dest bw
#     Chicago -87.6 41.8                    demand_0 0 1 250
#     Denver -104.9 39.7
#     EDGES 1
#     label src dest weight bw delay
#     edge_0 0 1 10 1000 1913

import math
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from planner.formats.accounting import note, note_unused_keys
from planner.formats.format import Format
from planner.formats.graphs.demand_network import (
    MAX_AMOUNT,
    OPTIONS,
    DemandNetwork,
    demand_instance,
    other_file,
)
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source, whole
from planner.formats.yaml_writer import InstanceData

FORMAT = Format(
    name="repetita",
    summary="A REPETITA traffic engineering instance: a .graph file and its .demands file.",
    problems=("flow_splitting",),
    suffixes=(".graph",),
    read="planner.formats.flow_splitting.repetita:read",
    signature="planner.formats.flow_splitting.repetita:signature",
    options={
        **OPTIONS,
        "demands": "the .demands file (default: the first one named after the graph)",
    },
)
_GRAPH_FIX = "Give a `.graph` of REPETITA: `NODES`, `EDGES`, below each a line of column names."
_DEMANDS_FIX = "Give a `.demands` of REPETITA: `DEMANDS` and `label src dest bw`, then the demands."
_COLUMNS = {
    "NODES": ("label",),
    "EDGES": ("label", "src", "dest", "weight", "bw"),
    "DEMANDS": ("label", "src", "dest", "bw"),
}
"""The columns that are read from each section, in their usual order."""


class _Row(NamedTuple):
    line: int
    cells: dict[str, str]


def signature(sample: Sample) -> Match:
    """Match the heading `NODES` with its count and column names."""
    # For example `NODES 2`, followed by the line `label x y`.
    return Match.of(sample.has(r"^[ \t]*NODES[ \t]+\d+\s+label\b"))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a network with one of its traffic matrices.

    Raises `InputError` with every error: `import-missing` without demands, `import-syntax`,
    `import-reference` or `import-count`.
    """
    # The option replaces the capacity of every arc. Its default of 1.0 is never used here.
    capacity = options.positive("capacity", 1.0) if "capacity" in options else None

    file = Source(source)
    sections = _read_sections(file, ("NODES", "EDGES"), _GRAPH_FIX)
    labels = [row.cells["label"] for row in sections["NODES"]]
    edges = _ends_and_amounts(file, sections["EDGES"], len(labels), _GRAPH_FIX)
    if not edges:
        file.add_error("import-syntax", "there are no edges", _GRAPH_FIX)
    file.stop_if_faulty()

    if len({row.cells["weight"] for row in sections["EDGES"]}) > 1:
        note(
            "The file's IGP weights are ignored. Plans are compared with ECMP on hop counts or "
            "OSPF's default costs, so the gain over these weights may be smaller."
        )

    origin = f"{source.name} (REPETITA)"
    notes = ["Weights and delays of the arcs are ignored."]
    demands: list[tuple[int, int, float]] = []
    # The option `uniform` sets one demand for every pair of nodes, so no file is needed.
    if "uniform" not in options:
        demand_file = _demand_file(file, options, notes)
        rows = _read_sections(demand_file, ("DEMANDS",), _DEMANDS_FIX)["DEMANDS"]
        demands = _ends_and_amounts(demand_file, rows, len(labels), _DEMANDS_FIX)
        demand_file.stop_if_faulty()
        origin = f"{source.name} with {demand_file.name} (REPETITA)"

    network = DemandNetwork(
        name=source.stem,
        origin=origin,
        labels=labels,
        edges=edges,
        demands=demands,
        is_directed=True,
        notes=notes,
    )
    return demand_instance(network, options, capacity=capacity)


def _demand_file(graph_file: Source, options: Options, notes: list[str]) -> Source:
    """Return the file that the option names, or else the first beside the graph; add to `notes`."""
    if "demands" in options:
        return Source(other_file(graph_file.path, options.text("demands", "")))

    # The demands of `net.graph` are in `net.demands`, or in files such as `net.0000.demands`.
    folder, stem = graph_file.path.parent, graph_file.path.stem
    names = sorted(
        path.name
        for path in folder.iterdir()
        if path.suffix == ".demands" and path.name.split(".")[0] == stem
    )
    if not names:
        message = f"there is no `{stem}.demands` beside the graph"
        fix = "Name one with the option `demands`, or `uniform`."
        graph_file.stop("import-missing", message, fix)
    if len(names) > 1:
        notes.append(f"There are {len(names)} demand files; choose one with the option `demands`.")
    return Source(folder / names[0])


def _read_sections(file: Source, names: Sequence[str], fix: str) -> dict[str, list[_Row]]:
    """Return the rows of each section, which follow its heading and a line of column names."""
    rows_of: dict[str, list[_Row]] = {name: [] for name in names}
    headings: dict[str, tuple[int, int]] = {}  # The line, and the announced number of rows.
    section = ""
    positions: dict[str, int] = {}
    column_count = 0
    expects_column_names = False
    for line, text in enumerate(file.text.split("\n"), start=1):
        words = text.split()
        if not words:
            continue

        # `whole` gives a non-negative integer, or `None` for any other word.
        is_heading = len(words) == 2 and words[0] in names and whole(words[1]) is not None
        # If only a node's first word is read, its coordinates may be missing.
        reads_only_label = positions == {"label": 0}
        if is_heading:
            section = words[0]
            headings[section] = line, int(words[1])
            expects_column_names = True
        elif expects_column_names:
            expects_column_names = False
            positions = _column_positions(section, words)
            column_count = max(len(words), len(positions))
        elif section and (len(words) == column_count or reads_only_label):
            cells = {column: words[position] for column, position in positions.items()}
            rows_of[section].append(_Row(line, cells))
        else:
            message = f"the line does not have the columns of `{section or names[0]}`"
            file.add_error("import-syntax", message, fix, line=line)

    for name, rows in rows_of.items():
        if name not in headings:
            file.add_error("import-syntax", f"there is no `{name}`", fix)
            continue
        line, count = headings[name]
        if count != len(rows):
            message = f"`{name}` announces {count} lines, and {len(rows)} follow"
            file.add_error("import-count", message, "Correct it, or complete the file.", line=line)
    file.stop_if_faulty()
    return rows_of


def _column_positions(section: str, column_names: list[str]) -> dict[str, int]:
    """Return where each column is. One that has another name is taken from its usual position."""
    positions = {}
    for usual, column in enumerate(_COLUMNS[section]):
        positions[column] = column_names.index(column) if column in column_names else usual

    # Tell the user of unread columns, other than the format's standard ones.
    unread = {name for index, name in enumerate(column_names) if index not in positions.values()}
    note_unused_keys(sorted(unread - {"x", "y", "delay"}), "Columns")
    return positions


def _ends_and_amounts(
    file: Source, rows: Sequence[_Row], node_count: int, fix: str
) -> list[tuple[int, int, float]]:
    """Return the source, target and capacity or demand of each row; add errors for invalid ones."""
    valid = []
    for line, cells in rows:
        source, target = whole(cells["src"]), whole(cells["dest"])
        if source is None or target is None or max(source, target) >= node_count:
            message = (
                f"`{cells['src']} {cells['dest']}` are not two nodes from 0 to {node_count - 1}"
            )
            file.add_error("import-reference", message, fix, line=line)
            continue

        try:
            amount = float(cells["bw"])
        except ValueError:
            amount = math.nan  # This fails the test below.
        if 0 <= amount < MAX_AMOUNT:
            valid.append((source, target, amount))
        else:
            message = f"`{cells['bw'][:40]}` is not an amount of traffic"
            file.add_error("import-syntax", message, fix, line=line)
    return valid
