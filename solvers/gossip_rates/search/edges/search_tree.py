"""The branch-and-bound tree of edge selection, and its conversion to a certificate.

Each inner node branches on an edge, and each leaf is bounded by an embedding: a matrix with a row
of coordinates for each node of the graph. The search stores its embeddings in a list, to which the
tree's nodes refer by index.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.proofs.branch_tree import (
    LEAF,
    NO_EMBEDDING,
    BranchTree,
    Subproblem,
)

MAX_CERTIFICATE_ENTRIES = 400_000
"""Embedding coordinates up to which the tree is stored as a certificate."""


@dataclass(slots=True)
class Node:
    """A node of the search tree."""

    subproblem: Subproblem
    embedding: int
    """Index of the embedding that gives `bound`; `NO_EMBEDDING` if the subproblem is infeasible."""
    bound: float
    edge: int = LEAF
    """The edge that the node branches on."""
    children: tuple["Node", ...] = ()
    """The child that includes this edge, then the child that excludes it."""


def branch_tree(root: Node, stored: list[FloatArray], nodes: int) -> BranchTree | None:
    """Return the tree in preorder with its leaves' embeddings; `None` if it is too large.

    `stored` has all embeddings of the search, and `nodes` is the size of the graph.
    """
    branch_edges: list[int] = []
    leaf_embeddings: list[int] = []
    new_index: dict[int, int] = {}  # Only the embeddings of leaves are kept, and renumbered.
    stack = [root]
    while stack:
        node = stack.pop()
        branch_edges.append(node.edge)
        if node.edge == LEAF and node.embedding != NO_EMBEDDING:
            leaf_embeddings.append(new_index.setdefault(node.embedding, len(new_index)))
        else:
            leaf_embeddings.append(NO_EMBEDDING)
        stack += reversed(node.children)

    embeddings = [stored[index] for index in new_index]
    width = max((embedding.shape[1] for embedding in embeddings), default=1)
    if width * nodes * len(embeddings) > MAX_CERTIFICATE_ENTRIES:
        return None

    # Pad the embeddings with zeros to the same number of dimensions, and stack them.
    padded = [
        np.pad(embedding, ((0, 0), (0, width - embedding.shape[1]))) for embedding in embeddings
    ]
    points = np.vstack([*padded, np.zeros((0, width))])
    return BranchTree(np.array(branch_edges), np.array(leaf_embeddings), points)
