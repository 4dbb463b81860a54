"""Timetables for the controllers of nodes: when to run which operation on which qubits."""

import json
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.formats.entanglement_scheduling.quantum.events import Event
    from planner.formats.entanglement_scheduling.quantum.planned import Planned
    from planner.models.entanglement_scheduling.instance import EntanglementScheduling
    from planner.results.result import Result

FORMAT = Format(
    name="node-timetable",
    summary="The operation of each node in each slot of the cyclic schedule, as CSV or JSON.",
    problems=("entanglement_scheduling",),
    suffixes=(".csv", ".json"),
    write="planner.formats.entanglement_scheduling.node_timetable:write",
    options={"node": "export only this node (default: all)"},
)


def write(
    result: "Result", instance: "EntanglementScheduling", path: Path, options: Options
) -> list[Path]:
    """Write one line per operation and node; the JSON form has slot length and hyperperiod too.

    Raises `CapabilityError` where there is no schedule to write.
    """
    from planner.formats.entanglement_scheduling.quantum.events import events
    from planner.formats.entanglement_scheduling.quantum.planned import planned

    found = planned(result, instance)
    listed = events(found)
    if "node" in options:
        node = options.text("node", "")
        if node not in found.view.network.names:
            known = ", ".join(found.view.network.names[:8])
            raise options.refuse("node", f"there is no node `{node}`", f"Nodes: {known} ...")
        listed = [each for each in listed if each.node == node]
    if path.suffix == ".json":
        return write_file(path, json.dumps(_values(found, listed), indent=1) + "\n")
    head = ("node", "start_slot", "end_slot", "start_s", "end_s", "operation", "partner", "qubits",
            "demand", "repetition", "offset", "fidelity", "rate_hz")  # fmt: skip
    listed.sort(key=lambda event: event.node)
    return write_csv(path, head, (_row(each, found.view.slot) for each in listed))


def _row(event: "Event", slot: float) -> tuple[object, ...]:
    """Return the cells of an operation; fidelity and rate are those of a generation's setting."""
    times = (f"{place * slot:.12g}" for place in (event.start, event.end))
    setting = event.setting
    driven = (None, None) if setting is None else (setting.fidelity, setting.rate)
    return (event.node, event.start, event.end, *times, event.operation, event.partner,
            " ".join(event.qubits), event.demand, event.repetition, event.offset,
            *driven)  # fmt: skip


def _values(found: "Planned", listed: "list[Event]") -> dict[str, object]:
    return {
        "slot_s": found.view.slot,
        "hyperperiod_slots": found.view.hyperperiod,
        "operations": [
            {
                "start": each.start,
                "end": each.end,
                "node": each.node,
                "operation": each.operation,
                "partner": each.partner,
                "qubits": list(each.qubits),
                "demand": each.demand,
                "repetition": each.repetition,
                "offset": each.offset,
                "fidelity": None if each.setting is None else each.setting.fidelity,
                "rate_hz": None if each.setting is None else each.setting.rate,
            }
            for each in listed
        ],
    }
