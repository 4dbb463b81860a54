"""Node-disjoint paths of least total length, by successive shortest paths in a flow network.

A shortest path may block every second path, so it is not enough to remove it and search again.

In the flow network, node v has an entry 2 v and an exit 2 v + 1, joined by an arc of capacity 1.
"""

import math
from collections import deque
from itertools import pairwise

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
    return [
        tuple(link for paths in sections for link in paths[rank % len(paths)])
        for rank in range(max(map(len, sections)))
    ]


def _min_cost_paths(
    network: Network, source: int, target: int, count: int, banned: frozenset[int]
) -> list[Path]:
    """Return the paths of a minimum-cost flow of up to `count` units, the shortest first."""
    # Lengths in whole metres add up exactly, and one more metre per link breaks ties by hops.
    length = [round(metres) + 1 for metres in network.length.tolist()]
    arcs: _Residual = []
    for node, adjacent in enumerate(neighbours(network)):
        is_repeater = node not in banned and node not in (source, target)
        arcs.append({(2 * node + 1, _INNER): 0} if is_repeater else {})
        arcs.append({(2 * other, link): length[link] for other, link in adjacent})

    residual = [dict(leaving) for leaving in arcs]
    for _ in range(count):
        if not _augment(residual, 2 * source + 1, 2 * target):
            break

    def flow_from(node: int) -> set[_Arc]:
        return arcs[2 * node + 1].keys() - residual[2 * node + 1].keys()

    paths = []
    for first_arc in sorted(flow_from(source)):
        entry, link = first_arc
        links = [link]
        while entry != 2 * target:
            ((entry, link),) = flow_from(entry // 2)
            links.append(link)
        paths.append(tuple(links))
    return sorted(paths, key=lambda path: sum(length[link] for link in path))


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
