"""Optimal scaling of edge weights w for synchronous averaging with W = I - L(w).

The factor 2 / (lambda_2 + lambda_n) minimises the convergence factor (Xiao and Boyd 2004). On a
large graph lambda_2 dominates it, and W is a Markov chain if each node's weights sum to at most 1.
The fastest mixing rates under that budget are thus good weights, and their embedding gives a bound.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian, node_sums
from planner.models.gossip_rates.proofs.certificate import EmbeddingCertificate, RadiusCertificate
from planner.models.gossip_rates.proofs.check import with_bound
from planner.models.gossip_rates.view import NO_LIMIT, NetworkView

MAX_NODES = 3_000
"""Above this many nodes all eigenvalues of the Laplacian take too long."""


def refuses_size(view: NetworkView) -> str | None:
    """Return why the spectrum of a network is not computed, or `None`."""
    nodes = view.nodes
    return f"there are {nodes:,} nodes, more than {MAX_NODES:,}" if nodes > MAX_NODES else None


def degrees(view: NetworkView) -> FloatArray:
    """Return how many usable edges each node has, at least 1 so that nothing divides by zero."""
    used = np.bincount(view.ends[view.usable].ravel(), minlength=view.nodes)
    return np.maximum(used, 1).astype(np.float64)


def metropolis_weights(view: NetworkView) -> FloatArray:
    """Return 1 / max(d_i, d_j) for every usable edge, (m,) (Xiao and Boyd 2004)."""
    return np.where(view.usable, 1 / degrees(view)[view.ends].max(axis=1), 0.0)


def best_multiple(view: NetworkView, shape: FloatArray) -> FloatArray:
    """Return the multiple of some weights (m,) that converges fastest; for `fmmc`, as a chain."""
    values = np.linalg.eigvalsh(dense_laplacian(view.nodes, view.ends, shape))
    factor = 2 / float(values[1] + values[-1])
    if view.objective == "fmmc":
        row_sums = node_sums(view.nodes, view.ends, shape)
        factor = min(factor, 1 / float(row_sums.max()))
    if view.min_eigenvalue is not None:
        factor = min(factor, (1 - view.min_eigenvalue) / float(values[-1]))
    return factor * shape


def within_eigenvalue_limit(view: NetworkView, weight: FloatArray) -> FloatArray:
    """Return weights scaled down to meet `min_eigenvalue`; the optimum of `fdla` stays optimal."""
    if view.min_eigenvalue is None:
        return weight
    highest = float(np.linalg.eigvalsh(dense_laplacian(view.nodes, view.ends, weight))[-1])
    return weight / max(1.0, highest / (1 - view.min_eigenvalue))


def as_mixing(view: NetworkView) -> NetworkView:
    """Return the network with one exchange per worker at a time, to mix fastest."""
    return replace(
        view,
        objective="fastest_mixing",
        total=None,
        concurrency=np.ones(view.nodes),
        duration=np.ones(view.edges),
        max_rate=np.where(view.usable, NO_LIMIT, 0.0),
    )


def radius_proof(view: NetworkView, embedding: EmbeddingCertificate) -> RadiusCertificate | None:
    """Return the bound on the radius that a certificate of `as_mixing` gives."""
    duals = embedding.node_price if len(embedding.node_price) else np.zeros(view.nodes)
    proof = RadiusCertificate(
        value=0.0,
        positive=embedding.points,
        negative=np.zeros((view.nodes, 1)),
        node_price=duals if view.objective == "fmmc" else np.zeros(0),
    )
    return with_bound(view, proof)
