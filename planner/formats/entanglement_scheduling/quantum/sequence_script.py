"""A self-contained script for SeQUeNCe: the source of `sequence_driver`, followed by a plan."""

from collections.abc import Iterator
from importlib import resources
from itertools import pairwise
from typing import Any

from planner.formats.entanglement_scheduling.quantum.events import events
from planner.formats.entanglement_scheduling.quantum.planned import Planned, planned
from planner.formats.entanglement_scheduling.quantum.sequence_network import check_stations
from planner.models.base.errors import CapabilityError
from planner.models.entanglement_scheduling.costs.reservation_physics import depolarising_time
from planner.models.entanglement_scheduling.costs.reserved_route import (
    hops_of,
    memories_held,
    nodes_of,
)
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import PreemptedPlan, ReservationPlan
from planner.models.entanglement_scheduling.view import View
from planner.results.result import Result

Json = dict[str, Any]
PAIRS, MAX_GENERATIONS = 400, 20_000
"""By default the slowest demand gets this many pairs, unless that takes too many link pairs."""
MAX_DELAY_SHARE = 0.1
"""Longest message delay, in a link's times per pair: an attempt of SeQUeNCe takes five delays."""
SHORTEST_SLOT = 1e-6
_HARDWARE = "slot", "swap", "swap_success", "swap_error", "distillation_error", "communication_time"


def check_runnable(result: Result, instance: EntanglementScheduling) -> None:
    """Raise `CapabilityError` for a plan that SeQUeNCe cannot carry out."""
    if not result.metrics.get("delivered_rate"):
        raise CapabilityError(
            "the plan has no admitted demand with known operations to simulate; "
            "write a .json file for its topology and requests"
        )
    if isinstance(result.plan, PreemptedPlan):
        raise CapabilityError("SeQUeNCe cannot pause protocols; solve with `--method auto`")
    if isinstance(result.plan, ReservationPlan):
        return
    if instance.view.slot < SHORTEST_SLOT:
        raise CapabilityError("the slot is too short for SeQUeNCe; set `hardware.slot` to 1 us")
    operations = (op for each in planned(result, instance).protocols for op in each.operations)
    if any(each.kind == "distil" and each.scheme == "epl" for each in operations):
        raise CapabilityError("SeQUeNCe has no `epl`; take it out of `protocols.distillation`")


def script(result: Result, instance: EntanglementScheduling, seconds: float | None) -> str:
    """Return the script of a runnable plan."""
    metrics: Json = dict(result.metrics)
    hardware = {key: getattr(instance.hardware, key) for key in _HARDWARE}
    if isinstance(result.plan, ReservationPlan):
        plan, generation_rate = _reservations(instance.view, result.plan)
        hardware["communication_time"] = depolarising_time(instance.hardware)
    else:
        plan, generation_rate = _timetable(planned(result, instance))
    check_stations({tuple(link["ends"]) for link in plan["links"]})
    slowest = max(min(metrics["delivered_rate"]), generation_rate * PAIRS / MAX_GENERATIONS)
    head = {
        "seconds": seconds or PAIRS / slowest,
        "hardware": hardware,
        "demands": list(_demands(instance.view, metrics)),
    }
    driver = (resources.files(__package__) / "sequence_driver.py").read_text(encoding="utf-8")
    lines = [driver, "", "PLAN = {"]
    for key, value in (head | plan).items():
        if isinstance(value, list):
            lines += [f"    {key!r}: [", *(f"        {row!r}," for row in value), "    ],"]
        else:
            lines.append(f"    {key!r}: {value!r},")
    return "\n".join([*lines, "}", "", 'if __name__ == "__main__":', "    main(PLAN)", ""])


def _demands(view: View, metrics: Json) -> Iterator[Json]:
    specs = {spec.name: spec for spec in view.demands}
    for row, name in enumerate(metrics["demands"]):
        source, target, min_fidelity = specs[name].ends_and_fidelity
        yield {
            "demand": name,
            "from": view.network.names[source],
            "to": view.network.names[target],
            "requested_rate": float(specs[name].requested_rate),
            "planned_rate": float(metrics["delivered_rate"][row]),
            "min_fidelity": min_fidelity,
            "planned_fidelity": float(metrics["fidelity_decohered"][row]),
        }


def _reservations(view: View, plan: ReservationPlan) -> tuple[Json, float]:
    """Return the driver's plan, and an upper estimate of its link pairs per second."""
    network, listed, generation_rate = view.network, [], 0.0
    delays: dict[frozenset[str], float] = {}
    for each in plan.reservations:
        route, hops = [network.names[node] for node in nodes_of(view, each)], []
        for ends, hop in zip(map(frozenset, pairwise(route)), hops_of(view, each), strict=True):
            hops.append({"rate": hop.rate, "fidelity": hop.fidelity})
            delay = min(hop.delay, MAX_DELAY_SHARE / hop.rate)
            delays[ends] = min(delay, delays.get(ends, delay))
        name = view.demands[each.demand].name
        listed.append({"demand": name, "route": route, "memories": each.memories, "hops": hops})
        generation_rate += each.memories * len(hops) * min(hop["rate"] for hop in hops)
    held = memories_held(view, plan.reservations).clip(max=network.communication).tolist()
    return {
        "memories": {name: size for name, size in zip(network.names, held, strict=True) if size},
        "links": [{"ends": sorted(ends), "delay": delay} for ends, delay in delays.items()],
        "reservations": listed,
    }, generation_rate


def _timetable(found: Planned) -> tuple[Json, float]:
    """Return the driver's plan, and its generations per second."""
    view, hardware = found.view, found.view.instance.hardware
    qubits: dict[str, dict[str, float]] = {}
    steps: dict[tuple[object, ...], Json] = {}
    links = set()
    for event in events(found):
        for qubit in event.qubits:
            is_storage = qubit.startswith(f"{event.node}-S")
            lifetime = hardware.storage_time if is_storage else hardware.communication_time
            qubits.setdefault(event.node, {})[qubit] = lifetime
        # Both nodes of a link, distillation or delivery add their qubits to one step.
        attempt = {"demand": event.demand, "repetition": event.repetition}
        key = event.start, *sorted(event.qubits + event.partner_qubits)
        step = steps.setdefault(key, {"slot": event.start, "kind": event.operation, **attempt})
        used = filter(None, (event.kept, event.measured)) if event.kept else event.qubits
        step.setdefault("qubits", []).extend(used)
        if event.scheme:
            step["scheme"] = event.scheme
        if setting := event.setting:
            step.update(slots=event.end - event.start, rate=setting.rate, fidelity=setting.fidelity)
            links.add(tuple(sorted((event.node, str(event.partner)))))
        # A repetition that wraps around the cycle ends in the next one.
        shift = view.hyperperiod * -((event.start - event.offset) // view.hyperperiod)
        step["slot"] = event.start + shift
        if event.delivery_qubit:
            last: Json = {
                "slot": event.delivery + shift,
                "kind": "deliver",
                **attempt,
                "qubits": [],
            }
            last = steps.setdefault((event.demand, event.repetition), last)
            last["qubits"] = sorted({*last["qubits"], event.delivery_qubit})
    generations = sum(step["kind"] == "link" for step in steps.values())
    return {
        "memories": {name: len(own) for name, own in qubits.items()},
        "qubits": qubits,
        # The slots of a timetable include its signalling.
        "links": [{"ends": ends, "delay": 0} for ends in sorted(links)],
        "cycle_slots": int(view.hyperperiod),
        "steps": list(steps.values()),
    }, generations / (view.hyperperiod * view.slot)
