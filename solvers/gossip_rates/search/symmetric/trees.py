"""Closed-form rates on trees: maximum algebraic connectivity and minimum total resistance.

The tree has n nodes and m = n - 1 edges. Edge e joins the two nodes `view.ends[e]`, and each
exchange on it costs `view.cost[e]`. The total of rate * cost is limited, and both functions return
the optimal rates up to a common factor.

`tree_mixing` maximises the algebraic connectivity lambda_2 (Fiedler 1990). Give each edge the
length sqrt(cost). The centre of gravity is the point of the tree, on a node or inside an edge, with
the smallest sum of squared distances to all nodes. That sum is 1 / lambda_2 at a total cost of 1.
The centre splits the tree into branches, and the moment of a branch or subtree is the sum of its
nodes' distances from the centre.
"""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.view import NetworkView


@dataclass(frozen=True, slots=True)
class RootedTree:
    """A rooted tree, as parent pointers in breadth-first order."""

    order: IntArray
    """The nodes, parents before children; the root is first."""
    parent: IntArray
    """The parent of each node, shape (n,)."""
    parent_edge: IntArray
    """The edge from each node to its parent, shape (n,); -1 at the root."""
    lower_end: IntArray
    """The end of each edge that is farther from the root, shape (m,)."""

    def subtree_sums(self, values: FloatArray) -> FloatArray:
        """Return the sum of values over the subtree below each node, itself included."""
        total: list[float] = values.tolist()
        parent: list[int] = self.parent.tolist()
        for node in self.order[:0:-1].tolist():  # From the leaves up, without the root.
            total[parent[node]] += total[node]
        return np.array(total)


class _Centre(NamedTuple):
    """A point of the tree: `node` itself, or at a positive `offset` on its edge to `neighbour`."""

    node: int
    neighbour: int
    offset: float


def rooted(view: NetworkView, root: int) -> RootedTree:
    """Return the tree rooted at a node."""
    from scipy import sparse
    from scipy.sparse import csgraph

    i, j = view.ends.T
    shape = (view.nodes, view.nodes)
    graph = sparse.csr_array((np.ones(view.edges), (i, j)), shape=shape)
    order, parent = csgraph.breadth_first_order(graph, root, directed=False)

    lower_end = np.where(parent[j] == i, j, i)
    parent_edge = np.full(view.nodes, -1, dtype=np.int64)
    parent_edge[lower_end] = np.arange(view.edges)
    return RootedTree(order.astype(np.int64), parent.astype(np.int64), parent_edge, lower_end)


def tree_mixing(view: NetworkView) -> tuple[FloatArray, FloatArray]:
    """Return the rates of maximum lambda_2, shape (m,), and the dual solution that proves them.

    The dual solution X, shape (n, 2), places each node in the plane at its distance from the
    centre of gravity.
    """
    length = np.sqrt(view.cost)
    centre = _centre_of_gravity(view, rooted(view, 0), length)
    tree = rooted(view, centre.node)
    distance, branch = _distances(view, tree, length, centre)

    # Each branch lies on a ray, in directions that put the mean of all points at the origin.
    branch_moment = np.bincount(branch, distance).astype(np.float64)
    points = distance[:, None] * _directions(branch_moment)[branch]

    # With the Laplacian L of the rates, L X = lambda_2 X. Sum its rows over the subtree below an
    # edge. On the left, the edges within the subtree cancel, and on the right all points lie on one
    # ray. This leaves rate * length = lambda_2 * moment, and lambda_2 is the common factor.
    rate: FloatArray = tree.subtree_sums(distance)[tree.lower_end] / length
    return rate, points


def _centre_of_gravity(view: NetworkView, tree: RootedTree, length: FloatArray) -> _Centre:
    """Return the centre of gravity, by walking down from the root of `tree`.

    During the walk, moments are measured from the current node. A small move towards a child brings
    the nodes of its subtree closer, and all others farther. The sum of squared distances falls if
    the subtree has more than half of the total moment, so the walk goes on while some child's does.
    """
    parent_length = np.where(tree.parent_edge >= 0, length[tree.parent_edge], 0.0)
    subtree_size = tree.subtree_sums(np.ones(view.nodes))
    # For each node, the sum of the distances from its parent to all nodes of its subtree.
    # Each edge on the way counts once for every node below it.
    moment = tree.subtree_sums(subtree_size * parent_length)

    # The children of node v are by_parent[first_child[v] : first_child[v + 1]].
    non_roots = tree.order[1:]
    by_parent = non_roots[np.argsort(tree.parent[non_roots], kind="stable")]
    first_child = np.searchsorted(tree.parent[by_parent], np.arange(view.nodes + 1))

    node = int(tree.order[0])
    moment_above = 0.0  # The sum of the distances from `node` to the nodes outside its subtree.
    while True:
        children = by_parent[first_child[node] : first_child[node + 1]]
        if not len(children):
            return _Centre(node, node, 0.0)
        total = moment_above + float(moment[children].sum())
        heaviest = int(children[moment[children].argmax()])
        if 2 * moment[heaviest] <= total:
            return _Centre(node, node, 0.0)

        # A move by x towards the child lowers the moment of its side by x per node, and raises that
        # of the other side by x per node. Their difference thus falls by n x, and is zero at the
        # centre. If that point lies beyond the child, the walk goes on from the child.
        offset = (2 * float(moment[heaviest]) - total) / view.nodes
        if offset < parent_length[heaviest]:
            return _Centre(node, heaviest, offset)

        nodes_above = view.nodes - float(subtree_size[heaviest])
        moment_above = total - float(moment[heaviest])
        moment_above += float(parent_length[heaviest]) * nodes_above
        node = heaviest


def _distances(
    view: NetworkView, tree: RootedTree, length: FloatArray, centre: _Centre
) -> tuple[FloatArray, IntArray]:
    """Return each node's distance from the centre, and its branch; the root is `centre.node`."""
    root, neighbour, offset = centre
    is_inside_edge = offset > 0
    parents = tree.parent.tolist()
    parent_edges = tree.parent_edge.tolist()

    distance = [0.0] * view.nodes
    branch = [0] * view.nodes
    distance[root] = offset
    for index, node in enumerate(tree.order[1:].tolist()):
        parent = parents[node]
        edge_length = float(length[parent_edges[node]])
        if is_inside_edge and node == neighbour:
            # A centre inside an edge has two branches: 0 on the root's side, and 1 on this side.
            distance[node] = edge_length - offset
            branch[node] = 1
        elif not is_inside_edge and parent == root:
            # A centre on a node has one branch for each child, and these come first in the order.
            distance[node] = distance[parent] + edge_length
            branch[node] = index
        else:
            distance[node] = distance[parent] + edge_length
            branch[node] = branch[parent]
    return np.array(distance), np.array(branch, dtype=np.int64)


def _directions(moment: FloatArray) -> FloatArray:
    """Return a unit vector for each branch, shape (branches, 2), with sum(moment * vector) = 0."""
    opposite_directions = np.array([[1.0, 0.0], [-1.0, 0.0]])
    if len(moment) <= 2:
        return opposite_directions[: len(moment)]

    # No branch at the centre of gravity has more than half of the total moment. Adding each branch,
    # largest first, to the lightest of three groups keeps that true of the groups. Their moments
    # are thus the side lengths of a triangle, whose sides sum to zero as vectors.
    group = np.zeros(len(moment), dtype=np.int64)
    sides = np.zeros(3)
    for branch in np.argsort(-moment).tolist():
        group[branch] = int(sides.argmin())
        sides[group[branch]] += float(moment[branch])

    a, b, c = sides.tolist()
    is_degenerate = c == 0 or a >= b + c or b >= a + c or c >= a + b
    if is_degenerate:
        # The triangle is flat, so the longest side balances the other two, up to rounding.
        return opposite_directions[np.where(group == int(sides.argmax()), 0, 1)]

    # The directions must satisfy a first + b second + c third = 0. Then |a first + b second| = c,
    # which gives the cosine of the angle between the first two.
    cosine = (c * c - a * a - b * b) / (2 * a * b)
    first = np.array([1.0, 0.0])
    second = np.array([cosine, np.sqrt(max(0.0, 1 - cosine * cosine))])
    third = -(a * first + b * second) / c
    return np.array([first, second, third])[group]


def tree_resistance(view: NetworkView) -> FloatArray:
    """Return the rates of minimum total effective resistance, shape (m,).

    An edge with k nodes on one side lies between k (n - k) pairs of nodes. Its optimal rate is
    proportional to sqrt(k (n - k) / cost) (Ghosh, Boyd and Saberi 2008).
    """
    tree = rooted(view, 0)
    nodes_below = tree.subtree_sums(np.ones(view.nodes))[tree.lower_end]
    rate: FloatArray = np.sqrt(nodes_below * (view.nodes - nodes_below) / view.cost)
    return rate
