"""Candidate routes of a demand, by Yen's k shortest paths or by the penalty method.

If `protocols.routes` is a number k, the routes are the k shortest loopless paths by fibre length
(Yen, Management Science 17, 712, 1971).

These paths tend to share most of their repeaters. `protocols.routes: auto` therefore uses the
penalty method: find the cheapest path, raise the cost of the links at its repeaters, and search
again. This is done for each of four link costs: length, noise, generation time and hops. The
option `ring_detours` makes it find the other way round a ring too, by a stronger penalty and by
accepting longer detours.

`routes_of` gives the routes for timetables, and `reservation_routes` those for standing
reservations, in which a demand keeps its own qubits along the route.
"""

import heapq
import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Literal, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.compiled.network import Network

Path = tuple[int, ...]
"""Links, in order from the source."""

# Tuning values of the penalty method.
AUTO_ROUTES = 5
"""Largest number of routes that it returns, and the number of its searches per link cost."""
DETOUR_HOPS = 3
"""Largest number of links that a detour may have beyond those of the cheapest path."""
PENALTY = 4.0
"""Factor on the cost of the links at the repeaters of a path that has been found."""
FEW_ROUTES = 3
"""With fewer routes than this, longer detours are added, such as the other way round a ring."""


class _RankedPath(NamedTuple):
    """A path with its sort keys: shorter paths come first, then those with fewer links."""

    length: float
    hops: int
    links: Path


class _IdentityKey:
    """A cache key that compares networks by identity, since their arrays are not hashable."""

    def __init__(self, network: Network) -> None:
        self.network = network

    def __hash__(self) -> int:
        return id(self.network)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _IdentityKey) and other.network is self.network


@dataclass(frozen=True)
class _Routing:
    """A cache key that compares networks only by the data that decides their routes.

    Networks that differ only in the length of a time slot thus share their cached routes.
    """

    network: Network = field(compare=False)
    ends: bytes
    costs: bytes
    ring_detours: bool


@lru_cache(maxsize=4)
def _routing(key: _IdentityKey) -> _Routing:
    network = key.network
    costs = _link_costs(network)
    return _Routing(network, network.ends.tobytes(), costs.tobytes(), network.ring_detours)


def routes_of(
    network: Network, source: int, target: int, count: int | Literal["auto"]
) -> list[Path]:
    """Return the routes between two nodes, the shortest first; `count` is `protocols.routes`."""
    if count != "auto":
        return shortest_paths(network, source, target, count)
    routing = _routing(_IdentityKey(network))
    return _diverse_routes(routing, source, target, frozenset(), AUTO_ROUTES)


def reservation_routes(
    network: Network, source: int, target: int, count: int | Literal["auto"], *, is_large: bool
) -> list[Path]:
    """Return the shortest route, followed by routes whose repeaters can hold a reservation.

    `count` is `protocols.routes`. With `auto`, the routes are those of the penalty method, and
    those that tie for the shortest length. `is_large` reduces both searches, to save time.
    """
    # A reservation needs two communication qubits at each repeater.
    banned = frozenset(np.flatnonzero(network.communication < 2).tolist()) - {source, target}

    if count != "auto":
        paths = shortest_paths(network, source, target, count, banned)
    else:
        max_ties = 1 if is_large else AUTO_ROUTES
        shortest = shortest_paths(network, source, target, max_ties, banned)
        length = {path: network.length[list(path)].sum() for path in shortest}
        tied = [path for path in shortest if math.isclose(length[path], length[shortest[0]])]

        rounds = 2 if is_large else AUTO_ROUTES
        routing = _routing(_IdentityKey(network))
        paths = _diverse_routes(routing, source, target, banned, rounds) + tied

    # The shortest route comes first even if it passes a banned node.
    return list(dict.fromkeys(shortest_paths(network, source, target, 1) + paths))


@lru_cache(maxsize=1024)
def _diverse_routes(
    key: _Routing, source: int, target: int, banned: frozenset[int], rounds: int
) -> list[Path]:
    """Return routes that avoid the `banned` nodes, by `rounds` penalised searches per link cost.

    Routes that were found in an earlier round come first. A path with more than `DETOUR_HOPS` extra
    links is a long detour. These count only if `network.ring_detours` is set, and there are fewer
    than `FEW_ROUTES` other routes.
    """
    network = key.network
    graph = _Graph(network)
    first_round: dict[Path, int] = {}  # The earliest round in which any cost found each path.
    long_detours: list[Path] = []
    for cost in _link_costs(network):
        max_hops = 0
        for round_number in range(rounds):
            graph.length = cost.tolist()
            cheapest = graph.shortest(source, target, banned, frozenset())
            if cheapest is None:
                return []

            path = cheapest.links
            if round_number == 0:
                max_hops = len(path) + DETOUR_HOPS
            if len(path) <= max_hops:
                first_round[path] = min(round_number, first_round.get(path, round_number))
            elif network.ring_detours:
                long_detours.append(path)
            _penalise(cost, network, path, source, target)

    routes = sorted(first_round, key=first_round.__getitem__)[:AUTO_ROUTES]
    if len(routes) < FEW_ROUTES:
        return list(dict.fromkeys(routes + long_detours))[:FEW_ROUTES]
    return routes


def _penalise(cost: FloatArray, network: Network, path: Path, source: int, target: int) -> None:
    """Raise link costs in place, so that the next search avoids a path.

    Demands compete for the qubits of nodes, so all links at the path's repeaters are penalised.
    """
    if len(path) == 1:  # A direct link has no repeater.
        cost[path] *= PENALTY
        return

    is_used_repeater = np.zeros(len(network.names), dtype=bool)
    is_used_repeater[network.ends[list(path)]] = True
    is_used_repeater[[source, target]] = False
    used_ends = is_used_repeater[network.ends].sum(axis=1)  # Per link: 0, 1 or 2.

    # With `ring_detours`, a link between two such repeaters is penalised twice, otherwise once.
    if network.ring_detours:
        cost *= PENALTY**used_ends
    else:
        cost[used_ends > 0] *= PENALTY


def _link_costs(network: Network) -> FloatArray:
    """Return four additive costs of each link, (4, links): length, noise, mean wait and hops.

    Swaps multiply the Werner parameters w = (4 F - 1) / 3 of the links, so the noise is -ln w, plus
    that of one swap. Each link counts with its highest fidelity F and its highest rate.
    """
    fidelity = np.array([max(setting.fidelity for setting in link) for link in network.settings])
    rate = np.array([max(setting.rate for setting in link) for link in network.settings])
    with np.errstate(divide="ignore"):
        noise = network.physics.swap_noise - np.log((4 * fidelity - 1) / 3)
        return np.array([network.length, noise, 1 / rate, np.ones(len(rate))])


def shortest_paths(
    network: Network, source: int, target: int, count: int, banned: frozenset[int] = frozenset()
) -> list[Path]:
    """Return up to `count` loopless paths that avoid the `banned` nodes, by Yen's algorithm.

    The shortest path comes first. Ties are broken by the number of links, then by link indices.
    There is no path from a node to itself.
    """
    if source == target:
        return []

    graph = _graph(_IdentityKey(network))
    first = graph.shortest(source, target, banned, frozenset())
    if first is None:
        return []

    accepted = [first]
    candidates: list[_RankedPath] = []
    while len(accepted) < count:
        for detour in graph.spur_paths(accepted, source, target, banned):
            if detour not in candidates and detour not in accepted:
                heapq.heappush(candidates, detour)
        if not candidates:
            break
        accepted.append(heapq.heappop(candidates))
    return [path.links for path in accepted]


class _Graph:
    """Adjacency lists of a network, which may have parallel links."""

    def __init__(self, network: Network) -> None:
        self.length = [float(length) for length in network.length]
        self.adjacency: list[list[tuple[int, int]]] = [[] for _ in network.names]
        """Per node: neighbour and link."""
        for link, (first, second) in enumerate(network.ends.tolist()):
            self.adjacency[first].append((second, link))
            self.adjacency[second].append((first, link))

    def shortest(
        self, source: int, target: int, banned_nodes: frozenset[int], banned_links: frozenset[int]
    ) -> _RankedPath | None:
        """Return the shortest path by Dijkstra's algorithm; `None` if the target is unreachable."""
        best: dict[int, tuple[float, int]] = {source: (0.0, 0)}  # Node -> (length, hops).
        predecessor: dict[int, tuple[int, int]] = {}  # Node -> (previous node, link).
        queue = [(0.0, 0, source)]
        while queue:
            length, hops, node = heapq.heappop(queue)
            if node == target:
                return _RankedPath(length, hops, self.trace_back(predecessor, source, target))
            if (length, hops) > best[node]:
                continue

            for other, link in self.adjacency[node]:
                reached = (length + self.length[link], hops + 1)
                if other in banned_nodes or link in banned_links:
                    continue
                if other not in best or reached < best[other]:
                    best[other] = reached
                    predecessor[other] = (node, link)
                    heapq.heappush(queue, (*reached, other))
        return None

    @staticmethod
    def trace_back(predecessor: dict[int, tuple[int, int]], source: int, target: int) -> Path:
        links: list[int] = []
        node = target
        while node != source:
            node, link = predecessor[node]
            links.append(link)
        return tuple(reversed(links))

    def spur_paths(
        self, accepted: list[_RankedPath], source: int, target: int, banned: frozenset[int]
    ) -> list[_RankedPath]:
        """Return the shortest deviation from the last accepted path at each of its nodes.

        A deviation follows that path up to the node (the root), and continues on a link that no
        accepted path with the same root takes (the spur).
        """
        latest = accepted[-1].links
        deviations = []
        node = source
        root_nodes = [source]
        for index, link in enumerate(latest):
            root = latest[:index]
            taken_links = frozenset(
                path[index] for _, _, path in accepted if path[:index] == root and len(path) > index
            )
            spur = self.shortest(node, target, banned.union(root_nodes), taken_links)
            if spur is not None:
                length = sum(self.length[edge] for edge in root) + spur.length
                deviations.append(_RankedPath(length, index + spur.hops, root + spur.links))

            node = next(other for other, edge in self.adjacency[node] if edge == link)
            root_nodes.append(node)
        return deviations


@lru_cache(maxsize=4)
def _graph(key: _IdentityKey) -> _Graph:
    return _Graph(key.network)


def neighbours(network: Network) -> list[list[tuple[int, int]]]:
    """Return, per node, the neighbour and the link of each of its links."""
    return _graph(_IdentityKey(network)).adjacency


def is_connected(network: Network, source: int, target: int) -> bool:
    """Return whether links lead from one node to another."""
    return source == target or bool(shortest_paths(network, source, target, 1))


def search_order(
    network: Network, ends: Sequence[tuple[int, int]], mandatory: Sequence[bool]
) -> list[int]:
    """Return the order in which to search the demands for protocols, given their end nodes.

    Mandatory demands come first, and then those whose shortest path has the fewest links.
    """
    hops = []
    for source, target in ends:
        paths = shortest_paths(network, source, target, 1)
        hops.append(len(paths[0]) if paths else 0)
    return sorted(range(len(ends)), key=lambda index: (not mandatory[index], hops[index]))
