"""Routes by Yen's k shortest paths (Management Science 17, 712, 1971) or the penalty method."""

import heapq
import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Literal

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.compiled.network import Network

Path = tuple[int, ...]
"""Links, in order from the source."""
AUTO_ROUTES, DETOUR_HOPS, PENALTY = 5, 3, 4.0
"""Most routes of `auto`, most extra links of a detour, and the factor on the cost of used links."""
FEW_ROUTES = 3
"""Routes up to which a detour may have any length, such as the other way round a ring."""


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
    """A cache key of what decides the routes, so that views in other slots share them."""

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
    network: Network, source: int, target: int, most: int | Literal["auto"]
) -> list[Path]:
    """Return the routes that a value of `protocols.routes` selects, the shortest first."""
    if most != "auto":
        return shortest_paths(network, source, target, most)
    routing = _routing(_IdentityKey(network))
    return _diverse_routes(routing, source, target, frozenset(), AUTO_ROUTES)


def reservation_routes(
    network: Network, source: int, target: int, most: int | Literal["auto"], *, is_large: bool
) -> list[Path]:
    """Return the shortest route, then those selected among the repeaters that can swap."""
    banned = frozenset(np.flatnonzero(network.communication < 2).tolist()) - {source, target}
    rounds, ties = (2, 1) if is_large else (AUTO_ROUTES, AUTO_ROUTES)
    paths = shortest_paths(network, source, target, ties if most == "auto" else most, banned)
    if most == "auto":
        length = {path: network.length[list(path)].sum() for path in paths}
        tied = [path for path in paths if math.isclose(length[path], length[paths[0]])]
        routing = _routing(_IdentityKey(network))
        paths = _diverse_routes(routing, source, target, banned, rounds) + tied
    return list(dict.fromkeys(shortest_paths(network, source, target, 1) + paths))


@lru_cache(maxsize=1024)
def _diverse_routes(
    key: _Routing, source: int, target: int, banned: frozenset[int], rounds: int
) -> list[Path]:
    network = key.network
    graph = _Graph(network)
    first_round: dict[Path, int] = {}
    long_detours: list[Path] = []
    for cost in _link_costs(network):
        paths: list[Path] = []
        for turn in range(rounds):
            graph.length = cost.tolist()
            if (found := graph.shortest(source, target, banned, frozenset())) is None:
                return []
            paths.append(path := found[-1])
            if len(path) <= len(paths[0]) + DETOUR_HOPS:
                first_round[path] = min(turn, first_round.get(path, turn))
            elif network.ring_detours:
                long_detours.append(path)
            # Demands compete for the qubits of nodes, so a detour should avoid the repeaters too.
            is_repeater = np.zeros(len(network.names), dtype=bool)
            is_repeater[network.ends[list(path)]] = True
            is_repeater[[source, target]] = False
            used_ends = is_repeater[network.ends].sum(axis=1)
            if len(path) == 1:
                cost[path] *= PENALTY
            elif network.ring_detours:
                cost *= PENALTY**used_ends
            else:
                cost[used_ends > 0] *= PENALTY
    routes = sorted(first_round, key=first_round.__getitem__)[:AUTO_ROUTES]
    if len(routes) < FEW_ROUTES:
        return list(dict.fromkeys(routes + long_detours))[:FEW_ROUTES]
    return routes


def _link_costs(network: Network) -> FloatArray:
    """Return (4, m) additive costs: length, noise as -ln(Werner parameter), mean wait, and hops."""
    fidelity = np.array([max(setting.fidelity for setting in own) for own in network.settings])
    rate = np.array([max(setting.rate for setting in own) for own in network.settings])
    with np.errstate(divide="ignore"):
        noise = network.physics.swap_noise - np.log((4 * fidelity - 1) / 3)
        return np.array([network.length, noise, 1 / rate, np.ones(len(rate))])


def shortest_paths(
    network: Network, source: int, target: int, most: int, banned: frozenset[int] = frozenset()
) -> list[Path]:
    """Return up to `most` loopless paths, the shortest first; none between a node and itself.

    Of equally long paths the one of fewer links comes first, then that of earlier links.
    """
    if source == target:
        return []
    graph = _graph(_IdentityKey(network))
    first = graph.shortest(source, target, banned, frozenset())
    accepted: list[tuple[float, int, Path]] = [] if first is None else [first]
    candidates: list[tuple[float, int, Path]] = []
    while accepted and len(accepted) < most:
        for detour in graph.spur_paths(accepted, source, target, banned):
            if detour not in candidates and detour not in accepted:
                heapq.heappush(candidates, detour)
        if not candidates:
            break
        accepted.append(heapq.heappop(candidates))
    return [path for _, _, path in accepted]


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
    ) -> tuple[float, int, Path] | None:
        """Return (length, hops, path) by Dijkstra's algorithm, avoiding some nodes and links."""
        best: dict[int, tuple[float, int]] = {source: (0.0, 0)}
        predecessor: dict[int, tuple[int, int]] = {}
        queue = [(0.0, 0, source)]
        while queue:
            length, hops, node = heapq.heappop(queue)
            if node == target:
                return length, hops, self.path(predecessor, source, target)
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
    def path(predecessor: dict[int, tuple[int, int]], source: int, target: int) -> Path:
        links: list[int] = []
        while target != source:
            target, link = predecessor[target]
            links.append(link)
        return tuple(reversed(links))

    def spur_paths(
        self,
        accepted: list[tuple[float, int, Path]],
        source: int,
        target: int,
        banned: frozenset[int],
    ) -> list[tuple[float, int, Path]]:
        """Return the shortest deviation from the last accepted path at each of its nodes."""
        _, _, latest = accepted[-1]
        node, passed, result = source, [source], list[tuple[float, int, Path]]()
        for index, link in enumerate(latest):
            root = latest[:index]
            taken = frozenset(
                path[index] for _, _, path in accepted if path[:index] == root and len(path) > index
            )
            spur = self.shortest(node, target, banned.union(passed), taken)
            if spur is not None:
                spur_length, spur_hops, spur_path = spur
                length = sum(self.length[edge] for edge in root) + spur_length
                result.append((length, index + spur_hops, root + spur_path))
            node = next(other for other, edge in self.adjacency[node] if edge == link)
            passed.append(node)
        return result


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
    """Return the order in which to search for protocols: mandatory demands, then short paths."""
    hops = [sum(map(len, shortest_paths(network, *pair, 1))) for pair in ends]
    return sorted(range(len(ends)), key=lambda index: (not mandatory[index], hops[index]))
