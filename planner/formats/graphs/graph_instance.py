"""Turns a GML or GraphML file into an instance of one of three problems.

The graph becomes a network of workers (`gossip_rates`), a quantum network
(`entanglement_scheduling`), or a network that carries traffic (`flow_splitting`). This module
chooses the problem, names the attributes that are not used, and calls the problem's own builder.

A node of a `GraphFile` is a mapping of attributes, and an edge is (node number, node number,
attributes). An attribute has a list of values, since a file may repeat it; only the first is used.
"""

from planner.formats.accounting import note_unused_keys, unknown_keys
from planner.formats.entanglement_scheduling.quantum.options import OPTIONS as QUANTUM_OPTIONS
from planner.formats.gossip_rates.gossip.links import OPTIONS as WORKER_OPTIONS
from planner.formats.graphs.figures import meaning, rate_attributes
from planner.formats.graphs.flow_network import OPTIONS as FLOW_OPTIONS
from planner.formats.graphs.flow_network import flow_network
from planner.formats.graphs.graph_file import GraphFile, Row, first_values
from planner.formats.graphs.one_way import note_one_way
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData

_OPTIONS_OF = {
    "gossip_rates": WORKER_OPTIONS,
    "entanglement_scheduling": QUANTUM_OPTIONS,
    "flow_splitting": FLOW_OPTIONS,
}
PROBLEMS = tuple(_OPTIONS_OF)
OPTIONS = {
    "problem": (
        "`gossip_rates` for a network of workers, `entanglement_scheduling` for a quantum "
        "network, or `flow_splitting` to route traffic (default: entanglement_scheduling if "
        "the nodes have qubits, else gossip_rates)"
    ),
    **{
        name: f"{problem}: {description}"
        for problem, descriptions in _OPTIONS_OF.items()
        for name, description in descriptions.items()
    },
}
"""Options of every format that reads a graph for any of these problems."""

_STRUCTURAL_EDGE_KEYS = ("source", "target", "id", "key")
"""Edge attributes that are read besides the lengths, rates, latencies and costs."""
QUBITS = ("comm_qs", "communication_qubits")
"""Node attributes that make a network a quantum network."""
_NAME_KEYS = ("id", "label", "Label", "name", "Name")
_NODE_KEYS_OF = {
    "gossip_rates": ("Latitude", "Longitude"),
    "entanglement_scheduling": (*QUBITS, "storage_qs", "storage_qubits", "end_node"),
}
"""The node attributes that each problem reads besides the name."""


def instance_data(graph: GraphFile, options: Options) -> InstanceData:
    """Return the instance data of a graph, for the problem asked for or the one it looks like.

    Raises `InputError` as the builders of the problems do.
    """
    has_qubits = any(key in node for node in graph.nodes for key in QUBITS)
    default_problem = "entanglement_scheduling" if has_qubits else "gossip_rates"
    problem = options.choice("problem", PROBLEMS, default_problem)
    _refuse_options_of_other_problems(options, problem)

    _note_unused_edge_attributes(graph, problem)
    node_keys = (*_NAME_KEYS, *_NODE_KEYS_OF.get(problem, ()))
    # Unused node attributes give a warning in a quantum network, and otherwise a plain note.
    note_unused_keys(unknown_keys(graph.nodes, node_keys), "Node attributes", is_warning=has_qubits)

    if problem == "flow_splitting":
        return flow_network(graph, options)

    # In the other two problems every link works in both directions, so tell the user of edges that
    # the file has in only one.
    if graph.is_directed:
        note_one_way(graph.labels, ((a, b) for a, b, _ in graph.edges))
    if problem == "entanglement_scheduling":
        from planner.formats.entanglement_scheduling.quantum.network_data import quantum_network

        return quantum_network(graph, options)
    return _worker_network(graph, options)


def _refuse_options_of_other_problems(options: Options, problem: str) -> None:
    for other_problem, names in _OPTIONS_OF.items():
        for name in names:
            if name in options and name not in _OPTIONS_OF[problem]:
                fix = f"Leave it out, or write `problem={other_problem}`."
                raise options.refuse(name, f"it does not apply to `{problem}`", fix)


def _note_unused_edge_attributes(graph: GraphFile, problem: str) -> None:
    """Name the attributes that a problem does not read, and the others that an edge repeats."""
    rows = [attributes for _, _, attributes in graph.edges]
    read = {name for row in rows for name in _quantities_read(row, problem)}
    note_unused_keys(unknown_keys(rows, {*read, *_STRUCTURAL_EDGE_KEYS}), "Edge attributes")

    repeated = (name for row in rows for name in row if name in read and len(row[name]) > 1)
    note_unused_keys(repeated, "Second values of edge attributes")


def _quantities_read(row: Row, problem: str) -> list[str]:
    """Return the names of the lengths, rates, latencies and costs that a problem reads."""
    if problem == "entanglement_scheduling":
        from planner.formats.entanglement_scheduling.quantum.network_data import length_key

        key = length_key(row)
        return [key] if key else []

    names = rate_attributes(row) if problem == "flow_splitting" else filter(meaning, row)
    return [*names, "LinkSpeed", "LinkSpeedUnits"]  # The Topology Zoo divides a rate into these.


def _worker_network(graph: GraphFile, options: Options) -> InstanceData:
    """Return the instance data for `gossip_rates`."""
    from planner.formats.gossip_rates.gossip.attributes import links_of, place_of
    from planner.formats.gossip_rates.gossip.links import network

    coordinates = {}
    for node, attributes in enumerate(graph.nodes):
        place = place_of(first_values(attributes))  # Latitude and longitude, if given.
        if place is not None:
            coordinates[node] = place

    edges = [(a, b, first_values(attributes)) for a, b, attributes in graph.edges]
    links = links_of(edges, coordinates, options, is_directed=graph.is_directed)
    return network(graph.name, graph.origin, graph.labels, links, options)
