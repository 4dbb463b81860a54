"""Topology files of the simulator SeQUeNCe, and a schedule as reservations that it grants.

Import reads the files of `RouterNetTopo` and `DQCNetTopo`. `memo_size` becomes communication
qubits; data memories are not used. An entry of `qconnections`, or two `qchannels` to one
`BSMNode`,
becomes a link. Its fidelity is that of the memories, and its rate is estimated from attenuation,
memory and detector efficiency and classical delays (the flight time where none is given).
Coherence time and swap success come from `templates`; gate noise and dark counts are ignored.
The file has no demands, so random ones are written. Comments list what was assumed.

In an export, `topology` is a configuration of `RouterNetTopo` (0.8), to be saved as its own
file.
Each entry of `requests` is what `QuantumRouter.reserve_net_resource` takes, to be requested at
`issue_ps`; SeQUeNCe counts touching windows as a conflict, so each ends a picosecond early.
"""

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.format import Format, Target
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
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
    summary="A topology file of the SeQUeNCe simulator; the export adds the reservations.",
    problems=("entanglement_scheduling",),
    suffixes=(".json",),
    read="planner.formats.entanglement_scheduling.quantum.sequence_import:read",
    signature="planner.formats.entanglement_scheduling.sequence:signature",
    write="planner.formats.entanglement_scheduling.sequence:write",
    options={
        "reserve": (
            "export: `links` makes one reservation per generated pair, for as long as both "
            "qubits are held, with one memory per qubit of the node; `protocols` makes one "
            "end-to-end reservation, with as many memories as entire windows need (default: "
            "links; protocols for rigid tasks)"
        ),
        "hyperperiods": "export: number of repetitions of the schedule (default: 1)",
        "load": "import: total rate of the random demands (default: one pair per 20 slots)",
        "min_fidelity": "import: minimum fidelity of every demand (default: 0.6)",
        "seed": "import: random seed for the demands (default: 0)",
        "link_fidelity": (
            "import: initial fidelity of a pair on every link (default: from the file)"
        ),
        "link_rate": "import: mean pair generation rate of every link (default: estimated)",
        "memories": "import: number of memories of routers without `memo_size` (default: 2)",
    },
    target=Target(
        program="SeQUeNCe",
        loaded_in=("SeQUeNCe 0.8.5",),
        test="test_sequence.py::test_replay_rejects_nothing",
        note="Every reservation is granted; the physics is not simulated.",
    ),
)


def signature(sample: Sample) -> Match:
    """Match quantum routers or quantum channels."""
    return Match.of(sample.has('"QuantumRouter"') or sample.has_keys("qconnections|qchannels"))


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
        raise options.refuse("reserve", "rigid tasks do not specify their link operations", fix)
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
