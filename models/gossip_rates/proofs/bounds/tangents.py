"""Weak-duality bounds from the tangents of effective resistances at some reference rates.

Edge k has the rate w_k and the effective resistance R_k = b_k^T L^+ b_k.

- `messages_bound` limits the messages, total cost * sqrt(R_max / lambda_2).
- `gradient_bound` limits the gradient rate, sqrt(lambda_2 / R_max).
- `resistance_bound` limits the total resistance, n tr L^+.

A certificate supplies the *reference rates*, at which the tangents are taken. They bound an
objective in terms of a linear function sum_k a_k w_k. `linear_bound` gives an upper bound on such
a function within the budgets, from their Lagrange multipliers (`duals`).
"""

from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.fill_in import is_unfactorisable
from planner.models.gossip_rates.laplacian.matrices import components, coupling, pseudo_inverse
from planner.models.gossip_rates.laplacian.resistances.coupling import (
    complex_step_factors,
    selected_coupling,
)
from planner.models.gossip_rates.laplacian.resistances.trace import trace_sensitivities
from planner.models.gossip_rates.laplacian.symmetries import resistances_tractable
from planner.models.gossip_rates.proofs.bounds.embedding import stretches
from planner.models.gossip_rates.proofs.bounds.minimax import minimax_scale
from planner.models.gossip_rates.proofs.duals import BudgetDuals, linear_bound
from planner.models.gossip_rates.proofs.normalisation import max_magnitude
from planner.models.gossip_rates.view import NetworkView

INVERSE_ERROR = 1e-12
"""Relative error allowed for where a bound rests on the inverse of a Laplacian."""


@dataclass(frozen=True, slots=True)
class LagrangianTerms:
    """The terms of a linear inequality (*) that bounds lambda_2 / R_max, for any rates w.

    The certificate places the nodes at centred points. The *stretch* h_k is the squared length of
    edge k, divided by the sum of the points' squared norms.

    It also gives reference rates, and weights theta_e >= 0 of the edges, scaled to sum 1.
    At those rates, let rho = sum_e theta_e R_e be the mean resistance, and let the *sensitivity*
    s_k be minus the derivative of rho by the rate of edge k. Then:

    1. sum_k w_k h_k >= lambda_2(w), by the Rayleigh quotient.
    2. sum_k w_k s_k >= rho^2 / R_max(w), by Dirichlet's principle and Jensen's inequality.
    3. For any beta > 0, add beta^2 times line 2 to line 1. The AM-GM inequality gives

           sum_k w_k (h_k + beta^2 s_k) >= 2 beta rho sqrt(lambda_2(w) / R_max(w)).    (*)
    """

    stretch: FloatArray
    """h_k, shape (m,)."""
    sensitivity: FloatArray
    """s_k = sum_e theta_e (b_e^T L^+ b_k)^2 at the normalised reference rates, shape (m,)."""
    resistance: float
    """rho at the normalised reference rates."""
    rate: float
    """The largest reference rate, by which all of them were divided to normalise them."""

    def rate_coefficients(self, beta: float) -> FloatArray:
        """Return the coefficients h_k + beta^2 s_k on the left of (*), shape (m,)."""
        # Dividing the reference rates by `rate` has multiplied rho by that number, and s by its
        # square. Dividing beta by it undoes both factors.
        scaled_beta = beta / self.rate
        return self.stretch + scaled_beta * scaled_beta * self.sensitivity

    def two_beta_rho(self, beta: float) -> float:
        """Return the factor on the right of (*)."""
        scaled_beta = beta / self.rate
        return 2 * scaled_beta * self.resistance

    def unscaled(self) -> "UnscaledTerms":
        """Return the terms at the reference rates as given."""
        # Resistances are inversely proportional to the rates, and their derivatives to the square.
        sensitivity = self.sensitivity / self.rate / self.rate
        return UnscaledTerms(self.stretch, sensitivity, self.resistance / self.rate)


def lagrangian_terms(
    view: NetworkView,
    points: FloatArray,
    theta: FloatArray,
    rate: FloatArray,
    *,
    dense: bool = True,
) -> LagrangianTerms | None:
    """Return the terms at the reference `rate` (m,), from a `dense` inverse or sparse factors.

    `points` has one row per node, and `theta` (m,) need not sum to 1. Edges that are not `usable`
    are forbidden by the instance.

    Returns `None` if the points coincide, the reference is invalid or cannot be factorised, or
    theta is all zero, has a negative entry, or weighs a forbidden edge.
    """
    usable = view.usable
    stretch = stretches(view, points)
    # A largest magnitude is `None` if it is zero, subnormal or not finite.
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

    # Both branches give s_k and R_k of the usable edges. The sparse one obtains the derivative s_k
    # by complex-step differentiation.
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

    def best_beta(self, view: NetworkView) -> float:
        """Return the beta with the tightest lower bound on `fewest_messages`.

        With the costs c_k, that bound is 2 rho / max_k ((h_k / beta + beta s_k) / c_k).
        """
        cost = view.positive_cost[view.usable]
        return minimax_scale(self.stretch[view.usable] / cost, self.sensitivity[view.usable] / cost)


def unscaled_terms(
    view: NetworkView, points: FloatArray, theta: FloatArray, rate: FloatArray
) -> UnscaledTerms | None:
    """Return `lagrangian_terms` without the normalisation of the reference rates."""
    terms = lagrangian_terms(view, points, theta, rate)
    return None if terms is None else terms.unscaled()


def messages_bound(view: NetworkView, terms: LagrangianTerms, beta: float) -> float:
    """Return a lower bound on the messages of every plan that keeps all edges.

    The left side of (*) is at most the total cost times the largest coefficient per unit of cost.
    With c_k the cost of edge k, it follows that

        messages >= 2 beta rho / max_k ((h_k + beta^2 s_k) / c_k).

    A plan that drops edges is not covered, since their resistances no longer count in R_max.
    """
    coefficient = terms.rate_coefficients(beta)
    max_per_cost = float((coefficient / view.cost)[view.usable].max())
    return terms.two_beta_rho(beta) / max_per_cost * (1 - INVERSE_ERROR)


def gradient_bound(
    view: NetworkView, terms: LagrangianTerms, beta: float, duals: BudgetDuals
) -> float | None:
    """Return an upper bound on sqrt(lambda_2 / R_max) of plans that keep all edges.

    Let U be the `linear_bound` on the left side of (*). The objective is then at most
    U / (2 beta rho). The result is `None` if the duals cannot be made feasible.
    """
    coefficient = terms.rate_coefficients(beta)
    max_left_side = linear_bound(view, coefficient, duals)
    if max_left_side is None:
        return None
    return max_left_side / terms.two_beta_rho(beta) * (1 + INVERSE_ERROR)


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

    # Step 1, at the reference divided by `rate_scale`; `trace_sensitivity` is g.
    trace_sensitivity = np.zeros(view.edges)
    scaled_rate = rate[usable] / rate_scale
    trace, trace_sensitivity[usable] = trace_sensitivities(view.nodes, ends, scaled_rate)

    # That division has multiplied g / t by `rate_scale`, so the duals must be multiplied too.
    max_sum = linear_bound(view, trace_sensitivity / trace, duals.times(rate_scale))
    if max_sum is None or max_sum <= 0:
        return None
    return view.nodes * trace / max_sum * (1 - INVERSE_ERROR)
