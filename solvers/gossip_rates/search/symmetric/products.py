"""Closed-form fastest mixing on Cartesian products of paths, cycles and complete graphs.

Fastest mixing maximises the algebraic connectivity lambda_2 over edge rates with a total of 1. Its
dual embeds the nodes as points of maximum variance, such that no edge is longer than 1. At the
optimum, 1 / lambda_2 is the sum of the squared norms of the centred points.

Grids, tori and hypercubes are such products. Take two factors with n_1 and n_2 nodes, and optimal
connectivities l_1 and l_2. Concatenating their points preserves the edge lengths. It repeats each
point of the first factor n_2 times, and each point of the second n_1 times, so

    1 / lambda_2 = n_2 / l_1 + n_1 / l_2.

Every copy of a factor gets that factor's optimal rates, scaled so that all factors have the same
connectivity.
"""

import math
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.input.fields import Family
from planner.models.gossip_rates.view import NetworkView

MAX_COMPLETE_NODES = 1_500
"""Size limit of a complete graph, whose embedding has as many dimensions as nodes."""


@dataclass(frozen=True, slots=True)
class Factor:
    """A factor graph, with its optimal rates and its optimal embedding (the dual solution)."""

    nodes: int
    connectivity: float
    """The optimal lambda_2 for a total rate of 1."""
    points: FloatArray
    """The centred embedding, with one row per node."""
    rate: FloatArray
    """For each node, the optimal rate of its edges to higher-numbered nodes."""
    is_cycle: bool = False
    """Whether the last node has an edge back to node 0; the last entry of `rate` belongs to it."""

    def rate_of(self, first: IntArray, second: IntArray) -> FloatArray:
        """Return the optimal rates of the edges between the nodes `first` and `second`."""
        low, high = np.minimum(first, second), np.maximum(first, second)
        closes_cycle = self.is_cycle & (high - low > 1)
        rate: FloatArray = self.rate[np.where(closes_cycle, high, low)]
        return rate


def path(nodes: int) -> Factor:
    """Return the path, whose edge (i, i + 1) has a rate proportional to (i + 1) (n - i - 1)."""
    position = np.arange(nodes, dtype=np.float64)
    weight = (position + 1) * (nodes - position - 1)
    connectivity = 12 / (nodes * (nodes**2 - 1))
    return Factor(nodes, connectivity, position[:, None] - position.mean(), weight / weight.sum())


def cycle(nodes: int) -> Factor:
    """Return the cycle: equal rates, embedded as a regular polygon."""
    angle = 2 * math.pi * np.arange(nodes) / nodes
    points = np.stack([np.cos(angle), np.sin(angle)], axis=1) / (2 * math.sin(math.pi / nodes))
    connectivity = 2 * (1 - math.cos(2 * math.pi / nodes)) / nodes
    return Factor(nodes, connectivity, points, np.full(nodes, 1 / nodes), is_cycle=True)


def complete(nodes: int) -> Factor:
    """Return the complete graph: equal rates, embedded as a regular simplex."""
    points = (np.eye(nodes) - 1 / nodes) / math.sqrt(2)
    equal = np.full(nodes, 2 / (nodes * (nodes - 1)))
    return Factor(nodes, 2 / (nodes - 1), points, equal)


def factors_of(family: Family) -> tuple[Factor, ...] | None:
    """Return the factors of a named family of graphs, or `None` if it has no closed form here.

    The nodes of the product are numbered in row-major order of these factors. `family.size` has the
    sides of a grid or torus, the dimension of a hypercube, the rungs of a ladder, or else the
    number of nodes.
    """
    name, size = family.family, family.size
    if name == "path":
        return (path(size[0]),)
    if name == "cycle":
        return (cycle(size[0]),)
    if name == "complete" and size[0] <= MAX_COMPLETE_NODES:
        return (complete(size[0]),)
    if name == "hypercube":
        return (path(2),) * size[0]

    # A side of length 1 has no edges, and a ring of two nodes has a single edge.
    if name == "grid":
        return tuple(path(side) for side in size if side > 1)
    if name == "ladder":
        return tuple(path(side) for side in (2, size[0]) if side > 1)
    if name == "torus":
        return tuple(cycle(side) if side > 2 else path(2) for side in size if side > 1)
    return None


def is_edge_transitive(family: Family) -> bool:
    """Return whether symmetry maps every edge to every other, so that equal rates are best."""
    name, size = family.family, family.size
    if name == "torus":
        return len(set(size)) == 1
    return name in ("cycle", "complete", "complete_bipartite", "hypercube", "star")


def product_mixing(view: NetworkView, factors: tuple[Factor, ...]) -> tuple[FloatArray, FloatArray]:
    """Return the optimal rate of each edge, up to a common factor, and the point of each node."""
    # A node's coordinate on each axis is a node of that factor, shape (nodes, factors).
    sides = tuple(factor.nodes for factor in factors)
    coordinates = np.stack(np.unravel_index(np.arange(view.nodes), sides), axis=1)
    points = np.hstack([factor.points[coordinates[:, axis]] for axis, factor in enumerate(factors)])

    # The ends of an edge differ on exactly one axis, and the edge belongs to that factor.
    i, j = view.ends.T  # The two nodes of each edge.
    first, second = coordinates[i], coordinates[j]  # Both have shape (edges, factors).
    axis_of_edge = (first != second).argmax(axis=1)
    rate = np.empty(view.edges)
    for axis, factor in enumerate(factors):
        on_axis = axis_of_edge == axis
        factor_rate = factor.rate_of(first[on_axis, axis], second[on_axis, axis])
        rate[on_axis] = factor_rate / factor.connectivity
    return rate, points


def bipartite_points(left: int, right: int) -> FloatArray:
    """Return the optimal embedding of a complete bipartite graph with sides of these sizes.

    The nodes of the larger side lie on a unit circle, and those of the smaller side at its centre.
    """
    small, large = sorted((left, right))
    if large == 1:  # A single edge; a circle of one point would not be centred.
        return np.array([[0.5], [-0.5]])

    angle = 2 * math.pi * np.arange(large) / large
    circle = np.stack([np.cos(angle), np.sin(angle)], axis=1)
    middle = np.zeros((small, 2))
    return np.vstack([middle, circle] if left <= right else [circle, middle])
