"""The link loads of a plan as a networkx graph, on the user's node objects."""

from typing import Any

from planner.formats.flow_splitting.link_loads import link_rows
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.labels import node_labels
from planner.results.result import Result


def to_networkx(result: Result, instance: FlowSplitting) -> Any:
    """Return a `DiGraph` with `load`, `rate` and `utilisation`, over all steps and lanes."""
    import networkx

    graph = networkx.DiGraph()
    if isinstance(instance.topology, Graph):
        graph.add_nodes_from(instance.topology.node_names())

    # Every step lists every link, so the rates of parallel links are added up in step 0 only.
    for step, source, target, _, load, rate in link_rows(result, instance):
        if not graph.has_edge(source, target):
            graph.add_edge(source, target, load=0, rate=0)
        link = graph[source][target]
        link["load"] += load * instance.view.steps[step].repeat
        if step == 0:
            link["rate"] += rate

    # Sizes are spread over the time that the plan takes; steady loads are rates already.
    objective = getattr(result.objective, "name", "")
    is_timed = instance.view.unit == "s" or objective == "completion_time"
    duration = result.value if is_timed and result.value else 1
    for _, _, link in graph.edges(data=True):
        link["utilisation"] = link["load"] / (link["rate"] * duration)

    labels = node_labels(instance, list(graph))
    return networkx.relabel_nodes(graph, dict(zip(graph, labels, strict=True)))
