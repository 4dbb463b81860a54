"""A schedule as reservations that the simulator SeQUeNCe grants or rejects.

`topology` is a configuration of `RouterNetTopo` (SeQUeNCe 0.8), to be saved as a file of its own.
Each entry of `requests` is what `QuantumRouter.reserve_net_resource` takes, to be asked for at
`issue_ps`; SeQUeNCe counts touching windows as a conflict, so that each ends a picosecond early.
"""

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.format import Format
from planner.formats.options import Options
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.base.arrays import IntArray
    from planner.models.entanglement_scheduling.instance import EntanglementScheduling
    from planner.models.entanglement_scheduling.network import Network
    from planner.results.result import Result

RESERVE = ("links", "protocols")
ATTENUATION = 0.0002
"""Decibels per metre of fibre."""
SIGNAL_DELAY = 10**8
"""Picoseconds of a classical message between any two nodes."""
FORMAT = Format(
    name="sequence",
    summary="Topology and reservations for the simulator SeQUeNCe 0.8, in JSON.",
    problems=("entanglement_scheduling",),
    suffixes=(".json",),
    write="planner.formats.entanglement_scheduling.sequence:write",
    options={
        "reserve": (
            "links: one reservation per generated pair, while both halves are held, on as many "
            "memories as the node has qubits; protocols: one from end to end, on as many as whole "
            "windows need (default links, protocols for rigid tasks)"
        ),
        "hyperperiods": "how often the schedule is repeated (default 1)",
    },
)


def write(
    result: "Result", instance: "EntanglementScheduling", path: Path, options: Options
) -> list[Path]:
    """Write topology and requests; raises `CapabilityError` where there is no schedule."""
    from planner.formats.entanglement_scheduling.quantum.planned import planned
    from planner.formats.entanglement_scheduling.quantum.reservations import (
        link_windows,
        protocol_windows,
        requests,
    )

    found = planned(result, instance)
    default = RESERVE[not found.protocols]
    by = options.choice("reserve", RESERVE, default)
    if by == "links" and not found.protocols:
        fix = "Write `reserve=protocols`."
        raise options.refuse("reserve", "rigid tasks do not say how their links are made", fix)
    windows, memories = link_windows(found) if by == "links" else protocol_windows(found)
    times = options.whole("hyperperiods", 1, least=1, most=1_000)
    values: dict[str, Any] = {
        "topology": _router_network(found.view.network, memories),
        "requests": requests(found.view, windows, times),
    }
    return write_file(path, json.dumps(values, indent=1) + "\n")


def _router_network(network: "Network", memories: "IntArray") -> dict[str, Any]:
    """Return routers with `memories` (n,), a link with a measuring station in its middle each.

    Every pair of routers has a classical channel, which reservations are signalled over.
    """
    names = network.names
    nodes = [
        {"name": name, "type": "QuantumRouter", "seed": place, "memo_size": int(memories[place])}
        for place, name in enumerate(names)
    ]
    shortest: dict[tuple[str, str], float] = {}
    for length, (a, b) in zip(network.length.tolist(), network.ends.tolist(), strict=True):
        # SeQUeNCe knows one link between two routers.
        pair = (names[min(a, b)], names[max(a, b)])
        shortest[pair] = min(length, shortest.get(pair, length))
    links = [
        {
            "node1": a,
            "node2": b,
            "attenuation": ATTENUATION,
            "distance": length,
            "type": "meet_in_the_middle",
            "seed": place,
        }
        for place, ((a, b), length) in enumerate(shortest.items())
    ]
    channels = [
        {"node1": a, "node2": b, "delay": SIGNAL_DELAY}
        for place, a in enumerate(names)
        for b in names[place + 1 :]
    ]
    return {"nodes": nodes, "qconnections": links, "cconnections": channels, "stop_time": 10**23}
