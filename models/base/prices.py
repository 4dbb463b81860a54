"""The Lagrangian bound of a multiple-choice knapsack: one option per group, within budgets.

For any prices p >= 0 of the budgets b, no choice, and no mix of options either, costs less than

    sum_g min_o (cost_go + sum_k p_k use_gok) - sum_k p_k b_k

where g is a group, o one of its options, and k a budget. The prices are Lagrange multipliers.
"""

import math
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import keeps_digits, lower, upper

_INPUT_OPERATIONS = 8
"""Floating-point operations that are allowed for in computing the costs and uses themselves."""


@dataclass(frozen=True, slots=True, eq=False)
class Knapsack:
    """G groups of O options, each of which uses J of the K budgets. No figure is negative."""

    cost: FloatArray
    """G x O; infinite where an option is forbidden."""
    uses: FloatArray
    """G x O x J, finite."""
    budgets: FloatArray
    """K, finite; with the tolerance that the evaluator grants."""
    charged_to: IntArray | None = None
    """The budget of each use, O x J or G x O x J; `None` where use j is of budget j."""

    def priced(self, prices: FloatArray) -> FloatArray:
        """Return cost plus priced uses, G x O."""
        price_of_use = prices if self.charged_to is None else prices[self.charged_to]
        return np.asarray(self.cost + (self.uses * price_of_use).sum(axis=2))

    def accepts(self, prices: FloatArray) -> bool:
        """Return whether there is one price per budget, none negative or of an absurd size."""
        return prices.shape == self.budgets.shape and keeps_digits(prices) and all(prices >= 0)

    def bound(self, prices: FloatArray) -> float:
        """Return the bound at accepted prices, rounded down; infinite if a group has no option."""
        cheapest_total = float(self.priced(prices).min(axis=1).sum())
        if math.isinf(cheapest_total):
            return cheapest_total

        num_groups = len(self.cost)
        uses_per_option = self.uses.shape[2]
        option_term = lower(cheapest_total, num_groups + uses_per_option + _INPUT_OPERATIONS)
        budget_term = upper(float(prices @ self.budgets), len(prices) + _INPUT_OPERATIONS)
        return max(0.0, option_term - budget_term)

    def without_costs(self) -> "Knapsack":
        """Return the same options for free: a bound above zero proves that no choice fits."""
        return replace(self, cost=np.where(np.isinf(self.cost), np.inf, 0.0))
