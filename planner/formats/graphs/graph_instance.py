"""The instance that a graph file becomes, for each problem that reads graphs."""

from planner.formats.accounting import note_unused_keys, unknown_keys
from planner.formats.entanglement_scheduling.quantum.options import OPTIONS as QUANTUM_OPTIONS
from planner.formats.gossip_rates.gossip.links import OPTIONS as WORKER_OPTIONS
from planner.formats.graphs.figures import meaning
from planner.formats.graphs.flow_network import OPTIONS as FLOW_OPTIONS
from planner.formats.graphs.flow_network import flow_network
from planner.formats.graphs.graph_file import GraphFile, first_values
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
        name: f"{problem}: {meaning}"
        for problem, own in _OPTIONS_OF.items()
        for name, meaning in own.items()
    },
}
"""Options of every format that reads a graph for any of these problems."""
_ALSO_READ = ("source", "target", "id", "key", "LinkSpeed", "LinkSpeedUnits")
QUBITS = ("comm_qs", "communication_qubits")
"""Node attributes that make a network a quantum network."""
_READ_OF_NODES = {
    "gossip_rates": ("Latitude", "Longitude"),
    "entanglement_scheduling": (*QUBITS, "storage_qs", "storage_qubits", "end_node"),
}


def instance_data(graph: GraphFile, options: Options) -> InstanceData:
    """Return the instance data of a graph, for the problem asked for or the one it looks like.

    Raises `InputError` as the builders of the problems do.
    """
    is_quantum = any(key in row for row in graph.nodes for key in QUBITS)
    problem = options.choice("problem", PROBLEMS, PROBLEMS[is_quantum])
    for other, own in _OPTIONS_OF.items():
        for name in own:
            if name in options and name not in _OPTIONS_OF[problem]:
                fix = f"Leave it out, or write `problem={other}`."
                raise options.refuse(name, f"it does not apply to `{problem}`", fix)
    attributes = (name for _, _, row in graph.edges for name in row if not meaning(name))
    note_unused_keys((name for name in attributes if name not in _ALSO_READ), "Edge attributes")
    repeated = (name for _, _, row in graph.edges for name in row if row[name][1:])
    note_unused_keys(filter(meaning, repeated), "Second values of edge attributes")
    read = ("id", "label", "Label", "name", "Name", *_READ_OF_NODES.get(problem, ()))
    note_unused_keys(unknown_keys(graph.nodes, read), "Node attributes", is_warning=is_quantum)
    if problem == "flow_splitting":
        return flow_network(graph, options)
    if graph.is_directed:
        note_one_way(graph.labels, ((a, b) for a, b, _ in graph.edges))
    if problem == "entanglement_scheduling":
        from planner.formats.entanglement_scheduling.quantum.network_data import quantum_network

        return quantum_network(graph, options)
    return _workers(graph, options)


def _workers(graph: GraphFile, options: Options) -> InstanceData:
    from planner.formats.gossip_rates.gossip.attributes import links_of, place_of
    from planner.formats.gossip_rates.gossip.links import network

    places = {
        place: found
        for place, row in enumerate(graph.nodes)
        if (found := place_of(first_values(row))) is not None
    }
    edges = [(a, b, first_values(row)) for a, b, row in graph.edges]
    links = links_of(edges, places, options, is_directed=graph.is_directed)
    return network(graph.name, graph.origin, graph.labels, links, options)
