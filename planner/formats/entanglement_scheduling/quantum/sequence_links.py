"""The links of a SeQUeNCe topology, with the rate at which the simulator generates pairs."""

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import fmean

from planner.formats.entanglement_scheduling.quantum.sequence_file import (
    PICOSECONDS,
    Classical,
    Detector,
    Memory,
    QuantumChannel,
    Template,
    TopologyFile,
)
from planner.formats.source import Source

STATION = "BSMNode"
LIGHT_SPEED = 2e8
"""Metres per second in fibre, as SeQUeNCe has it."""
SHORTEST_ROUND = 1 / 80e6
"""Seconds between two photons on a quantum channel of SeQUeNCe."""
MAX_DARK_SHARE = 0.01
Delays = Mapping[frozenset[str], float]
"""One-way classical delay between two nodes, in seconds."""


@dataclass(frozen=True, slots=True)
class RouterLink:
    """Two routers that share a midpoint station."""

    a: str
    b: str
    length: float
    """Metres of both arms together."""
    fidelity: float
    rate: float
    """Mean pairs per second with one memory at each end, in the slower direction."""
    delay: float
    """Seconds that a message takes."""
    speedup: float
    """Factor on the rate if the router with the earlier name asks."""


def router_links(
    file: Source, topology: TopologyFile, memories: Mapping[str, Memory]
) -> list[RouterLink]:
    """Return the links of `qconnections` and `qchannels`; `memories` has an entry per router.

    Raises `InputError` (`import-reference`) for a link that does not join two routers.
    """
    links: list[tuple[str, list[QuantumChannel], str | None]] = []
    for place, connection in enumerate(topology.qconnections):
        arms = [
            QuantumChannel(
                source=router,
                destination="",
                distance=connection.distance / 2,
                attenuation=connection.attenuation,
            )
            for router in (connection.node1, connection.node2)
        ]
        links.append((f"qconnections[{place}]", arms, connection.template))
    arms_to = _arms_by_station(file, topology)
    for place, node in enumerate(topology.nodes):
        if node.name in arms_to:
            links.append((f"nodes[{place}]", arms_to[node.name], node.template))
    for path, arms, _ in links:
        ends = [arm.source for arm in arms]
        if len(ends) != 2 or len(memories.keys() & ends) != 2:
            message = f"this link joins {', '.join(f'`{end}`' for end in ends)}"
            if unknown := [end for end in ends if end not in memories]:
                message += f", but there is no router `{unknown[0]}`"
            fix = "Connect exactly two different routers that are listed under `nodes`."
            file.add_error("import-reference", message, fix, path=path)
    file.stop_if_faulty()
    delays = _delays(file, topology)
    return [_link(file, arms, topology.template(key), memories, delays) for _, arms, key in links]


def _arms_by_station(file: Source, topology: TopologyFile) -> dict[str, list[QuantumChannel]]:
    stations = {node.name for node in topology.nodes if node.type == STATION}
    arms = defaultdict(list)
    for place, channel in enumerate(topology.qchannels):
        if channel.destination not in stations:
            message = f"`{channel.destination}` is not a `{STATION}` of this file"
            fix = "Lead the channel to one, or join two routers under `qconnections`."
            file.add_error("import-reference", message, fix, path=f"qchannels[{place}].destination")
        arms[channel.destination].append(channel)
    file.stop_if_faulty()
    return arms


def _delays(file: Source, topology: TopologyFile) -> Delays:
    """Return the classical delays, averaged over both directions."""
    given = defaultdict(list)
    for channel in topology.cchannels:
        given[frozenset((channel.source, channel.destination))].append(_seconds(channel))
    for connection in topology.cconnections:
        given[frozenset((connection.node1, connection.node2))].append(_seconds(connection))
    for key in ("cchannels_table", "cconnections_table"):
        trips = getattr(topology, key)
        if {len(trips.table), *map(len, trips.table)} != {len(trips.labels)}:
            message = f"the table does not match its {len(trips.labels)} labels"
            fix = "Give one row and one column per label."
            file.stop("import-count", message, fix, path=f"{key}.table")
        for source, row in zip(trips.labels, trips.table, strict=True):
            for target, round_trip in zip(trips.labels, row, strict=True):
                given[frozenset((source, target))].append(round_trip / 2 / PICOSECONDS)
    return {pair: fmean(seconds) for pair, seconds in given.items()}


def _seconds(fibre: Classical) -> float:
    return fibre.delay / PICOSECONDS if fibre.delay > 0 else fibre.distance / LIGHT_SPEED


def _link(
    file: Source,
    arms: Sequence[QuantumChannel],
    station: Template,
    memories: Mapping[str, Memory],
    delays: Delays,
) -> RouterLink:
    """Return a link under SeQUeNCe's Barrett-Kok or single-heralded generation protocol."""
    a, b = (arm.source for arm in arms)
    length = sum(arm.distance for arm in arms)
    is_one_round = station.encoding_type == "single_heralded"
    measurement = station.single_heralded if is_one_round else station.single_atom
    detectors = [each or Detector() for each in measurement.detectors or [None]]
    detection = fmean(each.efficiency for each in detectors)
    detected = [
        memories[arm.source].efficiency * 10 ** (-arm.attenuation * arm.distance / 10) * detection
        for arm in arms
    ]
    dark = max(each.dark_count * each.time_resolution for each in detectors) / PICOSECONDS
    if dark > MAX_DARK_SHARE * min(detected):
        message = f"dark counts cause over {MAX_DARK_SHARE:.0%} of the clicks of `{a}`-`{b}`"
        fix = "Remove `dark_count`, and give its effect with the option `link_fidelity`."
        file.stop("import-unsupported", message, fix, path="templates")
    success = measurement.success_rate * math.prod(detected)
    # Barrett-Kok has a second round only after exactly one click in the first.
    one_click = fmean(detected) - math.prod(detected) / 2
    rounds = 1 if is_one_round else 1 + one_click

    one_way = delays.get(frozenset((a, b)), length / LIGHT_SPEED)
    handshake = 2 * one_way
    flight = max(arm.distance for arm in arms) / LIGHT_SPEED
    herald = max(delays.get(frozenset((arm.source, arm.destination)), one_way / 2) for arm in arms)
    recovery = max(1 / (memories[end].frequency or math.inf) for end in (a, b))
    # One handshake pairs the memories, and one in every round agrees on the emission time.
    signalling = handshake + rounds * (handshake + flight + herald)
    emissions = rounds * max(recovery, SHORTEST_ROUND)
    attempt_time = max(signalling, emissions)
    # The router with the later name opens the second handshake. If it is the one that is asked,
    # it does so along with its reply, which saves a message.
    speedup = attempt_time / max(signalling - one_way, emissions)
    dead_time = max(1 / each.count_rate for each in detectors)
    if dead_time > max(attempt_time, 1 / Detector().count_rate):
        message = f"the detectors of `{a}`-`{b}` do not recover between attempts"
        fix = "Remove `count_rate`, and give its effect with the option `link_rate`."
        file.stop("import-unsupported", message, fix, path="templates")
    fidelity = min(memories[a].fidelity, memories[b].fidelity)
    return RouterLink(a, b, length, fidelity, success / attempt_time, one_way, speedup)


def fit_detectors(length: float, delay: float, rate: float) -> tuple[float, float]:
    """Invert `_link` for lossless arms: return a detector efficiency and the rate that it gives."""
    handshake = 2 * delay
    one_round = handshake + length / 2 / LIGHT_SPEED + delay / 2
    rate = min(rate, 0.5 / (handshake + 1.5 * one_round))
    # rate * (handshake + (1 + x - x^2 / 2) * one_round) = x^2 / 2 is a quadratic equation in x.
    a, b, c = (1 + rate * one_round) / 2, rate * one_round, rate * (handshake + one_round)
    return min(1.0, (b + math.sqrt(b**2 + 4 * a * c)) / (2 * a)), rate
