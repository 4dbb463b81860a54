"""Exports a plan to the simulator SeQUeNCe, as a script or as JSON.

A `.py` file is a script that carries out the plan itself. A `.json` file has a topology, and
requests for reservations that SeQUeNCe serves with its default protocols:

    {"notes": [...],
     "topology": {"templates": {...}, "nodes": [...], "qconnections": [...], ...},
     "requests": [{"issue_ps": 0, "initiator": "a", "responder": "c", "memory_size": 1, ...}]}

The option `reserve` selects what gets a request: each admitted demand (`demands`), each run of a
protocol in the timetable (`protocols`), or each generated pair (`links`).

A plan is a timetable, a set of standing reservations (`ReservationPlan`: routes that keep their
memories all the time), or only a number of memories per router (`AllocationPlan`).
"""

import json
import logging
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

from planner.formats.entanglement_scheduling.quantum import reservations
from planner.formats.entanglement_scheduling.quantum.planned import PlannedSchedule, schedule_of
from planner.formats.entanglement_scheduling.quantum.sequence_network import SimulatedNetwork
from planner.formats.entanglement_scheduling.quantum.sequence_notes import Hops, deviations
from planner.formats.entanglement_scheduling.quantum.sequence_script import check_runnable, script
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.quantities import DURATION
from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.costs.reserved_route import nodes_of
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import AllocationPlan, Link, ReservationPlan
from planner.models.entanglement_scheduling.view import View
from planner.results.result import Result

log = logging.getLogger(__name__)
LOW_TARGET = 0.01
"""A target fidelity that every pair meets. SeQUeNCe's `RequestApp` does not release pairs below
its target, and refuses a target of zero."""
DETECTORS = "Detectors get a high `count_rate`; with SeQUeNCe's default, links can deliver less."
SCOPE = (
    "These requests are for SeQUeNCe's default protocols, without timetable, distillation or "
    "decoherence: compare with `estimated_rate_hz`. To carry out the plan, export to `run.py`. "
    f"{DETECTORS}"
)


@dataclass(slots=True)
class _Traffic:
    """The admitted demands of a plan, and the links and nodes that serve them."""

    demands: list[tuple[DemandSpec, int]] = field(default_factory=list)
    """Each demand with its number of parallel attempts (lanes)."""
    link_settings: list[tuple[int, int]] = field(default_factory=list)
    """Each link in use with the index of a setting (rate and fidelity) in which it is used."""
    routes: list[tuple[str, Hops]] = field(default_factory=list)
    """The name of each demand with its planned hops."""


def write(
    result: Result, instance: EntanglementScheduling, path: Path, options: Options
) -> list[Path]:
    """Write the form that the suffix selects; raises `CapabilityError` if it cannot be run."""
    view, plan = instance.view, result.plan
    reserve = options.choice("reserve", ("demands", "links", "protocols"), "demands")
    # Rigid tasks only say when they hold each qubit.
    if reserve == "links" and view.is_rigid:
        fix = "Write `reserve=protocols`."
        raise options.refuse("reserve", "rigid tasks do not specify their link operations", fix)
    if "duration" in options and (reserve != "demands" or "hyperperiods" in options):
        message = "it is for `reserve=demands` without `hyperperiods`"
        raise options.refuse("duration", message, "Give `hyperperiods` instead.")

    hyperperiods = options.whole("hyperperiods", 1, least=1, most=1_000)
    duration = None  # The seconds to simulate; by default they follow from the rates.
    if "duration" in options:
        duration = options.quantity("duration", DURATION, "")
    elif "hyperperiods" in options:
        cycle_slots = schedule_of(result, instance).view.hyperperiod
        duration = hyperperiods * cycle_slots * view.slot

    if path.suffix == ".py":
        if "reserve" in options:
            raise options.refuse("reserve", "a script runs the plan itself", "Write a .json file.")
        check_runnable(result, instance)

        # A long cycle takes seconds to write out, so the script is made inside a callback. That is
        # not called when an export only tests whether the plan can be written.
        make_script = partial(script, result, instance, duration)
        return write_file(path, lambda file: file.write(make_script().encode()))

    if isinstance(plan, AllocationPlan):
        # Such a plan only gives memories to routers, so there is nothing to request.
        topology = SimulatedNetwork(view.network, used=()).topology(plan.memories.tolist())
        document: dict[str, Any] = {"notes": [DETECTORS], "topology": topology, "requests": []}
    else:
        document = _document_with_requests(
            result, instance, reserve=reserve, hyperperiods=hyperperiods, duration=duration
        )
    return write_file(path, json.dumps(document, indent=1) + "\n")


def _document_with_requests(
    result: Result,
    instance: EntanglementScheduling,
    reserve: str,
    hyperperiods: int,
    duration: float | None,
) -> dict[str, Any]:
    """Return the JSON form of a timetable or of standing reservations, and log its notes."""
    view, plan = instance.view, result.plan
    if isinstance(plan, ReservationPlan) and reserve == "demands":
        traffic = _traffic_of_reservations(view, plan)
    else:
        # The other values of `reserve` need a timetable; this raises an error if there is none.
        schedule = schedule_of(result, instance)
        view = schedule.view  # The same instance, with the qubits that the plan allocates.
        traffic = _traffic_of_schedule(schedule)

    # A window is an interval in which one route is reserved for a demand. Each router gets as many
    # memories as the windows hold there at once.
    network = SimulatedNetwork(view.network, traffic.link_settings)
    if reserve == "demands":
        windows = list(reservations.demand_windows(traffic.demands, network, duration))
    else:
        windows = list(reservations.timetable_windows(schedule, network, hyperperiods, reserve))
    topology = network.topology(reservations.peak_memories(len(network.names), windows))

    qubits_per_node = (view.network.communication_qubits + view.network.storage_qubits).tolist()
    notes = [SCOPE, *deviations(network, windows, qubits=qubits_per_node, routes=traffic.routes)]
    for note in notes:
        log.warning("%s", note)

    # Standing reservations promise a mean fidelity, so no pair may be withheld as too poor.
    requests = reservations.requests(network, windows)
    if isinstance(plan, ReservationPlan):
        requests = [request | {"fidelity": LOW_TARGET} for request in requests]
    return {"notes": notes, "topology": topology, "requests": requests}


def _traffic_of_reservations(view: View, plan: ReservationPlan) -> _Traffic:
    traffic = _Traffic()
    for reservation in plan.reservations:
        nodes = nodes_of(view, reservation)
        demand = replace(view.demands[reservation.demand], source=nodes[0], target=nodes[-1])
        traffic.demands.append((demand, reservation.memories))
        traffic.link_settings += zip(reservation.links, reservation.settings, strict=True)
        traffic.routes.append((demand.name, set(map(frozenset, pairwise(nodes)))))
    return traffic


def _traffic_of_schedule(schedule: PlannedSchedule) -> _Traffic:
    traffic = _Traffic()
    for row, lanes in enumerate(schedule.timetable.lanes.tolist()):
        traffic.demands.append((schedule.demand_of(row), lanes))

    link_ends = schedule.view.network.ends.tolist()
    for row, protocol in enumerate(schedule.protocols):
        generations = [step for step in protocol.operations if isinstance(step, Link)]
        traffic.link_settings += [(step.link, step.setting) for step in generations]
        hops = {frozenset(link_ends[step.link]) for step in generations}
        traffic.routes.append((schedule.demand_of(row).name, hops))
    return traffic
