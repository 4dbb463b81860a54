"""A gossip plan as a networkx graph or a pandas mixing matrix, on the user's node objects."""

from typing import Any

from planner.formats.gossip_rates.gossip.planned import planned
from planner.formats.gossip_rates.gossip.weights import averaging_matrix, step_size
from planner.formats.gossip_rates.mixing_matrix import FORMAT
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError
from planner.models.gossip_rates.array_form import EdgeValues, listed_edges
from planner.models.gossip_rates.instance import GossipRates
from planner.models.topologies.labels import node_labels
from planner.results.result import Result

MAX_DENSE_NODES = 10_000


def to_matrix(result: Result, instance: GossipRates) -> Any:
    """Return the matrix of the export `mixing-matrix`, with its step size in `attrs`."""
    import pandas

    solution = planned(result, instance)
    if solution.view.nodes > MAX_DENSE_NODES:
        raise CapabilityError("the dense matrix would be too large; export `mixing-matrix`")

    step = step_size(solution, Options(FORMAT))
    # A node object may be a tuple, which must not become several levels of the index.
    labels = pandas.Index(node_labels(instance, solution.names), tupleize_cols=False)
    matrix = averaging_matrix(solution, step).toarray()
    frame = pandas.DataFrame(matrix, index=labels, columns=labels)
    frame.attrs["step"] = step
    return frame


def to_networkx(result: Result, instance: GossipRates) -> Any:
    """Return every edge with its `weight` or `rate`; with clocks, the calls in each direction."""
    import networkx

    solution = planned(result, instance)
    labels = node_labels(instance, instance.topology.names())

    if solution.view.clock is None:
        # The edges keep the order in which the user listed them.
        graph = networkx.Graph()
        ends, index_in_plan = listed_edges(instance)
        edges: Any = [(labels[a], labels[b]) for a, b in ends.tolist()]
        values = solution.all_rates[index_in_plan]
    else:
        # Each worker calls its peers by its own clock, so each direction has its own rate.
        graph = networkx.DiGraph()
        directed = EdgeValues(instance)
        edges = directed.axes["edge"]
        values = directed.array(solution.plan)

    graph.add_nodes_from(labels)
    weighted = ((*edge, value) for edge, value in zip(edges, values.tolist(), strict=True))
    graph.add_weighted_edges_from(weighted, "weight" if solution.is_synchronous else "rate")
    return graph
