"""GML, the form of the Internet Topology Zoo and of networkx.

`graph [ node [ id 0 label "A" ] edge [ source 0 target 1 distance 250.0 capacity 1e9 ] ]`, lengths
in km and capacities in bits per second. What links measure is known by its name as in `edge-csv`;
without a unit in the value or the name, rates are bit/s and latencies ms, which the instance then
says. A zero or a word stands for what is not known; a negative or infinite number is a fault. Where
edges have a direction, the slower one of a link counts.

Nodes of quantum networks list `comm_qs` and `storage_qs`. Nodes whose label is missing, repeated or
has blanks get a new name, and links from a node to itself are left out; the first lines of the
instance list both.
"""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.graphs.graph_instance import OPTIONS, PROBLEMS
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData

if TYPE_CHECKING:
    from planner.formats.graphs.gml_text import Entry
    from planner.formats.graphs.graph_file import GraphFile, Row

FORMAT = Format(
    name="gml",
    summary="A network in GML: workers with lengths and capacities, or quantum nodes with qubits.",
    problems=PROBLEMS,
    suffixes=(".gml",),
    read="planner.formats.gml:read",
    signature="planner.formats.gml:signature",
    options=OPTIONS,
)
_FORM = "Every `node` needs an `id` of its own, every `edge` the `source` and `target` of nodes."


def signature(sample: Sample) -> Match:
    """Match a `graph [` with a `node [` or an `edge [`."""
    return Match.of(
        sample.has(r"(?i)\bgraph\s*\[") and sample.has(r"(?i)\b(node|edge)\s*\[\s*\w+\s")
    )


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a GML file.

    Raises `InputError` (`import-syntax`, `import-reference`) with every fault of the file.
    """
    from planner.formats.graphs.gml_text import parse
    from planner.formats.graphs.graph_instance import instance_data

    file = Source(source)
    graphs = [entry for entry in parse(file) if entry.key == "graph"]
    if len(graphs) != 1 or isinstance(graphs[0].value, str):
        file.stop("import-syntax", "there is not exactly one `graph [ ... ]`", _FORM)
    _check_edges(file, graphs[0].value)
    graph = _graph(file, graphs[0].value)
    file.stop_if_faulty()
    return instance_data(graph, options)


def _check_edges(file: Source, entries: "list[Entry]") -> None:
    """Note every attribute of an edge that no length, rate or cost can be, with its line."""
    from planner.formats.graphs.figures import fault_of

    for edge in entries:
        inner = edge.value if edge.key == "edge" and isinstance(edge.value, list) else ()
        for entry in inner:
            fault = None if isinstance(entry.value, list) else fault_of(entry.key, entry.value)
            if fault is not None:
                file.fault("import-syntax", fault.message, fault.fix, line=entry.line)


def _graph(file: Source, entries: "list[Entry]") -> "GraphFile":
    from planner.formats.graphs.graph_file import GraphFile, first_values

    rows = [(entry.line, entry.key, _values(entry)) for entry in entries]
    nodes = [(line, row) for line, key, row in rows if key == "node"]
    labels: list[object] = []
    index: dict[str, int] = {}
    for place, (line, row) in enumerate(nodes):
        first = first_values(row)
        own = first.get("id", "")
        if not own or own in index:
            file.fault("import-syntax", "this node has no `id` of its own", _FORM, line=line)
        index[own] = place
        labels.append(first.get("label", first.get("id")))
    if not nodes:
        file.fault("import-syntax", "there are no nodes", _FORM)
    edges = []
    for line, key, row in rows:
        if key != "edge":
            continue
        first = first_values(row)
        a, b = (index.get(first.get(end, "")) for end in ("source", "target"))
        if a is None or b is None:
            message = f"an edge from {first.get('source')!r} to {first.get('target')!r}"
            file.fault("import-reference", message, _FORM, line=line)
        else:
            edges.append((a, b, row))
    origin = f"{file.name} (GML)"
    is_directed = any(entry.key == "directed" and entry.value == "1" for entry in entries)
    found = [row for _, row in nodes]
    return GraphFile(file.path.stem, origin, labels, found, edges, is_directed=is_directed)


def _values(entry: "Entry") -> "Row":
    """Return the plain values of a list, all those of a key together."""
    found: dict[str, tuple[str, ...]] = {}
    for inner in entry.value if isinstance(entry.value, list) else []:
        if isinstance(inner.value, str):
            found[inner.key] = (*found.get(inner.key, ()), inner.value)
    return found
