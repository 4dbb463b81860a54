"""Multi-start descent on a placement that meets the rules, by changes that keep them."""

from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.constraints.rule import Rule
from planner.models.expert_placement.costs.objectives import layer_costs
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.expert_placement.search.load.balance import ITERATIONS, restart_count
from planner.solvers.expert_placement.search.load.step_search import (
    RESTART_NOISE,
    constraints,
    objective_forecast,
)
from planner.solvers.rebalancing.forecast import Forecast
from planner.solvers.rebalancing.neighbourhood import Neighbourhood
from planner.solvers.rebalancing.rows import Rows
from planner.solvers.rebalancing.search import THOROUGH, Effort, descend, swap_in_teams

SHORT = Effort(patience=2, partners=160)
"""The first descent, which is the only one on a large model unless the user gives time."""
MIN_RESTARTS = 2
"""Restarts of a search that goes beyond the first descent."""
_ROUNDING = 1e-9
"""The margin on a row's limits for the rounding of fractional factors."""


def row_tables(view: View, rules: Sequence[Rule]) -> Rows:
    """Return the rules for a descent. Those without a common entry share a table."""
    shape = (view.layers, view.gpus, view.experts)
    row_of_entry: list[IntArray] = []
    factor_of_entry: list[FloatArray] = []
    lower, upper = [-np.inf], [np.inf]  # Row 0 has no limits.

    for rule in rules:
        terms = rule.matrix.tocoo()
        is_free = [not rows[terms.col].any() for rows in row_of_entry]
        if not any(is_free):
            row_of_entry.append(np.zeros(np.prod(shape), dtype=np.int64))
            factor_of_entry.append(np.zeros(np.prod(shape)))
        table = [*is_free, True].index(True)

        row_of_entry[table][terms.col] = len(lower) + terms.row
        factor_of_entry[table][terms.col] = terms.data
        lower += [rule.lower - _ROUNDING] * terms.shape[0]
        upper += [rule.upper + _ROUNDING] * terms.shape[0]

    return Rows(
        row=np.reshape(row_of_entry, (-1, *shape)),
        factor=np.reshape(factor_of_entry, (-1, *shape)),
        lower=np.array(lower),
        upper=np.array(upper),
    )


def balanced_within(
    view: View, rows: Rows, start: IntArray, is_open: BoolArray, run: Run
) -> IntArray:
    """Return `start` [L, G, c] with the best candidate in each layer that `is_open`."""
    forecast = objective_forecast(view)
    limits = constraints(view, start, rows=rows)
    best = start.copy()
    best_costs = layer_costs(view, view.profile, best)

    def descend_from(placed: IntArray, loads: Forecast, effort: Effort) -> IntArray:
        state = Neighbourhood(loads, limits, placed)
        # Teams save time, but need equal shares, and cost quality under tight rules.
        if effort == SHORT and not view.planning_rule:
            swap_in_teams(state, should_stop=run.stopping)
        found = descend(state, effort, should_stop=run.stopping)

        costs = layer_costs(view, view.profile, found)
        is_better = is_open & (costs < best_costs)
        best[is_better], best_costs[is_better] = found[is_better], costs[is_better]
        return found

    descend_from(start, forecast, SHORT)
    restarts = restart_count(view, ITERATIONS)
    if run.stopping() or (run.budget.is_default_effort and not restarts):
        return best

    # A restart descends on noisy mean loads, and then on the forecast again.
    latest = descend_from(start, forecast, THOROUGH)
    rng = run.rng("rules")
    for _ in range(max(restarts, MIN_RESTARTS)):
        if run.stopping():
            break
        noise = rng.lognormal(0, RESTART_NOISE, forecast.mean_load.shape)
        perturbed = descend_from(latest, Forecast.exact(forecast.mean_load * noise), THOROUGH)
        latest = descend_from(perturbed, forecast, THOROUGH)
    return best
