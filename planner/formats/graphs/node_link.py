"""Reads the nodes, edges and demands of a network in node-link JSON.

For example, with a demand of 3.5 from node 0 to node 1:

    {"nodes": [{"id": 0, "name": "A"}, {"id": 1, "name": "B"}],
     "edges": [{"source": 0, "target": 1, "capacity": 40}],
     "graph": {"demands": {"0": {"1": 3.5}}}}
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from planner.formats.graphs.figures import FigureError, bare_rate, meaning, value_error_of
from planner.formats.graphs.one_way import note_one_way
from planner.formats.options import Options
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.models.base.errors import refuse

FORM = "Write node-link JSON: `nodes` with `id`, `edges` with `source` and `target`."
"""The suggested fix for a malformed file."""


def _id_text(node_id: object) -> str:
    """Return the ID of a node as text. A table of floats may have turned the ID 3 into 3.0."""
    if isinstance(node_id, float) and node_id.is_integer():
        return str(int(node_id))
    return str(node_id)


class _Edge(NamedTuple):
    """An edge between two nodes, which are given by their indices."""

    source: int
    target: int
    attributes: Mapping[str, Any]
    path: str
    """Its place in the file, such as `edges[3]`."""


class _Error(NamedTuple):
    code: str
    path: str
    message: str
    fix: str


class NodeLinkReader:
    """Reads the nodes, edges and demands of node-link data, and collects their errors.

    `file` is `None` for a network from the Python package `topohub`.
    """

    def __init__(self, file: Source | None, network: Mapping[str, Any]) -> None:
        self._file = file
        self._network = network
        self._errors: list[_Error] = []
        self.notes: list[str] = []
        """Remarks for the user on data that were ignored."""

        nodes = self._objects("nodes")
        self._index_by_id = {
            _id_text(node.get("id", index)): index for index, node in enumerate(nodes)
        }
        if len(self._index_by_id) < len(nodes) or not nodes:
            self._add_error("import-syntax", "nodes", "every node needs a unique `id`")
        self.labels = [node.get("name", node.get("label", node.get("id"))) for node in nodes]
        """The name of each node, by its index."""

    def capacities(self, *, is_ignored: bool) -> list[tuple[int, int, float | None]]:
        """Return (source, target, capacity) of each edge; a missing or ignored capacity is `None`.

        `is_ignored` says that the caller does not want the file's capacities. The edges' other
        quantities, such as lengths, are never used, and are named in `notes`.
        """
        capacities: list[tuple[int, int, float | None]] = []
        quantities: set[str] = set()
        for edge in self._edges():
            capacity = None if is_ignored else self._capacity(edge)
            capacities.append((edge.source, edge.target, capacity))
            for name in edge.attributes:
                # An attribute's name tells its kind: `rate` (a capacity), `length`, `latency` or
                # `cost`. Any other attribute has no meaning here.
                quantity = meaning(name)
                if quantity is not None:
                    quantities.add(quantity.kind)

        ignored = sorted(quantities - {"rate"})
        if ignored:
            note = f"Ignored, as loads do not depend on it: {' and '.join(ignored)} of the edges."
            self.notes.append(note)
        return capacities

    def demands(self) -> list[tuple[int, int, float]]:
        """Return (source, target, amount) of each demand above zero, in the order given."""
        graph = self._network.get("graph")
        matrix = graph.get("demands") if isinstance(graph, Mapping) else None
        if not isinstance(matrix, Mapping) or not matrix:
            message = "there are no demands; give the option `uniform`"
            self._add_error("import-syntax", "graph.demands", message)
            return []

        demands: list[tuple[int, int, float]] = []
        for source_id, amounts in matrix.items():
            source_path = f"graph.demands.{source_id}"
            source = self._node_index(source_path, source_id)
            if not isinstance(amounts, Mapping):
                self._add_error("import-syntax", source_path, "this is not an object")
                continue

            for target_id, amount in amounts.items():
                path = f"{source_path}.{target_id}"
                target = self._node_index(path, target_id)
                if not _is_amount(amount):
                    message = f"{amount!r} is not an amount of traffic"
                    self._add_error("import-syntax", path, message)
                elif amount and source is not None and target is not None:
                    demands.append((source, target, amount))
        return demands

    def gossip_instance(self, name: str, origin: str, options: Options) -> InstanceData:
        """Return an instance of decentralised averaging (`gossip_rates`), with a worker per node.

        `origin` says where the network comes from.
        """
        from planner.formats.gossip_rates.gossip.attributes import links_of
        from planner.formats.gossip_rates.gossip.links import network

        edges = []
        for edge in self._edges():
            edges.append((edge.source, edge.target, edge.attributes))
            for key, value in edge.attributes.items():
                error = value_error_of(key, value)  # `None` unless it is an invalid quantity.
                if error is not None:
                    self._add_error("import-syntax", f"{edge.path}.{key}", error.message, error.fix)
        self.stop_if_faulty()

        is_directed = bool(self._network.get("directed"))
        if is_directed:
            note_one_way(self.labels, ((source, target) for source, target, _ in edges))
        links = links_of(edges, {}, options, is_directed=is_directed)
        return network(name, origin, self.labels, links, options)

    def stop_if_faulty(self) -> None:
        """Raise `InputError` if there has been an error."""
        if self._file is not None:
            for error in self._errors:
                self._file.add_error(error.code, error.message, error.fix, path=error.path)
            self._file.stop_if_faulty()
        elif self._errors:
            # The user cannot correct a network of the package, so one error is enough.
            first = self._errors[0]
            fix = "Choose another network of the package."
            raise refuse(first.code, first.message, fix, first.path)

    def _edges(self) -> Iterator[_Edge]:
        """Yield the edges between known nodes, and add an error for each unknown node."""
        # NetworkX has written the list of edges under both names.
        field = "edges" if "edges" in self._network else "links"
        for index, attributes in enumerate(self._objects(field)):
            path = f"{field}[{index}]"
            source = self._node_index(f"{path}.source", attributes.get("source"))
            target = self._node_index(f"{path}.target", attributes.get("target"))
            if source is not None and target is not None:
                yield _Edge(source, target, attributes, path)

    def _capacity(self, edge: _Edge) -> float | None:
        try:
            # The capacity must be a plain number, because the demands have no unit either.
            return bare_rate(edge.attributes)
        except FigureError as error:
            self._add_error("import-syntax", edge.path, error.message, error.fix)
            return None

    def _objects(self, field: str) -> list[Mapping[str, Any]]:
        objects = self._network.get(field)
        if not isinstance(objects, list) or not all(isinstance(item, Mapping) for item in objects):
            self._add_error("import-syntax", field, f"`{field}` is not a list of objects")
            return []
        return objects

    def _node_index(self, path: str, node_id: object) -> int | None:
        index = self._index_by_id.get(_id_text(node_id))
        if index is None:
            # JSON keys are texts, so the demands refer to the node 3.0 as "3.0".
            index = self._index_by_id.get(str(node_id).removesuffix(".0"))
        if index is None:
            self._add_error("import-reference", path, f"there is no node {node_id!r}")
        return index

    def _add_error(self, code: str, path: str, message: str, fix: str = FORM) -> None:
        self._errors.append(_Error(code, path, message, fix))


def _is_amount(value: object) -> bool:
    """Return whether a value is a finite number of at least zero."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        return False
    # By way of text, a huge integer becomes infinity instead of raising an error.
    return 0 <= float(str(value)) < float("inf")
