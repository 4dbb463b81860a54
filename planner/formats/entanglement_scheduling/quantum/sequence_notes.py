"""Warnings about the ways in which the requests of the JSON form deviate from a plan."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise

from planner.formats.entanglement_scheduling.quantum.reservations import Window, peak_memories
from planner.formats.entanglement_scheduling.quantum.sequence_file import PICOSECONDS
from planner.formats.entanglement_scheduling.quantum.sequence_network import SimulatedNetwork
from planner.models.entanglement_scheduling.protocols.physics import reaches

SAFE_MEAN = 3.0
"""A Poisson count with a lower mean is zero in more than 5 % of the cases."""
MEMORIES = "SeQUeNCe holds memories for a whole reservation, so routers get more than their qubits"
SLOW = "SeQUeNCe's Barrett-Kok protocol cannot reach the rate of links of this length"
ROUTE = "SeQUeNCe takes the shortest route, which is not the planned one"
FIDELITY = (
    "Pairs may arrive below `min_fidelity`, since SeQUeNCe does not distil them, gives a router "
    "one link fidelity, and multiplies fidelities in a swap (in 0.8, also by 0.95)"
)
CUTOFF = "Pairs often expire before a swap, so fewer than estimated arrive, or none"
SHORT = "The reservations may be too short for a pair; raise `duration` or `hyperperiods`"


def deviations(
    network: SimulatedNetwork,
    windows: Sequence[Window],
    qubits: Sequence[int],
    routes: Sequence[tuple[str, list[int]]],
) -> Iterator[str]:
    """Yield a sentence per cause, with the first routers, links or demands that it affects."""
    names, affected = network.names, defaultdict[str, list[str]](list)
    memories = peak_memories(len(names), windows)
    for name, needed, available in zip(names, memories, qubits, strict=True):
        if needed > available:
            affected[MEMORIES].append(f"{name} ({needed} for {available})")
    for a, b, edge in network.graph.edges(data=True):
        if edge["rate"] < (rate := edge["setting"].rate):
            affected[SLOW].append(f"{names[a]}-{names[b]} ({edge['rate']:.0f} for {rate:g} Hz)")
    for cause, demand in _of_demands(network, windows, routes):
        affected[cause].append(demand)
    for cause, items in affected.items():
        more = f" and {len(items) - 5} more" if items[5:] else ""
        yield f"{cause}: {', '.join(items[:5])}{more}."
    if network.physics.swap_success < 1:
        yield "SeQUeNCe 0.8 ignores `swap_success`, so it exceeds the estimates; 1.3 reads it."


def _of_demands(
    network: SimulatedNetwork, windows: Sequence[Window], routes: Sequence[tuple[str, list[int]]]
) -> Iterator[tuple[str, str]]:
    """Yield causes, each with a demand that it affects; `routes` has demands and planned nodes."""
    for want, group in groupby(windows, key=lambda window: window.want):
        own = list(group)
        if sum(each.rate * (each.end - each.begin) for each in own) < SAFE_MEAN * PICOSECONDS:
            yield SHORT, want.name
        route = own[0].route
        if {route[0], route[-1]} != {want.source, want.target}:
            continue
        slowest = min(network.graph.edges[hop]["rate"] for hop in pairwise(route))
        if len(route) > 2 and slowest * network.coherence < SAFE_MEAN:
            yield CUTOFF, want.name
        if any(name == want.name and set(nodes) != set(route) for name, nodes in routes):
            yield ROUTE, f"{want.name} ({'-'.join(network.names[node] for node in route)})"
        if not reaches(fidelity := network.fidelity(route), want.min_fidelity or 0):
            yield FIDELITY, f"{want.name} ({fidelity:.3f} for {want.min_fidelity:g})"
