"""Weak-duality bound on the convergence factor of synchronous averaging.

Edge k has the incidence vector b_k and the weight w_k. The Laplacian L(w) has the second smallest
eigenvalue lambda_2, and the largest lambda_max. The convergence factor is the spectral radius of I
- L(w) - 11^T / n. The certificate has two embeddings, each a matrix with a row per node: one for
each end of the spectrum.

`upper` and `lower` round outwards, allowing for a given number of floating-point operations.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import lower, upper
from planner.models.gossip_rates.proofs.bounds.embedding import squared_lengths
from planner.models.gossip_rates.proofs.normalisation import centred
from planner.models.gossip_rates.view import NetworkView


def radius_bound(
    view: NetworkView, positive: FloatArray, negative: FloatArray, node_dual: FloatArray
) -> float | None:
    """Return a lower bound on the spectral radius of I - L(w) - 11^T / n over the weights w.

    P and N are the centred embeddings `positive` and `negative`. With Z = P P^T - N N^T, and the
    coefficients z_k = b_k^T Z b_k,

        radius * (tr P P^T + tr N N^T) >= <Z, I - L(w)> = tr Z - sum_k w_k z_k.

    An upper bound on the last sum therefore gives a lower bound on the radius. `node_dual` is empty
    unless the weights must form a Markov chain. `None` for embeddings of the wrong shape or scale.
    """
    # A matrix without positive or without negative eigenvalues leaves no columns on that side.
    sides = [side if side.size else np.zeros((view.nodes, 1)) for side in (positive, negative)]
    if any(len(side) != view.nodes for side in sides):
        return None

    # Both are centred, and divided by a common `scale`, which leaves the bound unchanged.
    normalised = centred(*sides)
    if normalised is None:
        return None

    plus, minus = normalised.embeddings  # P and N.
    plus_trace = float((plus * plus).sum())
    minus_trace = float((minus * minus).sum())

    # b_k^T P P^T b_k is the squared distance between the rows of P at the two `ends` of edge k.
    # An edge that is not `usable` has the weight 0, so it adds nothing to the sum.
    coefficient = squared_lengths(plus, view.ends) - squared_lengths(minus, view.ends)
    coefficient = np.where(view.usable, coefficient, 0.0)

    if len(node_dual):
        # The duals are compared with squared lengths, so they are divided by the squared scale.
        scaled_dual = node_dual / normalised.scale / normalised.scale
        max_sum = _max_sum_of_markov_chain(view, coefficient, scaled_dual)
    else:
        max_sum = _max_sum_of_free_weights(view, coefficient)

    radius = (plus_trace - minus_trace - max_sum) / (plus_trace + minus_trace)
    radius = max(lower(radius, positive.size + negative.size + view.edges), 0.0)
    if view.min_eigenvalue is None:  # The instance sets no lower limit on the eigenvalues of I - L.
        return radius
    return max(radius, _radius_under_eigenvalue_limit(radius, view.min_eigenvalue, view.nodes))


def _max_sum_of_markov_chain(
    view: NetworkView, coefficient: FloatArray, node_dual: FloatArray
) -> float:
    """Return an upper bound on sum_k w_k z_k if w >= 0 and each node's weights sum to at most 1.

    Raise the duals y >= 0 of the nodes until y_i + y_j >= z_k on every edge k = (i, j). Then
    sum_k w_k z_k <= sum_i y_i (sum of the weights at node i) <= sum_i y_i.
    """
    feasible_dual = np.maximum(node_dual, 0.0)
    i, j = view.ends.T
    np.maximum.at(feasible_dual, i, coefficient - feasible_dual[j])
    return float(feasible_dual.sum())


def _max_sum_of_free_weights(view: NetworkView, coefficient: FloatArray) -> float:
    """Return an upper bound on sum_k w_k z_k at the best weights, which may have either sign.

    1. The matrix I - L(w) - 11^T / n has the entry w_k - 1 / n for edge k.
    2. No entry exceeds the radius in magnitude, and the best radius is at most 1.
    3. So the best weights have |w_k| <= 1 + 1 / n.
    """
    return float(np.abs(coefficient).sum()) * (1 + 1 / view.nodes)


def _radius_under_eigenvalue_limit(radius: float, min_eigenvalue: float, nodes: int) -> float:
    """Return another bound on the radius, if no eigenvalue of I - L is below `min_eigenvalue`.

    `radius` is a lower bound that holds without this limit.

    1. Weights with q = lambda_2 / lambda_max can be scaled to a radius of (1 - q) / (1 + q). That
       is at least `radius`, so q <= (1 - radius) / (1 + radius).
    2. The limit means that lambda_max <= 1 - min_eigenvalue.
    3. The product of these two bounds is a bound on lambda_2 = q lambda_max.
    4. Every radius is at least 1 - lambda_2.

    For example, a `radius` of 1/2 and a `min_eigenvalue` of 0 give lambda_2 <= 1/3, and so 2/3.
    """
    max_lambda_2 = (1 - min_eigenvalue) * (1 - radius) / (1 + radius)
    return 1 - upper(max_lambda_2, 4 * nodes)
