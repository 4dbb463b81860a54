"""The nodes that every route between a source and a target passes, with their useful links.

These are the two ends themselves, and the cut vertices: nodes whose removal separates the ends.
Both functions remove one node at a time, and find by depth-first search what remains connected.
"""

from typing import NamedTuple

from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.protocols.chain import nodes_on
from planner.models.entanglement_scheduling.protocols.paths import neighbours, shortest_paths


class Sides(NamedTuple):
    """The links at a cut vertex."""

    towards_source: tuple[int, ...]
    towards_target: tuple[int, ...]
    """All links that do not lead to the source's side."""


def end_links(network: Network, source: int, target: int) -> dict[int, tuple[int, ...]]:
    """Return the links at source and target that lead to the other one; empty if none does."""
    if not shortest_paths(network, source, target, 1):
        return {}
    return {
        node: _links_into(network, node, _reachable(network, other, without=node))
        for node, other in ((source, target), (target, source))
    }


def cut_sides(network: Network, source: int, target: int) -> dict[int, Sides]:
    """Return the nodes that separate source and target, with their links towards each of them."""
    paths = shortest_paths(network, source, target, 1)
    if not paths:
        return {}

    # A cut vertex lies on every path, so it suffices to test the inner nodes of one.
    sides = {}
    for node in nodes_on(network, list(paths[0]), source)[1:-1]:
        source_side = _reachable(network, source, without=node)
        if target not in source_side:
            adjacency = neighbours(network)[node]
            sides[node] = Sides(
                towards_source=_links_into(network, node, source_side),
                towards_target=tuple(link for other, link in adjacency if other not in source_side),
            )
    return sides


def _links_into(network: Network, node: int, others: set[int]) -> tuple[int, ...]:
    return tuple(link for other, link in neighbours(network)[node] if other in others)


def _reachable(network: Network, start: int, without: int) -> set[int]:
    """Return the nodes that are connected to `start` when one node is removed."""
    adjacency = neighbours(network)
    reached = {start}
    stack = [start]
    while stack:
        for other, _ in adjacency[stack.pop()]:
            if other != without and other not in reached:
                reached.add(other)
                stack.append(other)
    return reached
