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
    """Return the unit in which the variables are about 1: the mean of rates within the limits."""
    if view.objective in SYNCHRONOUS:
        return 1.0
    rows = limit_rows(view)
    if view.clock is not None:
        rows.append(total_calls_row(view))
    typical = interior_rates(rows, view.min_rate, view.max_rate, ~view.usable)
    return float(typical[view.usable].mean())


def zero_sum_basis(view: NetworkView) -> Any:
    """Return a sparse basis (n, n - 1) of the vectors with sum zero."""
    import networkx as nx

    if view.nodes > MAX_DENSE:  # A spanning tree is sparsest, but too ill-conditioned for SCS.
        tree = nx.bfs_edges(nx.Graph(view.ends.tolist()), 0)
        return incidence(view.nodes, np.array(list(tree))).toarray()
    # Orthonormal Haar wavelets: each contrasts two small, connected clusters, which then merge.
    cluster, basis = np.arange(view.nodes), np.zeros((view.nodes, view.nodes - 1))
    for vector in basis.T:
        sides = cluster[view.ends]
        pairs, links = np.unique(np.sort(sides[np.not_equal(*sides.T)]), axis=0, return_counts=True)
        kept, merged = pairs[np.argmin(np.bincount(cluster)[pairs].sum(axis=1) / links)]
        first, second = cluster == kept, cluster == merged
        vector += first / first.sum() - second / second.sum()
        cluster[second] = kept
    return basis / np.linalg.norm(basis, axis=0)
