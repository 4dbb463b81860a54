"""Closed-form rates on trees: maximum algebraic connectivity and minimum total resistance."""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.view import NetworkView


@dataclass(frozen=True, slots=True)
class RootedTree:
    """A rooted tree, as parent pointers in breadth-first order."""

    order: IntArray
    """Nodes, parents before children; the root first."""
    parent: IntArray
    edge: IntArray
    """Edge to the parent, shape (n,); -1 at the root."""

    def subtree_sums(self, values: FloatArray) -> FloatArray:
        """Return the sum of values over the subtree below each node, itself included."""
        total: list[float] = values.tolist()
        parent: list[int] = self.parent.tolist()
        for node in self.order[:0:-1].tolist():
            total[parent[node]] += total[node]
        return np.array(total)


def rooted(view: NetworkView, root: int) -> RootedTree:
    """Return the tree rooted at a node."""
    from scipy import sparse
    from scipy.sparse import csgraph

    i, j = view.ends.T
    shape = (view.nodes, view.nodes)
    graph = sparse.csr_array((np.ones(view.edges), (i, j)), shape=shape)
    order, parent = csgraph.breadth_first_order(graph, root, directed=False)
    edge = np.full(view.nodes, -1, dtype=np.int64)
    below = np.where(parent[j] == i, j, i)
    edge[below] = np.arange(view.edges)
    return RootedTree(order.astype(np.int64), parent.astype(np.int64), edge)


def tree_mixing(view: NetworkView) -> tuple[FloatArray, FloatArray]:
    """Return the fastest mixing rates up to scale, (m,), and their dual embedding, (n, 2).

    Give each edge the length sqrt(cost). The optimal lambda_2 is the inverse of the smallest sum of
    squared distances to a point on the tree, its centre of gravity (Fiedler 1990). Each branch at
    that point is embedded as a ray, in directions that centre the embedding X. The equation L X =
    lambda_2 X then gives the rates edge by edge.
    """
    tree, length = rooted(view, 0), np.sqrt(view.cost)
    node, neighbour, offset = _centre_of_gravity(view, tree, length)
    centred_tree = rooted(view, node)
    distance, branch = _distances(view, centred_tree, length, offset, neighbour)
    moment = np.bincount(branch, distance)
    direction = _directions(moment.astype(np.float64))
    points = distance[:, None] * direction[branch]
    subtree_moment = centred_tree.subtree_sums(distance)
    below = np.empty(view.edges, dtype=np.int64)
    below[centred_tree.edge[centred_tree.order[1:]]] = centred_tree.order[1:]
    rate: FloatArray = subtree_moment[below] / length
    return rate, points


def _centre_of_gravity(
    view: NetworkView, tree: RootedTree, length: FloatArray
) -> tuple[int, int, float]:
    """Return the centre of gravity as a node, a neighbour, and the distance towards that.

    The walk descends while one branch holds more than half of the sum of distances.
    """
    step = np.where(tree.edge >= 0, length[tree.edge], 0.0)
    count = tree.subtree_sums(np.ones(view.nodes))
    # Distances below a node, summed as seen from its parent.
    moment = tree.subtree_sums(count * step)
    children = np.argsort(tree.parent[tree.order[1:]], kind="stable")
    child = tree.order[1:][children]
    first = np.searchsorted(tree.parent[child], np.arange(view.nodes + 1))
    node, above = int(tree.order[0]), 0.0
    while True:
        below = child[first[node] : first[node + 1]]
        total = above + float(moment[below].sum())
        heavy = int(below[moment[below].argmax()]) if len(below) else -1
        if heavy < 0 or 2 * moment[heavy] <= total:
            return node, node, 0.0
        offset = (2 * float(moment[heavy]) - total) / view.nodes
        if offset < step[heavy]:
            return node, heavy, offset
        above = (
            total - float(moment[heavy]) + float(step[heavy]) * (view.nodes - float(count[heavy]))
        )
        node = heavy


def _distances(
    view: NetworkView, centred_tree: RootedTree, length: FloatArray, offset: float, neighbour: int
) -> tuple[FloatArray, IntArray]:
    """Return each node's distance from the centre of gravity, and its branch."""
    distance, branch = [0.0] * view.nodes, [0] * view.nodes
    root = int(centred_tree.order[0])
    parent = centred_tree.parent.tolist()
    edge = centred_tree.edge.tolist()
    inside = offset > 0
    distance[root] = offset
    for index, node in enumerate(centred_tree.order[1:].tolist()):
        above, step = parent[node], float(length[edge[node]])
        if inside:
            # The centre lies inside the edge from the root to `neighbour`: there are two branches.
            across = node == neighbour and above == root
            distance[node] = step - offset if across else distance[above] + step
            branch[node] = 1 if across else branch[above]
        else:
            distance[node] = distance[above] + step
            branch[node] = index if above == root else branch[above]
    return np.array(distance), np.array(branch, dtype=np.int64)


def _directions(moment: FloatArray) -> FloatArray:
    """Return unit vectors, shape (branches, 2), with sum of moment times vector zero.

    Three groups, none above half of the whole, form the sides of a triangle.
    """
    if len(moment) <= 2:
        return np.array([[1.0, 0.0], [-1.0, 0.0]])[: len(moment)]
    group, sides = np.zeros(len(moment), dtype=np.int64), np.zeros(3)
    for branch in np.argsort(-moment).tolist():
        group[branch] = int(sides.argmin())
        sides[group[branch]] += float(moment[branch])
    a, b, c = sides.tolist()
    if c == 0 or a >= b + c or b >= a + c or c >= a + b:
        # A degenerate triangle has two equal halves. Centring later absorbs the rounding error.
        return np.array([[1.0, 0.0], [-1.0, 0.0], [-1.0, 0.0]])[
            np.where(group == int(sides.argmax()), 0, 1)
        ]
    cosine = (c * c - a * a - b * b) / (2 * a * b)
    second = np.array([cosine, np.sqrt(max(0.0, 1 - cosine * cosine))])
    third = -(a * np.array([1.0, 0.0]) + b * second) / c
    return np.array([[1.0, 0.0], second, third])[group]


def tree_resistance(view: NetworkView) -> FloatArray:
    """Return the rates of least total resistance, up to scale, shape (m,).

    An edge with k nodes on one side stands between k (n - k) pairs (Ghosh, Boyd, Saberi 2008).
    """
    tree = rooted(view, 0)
    count = tree.subtree_sums(np.ones(view.nodes))
    below = np.empty(view.edges, dtype=np.int64)
    below[tree.edge[tree.order[1:]]] = tree.order[1:]
    side = count[below]
    rate: FloatArray = np.sqrt(side * (view.nodes - side) / view.cost)
    return rate
