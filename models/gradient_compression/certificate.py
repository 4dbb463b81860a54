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
from planner.models.gradient_compression.instance import GradientCompression

# By code of a reason for infeasibility: its meaning and an example.
REASONS = {
    "budget-below-errors": ("Even the smallest errors exceed the budget.", "`budget: 11` of 12")
}
MAX_PARTIAL_PLANS = 10_000_000
"""Partial plans that the enumeration may form, which takes less than a second."""
_PRICE_FACTORS = np.exp(np.sinh(np.linspace(7, -7, 41)) / 100)
"""Multiples of a certificate's price at which `RemainderBounds` tabulates its sums. They fall from
about 240 to 1/240 and are densest near 1."""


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
        The multipliers w [layers] and p.
    error_limit
        The budget B, rounded up.
    error
        The table `view.error`, rounded down so that sums within the budget are exact.
    bound
        The lower bound on the objective.
    """

    def __init__(self, instance: GradientCompression, proof: PricesCertificate) -> None:
        view = instance.view
        self.view = view
        self.weights = np.ones(len(view.layers)) if proof.weights is None else proof.weights
        self.price = proof.price
        self._relative_rounding = 4 * (len(view.layers) + 8) * math.ulp(1.0)
        self.error_limit = self.round_up(instance.error_limit)

        # Layers with fewer choices are padded with infinity, which must not be multiplied by zero.
        is_choice = np.isfinite(view.cost)
        finite_cost = np.where(is_choice, view.cost, 0)
        finite_error = np.where(is_choice, view.error, 0)

        weighted_release = np.diff(self.weights, prepend=0) * view.release
        weighted_cost = self.weights[:, None] * finite_cost + weighted_release[:, None]
        self._knapsack = Knapsack(
            cost=np.where(is_choice, weighted_cost, np.inf),
            uses=finite_error[:, :, None],  # [layers, choices, budgets], with one budget.
            budgets=np.array([self.error_limit]),
        )
        self.bound = self._knapsack.bound(np.array([self.price]))

        # Round errors down to multiples of the budget's last binary digit, so that sums are exact.
        # Plans that only permute the choices of equal layers then tie, and are merged.
        self.error = view.error - finite_error % math.ulp(self.error_limit)

    def round_up(self, total: float) -> float:
        """Return a sum over the layers, plus its largest possible rounding error."""
        return total * (1 + self._relative_rounding)

    def round_down(self, totals: FloatArray) -> FloatArray:
        """Return sums over the layers, minus their largest possible rounding errors."""
        return totals * (1 - self._relative_rounding)

    def priced_costs(self, price: float) -> FloatArray:
        """Return the table of the *weighted costs* (w_l - w_(l-1)) r_l + w_l c_lo, plus p e_lo."""
        return self._knapsack.priced(np.array([price]))

    def viable_choices(self, target: float) -> list[IntArray]:
        """Return the choices of each layer that a plan below the target may take.

        A choice's reduced cost is how much its priced cost exceeds the cheapest of its layer. A
        plan that takes it is no better than `bound` plus that much, so the reduced cost must fit
        in the gap between the bound and the target.
        """
        priced = self.priced_costs(self.price)
        cheapest = priced.min(axis=1, keepdims=True)
        reduced_cost = priced - cheapest

        # gap = target - bound, where bound = sum(cheapest) - p B.
        gap = self.round_up(target + self.price * self.error_limit) - cheapest.sum()
        return [np.flatnonzero(is_viable) for is_viable in reduced_cost <= gap]

    def enumeration_order(self, default_order: IntArray, choices: list[IntArray]) -> IntArray:
        """Return the order in which to enumerate the layers, given their viable `choices`."""
        # Unless all release times are 0 and all weights 1, the order affects the sums.
        if self.view.release.any() or self.weights[0] < 1:
            return default_order

        # The relaxation may mix two choices, so it is weakest for a layer whose costs lie far
        # apart. Such layers come first, and those with a single choice before all others.
        widest_spacings = []
        for layer, layer_choices in enumerate(choices):
            choice_costs = self.view.cost[layer, layer_choices]
            spacings = np.diff(np.sort(choice_costs))
            widest_spacings.append(spacings.max() if len(spacings) else np.inf)
        return np.argsort(np.negative(widest_spacings), kind="stable")


class RemainderBounds:
    """Lagrangian bounds on the weighted cost of the layers that an enumeration has yet to reach.

    If a partial plan leaves the error E to these layers, every price p gives the bound

        (sum of their cheapest priced costs at p) - p E.

    The best price depends on E, so the sums are tabulated for a falling sequence of prices.
    """

    def __init__(self, relaxation: Lagrangian, order: IntArray) -> None:
        self._prices = relaxation.price * _PRICE_FACTORS

        # The priced cost and the error of each layer's cheapest choice, at each price.
        errors = relaxation.view.error
        layers = np.arange(len(errors))
        cheapest_cost = np.empty((len(layers), len(self._prices)))
        cheapest_error = np.empty_like(cheapest_cost)
        for column, price in enumerate(self._prices):
            priced = relaxation.priced_costs(price)
            cheapest = priced.argmin(axis=1)
            cheapest_cost[:, column] = priced[layers, cheapest]
            cheapest_error[:, column] = errors[layers, cheapest]

        def sums_after_each_step(by_layer: FloatArray) -> FloatArray:
            return relaxation.round_down(_sums_of_later_rows(by_layer[order]))

        self._priced_cost = sums_after_each_step(cheapest_cost)  # [steps, prices]
        self._error = sums_after_each_step(cheapest_error)  # [steps, prices]
        self._min_error = sums_after_each_step(errors.min(axis=1))  # [steps]

    def after(self, step: int, error_left: FloatArray) -> FloatArray:
        """Return the bound for each amount of error left; infinite if no choices fit in it."""
        # As the price falls, the error of the cheapest choices rises. The bound is largest where
        # that error passes `error_left`, so try the price on either side of this point.
        # The search leaves out the first and last price, which keeps both indices in range.
        before_passing = np.searchsorted(self._error[step, 1:-1], error_left)
        after_passing = before_passing + 1

        priced_cost = self._priced_cost[step]
        at_higher_price = priced_cost[before_passing] - self._prices[before_passing] * error_left
        at_lower_price = priced_cost[after_passing] - self._prices[after_passing] * error_left
        bound = np.maximum(at_higher_price, at_lower_price)
        min_cost: FloatArray = np.where(error_left >= self._min_error[step], bound, np.inf)
        return min_cost


def _sums_of_later_rows(rows: FloatArray) -> FloatArray:
    """Return for each row the sum of those after it: [1, 2, 4] gives [6, 4, 0]."""
    sums_from_the_end = np.cumsum(rows[1:][::-1], axis=0)
    return np.concatenate([sums_from_the_end[::-1], np.zeros_like(rows[:1])])


def can_beat(relaxation: Lagrangian, value: float) -> bool | None:
    """Return whether a plan beats `value` by more than 1e-9 of it; `None` if there are too many.

    This is dynamic programming over the Pareto set of (error, cost) of partial plans. It runs from
    the last layer back to the first, whereas the search that it verifies runs forwards.

    A partial plan for the layers from l on is pruned by these steps:

    1. To meet the target, it must start sending by `latest_start`, the target minus its cost.
    2. By then, layer l must be ready, and the earlier layers must have been sent.
    3. If the earlier layers end at time T, their weighted cost is at most w_(l-1) T. Indeed, this
       cost is a sum of terms of at most T, with factors w_k - w_(k-1) that add up to w_(l-1).
    4. `earlier_bound` is at most that cost, so it may not exceed w_(l-1) times `latest_start`.

    With a target of 10, a cost of 6 and w_(l-1) = 0.5, a bound above 2 thus prunes the plan.
    """
    view = relaxation.view
    target = value * (1 - COMBINATORIAL)  # The constant is the tolerance of 1e-9.
    choices = relaxation.viable_choices(target)
    backwards = np.arange(len(choices))[::-1]
    order = relaxation.enumeration_order(backwards, choices)
    remainder_bounds = RemainderBounds(relaxation, order)

    # These are the sums of each partial plan, over the layers that are enumerated so far.
    error = np.zeros(1)
    cost = np.zeros(1)
    plans_formed = 0
    for step, layer in enumerate(order):
        plans_formed += len(error) * len(choices[layer])
        if plans_formed > MAX_PARTIAL_PLANS:
            return None

        # Extend every partial plan by every choice of this layer.
        choice_errors = relaxation.error[layer, choices[layer]]
        error = np.add.outer(choice_errors, error).ravel()
        choice_costs = view.cost[layer, choices[layer]]
        cost = np.add.outer(choice_costs, cost).ravel()

        layers_left = order[step + 1 :]
        earlier_weight = relaxation.weights[layers_left[0]] if len(layers_left) else 0.0  # w_(l-1)
        latest_start = relaxation.round_up(target) - cost
        earlier_bound = remainder_bounds.after(step, relaxation.error_limit - error)
        can_send_earlier_layers = earlier_bound <= earlier_weight * latest_start
        is_ready_in_time = view.release[layer] < latest_start
        viable = np.flatnonzero(can_send_earlier_layers & is_ready_in_time)

        kept = _pareto_set(viable, cost, error)
        error = error[kept]
        cost = cost[kept]

    return len(error) > 0


def _pareto_set(plans: IntArray, cost: FloatArray, error: FloatArray) -> IntArray:
    """Sort plans by cost, and return those that have less error than all before them."""
    by_cost = plans[np.argsort(cost[plans], kind="stable")]
    lowest_error_so_far = np.minimum.accumulate(error[by_cost])
    lowers_error = np.diff(lowest_error_so_far, prepend=np.inf) < 0
    kept: IntArray = by_cost[lowers_error]
    return kept


def check_certificate(
    instance: GradientCompression, proof: PricesCertificate | BudgetCertificate
) -> CheckedBound:
    """Return the lower bound that a certificate proves, rounded down, or that no plan exists."""
    if isinstance(proof, BudgetCertificate):
        return _check_infeasibility(instance)

    weights = np.ones(len(instance.view.layers)) if proof.weights is None else proof.weights
    if len(weights) != len(instance.view.layers):
        return refused("certificate-shape", "there must be one weight per layer")

    # The weights must satisfy 0 <= w_1 <= w_2 <= ... <= 1.
    is_rising = (np.diff(weights, prepend=0, append=1) >= 0).all()
    # `keeps_digits` excludes numbers whose products could underflow or overflow.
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
