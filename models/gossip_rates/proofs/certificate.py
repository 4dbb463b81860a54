"""Certificates: dual solutions and infeasibility witnesses that can be verified by arithmetic.

The graph has n nodes and m edges with incidence vectors b_e (the columns of B) and costs c_e.
Fields named `*_price` are dual variables. `proofs.check` recomputes the bounds, and `proofs.bounds`
derives them.

L^+ is the pseudo-inverse of L, and b_e^T L^+ b_e the effective resistance of edge e. With R_max the
largest of these, accelerated gossip (with momentum) has two objectives: `gradient_rate` maximises
sqrt(lambda_2 / R_max), and `fewest_messages` minimises the total cost divided by that root.

| certificate            | proves                                                            |
|------------------------|-------------------------------------------------------------------|
| `EmbeddingCertificate` | a bound on lambda_2, and from it on the accelerated objectives    |
| `MessagesCertificate`  | a bound on `fewest_messages` or `gradient_rate`, with all edges   |
| `SubgraphCertificate`  | the same bound, without some edges                                |
| `ReferenceCertificate` | a bound on the total effective resistance                         |
| `RadiusCertificate`    | a bound on the convergence factor of synchronous averaging        |
| `CasesCertificate`     | a bound on lambda_2 of a selection of edges, by branch and bound  |
| `TreesCertificate`     | the same bound, if the selection must be a spanning tree          |
| `LeastCertificate`     | infeasibility: the minimum rates exceed a budget                  |
| `PiecesCertificate`    | infeasibility: the network is disconnected                        |
| `FewEdgesCertificate`  | infeasibility: too few edges may be selected                      |
"""

from typing import Literal

import numpy as np
from pydantic import Field

from planner.models.base.arrays import Floats, FloatTable, Integers
from planner.models.base.artefacts import Certificate

NO_DUALS = np.zeros(0)
NO_INDICES = np.zeros(0, dtype=np.int64)


class DualCertificate(Certificate):
    """A certificate with dual variables of the budget constraints."""

    value: float
    """The resulting bound on the objective."""
    total_price: float = 0.0
    """Dual variable of the total cost."""
    node_price: Floats = Field(default=NO_DUALS, validate_default=True)
    """Dual variable of each node's concurrency limit, shape (n,); empty if nodes have no limit."""
    clock_price: Floats = Field(default=NO_DUALS, validate_default=True)
    """Dual variable of each node's clock rate, shape (n,); empty if nodes have no clock."""
    nic_price: Floats = Field(
        default=NO_DUALS, validate_default=True, exclude_if=lambda duals: not len(duals)
    )
    """Dual variable of the utilisation of each node's NIC, shape (n,); empty without NIC limits."""
    count_price: float = 0.0
    """Dual variable of the limit on the number of edges."""
    set_price: Floats = Field(default=NO_DUALS, validate_default=True)
    """Dual variable of each odd set S of nodes, which allows (|S| - 1) / 2 simultaneous
    exchanges."""
    set_start: Integers = Field(default=NO_INDICES, validate_default=True)
    """Where each odd set begins in `set_node`; one entry more than there are sets."""
    set_node: Integers = Field(default=NO_INDICES, validate_default=True)
    """The nodes of all odd sets, one set after another."""


class EmbeddingCertificate(DualCertificate):
    """An embedding of the nodes (maximum variance unfolding) that bounds lambda_2 from above.

    With points x_i (centred) and h_e = |x_i - x_j|^2, lambda_2 <= sum rate_e h_e / sum |x_i|^2, and
    the dual variables bound the numerator over all rates within the limits (Sun, Boyd, Xiao and
    Diaconis 2006). For `fewest_messages` it bounds all plans, including those that drop edges.
    """

    kind: Literal["embedding"] = "embedding"
    points: FloatTable
    """The point x_i of each node in r dimensions, shape (n, r)."""


# Let X be the Gram matrix of `points`, scaled to trace 1, and let theta sum to 1. Take
# G = B^T L^+ B at the reference rates, so that rho = sum_e theta_e G_ee is a weighted mean of their
# resistances. The bound then has three steps:
#
# 1. Any rates w have lambda_2 <= sum_k w_k h_k, where h_k = b_k^T X b_k (Rayleigh quotient).
# 2. They also have rho^2 / R_max <= sum_k w_k s_k, where s_k = sum_e theta_e G_ek^2 is the fall of
#    rho per unit of rate k (Dirichlet's principle and Jensen's inequality).
# 3. Adding beta^2 times the second to the first, and using the AM-GM inequality, gives
#    2 beta rho sqrt(lambda_2 / R_max) <= sum_k w_k (h_k + beta^2 s_k).
#
# With M = max_k (h_k + beta^2 s_k) / c_k, the last sum is at most M sum_k c_k w_k. The messages,
# sum_k c_k w_k / sqrt(lambda_2 / R_max), are therefore at least 2 beta rho / M. For
# `gradient_rate`, the duals of the budgets bound that sum instead, as it is linear in the rates.
class MessagesCertificate(DualCertificate):
    """Multipliers of the eigenvalue and of the resistances, for plans that keep every edge.

    With X = points points^T scaled to trace 1, weights theta that sum to 1 and reference rates with
    G = B^T L^+ B, the messages are at least 2 beta sum theta_e G_ee / max_k [(b_k^T X b_k + beta^2
    sum theta_e G_ek^2) / c_k]. For `gradient_rate` the dual variables replace the maximum.
    """

    kind: Literal["messages"] = "messages"
    points: FloatTable  # The embedding of the nodes, shape (n, r).
    theta: Floats
    """Weight of each edge, shape (m,)."""
    reference: Floats
    """Rates at which G is taken, shape (m,)."""
    beta: float  # Weighs the resistance constraints against the eigenvalue constraint.
    inverse: Literal["whole", "selected"] = "whole"
    """How G is computed: from all of L^+, or from sparse factors, with a larger rounding margin."""


class SubgraphCertificate(MessagesCertificate):
    """The multipliers of `messages`, for plans that drop exactly the given edges."""

    kind: Literal["subgraph"] = "subgraph"  # type: ignore[assignment]
    dropped: Integers
    """The indices of the dropped edges."""

    # A warm start must not reuse it: it would still verify after a dropped link has become fast.
    _is_transferable = False


# The total resistance is convex in the rates, and halves if they are all doubled. If it has the
# value T and the gradient -g at the `reference` rates, (m,), it is therefore at least T^2 / (g^T w)
# at any rates w. The duals of the budgets bound the linear function g^T w from above.
class ReferenceCertificate(DualCertificate):
    """Rates whose gradient bounds a convex function of degree -1 (total resistance)."""

    kind: Literal["reference"] = "reference"
    reference: Floats


class LeastCertificate(Certificate):
    """A budget that the minimum rates alone exceed."""

    kind: Literal["least"] = "least"
    node: int | None = None
    """The overloaded node; `None` for the total cost."""
    members: Integers = Field(default=NO_INDICES, validate_default=True)
    """An odd set of nodes whose minimum rates do not fit into matchings; may be empty."""


# Synchronous averaging multiplies the error by I - L(w) - J in each round, where w holds the edge
# weights and J = 11^T / n. The spectral radius of this matrix is at least its inner product with
# any Z of trace norm 1. That product is a constant minus sum_e w_e b_e^T Z b_e. If weights may have
# any sign, an optimal Z makes every b_e^T Z b_e zero. A Markov chain has w >= 0 and L_ii <= 1, and
# `node_price` holds the duals of the latter limits, with which the sum is bounded instead.
class RadiusCertificate(Certificate):
    """A matrix Z = P P^T - N N^T of trace norm 1 bounds the radius of I - L - 11^T / n from below.

    max over Z of <Z, I - L(w) - J>: the terms in w vanish for free weights; for Markov chains dual
    variables account for non-negative weights and diagonals of at most 1.
    """

    kind: Literal["radius"] = "radius"
    value: float
    positive: FloatTable  # P, with one row per node.
    negative: FloatTable  # N, with one row per node.
    node_price: Floats = Field(default=NO_DUALS, validate_default=True)


class PiecesCertificate(Certificate):
    """A set of nodes that no usable edge connects to the rest."""

    kind: Literal["pieces"] = "pieces"
    side: Integers


class FewEdgesCertificate(Certificate):
    """The edge budget is too small to connect the network."""

    kind: Literal["few_edges"] = "few_edges"


class CasesCertificate(Certificate):
    """A branch-and-bound tree over edges, with an embedding at each leaf.

    Nodes are in preorder: an edge is followed by the branch that includes it, then the branch that
    excludes it.
    """

    kind: Literal["cases"] = "cases"
    value: float
    """Bound on lambda_2: the maximum over the leaves."""
    branch: Integers
    """For each node of the tree, the edge to branch on; -1 for a leaf."""
    place: Integers
    """Index of the embedding that bounds a leaf; -1 if no selection of edges at that leaf
    connects the network."""
    points: FloatTable
    """All embeddings, stacked as blocks of n rows."""


class TreesCertificate(Certificate):
    """No spanning tree has a larger lambda_2; verification enumerates them all."""

    kind: Literal["trees"] = "trees"
    value: float


# `SubgraphCertificate` is covered by its base class.
GossipCertificate = (
    EmbeddingCertificate
    | MessagesCertificate
    | ReferenceCertificate
    | RadiusCertificate
    | PiecesCertificate
    | LeastCertificate
    | FewEdgesCertificate
    | CasesCertificate
    | TreesCertificate
)
CERTIFICATES = (
    EmbeddingCertificate,
    MessagesCertificate,
    SubgraphCertificate,
    ReferenceCertificate,
    RadiusCertificate,
    PiecesCertificate,
    LeastCertificate,
    FewEdgesCertificate,
    CasesCertificate,
    TreesCertificate,
)
