"""Writes a self-contained script that carries out a plan in the simulator SeQUeNCe.

The script is the source of `sequence_driver.py`, verbatim, followed by the plan as a dictionary:

    PLAN = {'seconds': 4.0, 'hardware': {...}, 'demands': [...], 'memories': {...}, 'links': [...],
            'reservations': [{'demand': 'd0', 'route': ['a', 'b'], 'memories': 2, 'hops': [...]}]}

That is a plan of standing *reservations*, each of which holds memories along a route. The other
kind of plan is a cyclic *timetable*, with `qubits`, `cycle_slots` and `steps` in their place. A
step is an operation on named qubits in one slot, or the delivery of an end-to-end pair.
"""

from collections.abc import Iterator
from importlib import resources
from itertools import pairwise
from typing import Any

from planner.formats.entanglement_scheduling.quantum.events import Event, events
from planner.formats.entanglement_scheduling.quantum.planned import PlannedSchedule, schedule_of
from planner.formats.entanglement_scheduling.quantum.sequence_network import check_stations
from planner.models.base.errors import CapabilityError
from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted, readable
from planner.models.entanglement_scheduling.costs.bursts import hops_in_plan
from planner.models.entanglement_scheduling.costs.reserved_route import (
    memories_held,
    nodes_of,
)
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.hardware import depolarising_time, discard_age
from planner.models.entanglement_scheduling.input.link_settings import attempt_time
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import PreemptedPlan, Protocol, ReservationPlan
from planner.models.entanglement_scheduling.view import View
from planner.results.result import Result

Json = dict[str, Any]
_Steps = dict[tuple[object, ...], Json]
"""The steps of a timetable, each under a key that all nodes which take part in it share."""

TARGET_PAIRS = 400
"""By default, the simulation runs until the slowest demand is expected to have this many pairs."""
MAX_GENERATIONS = 20_000
"""It ends sooner if the links would generate more pairs than this in total."""
MAX_DELAY_SHARE = 0.1
"""Longest message delay, as a share of a link's mean time per pair. An attempt of SeQUeNCe takes
five delays, so a link with a long delay could not reach its rate."""
HANDSHAKE_DELAYS = 5
"""Message delays that an attempt of a reservation takes in SeQUeNCe."""
SHORTEST_SLOT = 1e-6
"""The shortest slot of a timetable that can be simulated, in seconds."""
_HARDWARE = "slot", "swap", "swap_success", "swap_error", "distillation_error"
"""The fields of the instance's hardware that are copied into the script."""


def check_runnable(result: Result, instance: EntanglementScheduling) -> None:
    """Raise `CapabilityError` for a plan that SeQUeNCe cannot carry out."""
    has_demand_with_operations = bool(result.metrics.get("delivered_rate"))
    if not has_demand_with_operations:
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
    for protocol in schedule_of(result, instance).protocols:
        for operation in protocol.operations:
            # `epl` is distillation by the extreme photon loss protocol.
            if operation.kind == "distil" and operation.scheme == "epl":
                raise CapabilityError(
                    "SeQUeNCe has no `epl`; take it out of `protocols.distillation`"
                )
        if _distils_before_swapping(protocol):
            raise CapabilityError(
                "the plan distils a pair before the swap that joins it, which SeQUeNCe cannot "
                "simulate; the export `node-timetable` lists its operations"
            )


def _distils_before_swapping(protocol: Protocol) -> bool:
    """Return whether a distillation starts in an earlier slot than a swap inside its inputs."""
    joined: list[int] = []  # The slot from which each operation's pair joins its two end nodes.
    for operation in protocol.operations:
        inputs = () if operation.kind == "link" else operation.inputs
        joined.append(max([operation.start, *(joined[index] for index in inputs)]))
        if operation.kind == "distil" and joined[-1] > operation.start:
            return True
    return False


def script(result: Result, instance: EntanglementScheduling, seconds: float | None) -> str:
    """Return the script of a runnable plan; `seconds` is the time to simulate, if given."""
    metrics: Json = dict(result.metrics)
    hardware = {key: getattr(instance.hardware, key) for key in _HARDWARE}
    hardware["communication_time"] = depolarising_time(instance.hardware)
    if isinstance(result.plan, ReservationPlan):
        driver_plan, generation_rate = _reservations(instance.view, result.plan)
        hardware["cutoff"] = discard_age(instance.hardware)
    else:
        driver_plan, generation_rate = _timetable(schedule_of(result, instance))
    check_stations({tuple(link["ends"]) for link in driver_plan["links"]})

    slowest_demand_rate = min(metrics["delivered_rate"])
    common = {
        "seconds": seconds or _default_seconds(slowest_demand_rate, generation_rate),
        "hardware": hardware,
        "demands": list(_demands(instance.view, metrics)),
    }
    return _source_code(common | driver_plan)


def _default_seconds(slowest_demand_rate: float, generation_rate: float) -> float:
    """Return the time to simulate, given two rates in pairs per second.

    It is the shorter of two times: until the slowest demand has `TARGET_PAIRS`, and until the links
    have generated `MAX_GENERATIONS` pairs.
    """
    # A demand with this rate would reach its target just as the links reach their limit.
    break_even_rate = generation_rate * TARGET_PAIRS / MAX_GENERATIONS
    return TARGET_PAIRS / max(slowest_demand_rate, break_even_rate)


def _source_code(driver_plan: Json) -> str:
    """Return the driver, the plan with one line per item of a list, and the call that runs it."""
    driver = (resources.files(__package__) / "sequence_driver.py").read_text(encoding="utf-8")
    lines = [driver, "", "PLAN = {"]
    for key, value in driver_plan.items():
        if isinstance(value, list):
            lines += [f"    {key!r}: [", *(f"        {row!r}," for row in value), "    ],"]
        else:
            lines.append(f"    {key!r}: {value!r},")
    return "\n".join([*lines, "}", "", 'if __name__ == "__main__":', "    main(PLAN)", ""])


def _demands(view: View, metrics: Json) -> Iterator[Json]:
    """Yield the requested and planned rate and fidelity of each demand, for the comparison."""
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
    network = view.network
    attempts = _attempt_times(view)
    reservations = []
    generation_rate = 0.0
    delays: dict[frozenset[str], float] = {}
    # The script's detectors have no dead time, so its rates include the losses to bursts.
    routes = zip(plan.reservations, hops_in_plan(view, plan.reservations), strict=True)
    for reservation, hops in routes:
        route = [network.names[node] for node in nodes_of(view, reservation)]
        reservations.append(
            {
                "demand": view.demands[reservation.demand].name,
                "route": route,
                "memories": reservation.memories,
                "hops": [
                    {
                        "rate": hop.rate,
                        "fidelity": hop.fidelity,
                        "attempt": min(attempts[link], 1 / hop.rate),
                    }
                    for link, hop in zip(reservation.links, hops, strict=True)
                ],
            }
        )

        # Each hop (link) generates at most at the rate of the slowest one, for which it waits.
        generation_rate += reservation.memories * len(hops) * min(hop.rate for hop in hops)

        # A link has one delay, which must be short enough for every reservation that uses it.
        for ends, hop in zip(map(frozenset, pairwise(route)), hops, strict=True):
            delay = min(hop.delay, MAX_DELAY_SHARE / hop.rate)
            delays[ends] = min(delay, delays.get(ends, delay))

    # A router gets the memories that are reserved at it, at most its communication qubits.
    sizes = memories_held(view, plan.reservations).clip(max=network.communication_qubits).tolist()
    driver_plan = {
        "memories": {name: size for name, size in zip(network.names, sizes, strict=True) if size},
        "links": [{"ends": sorted(ends), "delay": delay} for ends, delay in delays.items()],
        "reservations": reservations,
        "notes": list(_reservation_notes(view, plan, delays)),
    }
    return driver_plan, generation_rate


def _attempt_times(view: View) -> list[float]:
    """Return the seconds of each link's attempts, even if the plan's model ignores them."""
    links = zip(view.instance.topology.graph().links, view.network.length.tolist(), strict=True)
    hardware = view.instance.hardware
    return [attempt_time(link.capabilities, length, hardware) for link, length in links]


def _reservation_notes(
    view: View, plan: ReservationPlan, delays: dict[frozenset[str], float]
) -> Iterator[str]:
    """Yield how the links differ from the instance's, given their simulated `delays`."""
    network = view.network
    attempts = _attempt_times(view)
    lengthened = 0
    for link in sorted({link for reservation in plan.reservations for link in reservation.links}):
        ends = [network.names[node] for node in network.ends[link]]
        delay = delays[frozenset(ends)]
        if 0 < attempts[link] < HANDSHAKE_DELAYS * delay:
            lengthened += 1
        if delay < network.delay(link):
            field = "`delay`" if link in network.delays else "delay from the `length`"
            yield (
                f"The {field} of {'-'.join(ends)} is capped at {readable(delay, DURATION)} instead "
                f"of {readable(network.delay(link), DURATION)}, so the run may beat the plan."
            )

    if lengthened:
        yield (
            f"On {counted(lengthened, 'link')}, an attempt takes SeQUeNCe's handshake instead of "
            "the `emission` and one flight; the mean rate is kept."
        )


def _timetable_notes(instance: Fields) -> Iterator[str]:
    """Yield the stated fields that the run of a timetable does not test."""
    for field in ("cutoff", "expiry"):
        if getattr(instance.hardware, field):
            yield f"`hardware.{field}` is omitted, since no protocol outlasts it."

    if instance.limits.jitter != "windows":
        yield "`limits.jitter` is not measured."
    demands = instance.workload.demands if instance.workload.kind == "demands" else ()
    for field in ("max_jitter", "confidence"):
        if any(getattr(demand, field) is not None for demand in demands):
            yield f"A demand's `{field}` is not measured."


def _timetable(schedule: PlannedSchedule) -> tuple[Json, float]:
    """Return the driver's plan, and its generations per second."""
    view = schedule.view
    physics = view.network.physics

    lifetimes: dict[str, dict[str, float]] = {}  # Seconds, by node and qubit.
    steps: _Steps = {}
    links = set()
    for event in events(schedule):  # An event is one node's part in an operation.
        for qubit in event.qubits:
            # The name of a storage qubit is like `a-S0`, and that of a communication qubit `a-C0`.
            is_storage = qubit.startswith(f"{event.node}-S")
            lifetime = physics.storage_time if is_storage else physics.communication_time
            lifetimes.setdefault(event.node, {})[qubit] = lifetime
        if event.operation == "link":
            links.add(tuple(sorted((event.node, str(event.partner)))))

        shift = _unwrapping_shift(event, view.hyperperiod)
        _add_operation(steps, event, slot=event.start + shift, slot_time=view.slot)
        if event.delivery_qubit:  # Only an end node of the demand has one.
            _add_delivery(steps, event, slot=event.delivery + shift)

    attempts = _attempt_times(view)
    generations = [step for step in steps.values() if step["kind"] == "link"]
    for step in generations:
        step["attempt"] = min(step["attempt"] or attempts[step["link"]], 1 / step["rate"])
        step["flight"] = view.network.delay(step["link"])

    driver_plan = {
        "memories": {node: len(qubits) for node, qubits in lifetimes.items()},
        "qubits": lifetimes,
        # The slots of a timetable include its signalling.
        "links": [{"ends": ends, "delay": 0} for ends in sorted(links)],
        "cycle_slots": int(view.hyperperiod),
        "steps": list(steps.values()),
        "notes": list(_timetable_notes(view.instance)),
    }
    return driver_plan, len(generations) / (view.hyperperiod * view.slot)


def _unwrapping_shift(event: Event, cycle_slots: int) -> int:
    """Return the slots to add to an event's times, so that its run of a protocol is in one piece.

    A run may cross the end of the cycle, and its later events are then wrapped to the beginning.
    For example, take a cycle of 10 slots and a run from slot 8:

    1. The event at `offset` 3 belongs in slot 11, but is wrapped to the `start` 1.
    2. Its run thus seems to start in slot 1 - 3 = -2, which lies in cycle -1.
    3. A shift by one cycle, or 10 slots, returns the event to slot 11.
    """
    apparent_run_start = event.start - event.offset
    apparent_cycle = apparent_run_start // cycle_slots
    return cycle_slots * -apparent_cycle


def _add_operation(steps: _Steps, event: Event, slot: int, slot_time: float) -> None:
    """Add one node's part to the step of its operation, which the first such part creates."""
    key = (event.start, *sorted(event.qubits + event.partner_qubits))  # The same at both nodes.
    step = steps.setdefault(key, _new_step(event, event.operation, slot))
    step["slot"] = slot

    if event.operation == "link":
        step["qubits"].append(event.kept)
        step["link"] = event.link
    elif event.operation == "distil":
        step["qubits"] += [event.kept, event.measured]
        step["scheme"] = event.scheme
    else:
        step["qubits"] += event.qubits

    if setting := event.setting:
        slots = event.end - event.start
        if setting.failure or setting.burst:  # The script's attempts are all alike.
            setting = setting.with_success(setting.success_in(slots, slot_time), slots, slot_time)
        step.update(slots=slots, rate=setting.rate, fidelity=setting.fidelity)
        step["attempt"] = setting.attempt


def _add_delivery(steps: _Steps, event: Event, slot: int) -> None:
    """Add an end node's qubit to the step that delivers the pair of this run of the protocol."""
    key = (event.demand, event.repetition)  # The same at both end nodes.
    step = steps.setdefault(key, _new_step(event, "deliver", slot))
    step["qubits"] = sorted({*step["qubits"], event.delivery_qubit})


def _new_step(event: Event, kind: str, slot: int) -> Json:
    return {
        "slot": slot,
        "kind": kind,
        "demand": event.demand,
        "repetition": event.repetition,
        "qubits": [],
    }
