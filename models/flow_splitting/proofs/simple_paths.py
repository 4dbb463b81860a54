"""Enumeration of simple paths by depth-first search, pruned by backward reachability."""

from collections.abc import Iterator

from planner.models.base.errors import SpentError
from planner.models.topologies.fabrics.arrays import ArcNetwork

MAX_STEPS = 1_000_000
"""Limit on the arcs scanned, over all pairs of nodes; about a second."""


class SimplePaths:
    """Lists paths, and gives up after `MAX_STEPS` steps.

    A path is only ever extended to nodes from which the target can be reached without the nodes
    the path has already. So every extension leads to at least one path, and the first paths of a
    pair take few steps however many paths there are.
    """

    def __init__(self, network: ArcNetwork) -> None:
        # By node: its outgoing (arc, head) pairs, and the tails of its incoming arcs.
        self._leaving: list[list[tuple[int, int]]] = [[] for _ in range(network.nodes)]
        self._entering: list[list[int]] = [[] for _ in range(network.nodes)]
        ends = zip(network.tail.tolist(), network.head.tolist(), strict=True)
        for arc, (tail, head) in enumerate(ends):
            self._leaving[tail].append((arc, head))
            self._entering[head].append(tail)
        self._steps = 0

    def between(self, source: int, target: int) -> Iterator[tuple[int, ...]]:
        """Yield the arcs of each path; raises `SpentError` when the steps are used up."""
        # Each entry is a partial path: its last node, its arcs and its visited nodes.
        stack: list[tuple[int, tuple[int, ...], frozenset[int]]] = [
            (source, (), frozenset([source]))
        ]
        while stack:
            node, path, visited = stack.pop()
            if node == target:
                yield path
                continue

            open_nodes = self._reaching(target, visited)
            for arc, head in self._leaving[node]:
                if head in open_nodes:
                    stack.append((head, (*path, arc), visited | {head}))

    def _reaching(self, target: int, visited: frozenset[int]) -> set[int]:
        """Return the nodes from which the target is reached without the visited ones."""
        reached = {target}
        stack = [target]
        while stack:
            tails = self._entering[stack.pop()]
            self._steps += 1 + len(tails)
            if self._steps > MAX_STEPS:
                raise SpentError

            unseen = [tail for tail in tails if tail not in visited and tail not in reached]
            reached.update(unseen)
            stack += dict.fromkeys(unseen)  # Parallel arcs repeat a tail.
        return reached
