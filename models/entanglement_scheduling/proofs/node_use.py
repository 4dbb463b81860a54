"""Lagrangian and latency bounds that hold for any protocol on any route, by shortest paths.

The links of a protocol contain a route between the ends of its demand. A pair of fidelity F is
either one generation of a setting that has F, or two pairs were spent on it: swapping never raises
the largest weight of a Bell-diagonal state, and a distillation takes two pairs between the same
nodes. By induction over the operations the communication of a protocol costs at least that of the
cheapest route whose links each count min(d_F, 2 d), with d_F the least slots of a setting that has
the fidelity and d those of any setting. Ends and nodes that separate them have a bound of their
own, see `least_use`; the higher of the two counts.
"""

import heapq
import math
from collections.abc import Iterator

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import lower, upper
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.compiled.periods import RATE_SLACK
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.input.link_settings import LinkSettings
from planner.models.entanglement_scheduling.proofs.least_use import least_use
from planner.models.entanglement_scheduling.proofs.utilisation import round_down
from planner.models.entanglement_scheduling.protocols.physics import reaches
from planner.models.entanglement_scheduling.view import View

Adjacency = list[list[tuple[int, int]]]
"""Per node: neighbour and link."""


def node_use_bound(view: View, duals: FloatArray) -> float | None:
    """Return an upper bound over all protocols and routes; `None` for rigid tasks.

    The bound is sum_v y_v C_v + sum_j max(0, v_j - need_j / p_j). Node v has the dual y_v and C_v
    communication qubits. Demand j has the value v_j and the period p_j, and need_j is the least
    dual-weighted qubit time of any protocol. A mandatory demand counts even if its term is
    negative.

    Parameters
    ----------
    duals
        (n,): the non-negative y_v, in objective units per communication qubit.

    """
    if view.is_rigid:
        return None
    values = demand_values(view)
    needs = [
        max(_cheapest_route_cost(view, j, duals), _cut_vertex_cost(view, j, duals))
        for j in range(len(view.demands))
    ]
    terms = [*(duals * view.network.minimum).tolist(), view.network.spare * float(duals.max())]
    for demand, value, need in zip(view.demands, values.tolist(), needs, strict=True):
        if math.isfinite(need):
            # The bound has no scope, so it must also hold for unshortened periods.
            period: float = max(demand.period, demand.longest_period)
            if view.counts_pairs:  # Every pair takes an attempt, whatever the periods and lanes.
                period = upper((1 + float(RATE_SLACK)) / (demand.rate * view.slot), 8)
            gain = value - lower(need, len(duals) + 4) / period
            terms.append(gain if demand.mandatory else max(0.0, gain))
    total = math.fsum(terms)
    magnitude = math.fsum(abs(term) for term in terms) + float(values.sum())
    return round_down(total + upper(magnitude, len(terms) + 16) - magnitude, values)


def chain_bound(view: View) -> float | None:
    """Return the least sum of protocol lengths in slots; `None` for rigid tasks or without routes.

    At an interior node of a route both links are generated before they are swapped, one after the
    other where it has one communication qubit.
    """
    if view.is_rigid:
        return None
    total = 0
    for demand in view.demands:
        least = _min_latency(view.network, *demand.ends_and_fidelity[:2])
        if least is None:
            return None
        total += least
    return float(total)


def _cheapest_route_cost(view: View, demand: int, duals: FloatArray) -> float:
    """Return the least dual-weighted qubit time of a route, by Dijkstra's algorithm."""
    network, (source, target, fidelity) = view.network, view.demands[demand].ends_and_fidelity
    slots = [_min_link_slots(settings, fidelity) for settings in network.settings]
    link_dual = [float(duals[a] + duals[b]) for a, b in network.ends.tolist()]
    adjacency = _adjacency(network)
    best, queue = {source: 0.0}, [(0.0, source)]
    while queue:
        length, node = heapq.heappop(queue)
        if node == target:
            return length
        if length > best[node]:
            continue
        for other, link in adjacency[node]:
            reached = length + slots[link] * link_dual[link]
            if other not in best or reached < best[other]:
                best[other] = reached
                heapq.heappush(queue, (reached, other))
    return math.inf


def _cut_vertex_cost(view: View, demand: int, duals: FloatArray) -> float:
    """Return what the ends of a demand and the nodes that separate them cost at least."""
    spec, kinds = view.demands[demand], view.instance.protocols.distillation
    slots = least_use(view.network, *spec.ends_and_fidelity, ("bbpssw", *kinds))
    return math.fsum(float(duals[node]) * count for node, count in slots.items())


def _min_link_slots(settings: LinkSettings, fidelity: float) -> int:
    """Return the least slots of generation that a link on a route takes."""
    least = min(setting.slots for setting in settings)
    good = [setting.slots for setting in settings if reaches(setting.fidelity, fidelity)]
    return min([*good, 2 * least])


def _min_latency(network: Network, source: int, target: int) -> int | None:
    """Return the least latency of any route: the time of its busiest node, plus one swap.

    This is a bottleneck shortest path over the states (node, incoming link).
    """
    slots = [min(setting.slots for setting in settings) for settings in network.settings]
    adjacency = _adjacency(network)
    swap = network.physics.swap_slots
    direct = [slots[link] for other, link in adjacency[source] if other == target]
    queue = [(slots[link], other, link) for other, link in adjacency[source]]
    heapq.heapify(queue)
    done: set[tuple[int, int]] = set()
    while queue:
        bottleneck, node, link = heapq.heappop(queue)
        if node == target:
            return min([bottleneck + swap, *direct])
        if (node, link) in done:
            continue
        done.add((node, link))
        for node_slots, neighbour, next_link in _next_hops(network, slots, adjacency, node, link):
            heapq.heappush(queue, (max(bottleneck, node_slots), neighbour, next_link))
    return min(direct, default=None)


def _next_hops(
    network: Network, slots: list[int], adjacency: Adjacency, node: int, link: int
) -> Iterator[tuple[int, int, int]]:
    """Yield slots that two links take at a node, the next node, and the link to it."""
    for other, following in adjacency[node]:
        if following != link:
            pair = slots[link], slots[following]
            yield sum(pair) if network.communication[node] == 1 else max(pair), other, following


def _adjacency(network: Network) -> Adjacency:
    adjacency: Adjacency = [[] for _ in network.names]
    for link, (first, second) in enumerate(network.ends.tolist()):
        adjacency[first].append((second, link))
        adjacency[second].append((first, link))
    return adjacency
