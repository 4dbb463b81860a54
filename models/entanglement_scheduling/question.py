"""The question that an instance asks, and the fields that its model ignores."""

from collections.abc import Iterable, Iterator

from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted, readable
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.workload import Callers, Requests
from planner.models.entanglement_scheduling.network import Network, qubit_counts
from planner.models.entanglement_scheduling.view import View


def question(view: View) -> Iterator[tuple[str, str]]:
    """Yield the network, its physics and the workload, with the defaults marked."""
    instance, network = view.instance, view.network
    hardware, marked = instance.hardware, instance._marked

    def duration(field: str) -> str:
        return marked(readable(getattr(hardware, field), DURATION), f"hardware.{field}")

    def qubits(kind: str, counts: Iterable[int]) -> str:
        paths = f"topology.{kind}_qubits", f"topology.nodes[*].{kind}_qubits"
        return marked(f"{span(counts)} {kind}", *paths)

    pools = qubits("communication", network.minimum)
    if instance.workload.kind != "requests":
        pools += f" and {qubits('storage', network.storage)}"
    spare = f", and {network.spare:,} more to allocate" if network.spare else ""
    yield "nodes", f"{len(network.names):,} with {pools} qubits each{spare}"
    if instance.workload.kind == "requests":
        yield from (("callers", _callers(group)) for group in instance.workload.callers)
        return
    count, goal = len(view.demands), marked(f"objective {instance.objective}", "objective")
    if instance.workload.kind == "tasks":
        yield "tasks", f"{count:,} in slots of {duration('slot')}; {goal}"
        return
    yield "links", _links(instance, network)
    coherence = f"{duration('communication_time')}, in storage {duration('storage_time')}"
    success = marked(f"{hardware.swap_success:g}", "hardware.swap_success")
    error = marked(f"{hardware.swap_error:g}", "hardware.swap_error")
    yield "noise", f"coherence time {coherence}; swap success {success}, error {error}"
    generation = f"link success {hardware.link_success or 'after the mean wait'}"
    generation = "generations fitted to periods" if view.is_fitted else generation
    generation = marked(generation, "hardware.link_success")
    most = instance.protocols.routes
    if instance.mode == "reservations" or view.is_fitted:
        most = instance.protocols.reservation_routes or most
    if instance.mode == "reservations":
        yield "fidelity", "a mean; give SeQUeNCe's RequestApp a low target, or it can stall"
        yield "timing", f"standing reservations on communication qubits, swap {duration('swap')}"
    else:
        yield "timing", f"slot {duration('slot')}, swap {duration('swap')}, {generation}"
    rates = "delivered pairs" if instance.limits.rates == "delivered" else "attempts"
    pairs = marked(f"{rates} at their {instance.protocols.fidelity} fidelity", "protocols.fidelity")
    routes = "alternative routes" if most == "auto" else f"{counted(most, 'route')} each"
    yield "demands", f"{count:,} for {pairs}, {marked(routes, 'protocols.routes')}; {goal}"


def _callers(group: Callers) -> str:
    lead, held, retry = (readable(s, DURATION) for s in (group.lead, group.duration, group.retry))
    timing = f"{lead} ahead, retried after {retry}"
    if group.arrival_rate:
        timing = f"arriving at {group.arrival_rate:g} Hz, lost if refused"
    sources, targets = (", ".join(own or ["all"]) for own in (group.sources, group.targets))
    return f"{sources} to {targets}: {span(group.size)} memories for {held}, {timing}"


def span(values: Iterable[float]) -> str:
    """Return `2 to 5`, or one number if all are equal in four digits."""
    ordered = sorted(values) or [0]
    ends = (f"{float(f'{value:.4g}'):,g}" for value in (ordered[0], ordered[-1]))
    return " to ".join(dict.fromkeys(ends))


def _links(instance: Fields, network: Network) -> str:
    hardware, links = instance.hardware, instance.topology.graph().links
    settings = [setting for own in network.settings for setting in own]
    rates, fidelities = span(s.rate for s in settings), span(s.fidelity for s in settings)
    quality = f"{rates} Hz at fidelity {fidelities}"
    fixed = sum(bool(link.capabilities or hardware.capabilities) for link in links)
    if fixed == len(links):
        return f"{len(links):,} with {quality}, whatever their length"
    model = instance._marked(f"`{hardware.links}`", "hardware.links", "hardware.single_click")
    if hardware.links == "single_click":
        model += f" with {hardware.single_click.loss_db_per_km:g} dB/km"
    others = f"; {fixed:,} with given rates, whatever their length" if fixed else ""
    return f"{len(links):,} of {span(network.length / 1e3)} km by {model}: {quality}{others}"


def unused(instance: Fields) -> Iterator[tuple[str, str]]:
    """Yield the fields that other fields override, each with the reason."""
    hardware, graph = instance.hardware, instance.topology.graph()
    if instance.objective != "weight" and instance.workload.kind != "random":
        yield f"workload.{instance.workload.kind}[*].weight", "the `objective` is not `weight`"
    if instance.workload.kind == "tasks":
        physics = [f"hardware.{name}" for name in type(hardware).model_fields if name != "slot"]
        for path in (*physics, "topology.length"):
            yield path, "rigid tasks state their own use of qubits"
        return
    if all(link.capabilities or hardware.capabilities for link in graph.links):
        paths = ["hardware.links", "hardware.single_click"]
        if not (instance._allows_reservations or instance._is_fitted):  # Their signals take time.
            paths.insert(0, "topology.length")
            # Where links form a cycle, their own lengths still select the routes.
            paths += ["topology.links[*].length"] if len(graph.links) < len(graph.nodes) else []
        for path in paths:
            yield path, "the links have given rates (`capabilities`), whatever their length"
    else:
        other_model = "single_click" if hardware.links == "nv" else "nv_profile"
        yield f"hardware.{other_model}", f"`hardware.links` is `{hardware.links}`"
        if all(link.length is not None or link.capabilities for link in graph.links):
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
        for name in ("lead", "retry") if group.arrival_rate else ():
            yield f"workload.callers[{index}].{name}", "requests have an `arrival_rate`"
