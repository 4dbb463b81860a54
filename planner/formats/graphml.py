"""GraphML, an XML graph format: `node` with `id`, `edge` with `source` and `target`.

Attributes are `data` elements; their `key` elements give their names and defaults. Positions are
`Latitude` and `Longitude` in degrees. An edge label from yEd may hold a rate, a length or a latency
with its unit. Nodes are named by their labels, including those of yEd, if all labels are unique,
and otherwise by their IDs.

The reader is our own. `networkx.read_graphml` silently creates undefined nodes and merges repeated
IDs, and rejects graphs with both directed and undirected edges, and units in numeric attributes.
"""

# For example:
#
#   <graphml>
#     <key id="d0" for="edge" attr.name="distance"><default>10</default></key>
#     <graph edgedefault="undirected">
#       <node id="A"/> <node id="B"/>
#       <edge source="A" target="B"><data key="d0">250</data></edge>
#     </graph>
#   </graphml>

from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from planner.formats.accounting import note
from planner.formats.format import Format
from planner.formats.graphs.graph_instance import OPTIONS, PROBLEMS
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import quote

if TYPE_CHECKING:
    from xml.etree.ElementTree import Element

    from planner.formats.graphs.graph_file import Row

FORMAT = Format(
    name="graphml",
    summary=(
        "A GraphML graph, as a gossip network, a quantum network or a network for traffic "
        "engineering."
    ),
    problems=PROBLEMS,
    suffixes=(".graphml", ".xml"),
    read="planner.formats.graphml:read",
    signature="planner.formats.graphml:signature",
    options=OPTIONS,
)
_SYNTAX_FIX = "Write GraphML: `graph` with `node id` and `edge source target`, without entities."


class _Edge(NamedTuple):
    """An edge between two nodes, which are given by their indices."""

    source: int
    target: int
    attributes: "Row"
    """The values by name, such as `{"distance": ("250",)}`. Each is a tuple because other graph
    formats may repeat an attribute; in GraphML it holds one text."""
    is_directed: bool


def signature(sample: Sample) -> Match:
    """Match the root element `graphml`."""
    # For example `<graphml xmlns="...">`, or `<g:graphml>` with a namespace prefix.
    return Match.of(sample.has(r"<(\w+:)?graphml[\s>]"))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a GraphML file.

    Raises `InputError` (`import-syntax`, `import-reference`) with every error in the file.
    """
    from planner.formats.graphs.graph_file import GraphFile
    from planner.formats.graphs.graph_instance import instance_data
    from planner.formats.graphs.xml_text import children, descendants, parse

    file = Source(source)
    root = parse(file, _SYNTAX_FIX)
    graphs = children(root, "graph")
    if len(graphs) != 1:
        file.stop("import-syntax", "the file must have exactly one `graph`", _SYNTAX_FIX)

    # A node with a graph of its own is a group drawn in the editor yEd, and no real node.
    nodes = [node for node in descendants(root, "node") if not children(node, "graph")]
    index_by_id = {node.get("id"): index for index, node in enumerate(nodes)}
    if len(index_by_id) < len(nodes) or not nodes or None in index_by_id:
        file.add_error("import-syntax", "every node needs a unique `id`", _SYNTAX_FIX)

    is_directed_by_default = graphs[0].get("edgedefault") == "directed"
    edges, ignored_labels = _read_edges(file, root, index_by_id, is_directed_by_default)
    file.stop_if_faulty()
    if ignored_labels:
        note(f"Edge labels are ignored, such as {quote(ignored_labels[0])}.")

    reader = _AttributeReader(descendants(root, "key"), "node")
    node_attributes = [reader.read(node) for node in nodes]
    names = list(map(_node_name, nodes, node_attributes))
    if len(set(names)) < len(names):
        names = [str(node.get("id")) for node in nodes]
        note("Some nodes share a label, so all nodes are named by their IDs.")

    # One directed edge makes the graph directed. Each undirected edge then becomes two arcs.
    links = [(edge.source, edge.target, edge.attributes) for edge in edges]
    is_directed = any(edge.is_directed for edge in edges)
    if is_directed:
        for edge in edges:
            if not edge.is_directed:
                links.append((edge.target, edge.source, edge.attributes))

    graph = GraphFile(
        name=source.stem,
        origin=f"{source.name} (GraphML)",
        labels=names,
        nodes=node_attributes,
        edges=links,
        is_directed=is_directed,
    )
    return instance_data(graph, options)


def _read_edges(
    file: Source, root: "Element", index_by_id: dict[str | None, int], is_directed_by_default: bool
) -> tuple[list[_Edge], list[str]]:
    """Return the edges, and the edge labels that mean nothing to us; add errors to `file`."""
    from planner.formats.graphs.xml_text import descendants

    reader = _AttributeReader(descendants(root, "key"), "edge")
    edges = []
    ignored_labels = []
    for index, element in enumerate(descendants(root, "edge")):
        source = index_by_id.get(element.get("source"))
        target = index_by_id.get(element.get("target"))
        if source is None or target is None:
            message = f"an edge from {element.get('source')!r} to {element.get('target')!r}"
            file.add_error("import-reference", message, _SYNTAX_FIX, path=f"edge[{index}]")
            continue

        quantities, other_labels = _edge_labels(element)
        ignored_labels += other_labels
        attributes = {**quantities, **reader.read(element)}  # Attributes override labels.
        _check_edge_attributes(file, index, attributes)

        is_directed = is_directed_by_default
        if "directed" in element.attrib:
            is_directed = element.get("directed") in ("true", "1")
        edges.append(_Edge(source, target, attributes, is_directed))
    return edges, ignored_labels


def _check_edge_attributes(file: Source, index: int, attributes: "Row") -> None:
    """Add an error for each invalid value of an edge, such as a negative length."""
    from planner.formats.graphs.figures import value_error_of

    for name, (value,) in attributes.items():
        error = value_error_of(name, value)
        if error is not None:
            file.add_error("import-syntax", error.message, error.fix, path=f"edge[{index}].{name}")


def _edge_labels(edge: "Element") -> "tuple[Row, list[str]]":
    """Return the quantities in an edge's yEd labels as attributes, and the labels' other lines.

    The unit tells the quantity: the line `250 km` becomes the attribute `length`.
    """
    from planner.formats.graphs.figures import measured
    from planner.formats.graphs.xml_text import descendants

    quantities: dict[str, tuple[str, ...]] = {}
    other_lines = []
    for label in descendants(edge, "EdgeLabel"):
        for line in (label.text or "").split("\n"):
            text = line.strip()
            if not text:
                continue
            attribute_name = measured(text)
            if attribute_name is None:
                other_lines.append(text)
            else:
                quantities[attribute_name] = (text,)
    return quantities, other_lines


def _node_name(node: "Element", attributes: "Row") -> str:
    """Return a node's attribute `label` or `name`, else its first yEd label, else its ID."""
    from planner.formats.graphs.xml_text import descendants

    values = {name.lower(): value for name, (value,) in attributes.items()}
    drawn_labels = [(label.text or "").strip() for label in descendants(node, "NodeLabel")]
    for candidate in (values.get("label"), values.get("name"), *drawn_labels):
        if candidate:
            return candidate
    return str(node.get("id"))


class _AttributeReader:
    """Reads the `data` of nodes or of edges, with the defaults of their keys."""

    def __init__(self, keys: "list[Element]", tag: str) -> None:
        from planner.formats.graphs.xml_text import children

        self._name_by_key: dict[str | None, str] = {}
        self._defaults: dict[str, tuple[str, ...]] = {}
        for key in keys:
            if key.get("for", "all") not in (tag, "all"):
                continue
            name = key.get("attr.name") or str(key.get("id"))
            self._name_by_key[key.get("id")] = name
            for default in children(key, "default"):
                self._defaults[name] = ((default.text or "").strip(),)

    def read(self, element: "Element") -> "Row":
        """Return the attributes of a node or an edge by name, each as a tuple of one text."""
        from planner.formats.graphs.xml_text import children

        attributes = dict(self._defaults)
        for data in children(element, "data"):
            key = data.get("key")
            name = self._name_by_key.get(key, str(key))
            attributes[name] = ((data.text or "").strip(),)
        return attributes
