"""Lagrangian relaxation of gradient compression by bisection, and a plan rounded from it.

Each layer takes one choice of compression, with a cost (bytes or seconds) and an error. The tables
`view.cost` and `view.error` are [layers, choices], with short rows padded by infinity. A plan is
the array `chosen` of each layer's column, and `of(table, chosen)` reads these entries. With a
multiplier (*price*) p on the error budget, each layer minimises cost + p * error on its own. A
lower price compresses more, and bisection finds the lowest price whose plan is within the budget.

The layers are sent in order over one link, each no earlier than its time in `view.release`. If
these times differ, compressing an early layer helps only until the link falls idle, waiting for a
later layer. The price at which that happens is the layer's *idle price*. The layer is then priced
at the higher of p and its idle price.
"""

import math

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.prices import Knapsack
from planner.models.base.rounding import HUGE, TINY
from planner.models.gradient_compression.certificate import (
    BudgetCertificate,
    PricesCertificate,
    check_certificate,
)
from planner.models.gradient_compression.evaluate import ChoicesPlan
from planner.models.gradient_compression.instance import (
    GradientCompression,
    View,
    finish_bounds,
    of,
)
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.prices import best_price, least_price

RELATIVE_TOLERANCE = 1e-12
"""Relative differences of prices or objectives up to this size are treated as rounding error."""
PRICE_DISCOUNTS = np.geomspace(1e-9, 0.9, 40)
"""Shares by which `_round_relaxation` lowers the price in turn."""


def infeasible_answer(instance: GradientCompression) -> Answer | None:
    """Return the proof that even the smallest errors exceed the budget, if they do."""
    proof = BudgetCertificate()
    if check_certificate(instance, proof).infeasible:
        return Answer(certificate=proof, infeasible=True)
    return None


def make_answer(view: View, run: Run, chosen: IntArray, proof: PricesCertificate | None) -> Answer:
    """Return the answer for a plan, with the names of its choices."""
    layers = zip(view.choices, chosen, strict=True)
    names = tuple(list(choices)[column] for choices, column in layers)
    return Answer(
        plan=ChoicesPlan(layer=tuple(view.layers), choice=names),
        objective=view.value(chosen),
        certificate=proof,
        stopped_by=run.stopping(),
    )


def usable_budget(instance: GradientCompression) -> float:
    """Return the error that a search may use: within the limit in any order of summation."""
    # Proofs cover every plan up to the limit, so a wider margin would leave gaps that cannot close.
    rounding = 2 * (len(instance.view.layers) + 8) * math.ulp(1.0)
    return instance.error_limit * (1 - rounding)


def relax(instance: GradientCompression, run: Run) -> tuple[IntArray, PricesCertificate]:
    """Return a plan and the optimal multipliers; the instance must be feasible."""
    view = instance.view
    budget = usable_budget(instance)
    cost = view.cost
    error = np.where(np.isfinite(view.error), view.error, 0)  # Padding keeps its infinite cost.

    # Compressing a layer beyond its choice at its idle price gains nothing, so forbid that.
    idle_prices = None
    has_different_releases = np.ptp(view.release) > 0
    if has_different_releases:
        idle_prices = _idle_prices(view, run)
        idle_choices = _cheapest(view, idle_prices[:, None])
        max_useful_error = of(error, idle_choices)
        cost = np.where(error <= max_useful_error[:, None], cost, np.inf)

    # This is a multiple-choice knapsack. Its uses are [layers, choices, budgets], with one budget.
    price = best_price(Knapsack(cost, uses=error[:, :, None], budgets=np.array([budget])))
    chosen = _round_relaxation(cost, error, price, budget)

    if idle_prices is None:
        proof = PricesCertificate(price=price)
    else:
        proof = _finish_time_multipliers(view, idle_prices, budget)
    return improve(view, chosen, budget, run), proof


def _round_relaxation(cost: FloatArray, error: FloatArray, price: float, budget: float) -> IntArray:
    """Return the cheapest choices at the price, with the error that they leave used greedily."""
    chosen = (cost + price * error).argmin(axis=1)

    # Just below the price, a large layer or many equal ones switch at once and exceed the budget.
    # So lower the price gradually, and accept only the switches that fit.
    for discount in PRICE_DISCOUNTS:
        cheaper = (cost + price * (1 - discount) * error).argmin(axis=1)
        extra_error = of(error, cheaper) - of(error, chosen)
        error_left = budget - of(error, chosen).sum()
        fits_alone = extra_error <= error_left
        extra_error_so_far = np.cumsum(np.where(fits_alone, extra_error.clip(0), 0))
        chosen = np.where(fits_alone & (extra_error_so_far <= error_left), cheaper, chosen)
    return np.asarray(chosen)


def _cheapest(view: View, price: FloatArray | float, layers: slice = slice(None)) -> IntArray:
    """Return the choice that minimises cost + price * error for each of the layers."""
    return np.asarray((view.cost[layers] + price * view.error[layers]).argmin(axis=1))


def _idle_prices(view: View, run: Run) -> FloatArray:
    """Return for each layer the price below which more compression only leaves the link idle.

    These prices fall from layer to layer, so divide and conquer finds them, as in isotonic
    regression. Try one price on a block of consecutive layers. The layers before the link's last
    idle period are already compressed enough, so their idle price is higher; the others' is lower.
    """
    # `TINY` and `HUGE` stand for the prices 0 and infinity, so that geometric means exist.
    idle_prices = np.full(len(view.layers), TINY)
    release = np.append(view.release, -np.inf)  # A sentinel for the layer after the last.

    # The layers first to end - 1 of a block have their idle prices between low and high.
    blocks = [(0, len(idle_prices), TINY, HUGE)]
    while blocks and not run.stopping():
        first, end, low, high = blocks.pop()
        if first == end or high <= low * (1 + RELATIVE_TOLERANCE):
            continue

        price = (low * high) ** 0.5
        layers = slice(first, end)
        time = of(view.cost[layers], _cheapest(view, price, layers))

        # The link is busy without a break from the layer with the largest finish bound. That may be
        # the layer after the block, which is included with a time of zero.
        finish_by_layer = finish_bounds(release[first : end + 1], np.append(time, 0))
        busy_from = first + int(finish_by_layer.argmax())
        idle_prices[first:busy_from] = price
        blocks += [(first, busy_from, price, high), (busy_from, end, low, price)]
    return idle_prices


def _finish_time_multipliers(
    view: View, idle_prices: FloatArray, budget: float
) -> PricesCertificate:
    """Return the optimal price of error, and the weight of each layer's time in the bound."""
    # In the relaxation, a run of layers with one idle price takes fractions of choices, so that it
    # exactly fills the time to the next release. At that price, saving one second adds an error of
    # 1 / idle price. So, summed over the run, the error is that of its integral choices plus
    # excess time / idle price.
    idle_choices = _cheapest(view, idle_prices[:, None])
    time_to_next_release = np.diff(view.release, append=view.release[-1])
    excess_time = of(view.cost, idle_choices) - time_to_next_release
    error_at_idle_price = of(view.error, idle_choices) + excess_time / idle_prices

    def is_within_budget(price: float) -> bool:
        error_at_price = of(view.error, _cheapest(view, price))
        error = np.where(idle_prices > price, error_at_idle_price, error_at_price)
        return bool(error.sum() <= budget)

    # The bound minimises weight * cost + price * error, so this weight raises a layer's effective
    # price to its idle price.
    price = least_price(is_within_budget)
    weights = np.minimum(1, price / idle_prices)

    # Negligible multipliers become zero, because verification rejects any that could underflow.
    weights[weights < 1e-30] = 0
    return PricesCertificate(price=price if price > 1e-100 else 0, weights=weights)


def _maxima_of_later(values: FloatArray) -> FloatArray:
    """Return for each value the largest of those after it: [5, 2, 3] gives [3, 3, 0]."""
    maxima_from_here = np.maximum.accumulate(values[::-1])[::-1]
    return np.append(maxima_from_here[1:], 0)


def improve(view: View, chosen: IntArray, budget: float, run: Run) -> IntArray:
    """Change one layer at a time in `chosen` while that lowers the objective, or else the error."""
    while not run.stopping():
        cost = of(view.cost, chosen)
        error = of(view.error, chosen)
        extra_cost = view.cost - cost[:, None]  # [layers, choices]
        extra_error = view.error - error[:, None]

        # The objective is the largest of terms[i] = release[i] + sum(cost[i:]). The cost of layer i
        # enters only terms[:i + 1]. So lowering it saves at most objective - max(terms[i + 1:]),
        # and raising it is free up to the slack, objective - max(terms[:i + 1]).
        terms = finish_bounds(view.release, cost)
        objective = terms.max()
        max_saving = objective - _maxima_of_later(terms)
        slack = objective - np.maximum.accumulate(terms)

        # Prefer the largest saving within the budget. Failing that, reduce the error for free.
        is_within_budget = extra_error <= budget - error.sum()
        layer_max_saving = max_saving[:, None]
        saving = np.minimum(-extra_cost, layer_max_saving)
        gain = np.where(is_within_budget, saving, 0)
        if gain.max() <= RELATIVE_TOLERANCE * objective:
            gain = np.where(extra_cost <= slack[:, None], -extra_error, 0)
            if gain.max() <= 0:
                break

        layer, choice = np.unravel_index(gain.argmax(), gain.shape)
        chosen[layer] = choice
    return chosen
