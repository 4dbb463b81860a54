"""Topology files of the simulator SeQUeNCe, and scripts that carry out a plan in it.

Import reads the files of `RouterNetTopo` and `DQCNetTopo`. `memo_size` becomes communication
qubits; data memories are not used. An entry of `qconnections`, or two `qchannels` to one `BSMNode`,
becomes a link. Its fidelity is that of the memories, and its rate is estimated from attenuation,
memory and detector efficiency and classical delays (the flight time where none is given).
Coherence time, swap success and swap error come from `templates` and `formalism`.
The file has no demands, so random ones are written. Comments list what was assumed.

An export to a `.py` file is a script that runs the plan. In a `.json` file, `topology` configures
`RouterNetTopo`. Each entry of `requests` is what `QuantumRouter.reserve_net_resource` takes, to be
requested at `issue_ps`, with its `estimated_rate_hz`. `notes` says where they differ from the plan.
"""

# A small topology file:
#
#     {"nodes": [{"name": "a", "type": "QuantumRouter", "memo_size": 4},
#                {"name": "b", "type": "QuantumRouter", "memo_size": 4}],
#      "qconnections": [{"node1": "a", "node2": "b", "distance": 1000, "attenuation": 0.0002}]}

from planner.formats.format import Format, Target
from planner.formats.sample import Match, Sample

FORMAT = Format(
    name="sequence",
    summary="A topology file of the SeQUeNCe simulator, or a script that runs the plan in it.",
    problems=("entanglement_scheduling",),
    suffixes=(".json", ".py"),
    read="planner.formats.entanglement_scheduling.quantum.sequence_import:read",
    signature="planner.formats.entanglement_scheduling.sequence:signature",
    write="planner.formats.entanglement_scheduling.quantum.sequence_export:write",
    options={
        "reserve": (
            "export to JSON: `demands` makes one standing reservation per admitted demand, "
            "`protocols` one per repetition in the timetable, and `links` one per generated pair, "
            "without swaps (default: demands)"
        ),
        "duration": "export: simulated time (default: by the rates; in JSON, usually 1 s)",
        "hyperperiods": "export: length in repetitions of the schedule (default: 1 for timetables)",
        "mode": "import: `timetable`, `reservations`, or `auto` for both (default: auto)",
        "load": "import: total rate of the random demands (default: 5 % of a link's rate)",
        "min_fidelity": "import: minimum fidelity of every demand (default: 0.6)",
        "seed": "import: random seed for the demands (default: 0)",
        "link_fidelity": (
            "import: initial fidelity of a pair on every link (default: from the file)"
        ),
        "link_rate": "import: pair rate per memory on every link, at any load (default: estimated)",
        "memories": "import: number of memories of routers without `memo_size` (default: 2)",
    },
    target=Target(
        program="SeQUeNCe",
        loaded_in=("SeQUeNCe 0.8.5", "SeQUeNCe 1.3.1"),
        test="test_sequence_script.py::test_plans_are_carried_out",
        note="1.3.1 carries out timetables and reservations; 0.8.5 loads the JSON.",
    ),
)


def signature(sample: Sample) -> Match:
    """Match quantum routers or quantum channels."""
    return Match.of(sample.has('"QuantumRouter"') or sample.has_keys("qconnections|qchannels"))
