"""Node-disjoint paths of least total length, by successive shortest paths in a flow network.

A shortest path may block every second path, so it is not enough to remove it and search again.

In the flow network, each node has an entry and an exit, joined by an arc of capacity 1.
"""

import math
from collections import deque
from itertools import chain, pairwise

from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.protocols.chain import nodes_on
from planner.models.entanglement_scheduling.protocols.paths import Path, neighbours, shortest_paths

_Arc = tuple[int, int]
"""The head of an arc and its link, which is `_INNER` from a node's entry to its exit."""
_Residual = list[dict[_Arc, int]]
"""By tail, the length of each arc that has capacity left."""
_INNER = -1


def disjoint_paths(
    network: Network, source: int, target: int, count: int, banned: frozenset[int]
) -> list[Path]:
    """Return up to `count` paths that avoid the `banned` nodes, the shortest first.

    The nodes that every path must pass divide the network into sections. Two paths meet within a
    section only if it has too few disjoint paths for all.
    """
    shortest = shortest_paths(network, source, target, 1, banned)
    if not shortest:
        return []

    repeaters = nodes_on(network, list(shortest[0]), source)[1:-1]
    cut_vertices = [
        node
        for node in repeaters
        if not shortest_paths(network, source, target, 1, banned | {node})
    ]
    sections = [
        _min_cost_paths(network, start, end, count, banned)
        for start, end in pairwise([source, *cut_vertices, target])
    ]

    # A section with too few paths repeats them in turn.
    routes = []
    for rank in range(max(map(len, sections))):
        pieces = [paths[rank % len(paths)] for paths in sections]
        routes.append(tuple(chain.from_iterable(pieces)))
    return routes


def _entry(node: int) -> int:
    return 2 * node


def _exit(node: int) -> int:
    return 2 * node + 1


def _min_cost_paths(
    network: Network, source: int, target: int, count: int, banned: frozenset[int]
) -> list[Path]:
    """Return the paths of a minimum-cost flow of up to `count` units, the shortest first."""
    # Lengths in whole metres add up exactly, and one more metre per link breaks ties by hops.
    length = [round(metres) + 1 for metres in network.length.tolist()]
    arcs: _Residual = []
    for node, adjacent in enumerate(neighbours(network)):
        is_repeater = node not in banned and node not in (source, target)
        arcs.append({(_exit(node), _INNER): 0} if is_repeater else {})
        arcs.append({(_entry(other), link): length[link] for other, link in adjacent})

    residual = [dict(leaving) for leaving in arcs]
    for _ in range(count):
        if not _augment(residual, _exit(source), _entry(target)):
            break

    # The arcs that carry flow are those that have no capacity left.
    flow = [before.keys() - after.keys() for before, after in zip(arcs, residual, strict=True)]
    paths = [_follow(flow, arc, _entry(target)) for arc in sorted(flow[_exit(source)])]
    return sorted(paths, key=lambda path: sum(length[link] for link in path))


def _follow(flow: list[set[_Arc]], first_arc: _Arc, end: int) -> Path:
    """Return the links along one unit of flow, which leaves each vertex by a single arc."""
    head, link = first_arc
    links = [link]
    while head != end:
        head, link = next(iter(flow[head]))
        if link != _INNER:
            links.append(link)
    return tuple(links)


def _augment(residual: _Residual, start: int, end: int) -> bool:
    """Reverse the arcs of a shortest path, found by Bellman-Ford; return whether there is one."""
    distance = {start: 0}
    predecessor: dict[int, tuple[int, int]] = {}
    queue = deque([start])
    while queue:
        tail = queue.popleft()
        for (head, link), length in residual[tail].items():
            if distance[tail] + length < distance.get(head, math.inf):
                distance[head] = distance[tail] + length
                predecessor[head] = (tail, link)
                queue.append(head)
    if end not in distance:
        return False

    head = end
    while head != start:
        tail, link = predecessor[head]
        residual[head][tail, link] = -residual[tail].pop((head, link))
        head = tail
    return True
