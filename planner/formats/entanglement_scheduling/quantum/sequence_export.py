"""The two forms of the export `sequence`: a script, or a topology with requests."""

import json
import logging
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from planner.formats.entanglement_scheduling.quantum import reservations
from planner.formats.entanglement_scheduling.quantum.planned import planned
from planner.formats.entanglement_scheduling.quantum.sequence_network import SimulatedNetwork
from planner.formats.entanglement_scheduling.quantum.sequence_notes import deviations
from planner.formats.entanglement_scheduling.quantum.sequence_script import check_runnable, script
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.quantities import DURATION
from planner.models.entanglement_scheduling.costs.reserved_route import nodes_of
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import AllocationPlan, Link, ReservationPlan
from planner.results.result import Result

log = logging.getLogger(__name__)
LOW_TARGET = 0.01
"""`RequestApp` does not release pairs below its target fidelity, and refuses a target of zero."""
SCOPE = (
    "These requests are for SeQUeNCe's default protocols, without timetable, distillation or "
    "decoherence: compare with `estimated_rate_hz`. To carry out the plan, export to `run.py`."
)


def write(
    result: Result, instance: EntanglementScheduling, path: Path, options: Options
) -> list[Path]:
    """Write the form that the suffix selects; raises `CapabilityError` if it cannot be run."""
    view, plan = instance.view, result.plan
    by = options.choice("reserve", ("demands", "links", "protocols"), "demands")
    if by == "links" and view.is_rigid:
        fix = "Write `reserve=protocols`."
        raise options.refuse("reserve", "rigid tasks do not specify their link operations", fix)
    if "duration" in options and (by != "demands" or "hyperperiods" in options):
        message = "it is for `reserve=demands` without `hyperperiods`"
        raise options.refuse("duration", message, "Give `hyperperiods` instead.")
    times = options.whole("hyperperiods", 1, least=1, most=1_000)
    duration = options.quantity("duration", DURATION, "") if "duration" in options else None
    if "hyperperiods" in options:
        duration = times * planned(result, instance).view.hyperperiod * view.slot
    if path.suffix == ".py":
        if "reserve" in options:
            raise options.refuse("reserve", "a script runs the plan itself", "Write a .json file.")
        check_runnable(result, instance)
        # A trial export skips generated content, which takes seconds for a long cycle.
        text = partial(script, result, instance, duration)
        return write_file(path, lambda file: file.write(text().encode()))
    if isinstance(plan, AllocationPlan):
        topology = SimulatedNetwork(view.network, ()).topology(plan.memories.tolist())
        values: dict[str, Any] = {"notes": [], "topology": topology, "requests": []}
    else:
        values = _with_requests(result, instance, by, times, duration)
    return write_file(path, json.dumps(values, indent=1) + "\n")


def _with_requests(
    result: Result, instance: EntanglementScheduling, by: str, times: int, duration: float | None
) -> dict[str, Any]:
    view, plan = instance.view, result.plan
    used, wanted, routes = list[tuple[int, int]](), [], []
    if isinstance(plan, ReservationPlan) and by == "demands":
        for each in plan.reservations:
            want, nodes = view.demands[each.demand], nodes_of(view, each)
            used += zip(each.links, each.settings, strict=True)
            wanted.append((replace(want, source=nodes[0], target=nodes[-1]), each.memories))
            routes.append((want.name, nodes))
    else:
        found = planned(result, instance)
        view, rows = found.view, found.rows
        wanted = [(view.demands[d], int(m)) for d, m in zip(rows.demand, rows.lanes, strict=True)]
        for row, protocol in enumerate(found.protocols):
            used += [(op.link, op.setting) for op in protocol.operations if isinstance(op, Link)]
            routes.append((view.demands[rows.demand[row]].name, found.nodes(row)))
    network = SimulatedNetwork(view.network, used)
    if by == "demands":
        windows = list(reservations.demand_windows(wanted, network, duration))
    else:
        windows = list(reservations.timetable_windows(found, network, times, by))
    topology = network.topology(reservations.peak_memories(len(network.names), windows))
    qubits = (view.network.communication + view.network.storage).tolist()
    notes = [SCOPE, *deviations(network, windows, qubits, routes)]
    for note in notes:
        log.warning("%s", note)
    requests = reservations.requests(network, windows)
    if isinstance(plan, ReservationPlan):
        requests = [each | {"fidelity": LOW_TARGET} for each in requests]
    return {"notes": notes, "topology": topology, "requests": requests}
