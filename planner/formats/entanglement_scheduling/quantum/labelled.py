"""Qubits and admitted rates as a networkx graph, on the user's node objects."""

from typing import Any

from planner.models.base.errors import CapabilityError
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.reporting.footprint import footprint
from planner.models.topologies.labels import node_labels
from planner.results.result import Result


def to_networkx(result: Result, instance: EntanglementScheduling) -> Any:
    """Return nodes with their qubits, and links with their `admitted_rate` or `grants` per hour."""
    import networkx

    if result.plan is None or result.value is None:
        raise CapabilityError(f"the result of `{instance.name}` is {result.status} and has no plan")

    view = instance.view
    usage = footprint(view, result.plan)
    link_ends = view.network.ends
    labels = node_labels(result.instance, view.network.names)

    graph = networkx.Graph()
    for label, qubits in zip(labels, usage.memories.tolist(), strict=True):
        graph.add_node(label, communication_qubits=qubits)

    # Rigid tasks have no routes, so the rates of links are unknown.
    key = "grants" if instance.workload.kind == "requests" else "admitted_rate"
    for (a, b), rate in zip(link_ends, usage.carried(len(link_ends)), strict=True):
        graph.add_edge(labels[a], labels[b], **{key: None if view.is_rigid else rate})
    return graph
