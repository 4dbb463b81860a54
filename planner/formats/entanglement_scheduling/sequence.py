"""Topology files of the simulator SeQUeNCe, and a schedule as reservations that deliver pairs.

Import reads the files of `RouterNetTopo` and `DQCNetTopo`. `memo_size` becomes communication
qubits; data memories are not used. An entry of `qconnections`, or two `qchannels` to one `BSMNode`,
becomes a link. Its fidelity is that of the memories, and its rate is estimated from attenuation,
memory and detector efficiency and classical delays (the flight time where none is given).
Coherence time, swap success and swap error come from `templates`; dark counts are ignored.
The file has no demands, so random ones are written. Comments list what was assumed.

In an export, `topology` is a configuration of `RouterNetTopo` with the plan's hardware. Each entry
of `requests` is what `QuantumRouter.reserve_net_resource` takes, to be requested at `issue_ps`,
with its `estimated_rate_hz`. `notes` says where the simulation differs from the plan.
"""

import json
import logging
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.loading.output import write_file
from planner.models.base.quantities import DURATION

if TYPE_CHECKING:
    from planner.models.entanglement_scheduling.instance import EntanglementScheduling
    from planner.results.result import Result

log = logging.getLogger(__name__)
RESERVE = ("demands", "links", "protocols")
SCOPE = (
    "SeQUeNCe confirms link rates and the fidelity of swaps. It does not run the timetable or "
    "distillations, and its coherence time is a cutoff: compare its rates with "
    "`estimated_rate_hz`, not with the plan's `delivered_rate`."
)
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
            "export: `demands` makes one standing end-to-end reservation per admitted demand, "
            "`protocols` one per repetition in the timetable, and `links` one per generated pair, "
            "without swaps (default: demands)"
        ),
        "duration": "export: length of a standing reservation (default: 1 s, for 20 to 1000 pairs)",
        "hyperperiods": "export: length in repetitions of the schedule (default: 1 for timetables)",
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
        loaded_in=("SeQUeNCe 0.8.5", "SeQUeNCe 1.3.1"),
        test="test_sequence.py::test_every_demand_gets_pairs",
        note=f"Every admitted demand [receives pairs](sequence.md). {SCOPE}",
    ),
)


def signature(sample: Sample) -> Match:
    """Match quantum routers or quantum channels."""
    return Match.of(sample.has('"QuantumRouter"') or sample.has_keys("qconnections|qchannels"))


def write(
    result: "Result", instance: "EntanglementScheduling", path: Path, options: Options
) -> list[Path]:
    """Write topology and requests; raises `CapabilityError` where there is no schedule."""
    from planner.formats.entanglement_scheduling.quantum import reservations
    from planner.formats.entanglement_scheduling.quantum.planned import planned
    from planner.formats.entanglement_scheduling.quantum.sequence_network import SimulatedNetwork
    from planner.formats.entanglement_scheduling.quantum.sequence_notes import deviations

    found = planned(result, instance)
    by = options.choice("reserve", RESERVE, "demands")
    if by == "links" and found.view.is_rigid:
        fix = "Write `reserve=protocols`."
        raise options.refuse("reserve", "rigid tasks do not specify their link operations", fix)
    if "duration" in options and (by != "demands" or "hyperperiods" in options):
        message = "it is for `reserve=demands` without `hyperperiods`"
        raise options.refuse("duration", message, "Give `hyperperiods` instead.")
    times = options.whole("hyperperiods", 1, least=1, most=1_000)
    span = times * found.view.hyperperiod * found.view.slot if "hyperperiods" in options else None
    duration = options.quantity("duration", DURATION, "") if "duration" in options else span

    network = SimulatedNetwork(found)
    if by == "demands":
        windows = list(reservations.demand_windows(found, network, duration))
    else:
        windows = list(reservations.timetable_windows(found, network, times, by))
    memories = reservations.peak_memories(len(network.names), windows)
    warnings = list(deviations(found, network, windows, memories))
    topology, requests = network.topology(memories), reservations.requests(network, windows)
    for warning in warnings:
        log.warning("%s", warning)
    values = {"notes": [SCOPE, *warnings], "topology": topology, "requests": requests}
    return write_file(path, json.dumps(values, indent=1) + "\n")
