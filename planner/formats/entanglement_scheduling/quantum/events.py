"""What nodes do when: every operation of a schedule at every node that takes part, with qubits."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import islice
from typing import TYPE_CHECKING, Any

from planner.formats.entanglement_scheduling.quantum.planned import Planned
from planner.models.entanglement_scheduling.input.link_settings import LinkSetting

if TYPE_CHECKING:
    from planner.models.entanglement_scheduling.compiled.network import Network
    from planner.models.entanglement_scheduling.protocols.validity import ProtocolTrace, Step

HalfQubits = dict[int, list[str]]
"""By the `id` of a half: its communication qubit, then its storage qubit if it moves to one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """One node's part in an operation, or a qubit that it holds for a rigid task."""

    start: int
    """First slot within the hyperperiod."""
    end: int
    node: str
    operation: str
    """`link`, `swap`, `distil` or, where the operations are not known, `hold`."""
    partner: str | None = None
    """The other node of a link or distillation."""
    qubits: tuple[str, ...] = ()
    demand: str
    repetition: int
    """Lane l of repetition k is number k m + l of a demand with m lanes."""
    offset: int
    """Slots from the start of the repetition."""
    delivery: int
    """Slot at which the repetition ends; like `end`, it may lie beyond the hyperperiod."""
    delivery_qubit: str | None = None
    """At an end node, the qubit that then holds the pair."""
    partner_qubits: tuple[str, ...] = ()
    link: int | None = None
    """Index of a generation's link in the topology."""
    setting: LinkSetting | None = None
    """How a generation drives its link."""
    scheme: str | None = None
    kept: str | None = None
    """The qubit that holds the pair after a generation or distillation."""
    measured: str | None = None
    """The qubit that a distillation measures."""


def events(found: Planned) -> list[Event]:
    """Return all events in order of start and node; both nodes list joint operations in one order.

    Raises `CapabilityError` where the qubits of a circular schedule could not be assigned.
    """
    from planner.models.entanglement_scheduling.reporting.timeline import qubit_names

    names = qubit_names(found.view, found.rows)
    listed = _operations(found, names) if _has_operations(found) else _holds(found, names)
    wrapped = (_wrapped(event, found.view.hyperperiod) for event in listed)
    return sorted(wrapped, key=lambda each: (each.start, each.node))


def _has_operations(found: Planned) -> bool:
    """Return whether operations are known, and run without pauses."""
    from planner.models.entanglement_scheduling.plan import SchedulePlan

    return bool(found.protocols) and isinstance(found.plan, SchedulePlan)


def _wrapped(event: Event, hyperperiod: int) -> Event:
    shift = event.start // hyperperiod * hyperperiod
    return replace(
        event, start=event.start - shift, end=event.end - shift, delivery=event.delivery - shift
    )


def _holds(found: Planned, names: list[str]) -> Iterator[Event]:
    from planner.models.entanglement_scheduling.reporting.timeline import attempt_numbers

    view, rows, held = found.view, found.rows, found.rows.held
    repetition = (rows.count.cumsum() - rows.count)[held.row] + held.repetition
    offset, delivery = held.begin - rows.start[repetition], rows.end[repetition]
    for place, attempt in enumerate(attempt_numbers(rows).tolist()):
        yield Event(
            start=int(held.begin[place]),
            end=int(held.end[place]),
            node=view.network.names[view.pool_node[held.pool[place]]],
            operation="hold",
            qubits=(names[place],),
            demand=view.demands[rows.demand[held.row[place]]].name,
            repetition=attempt,
            offset=int(offset[place]),
            delivery=int(delivery[place]),
        )


def _operations(found: Planned, names: list[str]) -> Iterator[Event]:
    from planner.models.entanglement_scheduling.protocols.occupation import half_segments
    from planner.models.entanglement_scheduling.protocols.validity import (
        ProtocolTrace,
        trace_protocol,
    )

    network, rows = found.view.network, found.rows
    unused = iter(names)  # Held intervals are ordered by row, repetition, lane and segment.
    for row, (protocol, shape) in enumerate(zip(found.protocols, rows.shapes, strict=True)):
        want = found.view.demands[int(rows.demand[row])]
        source, target, _ = want.ends_and_fidelity
        trail = trace_protocol(network, protocol, source, target)
        assert isinstance(trail, ProtocolTrace)
        segments = dict(zip(map(id, trail.halves), half_segments(trail), strict=True))
        for attempt, start in enumerate(rows.starts(row).repeat(shape.lanes).tolist()):
            lane = list(islice(unused, len(shape.pool) // shape.lanes))
            qubits = {half: [lane[each] for each in own] for half, own in segments.items()}
            delivered = {half.node: qubits[id(half)][-1] for half in trail.steps[-1].pair}
            for step in trail.steps:
                for node, details in _parts(network, trail, step, qubits):
                    yield Event(
                        start=start + step.operation.start,
                        end=start + step.operation.start + step.operation.duration,
                        node=network.names[node],
                        operation=step.operation.kind,
                        demand=want.name,
                        repetition=attempt,
                        offset=step.operation.start,
                        delivery=start + trail.length,
                        delivery_qubit=delivered.get(node),
                        **details,
                    )


def _parts(
    network: "Network", trail: "ProtocolTrace", step: "Step", qubits: HalfQubits
) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield each node of an operation, with the fields of its event that depend on the kind."""
    operation = step.operation
    if operation.kind == "link":
        acted = {half.node: qubits[id(half)] for half in step.pair}
    else:
        acted = {}
        for half in (half for source in operation.inputs for half in trail.steps[source].pair):
            acted.setdefault(half.node, []).append(qubits[id(half)][-1])
    if operation.kind == "swap":
        (node,) = acted.keys() - {half.node for half in step.pair}
        yield node, {"qubits": tuple(sorted(acted[node]))}
        return
    for near, far in (step.pair, step.pair[::-1]):
        details: dict[str, Any] = {
            "partner": network.names[far.node],
            "qubits": tuple(sorted(acted[near.node])),
            "partner_qubits": tuple(sorted(acted[far.node])),
            "kept": qubits[id(near)][-1],
        }
        if operation.kind == "link":
            setting = network.settings[operation.link][operation.setting]
            yield near.node, details | {"link": operation.link, "setting": setting}
        else:
            yield near.node, details | {"scheme": operation.scheme, "measured": acted[near.node][1]}
