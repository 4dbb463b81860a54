"""Non-dominated rows of a matrix, by sort-filter-skyline (Chomicki et al. 2003).

Rows are sorted by their normalised sum, so a row can be dominated only by an earlier one. A few
pivot rows eliminate most others first; the rest are compared in chunks with the skyline so far.
"""

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray

_CHUNK = 256
"""Candidate rows that are compared at a time."""
_SKYLINE_CHUNK = 1024
"""Rows of the skyline with which they are compared at a time."""
_PIVOTS = 64
"""Random weighted sums, each of which selects one pivot row."""
_MIN_ROWS_FOR_PIVOTS = 4 * _PIVOTS


def skyline(values: FloatArray, tolerance: float = 0.0) -> IntArray:
    """Return the indices of the non-dominated rows; of equal rows, the first.

    `values` has shape (n, d) and is non-negative; less is better. Values within the relative
    `tolerance` are equal. At zero tolerance, the minimum of any non-negative weighted sum is kept.
    """
    if not len(values):
        return np.zeros(0, dtype=np.int64)

    column_means = values.mean(axis=0)
    scaled = values / np.where(column_means > 0, column_means, 1.0)
    order = np.argsort(scaled.sum(axis=1), kind="stable")
    scaled = scaled[order]
    candidates = _filter_by_pivots(scaled, tolerance)

    skyline_values = np.zeros((0, values.shape[1]))
    skyline_rows: list[IntArray] = []
    for start in range(0, len(candidates), _CHUNK):
        rows = candidates[start : start + _CHUNK]
        rows = rows[~_is_dominated(scaled[rows], skyline_values, tolerance)]

        # Within the chunk, only earlier rows can dominate, which is the upper triangle of the
        # matrix. That also keeps the first of equal rows.
        dominance = _dominates(scaled[rows], scaled[rows], tolerance)
        rows = rows[~np.triu(dominance, 1).any(axis=0)]

        skyline_rows.append(rows)
        skyline_values = np.concatenate([skyline_values, scaled[rows]])
    undominated: IntArray = np.sort(order[np.concatenate(skyline_rows)])
    return undominated


def _filter_by_pivots(scaled: FloatArray, tolerance: float) -> IntArray:
    """Return the rows not dominated by the minimisers of a few random weighted sums."""
    if len(scaled) <= _MIN_ROWS_FOR_PIVOTS:
        return np.arange(len(scaled))

    weights = np.random.default_rng(0).dirichlet(np.full(scaled.shape[1], 0.5), _PIVOTS)
    pivots = np.unique((scaled @ weights.T).argmin(axis=0))

    remaining = np.arange(len(scaled))
    for pivot in pivots.tolist():
        is_no_better = (scaled[pivot] <= scaled[remaining] * (1 + tolerance)).all(axis=1)
        is_later = remaining > pivot
        remaining = remaining[~(is_no_better & is_later)]
    return remaining


def _is_dominated(rows: FloatArray, others: FloatArray, tolerance: float) -> BoolArray:
    """Return for each of `rows` whether one of `others` dominates it."""
    mask = np.zeros(len(rows), dtype=bool)
    for start in range(0, len(others), _SKYLINE_CHUNK):
        mask |= _dominates(others[start : start + _SKYLINE_CHUNK], rows, tolerance).any(axis=0)
    return mask


def _dominates(one: FloatArray, other: FloatArray, tolerance: float) -> BoolArray:
    """Return a matrix whose entry [i, j] says whether one[i] is nowhere worse than other[j]."""
    mask = np.ones((len(one), len(other)), dtype=bool)
    for column in range(one.shape[1]):
        mask &= one[:, column, None] <= other[None, :, column] * (1 + tolerance)
    return mask
