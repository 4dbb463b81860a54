"""The numerical scaling of the SDP: a unit for the rates, and a sparse basis for its matrices.

The matrix inequalities hold on the vectors with sum zero. With a basis Q of these, a matrix A
becomes Q^T A Q, which leaves out the eigenvalue 0 of every Laplacian.
"""

from typing import Any

import numpy as np

from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.laplacian.matrices import incidence
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.common.limits import interior_rates, limit_rows, total_calls_row

MAX_DENSE = 60
"""Rows of the largest dense block; an iteration's work grows with their sixth power."""


def typical_rate(view: NetworkView) -> float:
    """Return the unit that makes the variables about 1: the mean of some feasible rates."""
    if view.objective in SYNCHRONOUS:
        return 1.0
    rows = limit_rows(view)
    if view.clock is not None:
        rows.append(total_calls_row(view))
    typical = interior_rates(rows, view.min_rate, view.max_rate, ~view.usable)
    return float(typical[view.usable].mean())


def needs_scs(view: NetworkView) -> bool:
    """Return whether a block is too large for Clarabel, even after chordal decomposition.

    That leaves blocks of about twice the treewidth or the degree.
    """
    import networkx as nx

    if view.nodes <= MAX_DENSE:
        return False
    width, _ = nx.approximation.treewidth_min_degree(nx.Graph(view.ends.tolist()))
    degree = np.bincount(view.ends.ravel()).max(initial=0)
    return bool(2 * max(width, degree) > MAX_DENSE)


def scs_options(view: NetworkView) -> dict[str, Any] | None:
    """Return settings for SCS where its adaptive step size keeps it from converging.

    With these, random regular graphs of 120 and 160 workers took about 1,000 iterations. They do
    not suit the weights of a mixing matrix.
    """
    if view.objective != "fastest_mixing" or not needs_scs(view):
        return None
    return {"adaptive_scale": False, "scale": 0.003, "max_iters": 4_000}


def zero_sum_basis(view: NetworkView) -> Any:
    """Return a basis of the vectors with sum zero, shape (n, n - 1), with few non-zero entries."""
    import networkx as nx

    # The trace of the inverse Laplacian is the same only in an orthonormal basis.
    if view.nodes <= MAX_DENSE or view.objective == "total_resistance" or needs_scs(view):
        return _haar_basis(view)

    # The incidence matrix of a spanning tree is sparsest, but too ill-conditioned for SCS.
    tree = nx.bfs_edges(nx.Graph(view.ends.tolist()), 0)
    return incidence(view.nodes, np.array(list(tree))).toarray()


def _haar_basis(view: NetworkView) -> Any:
    """Return orthonormal Haar wavelets: each contrasts two adjacent clusters, which then merge."""
    cluster = np.arange(view.nodes)
    basis = np.zeros((view.nodes, view.nodes - 1))
    for vector in basis.T:
        # Choose the two clusters with the fewest nodes per link between them.
        end_clusters = cluster[view.ends]
        crossing = end_clusters[np.not_equal(*end_clusters.T)]
        pairs, link_count = np.unique(np.sort(crossing), axis=0, return_counts=True)
        node_count = np.bincount(cluster)[pairs].sum(axis=1)
        first, second = pairs[np.argmin(node_count / link_count)]

        in_first, in_second = cluster == first, cluster == second
        vector += in_first / in_first.sum() - in_second / in_second.sum()
        cluster[in_second] = first
    return basis / np.linalg.norm(basis, axis=0)
