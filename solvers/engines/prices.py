"""Optimal Lagrange multipliers of a multiple-choice knapsack, by bisection or by LP.

Each of G groups picks one of O options, subject to K budgets. Relaxing the budgets with multipliers
(`prices`) separates the groups. At the best multipliers, the Lagrangian bound equals that of the LP
relaxation (Geoffrion 1974).

`best_price` finds the multiplier of a single budget by bisection, and `best_prices` those of any
number of budgets as the dual values of the LP. `Knapsack.bound` turns multipliers into the bound.

In a `Knapsack`, `cost` has shape (G, O), and is infinite for an option that is not allowed. `uses`
has shape (G, O, U): each option consumes U amounts. `charged_to` gives the budget of each amount;
if it is `None`, amount k is charged to budget k.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.prices import Knapsack
from planner.models.base.rounding import HUGE, TINY
from planner.solvers.contract import Run
from planner.solvers.engines.highs import solve_lp
from planner.solvers.engines.outcome import Outcome, Status


@dataclass(frozen=True, slots=True, eq=False)
class Relaxation:
    """The dual and the primal solution of the LP relaxation."""

    prices: FloatArray
    """The multiplier of each budget, shape (K,); all zero if the run was stopped first."""
    shares: FloatArray | None = None
    """The fraction of each option in each group, shape (G, O). Rows add up to one, and at most K
    of them are fractional. `None` if the run was stopped or the LP is infeasible."""
    infeasible: bool = False
    """Whether no choice fits: some group has no allowed option, or the prices prove it."""
    backends: Mapping[str, str] = field(default_factory=dict)
    """The version of the LP solver, by its name."""


def best_price(knapsack: Knapsack) -> float:
    """Return the smallest multiplier of a single budget whose Lagrangian minimiser is feasible.

    It needs no solver. The multiplier is `HUGE` if no choice fits the budget.
    """
    groups = np.arange(len(knapsack.cost))
    uses = knapsack.uses.sum(axis=2)  # (G, O)

    def fits(price: float) -> bool:
        chosen = (knapsack.cost + price * uses).argmin(axis=1)
        return bool(uses[groups, chosen].sum() <= knapsack.budgets[0])

    return 0.0 if fits(0.0) else least_price(fits)


def least_price(fits: Callable[[float], bool]) -> float:
    """Return the smallest price in (`TINY`, `HUGE`] that `fits`, by geometric bisection.

    `fits` must be false below some price and true above it. If it is never true, return `HUGE`.
    """
    low, high = TINY, HUGE
    while True:
        middle = (low * high) ** 0.5
        if not low < middle < high:  # The interval has shrunk to floating-point precision.
            return high
        if fits(middle):
            high = middle
        else:
            low = middle


def best_prices(knapsack: Knapsack, run: Run) -> Relaxation:
    """Return the dual values of the linear relaxation, from HiGHS, for any number of budgets."""
    allowed = np.isfinite(knapsack.cost)  # (G, O)
    prices = np.zeros(len(knapsack.budgets))
    every_group_has_option = allowed.any(axis=1).all()
    if not every_group_has_option:
        return Relaxation(prices, infeasible=True)

    feasibility = knapsack.without_costs()  # The same options and budgets, with all costs zero.
    shares = None
    outcome = _solve_relaxation(knapsack, run, allow_excess=False)
    if outcome.status is Status.INFEASIBLE:
        # Minimise the excess over the budgets instead. The duals of this phase-one LP are prices
        # that prove infeasibility (a Farkas ray).
        outcome = _solve_relaxation(feasibility, run, allow_excess=True)
    elif outcome.values is not None:
        shares = np.zeros(allowed.shape)
        shares[allowed] = outcome.values[:-1]  # The last variable is the excess.

    # The budget rows follow the G convexity rows. As <= rows, they have non-positive duals.
    if outcome.duals is not None:
        num_groups = len(allowed)
        prices = -outcome.duals[num_groups:]
        prices[prices < TINY] = 0.0

    # With zero costs, a feasible choice has the value 0, so a positive bound proves there is none.
    is_infeasible = feasibility.bound(prices) > 0
    return Relaxation(prices, shares, is_infeasible, outcome.backends)


def _solve_relaxation(knapsack: Knapsack, run: Run, *, allow_excess: bool) -> Outcome:
    """Solve the LP relaxation, with a fraction x_go per allowed option and a last variable e.

    Option o of group g costs cost_go, and takes use_gok of budget k, whose size is b_k.
        min   sum_go cost_go x_go + e
        s.t.  sum_o x_go = 1                              for each group g (convexity rows)
              sum_go use_gok x_go - b_k e <= b_k          for each budget k
              x, e >= 0

    e is the largest relative excess over a budget, and is fixed at zero unless `allow_excess`.
    """
    from scipy import sparse

    num_groups, _, uses_per_option = knapsack.uses.shape
    allowed = np.isfinite(knapsack.cost)
    budgets = knapsack.budgets

    # The budget of each use of each allowed option, shape (options, uses per option).
    charged_to = np.arange(uses_per_option) if knapsack.charged_to is None else knapsack.charged_to
    budget_of_use = np.broadcast_to(charged_to, knapsack.uses.shape)[allowed]
    num_options = len(budget_of_use)

    # An option's column has a one in its group's row, and each of its uses in a budget's row.
    group_of_option, _ = np.nonzero(allowed)
    rows = np.column_stack([group_of_option, num_groups + budget_of_use]).ravel()
    entries = np.column_stack([np.ones(num_options), knapsack.uses[allowed]]).ravel()
    columns = np.repeat(np.arange(num_options), uses_per_option + 1)
    shape = (num_groups + len(budgets), num_options)
    option_columns = sparse.csc_array((entries, (rows, columns)), shape=shape)
    option_columns.eliminate_zeros()

    # The excess over a budget of zero is absolute instead of relative.
    excess_column = np.r_[np.zeros(num_groups), -np.where(budgets > 0, budgets, 1.0)]
    excess_cost = 1.0 if allow_excess else 0.0
    max_excess = np.inf if allow_excess else 0.0

    return solve_lp(
        cost=np.r_[knapsack.cost[allowed], excess_cost],
        matrix=sparse.hstack([option_columns, sparse.csc_array(excess_column[:, None])]),
        row_lower=np.r_[np.ones(num_groups), np.full(len(budgets), -np.inf)],
        row_upper=np.r_[np.ones(num_groups), budgets],
        col_lower=np.zeros(num_options + 1),
        col_upper=np.r_[np.full(num_options, np.inf), max_excess],
        run=run,
        method="ipm",
    )
