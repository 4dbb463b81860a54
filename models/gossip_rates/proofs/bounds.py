"""Weak-duality bounds on the spectral objectives, computed from the data of a certificate.

The graph has n nodes and m edges. L is the Laplacian of the rates, and lambda_2 its second smallest
eigenvalue. Edge k has the incidence vector b_k and the cost c_k. With G_ek = b_e^T L^+ b_k, its
effective resistance is R_k = G_kk, and R_max is the largest of these. The objectives are:

- `mixing_bound`: maximise lambda_2.
- `messages_bound`: minimise the messages, total cost * sqrt(R_max / lambda_2).
- `gradient_bound`: maximise the gradient rate, sqrt(lambda_2 / R_max).
- `resistance_bound`: minimise the total resistance, n tr L^+.
- `radius_bound`: minimise the convergence factor of synchronous averaging.

Every objective of rates is bounded in two steps. First, data from the certificate bound it in terms
of a linear function of the rates. Second, `linear_bound` bounds that function over all rates within
the budgets, from the Lagrange multipliers of the budgets, `duals`. Any data give a valid bound, and
an optimal dual solution gives a tight one. Only the usable edges count, which are those that the
instance does not forbid. `upper` and `lower` round a bound outwards; their second argument is an
allowance for the number of floating-point operations.

For lambda_2, the certificate places the nodes at `points` (n, r). Let X be the Gram matrix of the
centred points. The stretch h_k = b_k^T X b_k / tr X of edge k is its squared length, relative to
the spread of all points (Sun, Boyd, Xiao and Diaconis 2006).

For R_max, the certificate gives a weight `theta` (m,) to the resistance of each edge, and reference
rates at which the resistances are linearised. The number `beta` balances the two parts.

The bounds on messages and gradient rate share one inequality. Let theta sum to 1, and take G at the
reference rates. Define the mean resistance rho = sum_e theta_e G_ee, and the sensitivity
s_k = sum_e theta_e G_ek^2, which is minus the derivative of rho by rate k. Any rates w satisfy

    sum_k w_k h_k >= lambda_2(w)         (Rayleigh quotient),
    sum_k w_k s_k >= rho^2 / R_max(w)    (Dirichlet's principle and Jensen's inequality).

Adding beta^2 times the second line to the first, and using the AM-GM inequality, gives

    sum_k w_k (h_k + beta^2 s_k) >= 2 beta rho sqrt(lambda_2(w) / R_max(w)).    (*)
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
    """Return |x_i - x_j|^2 / sum |x_i|^2 of each edge, or `None` if the points coincide.

    The points are centred first. By the Rayleigh quotient, lambda_2 <= sum_e rate_e stretch_e.
    """
    # `centred` also divides the points by their largest coordinate, which it returns as `scale`.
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

    # The points were divided by `scale`, and so their squared lengths by its square. The duals must
    # be divided likewise. Dividing twice avoids an overflow of the square.
    scaled_duals = duals.times(1 / normalised.scale).times(1 / normalised.scale)

    # lambda_2 <= sum_e rate_e |x_i - x_j|^2 / sum_i |x_i|^2. The numerator is linear in the rates.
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

    cost = view.cost[view.usable]
    usable_stretch = stretch[view.usable]
    a = minimax_scale(falling=usable_stretch / cost, rising=1 / cost)
    maximum = float(((a + usable_stretch / a) / cost).max()) / 2
    return lower(math.sqrt(view.nodes - 1) / maximum, points.size + 16)


@dataclass(frozen=True, slots=True)
class LagrangianTerms:
    """The terms h, s and rho of the inequality (*), with X scaled to trace 1 and theta to sum 1."""

    stretch: FloatArray
    """b_k^T X b_k, shape (m,)."""
    sensitivity: FloatArray
    """sum_e theta_e G_ek^2 at reference rates whose largest is 1, shape (m,)."""
    resistance: float
    """sum_e theta_e G_ee at those rates."""
    rate: float
    """The largest reference rate. Dividing by it converts G to the reference rates as given."""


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


def messages_bound(view: NetworkView, terms: LagrangianTerms, beta: float) -> float:
    """Return a lower bound on the messages of every plan that keeps all edges.

    The left side of (*) in the module docstring is at most the total cost times the largest
    (h_k + beta^2 s_k) / c_k. The messages are thus at least 2 beta rho over that maximum.
    """
    # Resistances are inversely proportional to the rates. As `terms` was computed at the reference
    # rates divided by `terms.rate`, it holds rho times that number, and s times its square. They
    # occur only as beta rho and beta^2 s, so dividing beta by that number undoes both factors.
    scaled_beta = beta / terms.rate
    coefficient = terms.stretch + scaled_beta * scaled_beta * terms.sensitivity
    max_per_cost = float((coefficient / view.cost)[view.usable].max())
    return 2 * scaled_beta * terms.resistance / max_per_cost * (1 - INVERSE_ERROR)


def gradient_bound(
    view: NetworkView, terms: LagrangianTerms, beta: float, duals: BudgetDuals
) -> float | None:
    """Return an upper bound on sqrt(lambda_2 / R_max) of plans that keep all edges.

    Within the budgets, the left side of (*) in the module docstring is at most `linear_bound`. The
    objective is thus at most that over 2 beta rho. `None` if the duals cannot be made feasible.
    """
    scaled_beta = beta / terms.rate
    coefficient = terms.stretch + scaled_beta * scaled_beta * terms.sensitivity
    maximum = linear_bound(view, coefficient, duals)
    if maximum is None:
        return None
    return maximum / (2 * scaled_beta * terms.resistance) * (1 + INVERSE_ERROR)


def foster_gradient_bound(view: NetworkView, points: FloatArray) -> float | None:
    """Return an upper bound on sqrt(lambda_2 / R_max) of every plan, also of those that drop edges.

    By Foster's theorem, the squared objective is at most lambda_2 (sum of rates) / (n - 1). The
    root of this numerator is at most sum_k rate_k (a + h_k / a) / 2 for every a > 0. Returns `None`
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

    The function is convex and homogeneous of degree -1. Let it have the value T and the gradient
    -n |L^+ b_k|^2 at the reference `rate`. Then its value at any rates w is at least
    T^2 / sum_k w_k n |L^+ b_k|^2 (Ghosh, Boyd, Saberi 2008).
    """
    usable = view.usable
    ends = view.ends[usable]
    rate_scale = max_magnitude(rate)
    if rate_scale is None or not _is_valid_reference(view, rate / rate_scale):
        return None
    if not resistances_tractable(view.nodes, ends, rate[usable]):
        return None

    sensitivity = np.zeros(view.edges)
    trace, sensitivity[usable] = trace_sensitivities(view.nodes, ends, rate[usable] / rate_scale)

    # With T = n * trace, the bound above is T / sum_k w_k (sensitivity_k / trace), whatever the
    # scale of the reference. Dividing the reference by `rate_scale` has multiplied the coefficients
    # sensitivity / trace by that number, so their duals are multiplied too.
    maximum = linear_bound(view, sensitivity / trace, duals.times(rate_scale))
    if maximum is None or maximum <= 0:
        return None
    return view.nodes * trace / maximum * (1 - INVERSE_ERROR)


def radius_bound(
    view: NetworkView, positive: FloatArray, negative: FloatArray, node_dual: FloatArray
) -> float | None:
    """Return a lower bound on the spectral radius of I - L(w) - 11^T / n over the weights w.

    P and N are the centred embeddings `positive` and `negative`. With Z = P P^T - N N^T,

        radius * (tr P P^T + tr N N^T) >= <Z, I - L(w)> = tr Z - sum_e w_e b_e^T Z b_e.

    An upper bound on the last sum therefore gives a lower bound on the radius.

    For Markov chains, `node_dual` (n,) holds the duals of L_ii <= 1, which bound that sum. For
    unrestricted weights it is empty. Returns `None` for embeddings of the wrong shape or scale.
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

    # `coefficient` is b_e^T Z b_e. Bound sum_e w_e coefficient_e from above by `dual_value`.
    if len(node_dual):
        # Raise the duals y until y_i + y_j >= coefficient_e on every edge. A Markov chain has
        # w >= 0 and L_ii <= 1, so then sum_e w_e coefficient_e <= sum_i y_i L_ii <= sum_i y_i.
        feasible_dual = np.maximum(node_dual / normalised.scale / normalised.scale, 0.0)
        i, j = view.ends.T
        np.maximum.at(feasible_dual, i, coefficient - feasible_dual[j])
        dual_value = float(feasible_dual.sum())
    else:
        # The matrix has the entry w_e - 1 / n for edge e, and no entry exceeds the radius. The best
        # radius is at most 1, so the best weights have |w_e| <= 1 + 1 / n.
        dual_value = float(np.abs(coefficient).sum()) * (1 + 1 / view.nodes)

    radius = (plus_trace - minus_trace - dual_value) / (plus_trace + minus_trace)
    radius = max(lower(radius, positive.size + negative.size + view.edges), 0.0)
    if view.min_eigenvalue is None:
        return radius

    # Weights whose Laplacian has q = lambda_2 / lambda_max can be scaled to a radius of
    # (1 - q) / (1 + q). The bound so far thus implies q <= (1 - radius) / (1 + radius). The limit
    # on the eigenvalues of I - L means lambda_max <= 1 - min_eigenvalue. Multiplying these two
    # limits bounds lambda_2 = q lambda_max from above, and every radius is at least 1 - lambda_2.
    spectral_gap = (1 - view.min_eigenvalue) * (1 - radius) / (1 + radius)
    return max(radius, 1 - upper(spectral_gap, 4 * view.nodes))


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
