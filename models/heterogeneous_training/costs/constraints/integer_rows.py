"""Linear inequalities over bounded integers, and the tightening of the bounds by propagation."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.constraints.rule import Rule

if TYPE_CHECKING:
    from scipy.sparse import coo_array

ROUNDING = 1e-9
"""Added to each limit, so that rounding errors exclude no solution."""
_MAX_ROUNDS = 100
"""Propagation usually ends after two rounds, but a cycle of rows may gain only 1 in each."""


class IntegerRows(NamedTuple):
    """The integer vectors x with `matrix @ x <= limit` and `low <= x <= high`."""

    matrix: "coo_array"
    limit: FloatArray
    low: FloatArray
    high: FloatArray


def integer_rows(
    rules: Sequence[Rule],
    implied: Sequence[tuple[FloatArray, FloatArray]],
    low: FloatArray,
    high: FloatArray,
) -> IntegerRows | None:
    """Return the rows with tightened bounds; `None` if these show that there is no solution.

    `implied` has the matrices and upper limits that hold for every plan.
    """
    from scipy.sparse import coo_array, vstack

    blocks = [(coo_array(matrix), limit) for matrix, limit in implied]
    for rule in rules:
        for sign, limit in ((1, rule.upper), (-1, -rule.lower)):
            if np.isfinite(limit):
                blocks.append((sign * rule.matrix, np.full(rule.matrix.shape[0], limit)))

    matrices, limits = zip(*blocks, strict=True)
    matrix = vstack(matrices, format="coo")
    matrix.eliminate_zeros()
    return _tightened(IntegerRows(matrix, np.concatenate(limits) + ROUNDING, low, high))


def _tightened(rows: IntegerRows) -> IntegerRows | None:
    """Limit each entry by the slack that its rows have if all entries are at their best bounds."""
    row, entry = rows.matrix.coords
    factor = rows.matrix.data
    is_positive = factor > 0

    for _ in range(_MAX_ROUNDS):
        best = np.where(is_positive, rows.low[entry], rows.high[entry])
        slack = rows.limit - np.bincount(row, factor * best, minlength=len(rows.limit))
        if (slack < 0).any():
            return None

        furthest = best + np.trunc(slack[row] / factor)
        low = rows.low.copy()
        high = rows.high.copy()
        np.minimum.at(high, entry[is_positive], furthest[is_positive])
        np.maximum.at(low, entry[~is_positive], furthest[~is_positive])
        if (low > high).any():
            return None
        if (low == rows.low).all() and (high == rows.high).all():
            break
        rows = rows._replace(low=low, high=high)
    return rows
