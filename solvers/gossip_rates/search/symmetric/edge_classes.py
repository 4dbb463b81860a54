"""Classes of equivalent edges by two-dimensional Weisfeiler-Leman refinement, with hashing.

Two node pairs (i, j) keep the same colour while their multisets of colours of (i, k) and (k, j),
over all k, agree (Weisfeiler and Leman 1968). A random matrix product hashes these multisets. Edges
in one orbit always share a class, but the converse can fail, as on strongly regular graphs.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.gossip_rates.view import NetworkView

PRIME = 1_048_573
"""Products of two residues, summed over 4,000 nodes, stay exact in double precision."""
HASHES_PER_ROUND = 2
"""Independent hashes per round; two pairs are confused once in PRIME^2."""


def edge_classes(view: NetworkView) -> IntArray:
    """Return the class of each edge, shape (m,), numbered from 0 without gaps."""
    i, j = view.ends.T
    colour = np.zeros((view.nodes, view.nodes), dtype=np.int64)
    kinds = np.stack([view.cost, view.duration, view.min_rate, view.max_rate], axis=1)
    kind = np.unique(kinds, axis=0, return_inverse=True)[1].ravel()
    colour[i, j] = colour[j, i] = kind + 2
    np.fill_diagonal(colour, 1)
    if limits := [each for each in (view.concurrency, view.nic_time) if each is not None]:
        kind = np.unique(np.stack(limits, axis=1), axis=0, return_inverse=True)[1].ravel()
        np.fill_diagonal(colour, int(colour.max()) + 1 + kind)
    colour = _refine(_compact(colour))
    first, second = colour[i, j], colour[j, i]
    pair = np.stack([np.minimum(first, second), np.maximum(first, second)], axis=1)
    label: IntArray = np.unique(pair, axis=0, return_inverse=True)[1].ravel()
    return label


def min_class_count(view: NetworkView) -> int:
    """Return a lower bound on the classes of edges, by colour refinement of the nodes alone.

    This is much cheaper than `edge_classes`, each of whose rounds multiplies dense matrices.
    """
    rng = np.random.default_rng(0)
    colour, count = np.zeros(view.nodes, dtype=np.int64), 0
    while (distinct := int(colour.max()) + 1) > count:
        count = distinct
        mark = rng.integers(1, PRIME, count)[colour]
        seen = np.bincount(view.ends.ravel(), mark[view.ends[:, ::-1]].ravel(), view.nodes)
        colour = _compact(colour * PRIME + seen.astype(np.int64) % PRIME)
    return len(np.unique(np.sort(colour[view.ends], axis=1) @ (count, 1)))


def _refine(colour: IntArray) -> IntArray:
    """Return the colours once no round splits any of them."""
    rng = np.random.default_rng(0)
    count = int(colour.max()) + 1
    while True:
        columns = [colour]
        for _ in range(HASHES_PER_ROUND):
            left, right = rng.integers(1, PRIME, (2, count)).astype(np.float64)
            columns.append((left[colour] @ right[colour] % PRIME).astype(np.int64))
        for column in columns[1:]:
            colour = _compact(colour * PRIME + column)
        distinct = int(colour.max()) + 1
        if distinct == count or distinct == colour.size:
            return colour
        count = distinct


def _compact(colour: IntArray) -> IntArray:
    """Return the colours numbered from 0 without gaps."""
    return np.unique(colour, return_inverse=True)[1].reshape(colour.shape)
