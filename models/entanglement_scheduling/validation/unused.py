"""The fields that the model of an instance ignores, each with the reason."""

from collections.abc import Iterator

from planner.models.entanglement_scheduling.compiled.network import qubit_counts
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.workload import Requests


def unused(instance: Fields) -> Iterator[tuple[str, str]]:
    """Yield the fields that other fields override, each with the reason."""
    hardware = instance.hardware
    graph = instance.topology.graph()
    if instance.objective != "weight" and instance.workload.kind != "random":
        yield f"workload.{instance.workload.kind}[*].weight", "the `objective` is not `weight`"

    if instance.workload.kind == "tasks":
        physics = [f"hardware.{name}" for name in type(hardware).model_fields if name != "slot"]
        for path in (*physics, "topology.length"):
            yield path, "rigid tasks state their own use of qubits"
        return

    # Except in the published model, a link with a given rate needs its length for its delay.
    has_delays = hardware.link_timing or instance._allows_reservations or instance._is_fitted
    if has_delays and all(link.length is not None for link in graph.links):
        yield "topology.length", "every link has its own length"

    if all(link.capabilities or hardware.capabilities for link in graph.links):
        paths = ["hardware.links", "hardware.single_click"]
        if not has_delays:
            paths.insert(0, "topology.length")
            if len(graph.links) < len(graph.nodes):  # With a cycle, the lengths select the routes.
                paths.append("topology.links[*].length")
        for path in paths:
            yield path, "the links have given rates (`capabilities`), whatever their length"
    else:
        other_model = "single_click" if hardware.links == "nv" else "nv_profile"
        yield f"hardware.{other_model}", f"`hardware.links` is `{hardware.links}`"
        has_own = all(link.length is not None or link.capabilities for link in graph.links)
        if has_own and not has_delays:
            yield "topology.length", "every link has its own length or rate"

    if all(link.capabilities for link in graph.links):
        yield "hardware.capabilities", "every link has its own"
    if not qubit_counts(graph, "storage_qubits").any():
        yield "hardware.storage_time", "no node has storage qubits; see `communication_time`"


def unused_by_requests(workload: Requests) -> Iterator[tuple[str, str]]:
    """Yield the fields that do not affect which random requests are granted."""
    topology = "topology.storage_qubits", "topology.links[*].capabilities"
    for path in (*topology, "hardware", "protocols", "limits", "objective"):
        yield path, "a request is granted if its shortest route has free communication qubits"
    for index, group in enumerate(workload.callers):
        if not group.arrival_rate:
            continue
        for name in ("lead", "retry"):
            yield f"workload.callers[{index}].{name}", "requests have an `arrival_rate`"
