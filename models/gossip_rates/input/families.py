"""Generators of standard graph families (paths, grids, tori, random graphs) as edge arrays.

A graph is given by its family and its `size`, whose numbers are the arguments of the family's
generator. Nodes are numbered from 0, and a generator returns the two nodes of each edge, (m, 2).
"""

import math
from collections.abc import Callable
from typing import Literal

import numpy as np

from planner.models.base.arrays import IntArray

MAX_NODES = 1_000_000
"""The largest generated graph that validation accepts."""
MAX_SWITCHING_PASSES = 1_000
"""Passes after which the repair of a random regular graph gives up."""


FamilyName = Literal[
    "path",
    "cycle",
    "star",
    "complete",
    "complete_bipartite",
    "grid",
    "torus",
    "hypercube",
    "exponential",
    "barbell",
    "lollipop",
    "wheel",
    "ladder",
    "binary_tree",
    "random_tree",
    "random_regular",
]


def edges_of(family: FamilyName, size: tuple[int, ...], seed: int = 0) -> IntArray:
    """Return the edges of a family, shape (m, 2), each once with the smaller end first."""
    if family == "random_tree":
        return _random_tree(*size, seed=seed)
    if family == "random_regular":
        return _random_regular(*size, seed=seed)

    a, b = _GENERATORS[family](*size).T
    nodes = node_count(family, size)

    # Sort the edges and drop duplicates. One integer key per edge sorts much faster than rows.
    # The key of the edge (i, j) with i < j is i * nodes + j, which `divmod` decodes.
    key = np.sort(np.minimum(a, b) * nodes + np.maximum(a, b))
    is_first = np.diff(key, prepend=-1) > 0
    return np.stack(np.divmod(key[is_first], nodes), axis=1)


def node_count(family: FamilyName, size: tuple[int, ...]) -> int:
    """Return the number of nodes of a family."""
    return _NODE_COUNTS[family](*size)


def _path_from(first: int, count: int) -> IntArray:
    """Return the path through `count` consecutive nodes, starting at node `first`."""
    start = np.arange(first, first + count - 1)
    return np.stack([start, start + 1], axis=1)


def _path(n: int) -> IntArray:
    return _path_from(0, n)


def _cycle(n: int) -> IntArray:
    return np.vstack([_path_from(0, n), [[0, n - 1]]])


def _star(n: int) -> IntArray:
    return np.stack([np.zeros(n - 1, dtype=np.int64), np.arange(1, n)], axis=1)


def _complete(n: int, first: int = 0) -> IntArray:
    return np.stack(np.triu_indices(n, 1), axis=1) + first


def _complete_bipartite(a: int, b: int) -> IntArray:
    left, right = np.meshgrid(np.arange(a), a + np.arange(b), indexing="ij")
    return np.stack([left.ravel(), right.ravel()], axis=1)


def _lattice(sides: tuple[int, ...], *, wrap: bool) -> IntArray:
    """Return the edges between neighbours along each axis; `wrap` also joins opposite faces."""
    node = np.arange(math.prod(sides)).reshape(sides)
    edges = []
    for axis, side in enumerate(sides):
        edges.append(_pairs(node.take(range(side - 1), axis), node.take(range(1, side), axis)))
        if wrap and side > 2:  # On a shorter side, the faces are already neighbours or coincide.
            edges.append(_pairs(node.take([0], axis), node.take([side - 1], axis)))
    return np.vstack(edges)


def _pairs(a: IntArray, b: IntArray) -> IntArray:
    return np.stack([a.ravel(), b.ravel()], axis=1)


def _grid(*sides: int) -> IntArray:
    return _lattice(sides, wrap=False)


def _torus(*sides: int) -> IntArray:
    return _lattice(sides, wrap=True)


def _hypercube(dimension: int) -> IntArray:
    """Join the nodes whose numbers differ in one bit."""
    node = np.arange(2**dimension)
    return np.vstack([_pairs(node, node ^ (1 << bit)) for bit in range(dimension)])


def _exponential(n: int) -> IntArray:
    """Join each node to those 1, 2, 4, ... places further round a ring."""
    node = np.arange(n)
    return np.vstack([_pairs(node, (node + 2**k) % n) for k in range((n - 1).bit_length())])


def _barbell(clique: int) -> IntArray:
    """Join two complete graphs of `clique` nodes each by one edge."""
    bridge = np.array([[clique - 1, clique]])
    return np.vstack([_complete(clique), _complete(clique, clique), bridge])


def _lollipop(clique: int, path: int) -> IntArray:
    """Attach a path of `path` further nodes to a complete graph of `clique` nodes."""
    return np.vstack([_complete(clique), _path_from(clique - 1, path + 1)])


def _wheel(n: int) -> IntArray:
    """Join the hub, node 0, to each node of a cycle through the other n - 1."""
    rim = np.vstack([_path_from(1, n - 1), [[1, n - 1]]])
    return np.vstack([_star(n), rim])


def _ladder(rungs: int) -> IntArray:
    return _grid(2, rungs)


def _binary_tree(depth: int) -> IntArray:
    child = np.arange(1, 2 ** (depth + 1) - 1)
    return _pairs((child - 1) // 2, child)


def _random_tree(n: int, *, seed: int) -> IntArray:
    """Each node hangs off an earlier one chosen at random (random recursive tree)."""
    child = np.arange(1, n)
    parent = (np.random.default_rng(seed).random(n - 1) * child).astype(np.int64)
    return _pairs(parent, child)


def _random_regular(n: int, degree: int, *, seed: int) -> IntArray:
    """Sample the configuration model, and remove loops and parallel edges by random switches."""
    rng = np.random.default_rng(seed)
    pairs = rng.permutation(np.repeat(np.arange(n), degree)).reshape(-1, 2)

    for _ in range(MAX_SWITCHING_PASSES):
        pairs = np.sort(pairs, axis=1)
        key = pairs[:, 0] * n + pairs[:, 1]
        order = np.argsort(key, kind="stable")

        # An edge is invalid if it is a loop, or equals its predecessor in sorted order.
        is_invalid = pairs[:, 0] == pairs[:, 1]
        is_invalid[order[1:]] |= key[order[1:]] == key[order[:-1]]
        invalid = np.flatnonzero(is_invalid)
        if not len(invalid):
            return pairs[order]

        # Swapping one end with a random other edge preserves all degrees.
        partners = rng.permutation(len(pairs))[: len(invalid)]
        for edge, partner in zip(invalid.tolist(), partners.tolist(), strict=True):
            pairs[edge, 1], pairs[partner, 1] = pairs[partner, 1], pairs[edge, 1]

    raise ValueError(f"no {degree}-regular graph on {n} nodes was found")


def _product(*sides: int) -> int:
    return math.prod(sides)


_GENERATORS: dict[str, Callable[..., IntArray]] = {
    "path": _path,
    "cycle": _cycle,
    "star": _star,
    "complete": _complete,
    "complete_bipartite": _complete_bipartite,
    "grid": _grid,
    "torus": _torus,
    "hypercube": _hypercube,
    "exponential": _exponential,
    "barbell": _barbell,
    "lollipop": _lollipop,
    "wheel": _wheel,
    "ladder": _ladder,
    "binary_tree": _binary_tree,
}
_NODE_COUNTS: dict[str, Callable[..., int]] = {
    "complete_bipartite": lambda a, b: a + b,
    "grid": _product,
    "torus": _product,
    "hypercube": lambda dimension: 2**dimension,
    "barbell": lambda clique: 2 * clique,
    "lollipop": lambda clique, path: clique + path,
    "ladder": lambda rungs: 2 * rungs,
    "binary_tree": lambda depth: 2 ** (depth + 1) - 1,
    "random_regular": lambda n, degree: n,
    **dict.fromkeys(("path", "cycle", "star", "complete", "wheel", "random_tree"), lambda n: n),
    "exponential": lambda n: n,
}
