"""LPs and MILPs in sparse matrix form, and the primal feasibility check of a solution.

A program has m rows (constraints) and n columns (variables). An absent bound is infinite, and an
equation is a row with equal bounds.
"""

from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class Linear:
    """min cost x + offset, row_lower <= matrix x <= row_upper, col_lower <= x <= col_upper."""

    cost: FloatArray
    """n entries."""
    matrix: Any
    """m x n, `scipy.sparse` in compressed columns."""
    row_lower: FloatArray
    row_upper: FloatArray
    col_lower: FloatArray
    col_upper: FloatArray
    integral: NDArray[np.bool_]
    """Which columns are integer variables."""
    offset: float = 0.0

    @property
    def is_mixed_integer(self) -> bool:
        """Whether any column is integral."""
        return bool(self.integral.any())

    def objective(self, values: FloatArray) -> float:
        """Return the objective of `values` (n entries)."""
        return float(self.cost @ values) + self.offset


def without_costs(program: Linear) -> Linear:
    """Return the feasibility problem: the same constraints with a zero objective."""
    return replace(program, cost=np.zeros_like(program.cost), offset=0.0)


def make_linear(
    cost: FloatArray,
    matrix: Any,
    row_lower: FloatArray,
    row_upper: FloatArray,
    col_lower: FloatArray,
    col_upper: FloatArray,
    integrality: NDArray[Any] | None = None,
    offset: float = 0.0,
) -> Linear:
    """Return the program after checking shapes and numbers; `matrix` may be CSR or CSC.

    Raises `ValueError` where shapes differ or a number is NaN: that is a bug in the caller.
    """
    from scipy import sparse

    matrix = sparse.csc_array(matrix, dtype=np.float64)
    if not matrix.has_canonical_format:  # It has unsorted or repeated entries.
        matrix = matrix.copy()
        matrix.sum_duplicates()

    rows, columns = matrix.shape
    integral = np.zeros(columns, bool) if integrality is None else np.asarray(integrality, bool)
    bounds = [np.asarray(side, np.float64) for side in (row_lower, row_upper, col_lower, col_upper)]
    row_lower, row_upper, col_lower, col_upper = bounds
    program = Linear(
        cost=np.asarray(cost, np.float64),
        matrix=matrix,
        row_lower=row_lower,
        row_upper=row_upper,
        col_lower=col_lower,
        col_upper=col_upper,
        integral=integral,
        offset=offset,
    )

    sizes = [len(array) for array in (program.cost, *bounds, integral)]
    if sizes != [columns, rows, rows, columns, columns, columns]:
        raise ValueError(f"arrays of lengths {sizes} do not fit a matrix of {rows} x {columns}")
    if not np.isfinite(program.cost).all() or not np.isfinite(matrix.data).all():
        raise ValueError("a cost or a coefficient is not finite")
    if any(np.isnan(side).any() for side in bounds):
        raise ValueError("a limit of a row or a column is NaN")
    return program


def violation(program: Linear, values: FloatArray) -> float:
    """Return the largest violation of a row, a variable bound or integrality by `values`.

    For the matrix entries a_ij and the `values` x_j, the three kinds are measured as follows:

    - Row i, which misses its bound b by d: d / max(1, |b|, max over j of |a_ij x_j|).
    - A variable that misses its bound b by d: d / max(1, |b|).
    - An integer variable: its distance from the nearest integer.
    """
    if not np.isfinite(values).all():
        return float("inf")

    # The largest |a_ij x_j| of each row i. In CSC form, `indices` has the row of each non-zero,
    # and the differences of `indptr` count the non-zeros of each column.
    matrix = program.matrix
    terms = np.abs(matrix.data * np.repeat(values, np.diff(matrix.indptr)))
    largest_term = np.zeros(matrix.shape[0])
    np.maximum.at(largest_term, matrix.indices, terms)

    row_violation = _bound_violation(
        matrix @ values, program.row_lower, program.row_upper, np.maximum(largest_term, 1.0)
    )
    column_violation = _bound_violation(
        values, program.col_lower, program.col_upper, np.ones(len(values))
    )
    integers = values[program.integral]
    fractionality = float(np.abs(integers - np.rint(integers)).max(initial=0.0))
    return max(row_violation, column_violation, fractionality)


def _bound_violation(
    value: FloatArray, low: FloatArray, high: FloatArray, min_scale: FloatArray
) -> float:
    """Return the largest relative distance by which an entry of `value` is outside its bounds."""
    below = _relative(low - value, low, min_scale)
    above = _relative(value - high, high, min_scale)
    return float(max(below.max(initial=0.0), above.max(initial=0.0)))


def _relative(excess: FloatArray, bound: FloatArray, min_scale: FloatArray) -> FloatArray:
    """Return excess / max(min_scale, |bound|) for the entries whose bound is finite."""
    finite = np.isfinite(bound)
    scale = np.maximum(min_scale[finite], np.abs(bound[finite]))
    return excess[finite] / scale
