"""Windows in which a schedule holds pairs, and the requests that reserve them in SeQUeNCe."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from functools import cache
from typing import Any

from planner.formats.entanglement_scheduling.quantum.planned import Planned
from planner.formats.entanglement_scheduling.quantum.sequence_file import PICOSECONDS
from planner.formats.entanglement_scheduling.quantum.sequence_network import SimulatedNetwork
from planner.models.base.errors import CapabilityError
from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.plan import SchedulePlan
from planner.models.entanglement_scheduling.protocols.validity import ProtocolTrace, trace_protocol

FEWEST_PAIRS = 20
MOST_PAIRS = 1_000
"""A standing reservation lasts a second, unless its estimate is then outside these two limits."""


@dataclass(frozen=True, slots=True)
class Window:
    """Picoseconds [begin, end) in which a route is reserved for a demand."""

    begin: int
    end: int
    route: tuple[int, ...]
    want: DemandSpec
    repetition: int
    lanes: int
    rate: float
    """Estimated pairs per second."""


def demand_windows(
    wanted: Sequence[tuple[DemandSpec, int]], network: SimulatedNetwork, duration: float | None
) -> Iterator[Window]:
    """Yield a standing reservation per demand and its lanes, of `duration` seconds if given."""
    for want, lanes in wanted:
        route = network.route(*_ends(want))
        rate = lanes * network.rate(route)
        seconds = duration or min(max(1.0, FEWEST_PAIRS / rate), MOST_PAIRS / rate)
        yield Window(0, math.ceil(seconds * PICOSECONDS), route, want, 0, lanes, rate)


def timetable_windows(
    found: Planned, network: SimulatedNetwork, hyperperiods: int, reserve: str
) -> Iterator[Window]:
    """Yield a window per repetition of a protocol or, for `links`, per generated pair."""
    slot = Fraction(repr(found.view.slot)) * PICOSECONDS
    route_of, rate_of = cache(network.route), cache(network.rate)
    held = [_held_pairs(found, row) for row in range(len(found.protocols)) if reserve == "links"]
    lanes = found.rows.lanes.tolist()
    for row, want, repetition, start, end in found.repetitions():
        spans = held[row] if held else [(*_ends(want), 0, end - start)]
        for a, b, first, last in spans:
            route = route_of(a, b)
            rate = lanes[row] * rate_of(route)
            for turn in range(hyperperiods):
                origin = turn * found.view.hyperperiod + start
                times = int((origin + first) * slot), int((origin + last) * slot)
                yield Window(*times, route, want, repetition, lanes[row], rate)


def requests(network: SimulatedNetwork, windows: Sequence[Window]) -> list[dict[str, Any]]:
    """Return the requests in the order of their windows, each decided before the next is issued."""
    # Longer than a round trip over all links.
    gap = math.ceil(3 * network.graph.size(weight="delay") * PICOSECONDS)
    opening = gap * (len(windows) + 1)
    copies: Counter[tuple[int, int, tuple[int, ...]]] = Counter()
    listed = []
    for number, each in enumerate(sorted(windows, key=lambda each: each.begin)):
        # SeQUeNCe takes touching windows for a conflict, and equal reservations for the same one.
        key = (each.begin, each.end, each.route)
        copies[key] += 1
        listed.append(
            {
                "issue_ps": gap * number,
                "initiator": network.names[each.route[0]],
                "responder": network.names[each.route[-1]],
                "start_ps": opening + each.begin,
                "end_ps": opening + each.end - copies[key],
                "memory_size": each.lanes,
                # Pairs below it are never delivered, so stay clear of rounding errors.
                "fidelity": math.floor(network.fidelity(each.route) * 1e6 - 0.5) / 1e6,
                "demand": each.want.name,
                "repetition": each.repetition,
                "estimated_rate_hz": each.rate,
            }
        )
    return listed


def peak_memories(routers: int, windows: Sequence[Window]) -> list[int]:
    """Return the most memories that each router has reserved at once; a lane takes one per link."""
    changes = [(each.begin, each.lanes, each.route) for each in windows]
    changes += [(each.end, -each.lanes, each.route) for each in windows]
    held, peak = [0] * routers, [0] * routers
    for _, lanes, route in sorted(changes):
        for node in (*route[:-1], *route[1:]):
            held[node] += lanes
            peak[node] = max(peak[node], held[node])
    return peak


def _ends(want: DemandSpec) -> tuple[int, int]:
    if want.source is None or want.target is None:
        raise CapabilityError(f"`{want.name}` does not say which nodes it joins")
    return want.source, want.target


def _held_pairs(found: Planned, row: int) -> list[tuple[int, int, int, int]]:
    """Return the nodes of each pair that a protocol generates, and the slots when both hold it."""
    if not isinstance(found.plan, SchedulePlan):
        raise CapabilityError("preempted protocols have no link windows; use `reserve=protocols`")
    protocol, want = found.protocols[row], found.view.demands[int(found.rows.demand[row])]
    trail = trace_protocol(found.view.network, protocol, *_ends(want))
    assert isinstance(trail, ProtocolTrace)
    pairs = []
    for a, b in zip(trail.halves[::2], trail.halves[1::2], strict=True):
        assert a.end is not None
        assert b.end is not None
        pairs.append((a.node, b.node, a.begin, min(a.end, b.end)))
    return pairs
