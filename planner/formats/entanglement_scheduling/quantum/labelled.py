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
    view, graph = instance.view, networkx.Graph()
    found, ends = footprint(view, result.plan), view.network.ends
    labels = node_labels(result.instance, view.network.names)
    for label, qubits in zip(labels, found.memories.tolist(), strict=True):
        graph.add_node(label, communication_qubits=qubits)
    key = "grants" if instance.workload.kind == "requests" else "admitted_rate"
    for (a, b), rate in zip(ends, found.carried(len(ends)), strict=True):
        graph.add_edge(labels[a], labels[b], **{key: None if view.is_rigid else rate})
    return graph
