"""Weak-duality bounds on the spectral objectives, computed from the data of a certificate.

The graph has n nodes and m edges. Edge k has the incidence vector b_k, the cost c_k and the rate
w_k. L is the Laplacian of the rates, lambda_2 its second smallest eigenvalue, and R_max the largest
effective resistance R_k = b_k^T L^+ b_k of any edge. The objectives are:

- `mixing_bound`: maximise lambda_2.
- `messages_bound`: minimise the messages, total cost * sqrt(R_max / lambda_2).
- `gradient_bound`: maximise the gradient rate, sqrt(lambda_2 / R_max).
- `resistance_bound`: minimise the total resistance, n tr L^+.
- `radius_bound`: minimise the convergence factor of synchronous averaging.

The certificate's data bound an objective in terms of a linear function of the rates. `linear_bound`
then bounds that function within the budgets, from their Lagrange multipliers (`duals`). Any data
give a valid bound, and an optimal dual solution gives a tight one. `upper` and `lower` round a
bound outwards, allowing for a given number of floating-point operations.
"""

import math
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower, upper
from planner.models.gossip_rates.laplacian.fill_in import is_unfactorisable
from planner.models.gossip_rates.laplacian.matrices import components, coupling, pseudo_inverse
from planner.models.gossip_rates.laplacian.resistances import (
    complex_step_factors,
    selected_coupling,
    trace_sensitivities,
)
from planner.models.gossip_rates.laplacian.symmetries import resistances_tractable
from planner.models.gossip_rates.proofs.duals import BudgetDuals, linear_bound
from planner.models.gossip_rates.proofs.normalisation import centred, max_magnitude
from planner.models.gossip_rates.view import NetworkView

INVERSE_ERROR = 1e-12
"""Relative error allowed for where a bound rests on the inverse of a Laplacian."""
BLOCK_ENTRIES = 4_000_000
"""Coordinate differences that are computed at a time, to limit memory."""
LOG_SEARCH_RADIUS = 40.0
"""Half the width of the interval of log b that `minimax_scale` searches."""
GOLDEN_SECTION_STEPS = 90
"""Enough steps to shrink that interval to the precision of a float."""


def squared_lengths(points: FloatArray, ends: IntArray) -> FloatArray:
    """Return |x_i - x_j|^2 of every edge, shape (m,)."""
    lengths = np.empty(len(ends))
    block_size = max(1, BLOCK_ENTRIES // max(1, points.shape[1]))
    for first in range(0, len(ends), block_size):
        i, j = ends[first : first + block_size].T
        difference = points[i] - points[j]
        lengths[first : first + block_size] = (difference * difference).sum(axis=1)
    return lengths


def stretches(view: NetworkView, points: FloatArray) -> FloatArray | None:
    """Return the *stretch* h_k of each edge k = (i, j), or `None` if the points coincide.

    A certificate places each node i at a point x_i, a row of `points` (n, r). After centring them,
    h_k = |x_i - x_j|^2 / (sum of |x|^2 over all nodes). By the Rayleigh quotient, any rates satisfy
    lambda_2 <= sum_k w_k h_k (Sun, Boyd, Xiao and Diaconis 2006).
    """
    normalised = centred(points)
    if normalised is None:
        return None

    (scaled,) = normalised.embeddings
    return squared_lengths(scaled, view.ends) / float((scaled * scaled).sum())


def mixing_bound(view: NetworkView, points: FloatArray, duals: BudgetDuals) -> float | None:
    """Return an upper bound on lambda_2 of every plan within the limits.

    `None` if the points coincide, or if the duals cannot be made feasible.
    """
    normalised = centred(points)
    if normalised is None:
        return None
    (scaled,) = normalised.embeddings

    # `centred` has divided the points by `scale`, and so their squared lengths by its square. The
    # duals must be divided likewise. Dividing twice avoids an overflow of the square.
    scaled_duals = duals.times(1 / normalised.scale).times(1 / normalised.scale)

    # lambda_2 <= sum_k w_k |x_i - x_j|^2 / sum_i |x_i|^2. The numerator is linear in the rates.
    numerator = linear_bound(view, squared_lengths(scaled, view.ends), scaled_duals)
    if numerator is None:
        return None
    return upper(numerator / float((scaled * scaled).sum()), points.size + 8)


def foster_messages_bound(view: NetworkView, points: FloatArray) -> float | None:
    """Return a lower bound on the messages of every plan, also of those that drop edges.

    Scale the rates w to a total cost of 1, and let W be their sum. Foster's theorem,
    sum_k w_k R_k = n - 1, gives R_max >= (n - 1) / W. The messages are thus at least
    sqrt(n - 1) / sqrt(W lambda_2). For every a > 0, the AM-GM inequality gives

        sqrt(W lambda_2) <= (a W + lambda_2 / a) / 2
                         <= sum_k w_k (a + h_k / a) / 2       (as lambda_2 <= sum_k w_k h_k)
                         <= max_k (a + h_k / a) / (2 c_k)     (as sum_k w_k c_k = 1).
    """
    stretch = stretches(view, points)
    if stretch is None:
        return None

    # The usable edges are those that the instance does not forbid.
    cost = view.cost[view.usable]
    usable_stretch = stretch[view.usable]
    a = minimax_scale(falling=usable_stretch / cost, rising=1 / cost)
    maximum = float(((a + usable_stretch / a) / cost).max()) / 2
    return lower(math.sqrt(view.nodes - 1) / maximum, points.size + 16)


@dataclass(frozen=True, slots=True)
class LagrangianTerms:
    """The terms of a linear inequality (*) that bounds lambda_2 / R_max, for any rates w.

    The certificate gives reference rates, and weights theta_e >= 0 of the edges, scaled to sum 1.
    At those rates, let rho = sum_e theta_e R_e be the mean resistance, and let the *sensitivity*
    s_k be minus the derivative of rho by the rate of edge k. Then:

    1. sum_k w_k h_k >= lambda_2(w), by the Rayleigh quotient.
    2. sum_k w_k s_k >= rho^2 / R_max(w), by Dirichlet's principle and Jensen's inequality.
    3. For any beta > 0, add beta^2 times line 2 to line 1. The AM-GM inequality gives

           sum_k w_k (h_k + beta^2 s_k) >= 2 beta rho sqrt(lambda_2(w) / R_max(w)).    (*)
    """

    stretch: FloatArray
    """h_k, as `stretches` defines it, shape (m,)."""
    sensitivity: FloatArray
    """s_k = sum_e theta_e (b_e^T L^+ b_k)^2 at the normalised reference rates, shape (m,)."""
    resistance: float
    """rho at the normalised reference rates."""
    rate: float
    """The largest reference rate, by which all of them were divided to normalise them."""


def lagrangian_terms(
    view: NetworkView,
    points: FloatArray,
    theta: FloatArray,
    rate: FloatArray,
    *,
    dense: bool = True,
) -> LagrangianTerms | None:
    """Return the terms at the reference `rate` (m,), from a `dense` inverse or sparse factors.

    Returns `None` if the points coincide, the reference is invalid or cannot be factorised, or
    theta is all zero, has a negative entry, or weighs a forbidden edge.
    """
    usable = view.usable
    stretch = stretches(view, points)
    theta_scale = max_magnitude(theta)
    rate_scale = max_magnitude(rate)
    if stretch is None or theta_scale is None or rate_scale is None:
        return None
    if (theta < 0).any() or theta[~usable].any():
        return None
    if not _is_valid_reference(view, rate / rate_scale):
        return None

    ends = view.ends[usable]
    scaled_rate = rate[usable] / rate_scale
    weights = theta[usable] / theta_scale
    weights = weights / weights.sum()

    sensitivity = np.zeros(view.edges)
    if dense:
        inverse = pseudo_inverse(view.nodes, ends, scaled_rate)
        sensitivity[usable], resistance = coupling(inverse, ends, weights)
    elif is_unfactorisable(view.nodes, ends):
        return None
    else:
        try:
            factors = complex_step_factors(view.nodes, ends, scaled_rate, weights)
            sensitivity[usable], resistance = selected_coupling(factors, ends, scaled_rate)
        except ArithmeticError:
            return None

    return LagrangianTerms(stretch, sensitivity, float(weights @ resistance), rate_scale)


def _is_valid_reference(view: NetworkView, rate: FloatArray) -> bool:
    """Return whether exactly the usable edges have positive rates, and connect the network."""
    usable = view.usable
    if (rate[usable] <= 0).any() or rate[~usable].any():
        return False
    return bool(components(view.nodes, view.ends[usable]).max() == 0)


class UnscaledTerms(NamedTuple):
    """The fields of `LagrangianTerms` at the reference rates as given."""

    stretch: FloatArray
    sensitivity: FloatArray
    resistance: float


def unscaled_terms(
    view: NetworkView, points: FloatArray, theta: FloatArray, rate: FloatArray
) -> UnscaledTerms | None:
    """Return `lagrangian_terms` without the normalisation of the reference rates."""
    terms = lagrangian_terms(view, points, theta, rate)
    if terms is None:
        return None
    sensitivity = terms.sensitivity / terms.rate / terms.rate
    return UnscaledTerms(terms.stretch, sensitivity, terms.resistance / terms.rate)


def _inequality_sides(terms: LagrangianTerms, beta: float) -> tuple[FloatArray, float]:
    """Return the coefficients h_k + beta^2 s_k on the left of (*), and 2 beta rho on its right."""
    # Dividing the reference rates by `terms.rate` has multiplied rho by that number, and s by its
    # square. Dividing beta by it undoes both factors.
    scaled_beta = beta / terms.rate
    coefficient = terms.stretch + scaled_beta * scaled_beta * terms.sensitivity
    return coefficient, 2 * scaled_beta * terms.resistance


def messages_bound(view: NetworkView, terms: LagrangianTerms, beta: float) -> float:
    """Return a lower bound on the messages of every plan that keeps all edges.

    The left side of (*) is at most the total cost times the largest coefficient per unit of cost.
    The messages are thus at least 2 beta rho over that maximum.
    """
    coefficient, two_beta_rho = _inequality_sides(terms, beta)
    max_per_cost = float((coefficient / view.cost)[view.usable].max())
    return two_beta_rho / max_per_cost * (1 - INVERSE_ERROR)


def gradient_bound(
    view: NetworkView, terms: LagrangianTerms, beta: float, duals: BudgetDuals
) -> float | None:
    """Return an upper bound on sqrt(lambda_2 / R_max) of plans that keep all edges.

    Within the budgets, the left side of (*) is at most `linear_bound`. The objective is thus at
    most that over 2 beta rho. `None` if the duals cannot be made feasible.
    """
    coefficient, two_beta_rho = _inequality_sides(terms, beta)
    max_left_side = linear_bound(view, coefficient, duals)
    if max_left_side is None:
        return None
    return max_left_side / two_beta_rho * (1 + INVERSE_ERROR)


def foster_gradient_bound(view: NetworkView, points: FloatArray) -> float | None:
    """Return an upper bound on sqrt(lambda_2 / R_max) of every plan, also of those that drop edges.

    By Foster's theorem, the squared objective is at most lambda_2 (sum of rates) / (n - 1). The
    root of this numerator is at most sum_k w_k (a + h_k / a) / 2 for every a > 0. Returns `None`
    if the points coincide, or if `linear_bound` finds no bound on that sum.
    """
    stretch = stretches(view, points)
    if stretch is None:
        return None

    cost = view.cost[view.usable]
    # Any a is valid. This one is the best if the only budget is the total cost.
    a = minimax_scale(falling=stretch[view.usable] / cost, rising=1 / cost)

    # `linear_bound` raises these zero duals until they are feasible.
    maximum = linear_bound(view, (a + stretch / a) / 2, BudgetDuals(total=0.0, node=np.zeros(0)))
    if maximum is None:
        return None
    operations = points.size + 8 * view.edges + 64
    return upper(maximum / math.sqrt(view.nodes - 1), operations)


def resistance_bound(view: NetworkView, rate: FloatArray, duals: BudgetDuals) -> float | None:
    """Return a lower bound on n tr L^+ of every plan within the limits, or `None` on failure.

    1. Let t = tr L^+ at the reference `rate`, and let g_k = |L^+ b_k|^2 be minus its derivative by
       the rate of edge k.
    2. The trace is convex and homogeneous of degree -1. So at any rates w, it is at least
       t / sum_k w_k (g_k / t) (Ghosh, Boyd, Saberi 2008).
    3. That sum is linear in w, and is at most `linear_bound`.
    """
    usable = view.usable
    ends = view.ends[usable]
    rate_scale = max_magnitude(rate)
    if rate_scale is None or not _is_valid_reference(view, rate / rate_scale):
        return None
    if not resistances_tractable(view.nodes, ends, rate[usable]):
        return None

    # Step 1, at the reference divided by `rate_scale`; `trace_fall` is g.
    trace_fall = np.zeros(view.edges)
    trace, trace_fall[usable] = trace_sensitivities(view.nodes, ends, rate[usable] / rate_scale)

    # That division has multiplied g / t by `rate_scale`, so the duals must be multiplied too.
    max_sum = linear_bound(view, trace_fall / trace, duals.times(rate_scale))
    if max_sum is None or max_sum <= 0:
        return None
    return view.nodes * trace / max_sum * (1 - INVERSE_ERROR)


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
    normalised = centred(*sides)
    if normalised is None:
        return None

    plus, minus = normalised.embeddings
    plus_trace = float((plus * plus).sum())
    minus_trace = float((minus * minus).sum())
    coefficient = squared_lengths(plus, view.ends) - squared_lengths(minus, view.ends)
    coefficient = np.where(view.usable, coefficient, 0.0)

    if len(node_dual):
        # The duals are scaled like the squared lengths.
        scaled_dual = node_dual / normalised.scale / normalised.scale
        max_sum = _max_sum_of_markov_chain(view, coefficient, scaled_dual)
    else:
        max_sum = _max_sum_of_free_weights(view, coefficient)

    radius = (plus_trace - minus_trace - max_sum) / (plus_trace + minus_trace)
    radius = max(lower(radius, positive.size + negative.size + view.edges), 0.0)
    if view.min_eigenvalue is None:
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


def minimax_scale(falling: FloatArray, rising: FloatArray) -> float:
    """Return the b > 0 that minimises max(falling / b + rising b), by golden-section search.

    The function is convex in log b.
    """
    start = 0.5 * math.log(float(falling.max()) / float(rising.max()))
    low, high = start - LOG_SEARCH_RADIUS, start + LOG_SEARCH_RADIUS

    def loss(log_scale: float) -> float:
        return float((falling * math.exp(-log_scale) + rising * math.exp(log_scale)).max())

    golden = (math.sqrt(5) - 1) / 2
    left, right = high - golden * (high - low), low + golden * (high - low)
    at_left, at_right = loss(left), loss(right)
    for _ in range(GOLDEN_SECTION_STEPS):
        # Cut off the interval beyond the worse inner point, and reuse the better one.
        if at_left < at_right:
            high = right
            right, at_right = left, at_left
            left = high - golden * (high - low)
            at_left = loss(left)
        else:
            low = left
            left, at_left = right, at_right
            right = low + golden * (high - low)
            at_right = loss(right)
    return math.exp((low + high) / 2)
