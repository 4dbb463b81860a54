"""Classes of equivalent edges by two-dimensional Weisfeiler-Leman refinement, with hashing.

Edges that a symmetry of the network maps to each other (an orbit) can share one rate. To find them,
every ordered pair of nodes (i, j) gets a colour. Two pairs keep the same colour while their
multisets of the colours of (i, k) and (k, j), over all k, agree (Weisfeiler and Leman 1968). A
random matrix product hashes these multisets.

Edges in one orbit always share a class, but the converse can fail, as on strongly regular graphs.

`view.ends`, of shape (m, 2), has the two nodes of each edge.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.gossip_rates.view import NetworkView

PRIME = 1_048_573
"""Modulus of the hashes. Products of two residues, summed over 4,000 nodes, are exact as floats."""
HASHES_PER_ROUND = 2
"""Independent hashes per round; two pairs are confused once in PRIME^2."""


def edge_classes(view: NetworkView) -> IntArray:
    """Return the class of each edge, shape (m,), numbered from 0 without gaps."""
    # Initial colours: 0 for non-edges, 1 on the diagonal, and from 2 for each kind of edge. Edges
    # are of one kind if they agree in their cost, their duration and the limits on their rate.
    i, j = view.ends.T
    edge_kind = _label_rows([view.cost, view.duration, view.min_rate, view.max_rate])
    colour = np.zeros((view.nodes, view.nodes), dtype=np.int64)
    colour[i, j] = colour[j, i] = edge_kind + 2
    np.fill_diagonal(colour, 1)

    # Nodes are not equivalent either if they differ in their limit on concurrent exchanges, or in
    # the NIC time of an exchange. Each has shape (n,), or is `None` if the instance lacks it.
    node_limits = [limit for limit in (view.concurrency, view.nic_time) if limit is not None]
    if node_limits:
        np.fill_diagonal(colour, int(colour.max()) + 1 + _label_rows(node_limits))

    # An undirected edge is identified by the colours of both its directions, in either order.
    colour = _refine(_compact(colour))
    forward, backward = colour[i, j], colour[j, i]
    return _label_rows([np.minimum(forward, backward), np.maximum(forward, backward)])


def min_class_count(view: NetworkView) -> int:
    """Return a lower bound on the classes of edges, by colour refinement of the nodes alone.

    This is much cheaper than `edge_classes`, each of whose rounds multiplies dense matrices.
    """
    rng = np.random.default_rng(0)
    colour = np.zeros(view.nodes, dtype=np.int64)
    colour_count = 0
    while int(colour.max()) + 1 > colour_count:  # Until a round adds no colour.
        colour_count = int(colour.max()) + 1

        # Hash the multiset of a node's neighbours as the sum of a random number for each colour.
        # The new colour is the pair of the old colour and that hash, as two digits in base PRIME.
        node_hash = rng.integers(1, PRIME, colour_count)[colour]
        opposite_hash = node_hash[view.ends[:, ::-1]]  # (m, 2): for each end, the other end's hash.
        neighbour_sum = np.bincount(view.ends.ravel(), opposite_hash.ravel(), view.nodes)
        colour = _compact(colour * PRIME + neighbour_sum.astype(np.int64) % PRIME)

    # Count the distinct unordered pairs of end colours, with (a, b) as a * colour_count + b.
    end_colours = np.sort(colour[view.ends], axis=1)
    return len(np.unique(end_colours @ (colour_count, 1)))


def _refine(colour: IntArray) -> IntArray:
    """Refine the colours of all node pairs, shape (n, n), until a round splits none of them."""
    rng = np.random.default_rng(0)
    colour_count = int(colour.max()) + 1
    while True:
        # Entry (i, j) of the product is the sum over k of left[colour[i, k]] * right[colour[k, j]].
        hashes = []
        for _ in range(HASHES_PER_ROUND):
            left, right = rng.integers(1, PRIME, (2, colour_count)).astype(np.float64)
            hashes.append((left[colour] @ right[colour] % PRIME).astype(np.int64))
        for pair_hash in hashes:
            colour = _compact(colour * PRIME + pair_hash)

        new_count = int(colour.max()) + 1
        has_only_single_pairs = new_count == colour.size
        if new_count == colour_count or has_only_single_pairs:
            return colour
        colour_count = new_count


def _label_rows(columns: list[np.ndarray]) -> IntArray:
    """Return a label for each row of a table, which equal rows share; from 0 without gaps."""
    _, label = np.unique(np.stack(columns, axis=1), axis=0, return_inverse=True)
    return label.ravel()


def _compact(colour: IntArray) -> IntArray:
    """Return the colours numbered from 0 without gaps."""
    _, rank = np.unique(colour, return_inverse=True)
    return rank.reshape(colour.shape)
