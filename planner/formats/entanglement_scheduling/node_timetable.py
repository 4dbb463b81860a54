"""Timetables for the controllers of nodes: when to run which operation on which qubits."""

# Time is divided into slots, and the schedule repeats after the *hyperperiod*. An *event* is one
# node's part in an operation, so a `link` (the generation of a pair) has a line at both of its
# nodes. The CSV form begins like this:
#
#     node,start_slot,end_slot,start_s,end_s,operation,partner,qubits,...
#     a,0,3,0,0.03,link,b,a-C0,...
#     b,0,3,0,0.03,link,a,b-C0,...

import json
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.formats.entanglement_scheduling.quantum.events import Event
    from planner.formats.entanglement_scheduling.quantum.planned import PlannedSchedule
    from planner.models.entanglement_scheduling.instance import EntanglementScheduling
    from planner.models.entanglement_scheduling.view import View
    from planner.results.result import Result

FORMAT = Format(
    name="node-timetable",
    summary="The operation of each node in each slot of the cyclic schedule, as CSV or JSON.",
    problems=("entanglement_scheduling",),
    suffixes=(".csv", ".json"),
    write="planner.formats.entanglement_scheduling.node_timetable:write",
    options={"node": "export only this node (default: all)"},
)
_FIELDS = (
    "operation", "partner", "qubits", "demand", "repetition", "offset", "fidelity", "rate_hz",
    "delivery", "delivery_qubit", "scheme", "kept", "measured", "partner_qubits", "link", "bright",
)  # fmt: skip
"""What both forms give after an operation's node and time; scripts rely on the order."""
_MAX_LISTED_NODES = 8


def write(
    result: "Result", instance: "EntanglementScheduling", path: Path, options: Options
) -> list[Path]:
    """Write one line per operation and node; the JSON form also describes hardware and demands.

    Raises `CapabilityError` where there is no schedule to write.
    """
    from planner.formats.entanglement_scheduling.quantum.events import events
    from planner.formats.entanglement_scheduling.quantum.planned import schedule_of

    schedule = schedule_of(result, instance)
    node_names = schedule.view.network.names
    selected = events(schedule)

    if "node" in options:
        node = options.text("node", "")
        if node not in node_names:
            examples = ", ".join(node_names[:_MAX_LISTED_NODES])
            raise options.refuse("node", f"there is no node `{node}`", f"Nodes: {examples} ...")
        selected = [event for event in selected if event.node == node]

    if path.suffix == ".json":
        return write_file(path, json.dumps(_json_document(schedule, selected), indent=1) + "\n")

    if any(" " in name for name in node_names):
        raise CapabilityError(
            "the CSV form separates qubits by spaces, which node names contain; write a .json file"
        )
    header = ("node", "start_slot", "end_slot", "start_s", "end_s", *_FIELDS, "hyperperiod_slots")
    selected.sort(key=lambda event: event.node)  # Each node's events stay in order of time.
    return write_csv(path, header, (_csv_row(event, schedule.view) for event in selected))


def _fields(event: "Event") -> dict[str, object]:
    """Return the `_FIELDS` of an event; those that do not apply to it are `None` or empty."""
    # Only a generation has a link setting.
    setting = event.setting
    of_setting: dict[str, object] = {"fidelity": None, "rate_hz": None, "bright": None}
    if setting is not None:
        of_setting.update(
            fidelity=setting.fidelity, rate_hz=setting.stated_rate, bright=setting.bright
        )
    return {key: of_setting[key] if key in of_setting else getattr(event, key) for key in _FIELDS}


def _csv_row(event: "Event", view: "View") -> tuple[object, ...]:
    slot_seconds = view.slot
    seconds = (f"{slot * slot_seconds:.12g}" for slot in (event.start, event.end))
    cells = (
        " ".join(cell) if isinstance(cell, tuple) else cell for cell in _fields(event).values()
    )
    return (event.node, event.start, event.end, *seconds, *cells, view.hyperperiod)


def _json_document(schedule: "PlannedSchedule", events: "list[Event]") -> dict[str, object]:
    view = schedule.view
    hardware = view.instance.hardware

    # A demand that is given only by the qubits it holds may lack end nodes, which are then null.
    name_of: dict[int | None, str] = dict(enumerate(view.network.names))

    # The timetable has a row per admitted demand. Its lanes are parallel copies of its protocol.
    demands = {}
    for row, lanes in enumerate(schedule.timetable.lanes.tolist()):
        demand = schedule.demand_of(row)
        source, target = name_of.get(demand.source), name_of.get(demand.target)
        demands[demand.name] = {"from": source, "to": target, "lanes": lanes}

    return {
        "slot_s": view.slot,
        "hyperperiod_slots": view.hyperperiod,
        "operations": [
            {"start": event.start, "end": event.end, "node": event.node, **_fields(event)}
            for event in events
        ],
        "hardware": {
            "storage_time_s": hardware.storage_time,
            "communication_time_s": view.network.physics.communication_time,
            "swap_success": hardware.swap_success,
            "swap_error": hardware.swap_error,
            "distillation_error": hardware.distillation_error,
        },
        "demands": demands,
    }
