"""Builds an instance of entanglement scheduling from a topology file of SeQUeNCe."""

# A topology file looks like this:
#
#     {"nodes": [{"name": "a", "type": "QuantumRouter", "memo_size": 4}, ...],
#      "qconnections": [{"node1": "a", "node2": "b", "distance": 1000, "attenuation": 0.0002}],
#      "templates": {"router": {"MemoryArray": {"fidelity": 0.95, "coherence_time": 1}}}}
#
# Routers become nodes, and their memories communication qubits. Links get the rate that SeQUeNCe
# would reach, and those too slow to be scheduled are left out. The file has no demands, so random
# ones are added. Notes in the header of the instance list everything that was assumed.

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from statistics import median_low
from typing import Any

from planner.formats.entanglement_scheduling.quantum.network_data import (
    fidelity_option,
    random_workload,
)
from planner.formats.entanglement_scheduling.quantum.sequence_file import (
    Node,
    TopologyFile,
    parse,
)
from planner.formats.entanglement_scheduling.quantum.sequence_generation import RouterLink
from planner.formats.entanglement_scheduling.quantum.sequence_hardware import (
    hardware_fields,
    slot_seconds,
)
from planner.formats.entanglement_scheduling.quantum.sequence_links import (
    STATION,
    router_links,
)
from planner.formats.graphs.node_names import changed, usable_names
from planner.formats.options import Options
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.models.base.quantities import FREQUENCY
from planner.models.entanglement_scheduling.input.hardware import NO_DECOHERENCE
from planner.models.entanglement_scheduling.input.workload import MAX_PERIOD

ROUTERS = ("QuantumRouter", "DQCNode")
LINK_SUCCESS = 0.99
"""Probability with which a link must generate a pair within the longest supported period."""
SLOWEST_LINK = 1e-4
"""Pairs per second below which a link is left out at once, before the slot length is chosen."""
DEFAULT_LOAD = 0.05
"""Share of the median link's rate that the random demands request together."""
DEFAULT_FIDELITY = 0.6
"""The end-to-end fidelity that the random demands require."""

_COMMENTS = {
    "topology": "Memories are communication qubits. Link rates are estimates for one memory pair.",
    "hardware": "As in SeQUeNCe, a swap takes only its messages: see the `delay` of each link.",
    "workload": "The file has no demands: replace these random ones with your own.",
}


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a topology file; raises `InputError` with all of its errors."""
    file = Source(source)
    topology = parse(file)
    routers = _routers(file, topology)
    memories = {router.name: topology.template(router.template).memory for router in routers}
    given_rate = options.quantity("link_rate", FREQUENCY, "") if "link_rate" in options else None
    all_links = [
        replace(link, fidelity=fidelity_option(options, "link_fidelity", link.fidelity))
        for link in router_links(file, topology, memories, given_rate)
    ]

    # `memo_size` is a router's number of memories; it is `None` where the file does not give it.
    without_memories = {router.name for router in routers if router.memo_size == 0}
    working_links = [
        link
        for link in all_links
        if link.rate >= SLOWEST_LINK and without_memories.isdisjoint((link.a, link.b))
    ]
    if not working_links:
        fix = (
            "Join routers that have memories under `qconnections` or `qchannels`; "
            "`distance` is in metres and `attenuation` in dB per metre, such as 0.0002."
        )
        file.stop("import-unsupported", "no link can generate pairs", fix, path="qconnections")

    default_size = options.whole("memories", 2, least=1, most=10_000)
    sizes = {router.name: router.memo_size or default_size for router in routers}
    name_of = dict(zip(memories, usable_names(list(memories)), strict=True))
    nodes = [
        {"name": name_of[router.name], "communication_qubits": sizes[router.name]}
        for router in routers
        if router.name not in without_memories
    ]

    # The time scales, in seconds, follow the worst memory and the median link.
    lifetimes = (memory.lifetime(topology.is_bell_diagonal) for memory in memories.values())
    coherence = min(NO_DECOHERENCE, *lifetimes)
    pair_time = median_low(1 / link.rate for link in working_links)
    slot = slot_seconds(working_links, pair_time, coherence)
    total_demand_rate = f"{DEFAULT_LOAD / max(pair_time, slot):.2g} Hz"

    # Every link must deliver a pair within the longest period that a demand may have (`MAX_PERIOD`
    # slots); a slower one would make the whole instance invalid.
    links = [link for link in working_links if _succeeds_within_longest_period(link, slot)]
    if not links:
        message = (
            f"no link reliably generates a pair within {slot * MAX_PERIOD:g} s, "
            "the longest period that can be scheduled"
        )
        fix = (
            "Check `distance` (metres), `attenuation` (dB per metre) and the memories' "
            "`coherence_time` (seconds), or give a higher rate in the option `link_rate`."
        )
        file.stop("import-unsupported", message, fix, path="qconnections")

    values = {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "name": source.stem,
        "source": f"{source.name} (SeQUeNCe topology)",
        "mode": options.choice("mode", ("auto", "reservations", "timetable"), "auto"),
        "topology": {
            "kind": "graph",
            "storage_qubits": 0,
            "nodes": nodes,
            "links": [_link_fields(link, name_of) for link in links],
        },
        "hardware": hardware_fields(topology, routers, links, slot=slot, coherence=coherence),
        "protocols": {"fidelity": "decohered", "reservation_routes": "auto"},
        "workload": random_workload(options, total_demand_rate, DEFAULT_FIDELITY)
        | {"served_by": "swaps"},
    }

    notes = [
        *changed(list(name_of), list(name_of.values()), ends=()),  # Names the renamed routers.
        *_assumptions(topology, routers, default_size),
    ]
    if without_memories:
        left_out = ", ".join(sorted(without_memories))
        notes.append(f"Routers without memories are left out: {left_out}.")
    if unusable := sorted(f"{link.a}-{link.b}" for link in set(all_links) - set(links)):
        notes.append(f"Links that generate (almost) no pairs are left out: {', '.join(unusable)}.")

    return InstanceData(values, header=notes, comments=_COMMENTS)


def _routers(file: Source, topology: TopologyFile) -> list[Node]:
    """Return the routers; raises `InputError` for other types of node and for repeated names."""
    seen = set()
    for index, node in enumerate(topology.nodes):
        if node.type not in (*ROUTERS, STATION):
            message = f"nodes of type `{node.type}` cannot be planned"
            fix = f"Import a network of {', '.join(ROUTERS)} and {STATION} nodes."
            file.stop("import-unsupported", message, fix, path=f"nodes[{index}].type")
        if node.name in seen:
            message = f"two nodes are called `{node.name}`"
            file.stop("import-syntax", message, "Rename one.", path=f"nodes[{index}].name")
        seen.add(node.name)
    return [node for node in topology.nodes if node.type in ROUTERS]


def _succeeds_within_longest_period(link: RouterLink, slot: float) -> bool:
    expected_pairs = link.rate * slot * MAX_PERIOD
    if link.attempt:  # At worst, every attempt takes as long as a successful one.
        expected_pairs *= link.attempt.mean / link.attempt.successful
    at_least_one_pair = -math.expm1(-expected_pairs)  # Pairs arrive as a Poisson process.
    return at_least_one_pair > LINK_SUCCESS


def _link_fields(link: RouterLink, name_of: dict[str, str]) -> dict[str, Any]:
    fields: dict[str, Any] = {
        "a": name_of[link.a],
        "b": name_of[link.b],
        "length": f"{link.length / 1e3:.12g} km",
        "delay": f"{link.delay * 1e3:.9g} ms",
        "speedup": [round(factor, 4) for factor in link.speedup],
        "capabilities": [{"fidelity": link.fidelity, "rate": f"{link.rate:g} Hz"}],
    }
    if link.attempt:
        fields["attempt"] = {key: f"{time * 1e6:.7g} us" for key, time in link.attempt if time}
    if link.burst:
        fields["burst"] = link.burst.model_dump(mode="json", exclude_defaults=True)
    return fields


def _assumptions(
    topology: TopologyFile, routers: Sequence[Node], default_size: int
) -> Iterator[str]:
    """Yield a sentence for each kind of value that does not come from the file."""
    if unsized := sum(router.memo_size is None for router in routers):
        yield f"{unsized} routers give no `memo_size`: {default_size} assumed (option `memories`)."

    named = {node.template for node in topology.nodes if node.template}
    named |= {link.template for link in topology.qconnections if link.template}
    if undefined := sorted(named - topology.templates.keys()):
        yield f"Templates that the file does not define get the defaults: {', '.join(undefined)}."
    yield (
        "Absent keys take SeQUeNCe's defaults: memory `efficiency` 1 and `frequency` 80 MHz, "
        "detector `efficiency` 0.9, `success_rate` 0.5, swap success 1 and degradation 0.95."
    )

    yield "A `rate` is that of one memory in the slower direction; see `speedup` and `burst`."
    distinct_seeds = {str(link.seed) for link in topology.qconnections}
    if len(distinct_seeds) < len(topology.qconnections):
        yield "Give each of `qconnections` its own `seed`: equal ones inflate SeQUeNCe's rates."

    if topology.is_bell_diagonal:
        yield "Bell-diagonal states have no degradation, and depolarise in 3/4 of `coherence_time`."
    elif len(routers) > 3:  # Fewer routers have no route with two swaps.
        yield "`swap_error` is fitted to one swap: after more, SeQUeNCe's fidelity can be lower."
    if any(min(router.gate_fidelity, router.measurement_fidelity) < 1 for router in routers):
        yield "Gate noise counts for Bell-diagonal states only. `RouterNetTopo` does not apply it."

    templates = [topology.template(router.template) for router in routers]
    if any(len(set(template.memory.decoherence_errors)) > 1 for template in templates):
        yield "Unequal `decoherence_errors` are read as depolarisation with the same total rate."
    if any("fidelity" not in template.memory.model_fields_set for template in templates):
        yield "Memories without `fidelity` get SeQUeNCe's 0.85, unless `link_fidelity` is given."
    if all(template.memory.coherence_time <= 0 for template in templates):
        yield "No memory has a `coherence_time`: as in SeQUeNCe, pairs do not decohere."

    router_variants = {
        (template.memory.coherence_time, *template.swapping.model_dump().values())
        for template in templates
    }
    if len(router_variants) > 1:
        yield "Routers differ in coherence time or swaps: all get the lowest."
