"""Spanning trees of high algebraic connectivity lambda_2, by local search against a rising target.

Root a tree at a centre, whose subtrees are its branches. Delete the centre's row and column from
the Laplacian L. The lowest eigenvalue of the rest is a lower bound on lambda_2 (Cauchy
interlacing). It exceeds a target s if Gaussian elimination of L - s I, from the leaves inwards, has
only positive pivots.

Let length(v) be 1 / rate of the edge from node v to its parent. The elimination is then a
recurrence, in which eliminating a node passes its "load" on to the "mass" of its parent:

    mass(v)  = 1 + the sum of the loads of v's children
    pivot(v) = 1 / length(v) - s * mass(v)
    load(v)  = 1 / (1 / mass(v) - s * length(v))

For s = 0, mass and load both count the nodes of v's subtree, and they grow with s. A node is
"overloaded" if its mass reaches 1 / (s * length), so that its pivot is no longer positive. Each
node thus has a capacity for more mass, as in bin packing, and all new parents of a subtree can be
tested without an eigensolver.

The search starts from a shortest-path tree, and moves subtrees away from overloaded nodes. A move
may overload its new branch, from which later moves then eject other subtrees. Once no node is
overloaded, the target is raised.
"""

import math
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.view import NetworkView

CENTRE_BUDGET = 1_200
"""Limit on the number of centres times the number of nodes."""
MIN_CENTRES = 3
LANDMARKS = 6
"""Farthest-point landmarks from which eccentricities are estimated."""
FIRST_RISE, LAST_RISE = 0.5, 2e-3
"""First and smallest relative increase of the target; each failure halves the increase."""
SUBTREES_PER_MOVE = 6
"""Random subtrees of an overloaded node that are considered for each move."""
PATIENCE = 40
"""Moves without progress after which a target is abandoned."""

_NEARLY_ZERO = 1e-300
"""Lower limit on 1 / load. At 0, its product with the centre's infinite capacity would be NaN."""


def packed_trees(
    view: NetworkView, rng: np.random.Generator, stop: Callable[[], bool]
) -> Iterator[np.ndarray]:
    """Yield the best spanning tree found for each candidate centre, as a mask over the edges.

    At least one tree is yielded, even if `stop` returns true from the start.
    """
    from scipy import sparse
    from scipy.sparse import csgraph

    # The symmetric matrix of the lengths of the usable edges. A selected edge runs at its maximum
    # rate.
    i, j = view.ends.T
    entries = (1 / view.max_rate[view.usable], (i[view.usable], j[view.usable]))
    graph = sparse.csr_array(entries, shape=(view.nodes, view.nodes))
    graph = (graph + graph.T).tocsr()

    for centre in _centres(graph):
        distance, parent = csgraph.dijkstra(graph, indices=centre, return_predecessors=True)
        # The length of each node's edge to its parent. The centre has a negative `parent`, which is
        # replaced by 0 only to give a valid index; the centre's length is never used.
        length = distance - distance[np.maximum(parent, 0)]

        achieved = _first_target(distance)
        rise = FIRST_RISE
        while rise > LAST_RISE and not stop():
            tree = _TreePacking(graph, centre, parent, length, target=achieved * (1 + rise))
            if tree.pack(rng, stop):
                parent, length = np.array(tree.parent), np.array(tree.length)
                achieved = tree.target
            else:
                rise /= 2

        is_tree_edge = (parent[i] == j) | (parent[j] == i)
        yield is_tree_edge
        if stop():
            return


def _first_target(distance: FloatArray) -> float:
    """Return a target that the shortest-path tree achieves, given the distances from its centre.

    1. Delete the centre's row and column from the tree's Laplacian, and invert the rest.
    2. The diagonal of that inverse holds the distances, so no eigenvalue exceeds their sum.
    3. The lowest eigenvalue before the inversion is thus at least 1 over that sum.
    """
    return 1 / float(distance.sum())


def _centres(graph: Any) -> list[int]:
    """Return candidate centres, taken in turn from two or three rankings of the nodes.

    The rankings prefer a high total rate, a low eccentricity (the distance to the farthest node),
    and the centre of a spanning star if there is one. `graph` is the CSR matrix of edge lengths.
    """
    from scipy.sparse import csgraph

    # The first landmark is farthest from node 0, and each later one from the earlier landmarks.
    nodes = graph.shape[0]
    from_node_0 = csgraph.dijkstra(graph, indices=0)
    from_landmarks: list[FloatArray] = []
    for _ in range(LANDMARKS):
        to_nearest = np.min(from_landmarks, axis=0) if from_landmarks else from_node_0
        from_landmarks.append(csgraph.dijkstra(graph, indices=int(to_nearest.argmax())))

    # In each ranking, a lower key is better.
    eccentricity = np.max([from_node_0, *from_landmarks], axis=0)
    weighted_degree = graph.power(-1.0).sum(axis=1)  # The rates of a node's edges, summed.
    keys = [-weighted_degree, eccentricity]

    # A node that is adjacent to all others is the centre of a spanning star. Among such nodes,
    # prefer the one whose longest edge is shortest.
    degree = np.diff(graph.indptr)
    is_star_centre = degree == nodes - 1
    if is_star_centre.any():
        longest_edge = np.maximum.reduceat(graph.data, graph.indptr[:-1])  # Maximum of each row.
        keys.insert(0, np.where(is_star_centre, longest_edge, np.inf))

    # Take the best node of each ranking, then the second best of each, and so on.
    rankings = np.argsort(keys, axis=1, kind="stable")  # Shape (rankings, nodes).
    interleaved = rankings.T.ravel().tolist()
    distinct = list(dict.fromkeys(interleaved))
    return distinct[: max(MIN_CENTRES, CENTRE_BUDGET // nodes)]


class _Move(NamedTuple):
    """A new parent for the subtree of `node`; the move with the lowest score is best."""

    score: float
    """One of three cases:

    - below 1 if the subtree fits: its load over the new parent's capacity;
    - a random number between 1 and 2 if other subtrees must be ejected;
    - infinite if there is no move.
    """
    node: int
    entry: int
    """Position of the edge to the new parent in the CSR arrays of the graph."""


class _TreePacking:
    """A rooted tree with the masses, loads and capacities of its nodes at one target.

    Attributes
    ----------
    target
        The value s of the recurrence, which lambda_2 is to exceed.
    parent, length
        Each node's parent, and the length of the edge to it.
    capacity
        The mass that a node can still accept without overloading itself or an ancestor.
    max_capacity
        The capacity that a node would have if its branch were only its path to the centre.
    overloaded
        Ordered set of the nodes without a positive pivot; they add no load to their parents.
    """

    def __init__(
        self, graph: Any, centre: int, parent: IntArray, length: FloatArray, target: float
    ) -> None:
        self.graph = graph
        self.centre = centre
        self.target = target
        self.parent: list[int] = parent.tolist()
        self.length: list[float] = length.tolist()
        self.children: list[list[int]] = [[] for _ in self.parent]
        for node, parent_node in enumerate(self.parent):
            if node != centre:
                self.children[parent_node].append(node)

        # The centre is not eliminated, so its capacity stays infinite.
        nodes = len(parent)
        self.mass = [1.0] * nodes
        self.load = [0.0] * nodes
        self.capacity = np.full(nodes, np.inf)
        self.max_capacity = np.full(nodes, np.inf)
        self.overloaded: dict[int, None] = {}
        for child in self.children[centre]:
            self._update_branch(child)

    def pack(self, rng: np.random.Generator, stop: Callable[[], bool]) -> bool:
        """Reattach subtrees of overloaded nodes; return whether none remains overloaded."""
        fewest_overloaded = len(self.overloaded)
        stalled_moves = 0
        while self.overloaded and stalled_moves < PATIENCE and not stop():
            # Relieve the most recently overloaded node, by moving it or one of its descendants.
            subtree = self._subtree(next(reversed(self.overloaded)))
            sample = rng.permutation(len(subtree))[:SUBTREES_PER_MOVE].tolist()
            move = min(self._best_move(subtree[index], rng) for index in sample)
            if move.score < math.inf:
                self._reattach(move.node, move.entry)
            elif len(subtree) <= SUBTREES_PER_MOVE:
                break  # The sample was the whole subtree, so no move exists.

            if len(self.overloaded) < fewest_overloaded:
                fewest_overloaded = len(self.overloaded)
                stalled_moves = 0
            else:
                stalled_moves += 1
        return not self.overloaded

    def _best_move(self, node: int, rng: np.random.Generator) -> _Move:
        """Return the move of a node's subtree to the neighbour where it fits best.

        If it fits nowhere, pick a random neighbour at which it would fit after ejecting others.
        `node` must lie in the subtree of an overloaded node. All capacities there are 0, so the
        new parent is never a descendant, and no move closes a cycle.
        """
        first, last = self.graph.indptr[node : node + 2]
        neighbours = self.graph.indices[first:last]
        edge_length = self.graph.data[first:last]

        # The load of `node` depends on the edge to its new parent. Some edges are so long that
        # `node` itself would be overloaded.
        inverse_load = np.maximum(1 / self.mass[node] - self.target * edge_length, _NEARLY_ZERO)
        is_short_enough = inverse_load > _NEARLY_ZERO

        # The subtree fits under a neighbour whose capacity / load is above 1.
        capacity_per_load = np.where(is_short_enough, inverse_load * self.capacity[neighbours], 0.0)
        best = int(capacity_per_load.argmax())
        if capacity_per_load[best] > 1:
            return _Move(1 / float(capacity_per_load[best]), node, first + best)

        # Otherwise look for neighbours that could take the load if other subtrees left their
        # branch. Those with a capacity of 0 are excluded, since they may be descendants.
        fits_alone = inverse_load * self.max_capacity[neighbours] > 1
        ejecting = np.flatnonzero((capacity_per_load > 0) & fits_alone)
        if not len(ejecting):
            return _Move(math.inf, node, 0)
        return _Move(1 + rng.random(), node, first + int(ejecting[rng.integers(len(ejecting))]))

    def _reattach(self, node: int, entry: int) -> None:
        """Attach a node by the edge at position `entry` of the CSR arrays."""
        old_parent = self.parent[node]
        new_parent = int(self.graph.indices[entry])
        self.children[old_parent].remove(node)
        self.children[new_parent].append(node)
        self.parent[node] = new_parent
        self.length[node] = float(self.graph.data[entry])

        if old_parent != self.centre:
            self._update_branch(old_parent)
        self._update_branch(node)

    def _subtree(self, top: int) -> list[int]:
        """Return the nodes of a subtree in breadth-first order, so parents come first."""
        nodes = [top]
        for node in nodes:
            nodes += self.children[node]
        return nodes

    def _update_branch(self, member: int) -> None:
        """Recompute the masses, loads and capacities of the branch that contains a node."""
        top = member
        while self.parent[top] != self.centre:
            top = self.parent[top]
        branch = self._subtree(top)
        self._update_loads(branch)
        self._update_capacities(branch)

    def _update_loads(self, branch: list[int]) -> None:
        """Apply the recurrence for masses and loads, from the leaves up."""
        mass, load = self.mass, self.load
        for node in reversed(branch):
            mass[node] = 1 + sum([load[child] for child in self.children[node]])
            inverse_load = 1 / mass[node] - self.target * self.length[node]
            load[node] = 1 / inverse_load if inverse_load > 0 else 0.0
            self.overloaded.pop(node, None)
            if inverse_load <= 0:
                self.overloaded[node] = None

    def _update_capacities(self, branch: list[int]) -> None:
        """Recompute the capacities, from the top down.

        1. A node's load may grow by the capacity of its parent, up to `max_load`.
        2. Solved for the mass, the recurrence is mass = 1 / (s * length + 1 / load). With
           `max_load`, it gives the largest mass that the node may have.
        3. The node's capacity is that mass less its present one.
        """
        mass, load = self.mass, self.load
        for node in branch:
            parent = self.parent[node]
            is_overloaded = not load[node]  # Any other node has a load of at least 1.
            if is_overloaded or self.capacity[parent] <= 0:
                self.capacity[node] = self.max_capacity[node] = 0.0
                continue

            scaled_length = self.target * self.length[node]
            max_load = self.capacity[parent] + load[node]
            self.capacity[node] = 1 / (scaled_length + 1 / max_load) - mass[node]
            # Without other subtrees, the load may reach the parent's `max_capacity`, and the
            # present mass is 1.
            self.max_capacity[node] = 1 / (scaled_length + 1 / self.max_capacity[parent]) - 1
