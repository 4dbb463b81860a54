"""Maps the branch-and-bound certificate of an edge selection to a changed graph.

An edge selection chooses a limited number of edges to maximise the algebraic connectivity lambda_2.
Each inner node of the tree branches on an edge: one child includes it, and the other excludes it.
A subproblem is the set of these decisions on the way to a node. At each leaf, an embedding (a point
for each vertex of the graph) gives an upper bound on lambda_2. A leaf is infeasible, and has
`NO_EMBEDDING`, if none of its selections connects the graph.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.proofs.branch_tree import (
    LEAF,
    NO_EMBEDDING,
    BranchTree,
    Subproblem,
    edge_contributions,
    is_infeasible,
    root_subproblem,
    subproblem_bound,
)
from planner.models.gossip_rates.proofs.certificate import CasesCertificate
from planner.models.gossip_rates.variants.index_map import IndexMap, map_embedding, new_indices
from planner.models.gossip_rates.view import NetworkView


def map_branch_certificate(mapping: IndexMap, proof: CasesCertificate) -> CasesCertificate | None:
    """Return the branch-and-bound certificate with its edges and embeddings mapped.

    The certificate lists the nodes of its tree in preorder. `branch` has the edge that each
    branches on, or `LEAF` (-1), and `place` the index of the embedding that bounds each leaf.
    `points` stacks all embeddings, with one row per vertex.

    `mapping.view` is the changed graph, and `mapping.old_edge` the old index of each of its edges.
    The result is `None` if the tree cannot be mapped.
    """
    # The embeddings are [embedding, old vertex, coordinate].
    embeddings = proof.points.reshape(-1, mapping.old_node_count, proof.points.shape[-1])
    points = np.concatenate([map_embedding(mapping, embedding) for embedding in embeddings])

    new_index = new_indices(mapping.old_edge, mapping.old_edge_count)
    tree = _map_branch_tree(mapping.view, new_index, BranchTree(proof.branch, proof.place, points))
    if tree is None:
        return None
    return proof.model_copy(
        update={"branch": tree.branch, "place": tree.place, "points": tree.points}
    )


def _map_branch_tree(view: NetworkView, new_index: IntArray, tree: BranchTree) -> BranchTree | None:
    """Return the branch-and-bound tree for the changed graph, or `None` if it is malformed.

    `new_index` maps old edges to new ones (-1: removed); the embeddings are already mapped. If a
    branching edge is now removed, forbidden or mandatory, only the matching subtree is kept. A leaf
    that has become feasible gets the embedding with the tightest bound.
    """
    selects_edges = view.max_edges is not None
    if len(tree.branch) != len(tree.place) or not selects_edges:
        return None
    leaves = _LeafEmbeddings(view, tree.points)
    branch, place = [], []

    # The stack has the subproblem of each old tree node still to come, or `None` to discard it.
    # Of two children, the one that includes the edge comes first, and so is pushed last.
    # The root already excludes the forbidden edges, and includes the mandatory ones.
    stack: list[Subproblem | None] = [root_subproblem(view)]
    for edge, old_embedding in zip(tree.branch.tolist(), tree.place.tolist(), strict=True):
        if not stack or not LEAF <= edge < len(new_index):
            return None
        subproblem = stack.pop()

        if edge == LEAF:
            if subproblem is not None:
                branch.append(LEAF)
                place.append(leaves.index_for(subproblem, old_embedding))
            continue
        if subproblem is None:
            # This node lies in a discarded subtree, so its children are discarded too.
            stack += [None, None]
            continue

        new_edge = int(new_index[edge])
        if new_edge < 0 or subproblem.excluded[new_edge]:
            stack += [subproblem, None]  # Keep only the child that excludes the edge.
        elif subproblem.included[new_edge]:
            stack += [None, subproblem]  # Keep only the child that includes it.
        else:
            branch.append(new_edge)
            place.append(NO_EMBEDDING)
            stack += [subproblem.without(new_edge), subproblem.with_edge(new_edge)]

    return None if stack else BranchTree(np.array(branch), np.array(place), tree.points)


class _LeafEmbeddings:
    """The stored embeddings, from which each leaf takes the one that bounds it."""

    def __init__(self, view: NetworkView, points: FloatArray) -> None:
        self.view = view
        embeddings = points.reshape(-1, view.nodes, points.shape[-1])
        self.size = embeddings[0].size if len(embeddings) else 0
        """The number of coordinates of an embedding, which sets the rounding margin of a bound."""
        self.contributions = [edge_contributions(view, embedding) for embedding in embeddings]
        """For each embedding, every edge's term in the Rayleigh quotient that bounds lambda_2;
        `None` for a degenerate embedding, which bounds nothing."""

    def index_for(self, subproblem: Subproblem, old: int) -> int:
        """Return the index of a leaf's embedding: its old one, or else the tightest."""
        if is_infeasible(self.view, subproblem):
            return NO_EMBEDDING
        if old != NO_EMBEDDING:
            return old

        bounds = []
        for contribution in self.contributions:
            if contribution is None:
                bounds.append(np.inf)
            else:
                bounds.append(subproblem_bound(subproblem, contribution, self.size))
        return int(np.argmin(bounds)) if bounds else NO_EMBEDDING
