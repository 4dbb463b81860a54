"""Spanning trees of high algebraic connectivity, by local search against a rising target.

Grounding a centre splits a tree into branches, whose lowest eigenvalue bounds lambda_2 from below
(Cauchy interlacing). It exceeds a target s if Gaussian elimination of L - s I, from the leaves
inwards, has only positive pivots. Every node starts with mass 1. A node of mass m on a parent edge
of rate w has a positive pivot if s m < w, and adds the load m / (1 - s m / w) to its parent's mass.

Each node thus has a capacity for more mass, as in bin packing, and all new parents of a subtree can
be tested without an eigensolver. Starting from a shortest-path tree, subtrees are reattached,
possibly ejecting others, until no node is overloaded. Then the target is raised.
"""

import math
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.view import NetworkView

CENTRE_BUDGET = 1_200
"""Limit on the number of centres times the number of nodes."""
MIN_CENTRES = 3
LANDMARKS = 6
"""Farthest-point landmarks from which eccentricities are estimated."""
FIRST_RISE, LAST_RISE = 0.5, 2e-3
"""Range of the target's relative increase, which is halved after each failure."""
SUBTREES_PER_MOVE = 6
PATIENCE = 40
"""Moves without progress after which a target is abandoned."""


def packed_trees(
    view: NetworkView, rng: np.random.Generator, stop: Callable[[], bool]
) -> Iterator[np.ndarray]:
    """Yield spanning trees of the usable edges as masks, (m,): at least one, more until `stop`."""
    from scipy import sparse
    from scipy.sparse import csgraph

    i, j = view.ends.T
    entries = (1 / view.max_rate[view.usable], (i[view.usable], j[view.usable]))
    graph = sparse.csr_array(entries, shape=(view.nodes, view.nodes))
    graph = (graph + graph.T).tocsr()
    for centre in _centres(graph):
        distance, parent = csgraph.dijkstra(graph, indices=centre, return_predecessors=True)
        # No eigenvalue of the inverse is above its trace, the sum of the distances.
        achieved, rise = 1 / float(distance.sum()), FIRST_RISE
        length = distance - distance[np.maximum(parent, 0)]
        while rise > LAST_RISE and not stop():
            tree = _TreePacking(graph, centre, parent, length, achieved * (1 + rise))
            if tree.pack(rng, stop):
                parent, length, achieved = np.array(tree.parent), np.array(tree.length), tree.target
            else:
                rise /= 2
        yield (parent[i] == j) | (parent[j] == i)
        if stop():
            return


def _centres(graph: Any) -> list[int]:
    """Return candidate centres, alternating between low eccentricity and high weighted degree."""
    from scipy.sparse import csgraph

    nodes, distance = graph.shape[0], [csgraph.dijkstra(graph, indices=0)]
    for _ in range(LANDMARKS):
        distance.append(
            csgraph.dijkstra(graph, indices=int(np.min(distance[1:] or distance, axis=0).argmax()))
        )
    ranks = [np.max(distance, axis=0), -graph.power(-1.0).sum(axis=1)]
    # Among the centres of spanning stars, prefer the one whose slowest edge is fastest.
    is_universal = np.diff(graph.indptr) == nodes - 1
    if is_universal.any():
        ranks.append(
            np.where(is_universal, np.maximum.reduceat(graph.data, graph.indptr[:-1]), np.inf)
        )
    order = np.argsort(ranks[::-1], axis=1, kind="stable").T.ravel().tolist()
    return list(dict.fromkeys(order))[: max(MIN_CENTRES, CENTRE_BUDGET // nodes)]


class _TreePacking:
    """A rooted tree and its masses at one target; edge lengths are inverse rates."""

    def __init__(
        self, graph: Any, centre: int, parent: IntArray, length: FloatArray, target: float
    ) -> None:
        self.graph, self.centre, self.target = graph, centre, target
        self.parent: list[int] = parent.tolist()
        self.length: list[float] = length.tolist()
        self.children: list[list[int]] = [[] for _ in self.parent]
        for node, above in enumerate(self.parent):
            if node != centre:
                self.children[above].append(node)
        self.mass, self.load = [1.0] * len(parent), [0.0] * len(parent)
        self.capacity, self.max_capacity = np.full((2, len(parent)), np.inf)
        """Mass that a node can still accept: now, and if its branch were only its path to the
        centre."""
        self.overloaded: dict[int, None] = {}
        """Ordered set of the nodes without a positive pivot; they add no load to their parents."""
        for top in self.children[centre]:
            self._update_branch(top)

    def pack(self, rng: np.random.Generator, stop: Callable[[], bool]) -> bool:
        """Reattach subtrees of overloaded nodes; return whether none remains overloaded."""
        fewest, stalled = len(self.overloaded), 0
        while self.overloaded and stalled < PATIENCE and not stop():
            subtree = self._subtree(next(reversed(self.overloaded)))
            tried = [
                subtree[index]
                for index in rng.permutation(len(subtree))[:SUBTREES_PER_MOVE].tolist()
            ]
            utilisation, node, entry = min(self._best_parent(node, rng) for node in tried)
            if utilisation < math.inf:
                self._reattach(node, entry)
            elif len(subtree) <= SUBTREES_PER_MOVE:
                break
            stalled = stalled + 1 if len(self.overloaded) >= fewest else 0
            fewest = min(fewest, len(self.overloaded))
        return not self.overloaded

    def _best_parent(self, node: int, rng: np.random.Generator) -> tuple[float, int, int]:
        """Return the best move of a subtree: capacity utilisation, node, and CSR entry of the edge.

        If it fits nowhere, pick a random parent at which it would fit after ejecting others, with a
        utilisation above 1. The utilisation is infinite if there is no such parent.
        """
        first, last = self.graph.indptr[node : node + 2]
        peer = self.graph.indices[first:last]
        # Descendants of an overloaded node have no capacity, so a move cannot create a cycle.
        inverse_load = np.maximum(
            1 / self.mass[node] - self.target * self.graph.data[first:last], 1e-300
        )
        fit = np.where(inverse_load > 1e-300, inverse_load * self.capacity[peer], 0.0)
        if fit[best := int(fit.argmax())] > 1:
            return 1 / float(fit[best]), node, first + best
        ejecting = np.flatnonzero((fit > 0) & (inverse_load * self.max_capacity[peer] > 1))
        if not len(ejecting):
            return math.inf, node, 0
        return 1 + rng.random(), node, first + int(ejecting[rng.integers(len(ejecting))])

    def _reattach(self, node: int, entry: int) -> None:
        old, new = self.parent[node], int(self.graph.indices[entry])
        self.children[old].remove(node)
        self.children[new].append(node)
        self.parent[node], self.length[node] = new, float(self.graph.data[entry])
        if old != self.centre:
            self._update_branch(old)
        self._update_branch(node)

    def _subtree(self, top: int) -> list[int]:
        """Return the workers of a subtree, parents first."""
        nodes = [top]
        for node in nodes:
            nodes += self.children[node]
        return nodes

    def _update_branch(self, top: int) -> None:
        """Recompute the masses (bottom-up) and capacities (top-down) of a node's branch."""
        while self.parent[top] != self.centre:
            top = self.parent[top]
        branch, mass, load = self._subtree(top), self.mass, self.load
        for node in reversed(branch):
            mass[node] = 1 + sum([load[child] for child in self.children[node]])
            inverse_load = 1 / mass[node] - self.target * self.length[node]
            load[node] = 1 / inverse_load if inverse_load > 0 else 0.0
            self.overloaded.pop(node, None)
            if inverse_load <= 0:
                self.overloaded[node] = None
        for node in branch:
            above, compliance = self.parent[node], self.target * self.length[node]
            if not load[node] or self.capacity[above] <= 0:
                self.capacity[node] = self.max_capacity[node] = 0.0
                continue
            self.capacity[node] = (
                1 / (compliance + 1 / (self.capacity[above] + load[node])) - mass[node]
            )
            self.max_capacity[node] = 1 / (compliance + 1 / self.max_capacity[above]) - 1
