"""Closed-form fastest mixing on Cartesian products of paths, cycles and complete graphs.

These include grids, tori and hypercubes. Concatenating the optimal embeddings of the factors
preserves edge lengths and adds the variances. Factors with n_1, n_2 nodes and optimal algebraic
connectivities l_1, l_2 thus give 1 / lambda_2* = n_2 / l_1 + n_1 / l_2. Every copy of a factor gets
its optimal rates, scaled to the connectivity lambda_2*.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.input.fields import Family
from planner.models.gossip_rates.view import NetworkView

MAX_COMPLETE_NODES = 1_500
"""A complete network needs as many dimensions as it has nodes."""


@dataclass(frozen=True, slots=True)
class Factor:
    """A factor graph, with its optimal rates and its optimal embedding (the dual solution)."""

    nodes: int
    connectivity: float
    """lambda_2* of a budget of 1."""
    points: FloatArray
    """Centred, no edge longer than 1."""
    rate: FloatArray
    """Rate of the edge from each node to the next, or to all later ones; see `rate_of`."""
    wraps: bool = False

    def rate_of(self, first: IntArray, second: IntArray) -> FloatArray:
        """Return the best rates of edges for a budget of 1."""
        low, high = np.minimum(first, second), np.maximum(first, second)
        closing = self.wraps & (high - low > 1)
        rate: FloatArray = self.rate[np.where(closing, high, low)]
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
    return Factor(nodes, connectivity, points, np.full(nodes, 1 / nodes), wraps=True)


def complete(nodes: int) -> Factor:
    """Return the complete graph: equal rates, embedded as a regular simplex."""
    points = (np.eye(nodes) - 1 / nodes) / math.sqrt(2)
    equal = np.full(nodes, 2 / (nodes * (nodes - 1)))
    return Factor(nodes, 2 / (nodes - 1), points, equal)


def factors_of(family: Family) -> tuple[Factor, ...] | None:
    """Return the factors in the row-major order of the nodes; `None` for other families."""
    name, size = family.family, family.size
    if name == "complete" and size[0] > MAX_COMPLETE_NODES:
        return None
    makers: dict[str, Callable[[], tuple[Factor, ...]]] = {
        "path": lambda: (path(size[0]),),
        "cycle": lambda: (cycle(size[0]),),
        "complete": lambda: (complete(size[0]),),
        "grid": lambda: tuple(path(side) for side in size if side > 1),
        "torus": lambda: tuple(cycle(side) if side > 2 else path(2) for side in size if side > 1),
        "hypercube": lambda: (path(2),) * size[0],
        "ladder": lambda: tuple(path(side) for side in (2, size[0]) if side > 1),
    }
    return makers[name]() if name in makers else None


def is_edge_transitive(family: Family) -> bool:
    """Return whether symmetry maps every edge to every other, so that equal rates are best."""
    name, size = family.family, family.size
    if name == "torus":
        return len(set(size)) == 1
    return name in ("cycle", "complete", "complete_bipartite", "hypercube", "star")


def product_mixing(view: NetworkView, factors: tuple[Factor, ...]) -> tuple[FloatArray, FloatArray]:
    """Return the optimal rates up to scale, shape (m,), and the embedding, shape (n, r)."""
    sides = tuple(factor.nodes for factor in factors)
    position = np.stack(np.unravel_index(np.arange(view.nodes), sides), axis=1)
    points = np.hstack([f.points[position[:, axis]] for axis, f in enumerate(factors)])
    first, second = position[view.ends[:, 0]], position[view.ends[:, 1]]
    axis_of, rate = (first != second).argmax(axis=1), np.empty(view.edges)
    for axis, factor in enumerate(factors):
        on_axis = axis_of == axis
        rate[on_axis] = (
            factor.rate_of(first[on_axis, axis], second[on_axis, axis]) / factor.connectivity
        )
    return rate, points


def bipartite_points(left: int, right: int) -> FloatArray:
    """Return the optimal embedding of K_(left, right): the larger side encircles the smaller."""
    small, large = sorted((left, right))
    if large == 1:
        return np.array([[0.5], [-0.5]])
    angle = 2 * math.pi * np.arange(large) / large
    circle = np.stack([np.cos(angle), np.sin(angle)], axis=1)
    middle = np.zeros((small, 2))
    return np.vstack([middle, circle] if left <= right else [circle, middle])
