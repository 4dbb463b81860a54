"""LP lower bound by weak duality, recomputed from the dual variables without a solver.

For min c'x with L <= Ax <= U and l <= x <= u, any vector y gives the bound

    min {y'r : L <= r <= U} + min {(c - A'y)'x : l <= x <= u}.

Here y has one dual variable per row, and c - A'y are the reduced costs. Both minima are over boxes,
so each entry goes to its lower or upper bound by the sign of its weight.

See Neumaier and Shcherbina 2004, "Safe bounds in linear and mixed-integer linear programming". That
paper also directs the rounding of each operation, which this module does not.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.solvers.engines.linear import Linear

_ROUNDING = 1e-9
"""A reduced cost below this fraction of the magnitude of its terms counts as zero."""


def dual_bound(
    program: Linear, prices: FloatArray, values: FloatArray | None = None
) -> float | None:
    """Return the bound from the dual variables `prices`, one per row; `None` if it is infinite.

    Solvers leave small dual variables and reduced costs of the wrong sign, which would select an
    infinite limit. Such a dual variable is set to zero. For such a reduced cost, the variables get
    the bounds that the rows imply. If a feasible solution `values` is given, the row
    c'x <= c'values is used too, since every optimal solution satisfies it.
    """
    # A positive dual variable selects its row's lower limit L, and a negative one the upper U.
    wrong_sign = (prices > 0) & np.isneginf(program.row_lower)
    wrong_sign |= (prices < 0) & np.isposinf(program.row_upper)
    duals = np.where(wrong_sign, 0.0, prices)

    reduced_costs = program.cost - program.matrix.T @ duals
    magnitudes = np.abs(program.cost) + abs(program.matrix).T @ np.abs(duals)
    reduced_costs[np.abs(reduced_costs) <= _ROUNDING * magnitudes] = 0.0

    # A non-zero reduced cost on an infinite side of a variable would make the bound -inf.
    low, high = program.col_lower, program.col_upper
    minimiser = np.where(reduced_costs > 0, low, high)
    if (np.isinf(minimiser) & (reduced_costs != 0)).any():
        low, high = implied_box(program, values)

    row_term = _box_minimum(duals, program.row_lower, program.row_upper)
    column_term = _box_minimum(reduced_costs, low, high)
    bound = row_term + column_term
    # `program.offset` is the constant term of the objective.
    return bound + program.offset if np.isfinite(bound) else None


def implied_box(program: Linear, values: FloatArray | None = None) -> tuple[FloatArray, FloatArray]:
    """Return the variable bounds after one pass of bound propagation (Savelsbergh 1994).

    The objective of `values`, if given, is added as a cutoff row.
    """
    from scipy import sparse

    matrix, row_lower, row_upper = program.matrix, program.row_lower, program.row_upper
    if values is not None:
        matrix = sparse.vstack([matrix, sparse.csc_array(program.cost[None, :])], format="csc")
        row_lower = np.append(row_lower, -np.inf)
        row_upper = np.append(row_upper, float(program.cost @ values))

    low = program.col_lower.copy()
    high = program.col_upper.copy()
    _tighten(matrix, row_upper, program, low, high)
    _tighten(-matrix, -row_lower, program, low, high)
    return low, high


def _tighten(
    matrix: Any, rhs: FloatArray, program: Linear, low: FloatArray, high: FloatArray
) -> None:
    """Tighten the variable bounds `low` and `high` in place by the rows `matrix` x <= `rhs`.

    Row i implies a_ij x_j <= rhs_i - sum_{k != j} min(a_ik x_k), where each minimum is over the
    bounds of x_k in `program`. That is an upper bound on x_j if a_ij > 0, and else a lower bound.
    """
    # These arrays have one entry per non-zero a_ij.
    entries = matrix.tocoo()
    is_nonzero = entries.data != 0
    row = entries.row[is_nonzero]
    column = entries.col[is_nonzero]
    coefficient = entries.data[is_nonzero]

    minimiser = np.where(coefficient > 0, program.col_lower[column], program.col_upper[column])
    min_term = coefficient * minimiser
    is_infinite = np.isinf(min_term)
    finite_term = np.where(is_infinite, 0.0, min_term)

    # Per row: the number of infinite terms, and the sum of the finite ones.
    num_infinite = np.bincount(row, is_infinite, len(rhs))
    min_activity = np.bincount(row, finite_term, len(rhs))

    # A row bounds a variable only if the minimum activity of its other terms is finite.
    # No other term is infinite if the row's count is just that of the entry itself, 1 or 0.
    others_are_finite = num_infinite[row] == np.where(is_infinite, 1, 0)
    usable = np.isfinite(rhs[row]) & others_are_finite
    row = row[usable]
    column = column[usable]
    coefficient = coefficient[usable]

    other_activity = min_activity[row] - finite_term[usable]
    implied_bound = (rhs[row] - other_activity) / coefficient
    is_upper = coefficient > 0
    np.minimum.at(high, column[is_upper], implied_bound[is_upper])
    np.maximum.at(low, column[~is_upper], implied_bound[~is_upper])


def _box_minimum(weights: FloatArray, low: FloatArray, high: FloatArray) -> float:
    """Return the minimum of weights'z over low <= z <= high, which may be -inf."""
    used = weights != 0  # Zero times an infinite bound would be NaN.
    weights = weights[used]
    used_low, used_high = low[used], high[used]
    minimiser = np.where(weights > 0, used_low, used_high)
    return float((weights * minimiser).sum())
