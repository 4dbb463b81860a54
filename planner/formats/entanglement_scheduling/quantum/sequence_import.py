"""From a SeQUeNCe topology file to an instance of entanglement scheduling."""

import logging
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
from planner.formats.entanglement_scheduling.quantum.sequence_links import (
    STATION,
    RouterLink,
    router_links,
)
from planner.formats.graphs.node_names import changed, usable_names
from planner.formats.options import Options
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.models.base.quantities import FREQUENCY
from planner.models.entanglement_scheduling.costs.reservation_physics import NO_DECOHERENCE
from planner.models.entanglement_scheduling.input.link_settings import FIBRE_SPEED, LINK_SUCCESSES
from planner.models.entanglement_scheduling.input.slot import RESOLUTION, ROUND_SLOTS
from planner.models.entanglement_scheduling.input.workload import MAX_PERIOD

log = logging.getLogger(__name__)
ROUTERS = ("QuantumRouter", "DQCNode")
LINK_SUCCESS = 0.99
LONGEST_GENERATION = 0.05
"""Share of the coherence time; a pair decoheres until its generation ends."""
SLOWEST_LINK = 1e-4
"""Pairs per second below which a link is left out."""
SHORTEST_SLOT = 1e-6
"""Seconds."""
DEFAULT_LOAD = 0.05
"""Share of the median link's rate that the random demands request together."""
DEFAULT_FIDELITY = 0.6

_COMMENTS = {
    "mode": "`auto` takes the better of a timetable and reservations, which often serve more.",
    "topology": "Memories are communication qubits. Link rates are estimates for one memory pair.",
    "hardware": "As in SeQUeNCe, a swap takes only its messages: see the `delay` of each link.",
    "workload": "The file has no demands: replace these random ones with your own.",
}


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a topology file; raises `InputError` with all of its errors."""
    file = Source(source)
    topology = parse(file)
    routers = _routers(file, topology)
    templates = {router.name: topology.template(router.template) for router in routers}
    memories = {name: template.memory for name, template in templates.items()}
    listed = [_overridden(link, options) for link in router_links(file, topology, memories)]
    empty = {router.name for router in routers if router.memo_size == 0}
    links = [each for each in listed if each.rate >= SLOWEST_LINK and not empty & {each.a, each.b}]
    if not links:
        fix = (
            "Join routers that have memories under `qconnections` or `qchannels`; "
            "`distance` is in metres and `attenuation` in dB per metre, such as 0.0002."
        )
        file.stop("import-unsupported", "no link can generate pairs", fix, path="qconnections")
    assumed = options.whole("memories", 2, least=1, most=10_000)
    name_of = dict(zip(templates, usable_names(list(templates)), strict=True))
    nodes = [
        {"name": name_of[router.name], "communication_qubits": router.memo_size or assumed}
        for router in routers
        if router.name not in empty
    ]
    lifetimes = (each.lifetime(topology.is_bell_diagonal) for each in memories.values())
    coherence = min(NO_DECOHERENCE, *lifetimes)
    wait = median_low(1 / link.rate for link in links)
    slot, link_success = _timing(links, wait, coherence)
    load = f"{DEFAULT_LOAD / max(wait, slot):.2g} Hz"
    # A link that is slower than the longest period would make the whole instance invalid.
    links = [each for each in links if -math.expm1(-each.rate * slot * MAX_PERIOD) > LINK_SUCCESS]
    values = {
        "problem": "entanglement_scheduling",
        "schema_version": 1,
        "name": source.stem,
        "source": f"{source.name} (SeQUeNCe topology)",
        "mode": options.choice("mode", ("auto", "reservations", "timetable"), "timetable"),
        "topology": {
            "kind": "graph",
            "storage_qubits": 0,
            "nodes": nodes,
            "links": [{"a": name_of[e.a], "b": name_of[e.b], **_figures(e)} for e in links],
        },
        "hardware": {
            "slot": f"{slot * 1e3:g} ms",
            **dict.fromkeys(("swap", "distillation"), f"{SHORTEST_SLOT * 1e3:g} ms"),
            **_swaps(topology, routers, links),
            "communication_time": f"{coherence:.12g} s",
            **({} if topology.is_bell_diagonal else {"expiry": True}),
            "link_success": link_success,
        },
        "protocols": {"fidelity": "decohered", "reservation_routes": "auto"},
        "workload": random_workload(options, load, DEFAULT_FIDELITY) | {"served_by": "swaps"},
    }
    notes = [
        *changed(list(name_of), list(name_of.values()), ()),
        *_assumptions(topology, routers, assumed),
    ]
    if empty:
        notes.append(f"Routers without memories are left out: {', '.join(sorted(empty))}.")
    if unusable := sorted(f"{each.a}-{each.b}" for each in set(listed) - set(links)):
        notes.append(f"Links that generate (almost) no pairs are left out: {', '.join(unusable)}.")
    if "mode" not in options:
        log.warning(
            "This file plans a timetable. To try reservations too, import with "
            "`--option mode=auto`, or run `planner solve FILE --set mode=auto`."
        )
    return InstanceData(values, header=notes, comments=_COMMENTS)


def _routers(file: Source, topology: TopologyFile) -> list[Node]:
    seen = set()
    for place, node in enumerate(topology.nodes):
        if node.type not in (*ROUTERS, STATION):
            message = f"nodes of type `{node.type}` cannot be planned"
            fix = f"Import a network of {', '.join(ROUTERS)} and {STATION} nodes."
            file.stop("import-unsupported", message, fix, path=f"nodes[{place}].type")
        if node.name in seen:
            message = f"two nodes are called `{node.name}`"
            file.stop("import-syntax", message, "Rename one.", path=f"nodes[{place}].name")
        seen.add(node.name)
    return [node for node in topology.nodes if node.type in ROUTERS]


def _overridden(link: RouterLink, options: Options) -> RouterLink:
    """Return a link with the figures of the options; many users set them in code, not in files."""
    if "link_rate" in options:
        link = replace(link, rate=options.quantity("link_rate", FREQUENCY, ""), speedup=1)
    return replace(link, fidelity=fidelity_option(options, "link_fidelity", link.fidelity))


def _figures(link: RouterLink) -> dict[str, Any]:
    capability = {"fidelity": link.fidelity, "rate": f"{link.rate:g} Hz"}
    speedup = round(link.speedup, 4)
    return {
        "length": f"{link.length / 1e3:.12g} km",
        "delay": f"{link.delay * 1e3:.9g} ms",
        "speedup": [speedup, 1] if link.a < link.b else [1, speedup],
        "capabilities": [capability],
    }


def _timing(links: list[RouterLink], wait: float, coherence: float) -> tuple[float, float | str]:
    """Return a round slot and `link_success` for a typical `wait` for a pair, in seconds.

    A signal crosses a typical link within one slot.
    """
    longest = LONGEST_GENERATION * coherence
    signal = median_low(link.length for link in links) / FIBRE_SPEED
    # Round slots are about a factor of two apart.
    shortest = max(min(wait, 2 * longest) / (2 * RESOLUTION), signal, SHORTEST_SLOT)
    slot = next((each for each in ROUND_SLOTS if each >= shortest), shortest)
    success = max(round(-math.expm1(-longest / wait), 6), 1e-6)
    return slot, "auto" if success >= LINK_SUCCESSES[0] else success


def _swaps(
    topology: TopologyFile, routers: Sequence[Node], links: Sequence[RouterLink]
) -> dict[str, float]:
    """Return the worst repeater's swap: its gate noise, or the error that gives F * F * d."""
    repeaters = [r for r in routers if sum(r.name in (e.a, e.b) for e in links) > 1] or routers
    swaps = [topology.template(router.template).swapping for router in repeaters]
    fidelity = min(link.fidelity for link in links)
    swapped = fidelity**2 * min(each.swapping_degradation for each in swaps)
    werner_before, werner_after = (4 * fidelity - 1) / 3, (4 * swapped - 1) / 3
    kept = werner_after / werner_before**2 if werner_after > 0 else 0.0
    if topology.is_bell_diagonal:
        kept = min(r.gate_fidelity * (4 * r.measurement_fidelity**2 - 1) / 3 for r in repeaters)
    error = round(1 - min(max(kept, 1e-6), 1.0), 6)
    return {
        "swap_success": min(each.swapping_success_prob for each in swaps),
        "swap_error": error,
        **({"distillation_error": error} if topology.is_bell_diagonal else {}),
    }


def _assumptions(topology: TopologyFile, routers: Sequence[Node], memories: int) -> Iterator[str]:
    """Yield a sentence for each kind of figure that does not come from the file."""
    if unsized := sum(router.memo_size is None for router in routers):
        yield f"{unsized} routers give no `memo_size`: {memories} assumed (option `memories`)."
    named = {node.template for node in topology.nodes if node.template}
    named |= {link.template for link in topology.qconnections if link.template}
    if undefined := sorted(named - topology.templates.keys()):
        yield f"Templates that the file does not define get the defaults: {', '.join(undefined)}."
    templates = [topology.template(router.template) for router in routers]
    yield (
        "Absent keys take SeQUeNCe's defaults: memory `efficiency` 1 and `frequency` 80 MHz, "
        "detector `efficiency` 0.9, `success_rate` 0.5, swap success 1 and degradation 0.95."
    )
    yield "A `rate` is that of the slower direction; reservations in the other gain the `speedup`."
    if len({str(link.seed) for link in topology.qconnections}) < len(topology.qconnections):
        yield "Give each of `qconnections` its own `seed`: equal ones inflate SeQUeNCe's rates."
    if topology.is_bell_diagonal:
        yield "Bell-diagonal states have no degradation, and depolarise in 3/4 of `coherence_time`."
    if any(min(each.gate_fidelity, each.measurement_fidelity) < 1 for each in routers):
        yield "Gate noise counts for Bell-diagonal states only. `RouterNetTopo` does not apply it."
    if any(len(set(each.memory.decoherence_errors)) > 1 for each in templates):
        yield "Unequal `decoherence_errors` are read as depolarisation with the same total rate."
    if any("fidelity" not in each.memory.model_fields_set for each in templates):
        yield "Memories without `fidelity` get SeQUeNCe's 0.85, unless `link_fidelity` is given."
    if all(each.memory.coherence_time <= 0 for each in templates):
        yield "No memory has a `coherence_time`: as in SeQUeNCe, pairs do not decohere."
    figures = {(t.memory.coherence_time, *t.swapping.model_dump().values()) for t in templates}
    if len(figures) > 1:
        yield "Routers differ in coherence time or swaps: all get the lowest."
