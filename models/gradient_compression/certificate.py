"""Lagrangian bound for per-layer gradient compression, and a proof of optimality by enumeration.

Layer l is ready to send at time r_l. Its choice o has the cost c_lo, in seconds or bytes, and the
error e_lo. The errors may add up to at most the budget B. The objective is the time at which the
link has sent all layers in order; if costs are bytes, all r_l are zero and it is the total size:

    max_l (r_l + sum of the chosen costs of layers l, l + 1, ...)

A maximum is at least any weighted mean of its terms. So for weights 0 = w_0 <= w_1 <= ... <= 1, and
a Lagrange multiplier p >= 0 (the *price* of error), no plan is better than

    sum_l ((w_l - w_(l-1)) r_l + min_o (w_l c_lo + p e_lo)) - p B

`Lagrangian` computes this bound. `can_beat` proves that a value is optimal: it enumerates the plans
layer by layer, and prunes them with `RemainderBounds`, the same bound for the remaining layers.
"""

import math
from typing import Literal

import numpy as np

from planner.models.base.arrays import FloatArray, Floats, IntArray
from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import CheckedBound, Reason
from planner.models.base.prices import Knapsack
from planner.models.base.refusals import refused
from planner.models.base.rounding import COMBINATORIAL, keeps_digits, lower
from planner.models.gradient_compression.instance import GradientCompression, of

# By code of a reason for infeasibility: its meaning and an example.
REASONS = {
    "budget-below-errors": ("Even the smallest errors exceed the budget.", "`budget: 11` of 12")
}
MAX_PARTIAL_PLANS = 10_000_000
"""Partial plans that the enumeration may form, which takes less than a second."""


class PricesCertificate(Certificate):
    """A Lagrangian bound, optionally tightened by an enumeration that it prunes."""

    kind: Literal["prices"] = "prices"
    price: float
    """Multiplier of the error budget, in bytes or seconds per unit of error."""
    weights: Floats | None = None
    """Weight of each layer's time, in sending order: non-decreasing from 0 to 1. `None`: all 1."""
    optimum: float | None = None
    """A value that no plan beats. It is verified by enumerating the non-dominated partial plans."""


class BudgetCertificate(Certificate):
    """The smallest errors of the layers add up to more than the budget."""

    kind: Literal["budget"] = "budget"


CERTIFICATES = (PricesCertificate, BudgetCertificate)


class Lagrangian:
    """The relaxation at the multipliers of a certificate; tables have the shape [layers, choices].

    The instance's `view` has r as `release` [layers], and c and e as the tables `cost` and `error`.

    Attributes
    ----------
    weights, price
        The multipliers w [layers] and p [1].
    rounding
        A bound on the relative rounding error of a sum over all layers.
    error_limit
        The budget B, widened by `rounding`.
    knapsack
        The multiple-choice knapsack with the costs (w_l - w_(l-1)) r_l + w_l c_lo. Its method
        `priced(p)` returns the table of these costs plus p e_lo.
    error
        The table of errors, rounded down so that sums within the budget are exact.
    bound
        The lower bound on the objective.
    """

    def __init__(self, instance: GradientCompression, proof: PricesCertificate) -> None:
        view = instance.view
        self.view = view
        self.weights = np.ones(len(view.layers)) if proof.weights is None else proof.weights
        self.price = np.array([proof.price])
        self.rounding = 4 * (len(view.layers) + 8) * math.ulp(1.0)
        self.error_limit = instance.error_limit * (1 + self.rounding)

        # Layers with fewer choices are padded with infinity, which must not be multiplied by zero.
        is_choice = np.isfinite(view.cost)
        finite_cost = np.where(is_choice, view.cost, 0)
        finite_error = np.where(is_choice, view.error, 0)

        weighted_release = np.diff(self.weights, prepend=0) * view.release
        weighted_cost = self.weights[:, None] * finite_cost + weighted_release[:, None]
        self.knapsack = Knapsack(
            cost=np.where(is_choice, weighted_cost, np.inf),
            uses=finite_error[:, :, None],  # [layers, choices, budgets], with one budget.
            budgets=np.array([self.error_limit]),
        )
        self.bound = self.knapsack.bound(self.price)

        # Round errors down to multiples of the budget's last binary digit, so that sums are exact.
        # Plans that only permute the choices of equal layers then tie, and are merged.
        self.error = view.error - finite_error % math.ulp(self.error_limit)

    def viable_choices(self, target: float) -> list[IntArray]:
        """Return the choices of each layer whose reduced cost allows a plan below the target."""
        priced = self.knapsack.priced(self.price)
        cheapest = priced.min(axis=1, keepdims=True)
        reduced_cost = priced - cheapest

        # gap = target - bound, where bound = sum(cheapest) - p B. It is widened for rounding.
        gap = (target + self.price * self.error_limit) * (1 + self.rounding) - cheapest.sum()
        return [np.flatnonzero(is_viable) for is_viable in reduced_cost <= gap]

    def enumeration_order(self, default_order: IntArray, choices: list[IntArray]) -> IntArray:
        """Return the order in which to enumerate the layers, given their viable `choices`."""
        # With release times or unequal weights, the order of the layers affects the sums.
        if self.view.release.any() or self.weights[0] < 1:
            return default_order

        # The relaxation may mix two choices, so it is weakest for a layer whose costs lie far
        # apart. Such layers come first, and those with a single choice before all others.
        sort_keys = []
        for layer, layer_choices in enumerate(choices):
            cost_steps = np.diff(np.sort(self.view.cost[layer, layer_choices]))
            sort_keys.append(-cost_steps.max() if len(cost_steps) else -np.inf)
        return np.argsort(sort_keys, kind="stable")


class RemainderBounds:
    """Lagrangian bounds on the weighted cost of the layers after each step of an enumeration.

    The best price depends on how much error a partial plan leaves, so the sums over these layers
    are tabulated for a range of prices.
    """

    def __init__(self, relaxation: Lagrangian, order: IntArray) -> None:
        # 41 prices in descending order, from 240 times the certificate's price to 1/240 of it, and
        # densest near that price. These are tuning values.
        self._prices = relaxation.price * np.exp(np.sinh(np.linspace(7, -7, 41)) / 100)

        # The priced cost and the error of each layer's cheapest choice, at each price.
        errors = relaxation.view.error
        cost_by_price = []
        error_by_price = []
        for price in self._prices:
            priced = relaxation.knapsack.priced(price[None])
            cheapest = priced.argmin(axis=1)
            # `of(table, columns)` takes the given column of each row.
            cost_by_price.append(of(priced, cheapest))
            error_by_price.append(of(errors, cheapest))

        def sums_after_each_step(by_layer: FloatArray) -> FloatArray:
            """Return, for each step k, the sum over the layers `order[k + 1:]`, rounded down."""
            later_layers_reversed = by_layer[order[:0:-1]]
            sums = np.cumsum(later_layers_reversed, axis=0)[::-1] * (1 - relaxation.rounding)
            return np.concatenate([sums, np.zeros_like(by_layer[:1])])

        self._priced_cost = sums_after_each_step(np.array(cost_by_price).T)  # [steps, prices]
        self._error = sums_after_each_step(np.array(error_by_price).T)  # [steps, prices]
        self._min_error = sums_after_each_step(errors.min(axis=1))  # [steps]

    def after(self, step: int, error_left: FloatArray) -> FloatArray:
        """Return the bound for each amount of error left; infinite if no choices fit in it."""
        # Every price p gives the bound: priced cost - p * error_left. As the price falls, the error
        # of the cheapest choices rises; the best two prices are where it passes `error_left`.
        # Leaving out the first and last price keeps `higher` and `higher + 1` in range.
        higher = np.searchsorted(self._error[step, 1:-1], error_left)
        at_higher_price, at_lower_price = (
            self._priced_cost[step][index] - self._prices[index] * error_left
            for index in (higher, higher + 1)
        )
        bound = np.maximum(at_higher_price, at_lower_price)
        return np.where(error_left >= self._min_error[step], bound, np.inf)


def can_beat(relaxation: Lagrangian, value: float) -> bool | None:
    """Return whether a plan beats `value` by more than 1e-9 of it; `None` if there are too many.

    This is dynamic programming over the Pareto set of (error, cost) of partial plans. It runs from
    the last layer back to the first, whereas the search that it verifies runs forwards.
    """
    view = relaxation.view
    target = value * (1 - COMBINATORIAL)  # The constant is the tolerance of 1e-9.
    choices = relaxation.viable_choices(target)
    order = relaxation.enumeration_order(np.arange(len(choices))[::-1], choices)
    remainder_bounds = RemainderBounds(relaxation, order)
    # By step, the largest weight w of the layers that remain, or 0 if none does.
    next_weight = np.append(relaxation.weights[order[1:]], 0)

    # These are the sums of each partial plan, over the layers that are enumerated so far.
    error = np.zeros(1)
    cost = np.zeros(1)
    plans_formed = 0
    for step, layer in enumerate(order):
        plans_formed += len(error) * len(choices[layer])
        if plans_formed > MAX_PARTIAL_PLANS:
            return None

        # Extend every partial plan by every choice of this layer.
        error = np.add.outer(relaxation.error[layer, choices[layer]], error).ravel()
        cost = np.add.outer(view.cost[layer, choices[layer]], cost).ravel()

        # To meet the target, this layer must be ready, and all earlier layers sent, by
        # `latest_start`. If the earlier layers end at time T, earlier_bound <= next_weight * T.
        latest_start = target * (1 + relaxation.rounding) - cost
        earlier_bound = remainder_bounds.after(step, relaxation.error_limit - error)
        can_send_earlier_layers = earlier_bound <= next_weight[step] * latest_start
        viable = np.flatnonzero(can_send_earlier_layers & (view.release[layer] < latest_start))

        # Keep a plan only if it has less error than all cheaper plans.
        by_cost = viable[np.argsort(cost[viable], kind="stable")]
        lowest_error_so_far = np.minimum.accumulate(error[by_cost])
        pareto_set = by_cost[np.diff(lowest_error_so_far, prepend=np.inf) < 0]
        error = error[pareto_set]
        cost = cost[pareto_set]

    return len(error) > 0


def check_certificate(
    instance: GradientCompression, proof: PricesCertificate | BudgetCertificate
) -> CheckedBound:
    """Return the lower bound that a certificate proves, rounded down, or that no plan exists."""
    if isinstance(proof, BudgetCertificate):
        return _check_infeasibility(instance)

    weights = np.ones(len(instance.view.layers)) if proof.weights is None else proof.weights
    if len(weights) != len(instance.view.layers):
        return refused("certificate-shape", "there must be one weight per layer")

    # `keeps_digits` excludes numbers whose products could underflow or overflow.
    is_rising = (np.diff(weights, prepend=0, append=1) >= 0).all()
    if proof.price < 0 or not is_rising or not keeps_digits(np.append(weights, proof.price)):
        return refused(
            "certificate-price", "the multiplier is invalid, or the weights do not rise from 0 to 1"
        )

    relaxation = Lagrangian(instance, proof)
    if proof.optimum is None:
        return CheckedBound(bounds={instance.objective: relaxation.bound})

    # An enumeration that was cut off, with the result `None`, proves nothing.
    if can_beat(relaxation, proof.optimum) is not False:
        return refused("certificate-value", f"plans below {proof.optimum!r} are not ruled out")
    bound = lower(proof.optimum * (1 - COMBINATORIAL))
    return CheckedBound(bounds={instance.objective: bound}, source="enumeration")


def _check_infeasibility(instance: GradientCompression) -> CheckedBound:
    min_error = math.fsum(instance.view.error.min(axis=1))
    if min_error <= instance.error_limit:
        return refused("certificate-value", "the smallest errors are within the budget")

    message = f"The smallest errors add up to {min_error:.11g}: raise `budget` to at least that."
    reason = Reason(code="budget-below-errors", constraint="budget", where="sum", message=message)
    return CheckedBound(bounds={}, infeasible=True, reasons=(reason,))
