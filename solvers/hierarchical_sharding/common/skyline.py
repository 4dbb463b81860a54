"""Non-dominated rows of a matrix, by sort-filter-skyline (Chomicki et al. 2003).

Rows are sorted by their normalised sum, so a row can be dominated only by an earlier one. A few
pivot rows eliminate most others first; the rest are compared in chunks with the skyline so far.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray

_CHUNK = 256
_SKYLINE_CHUNK = 1024
"""Candidate rows and skyline rows that are compared at a time."""
_PIVOTS = 64
_MIN_ROWS_FOR_PIVOTS = 4 * _PIVOTS


def skyline(values: FloatArray, tolerance: float = 0.0) -> IntArray:
    """Return the indices of the non-dominated rows; of equal rows, the first.

    `values` has shape (n, d) and is non-negative; less is better. Values within the relative
    `tolerance` are equal. At zero tolerance, the minimum of any non-negative weighted sum is kept.
    """
    if not len(values):
        return np.zeros(0, dtype=np.int64)
    scale = values.mean(axis=0)
    scaled = values / np.where(scale > 0, scale, 1.0)
    order = np.argsort(scaled.sum(axis=1), kind="stable")
    scaled = scaled[order]
    remaining = _filter_by_pivots(scaled, tolerance)
    kept = np.zeros((0, values.shape[1]))
    indices: list[IntArray] = []
    for start in range(0, len(remaining), _CHUNK):
        rows = remaining[start : start + _CHUNK]
        rows = rows[~_is_dominated(scaled[rows], kept, tolerance)]
        # Only earlier rows can dominate, which also keeps the first of equal rows.
        within = _dominates(scaled[rows], scaled[rows], tolerance)
        rows = rows[~np.triu(within, 1).any(axis=0)]
        indices.append(rows)
        kept = np.concatenate([kept, scaled[rows]])
    return np.sort(order[np.concatenate(indices)])


def _filter_by_pivots(scaled: FloatArray, tolerance: float) -> IntArray:
    """Return the rows not dominated by the minimisers of a few random weighted sums."""
    if len(scaled) <= _MIN_ROWS_FOR_PIVOTS:
        return np.arange(len(scaled))
    weights = np.random.default_rng(0).dirichlet(np.full(scaled.shape[1], 0.5), _PIVOTS)
    pivots = np.unique((scaled @ weights.T).argmin(axis=0))
    remaining = np.arange(len(scaled))
    for row in pivots.tolist():
        dominated = (scaled[row] <= scaled[remaining] * (1 + tolerance)).all(axis=1) & (
            remaining > row
        )
        remaining = remaining[~dominated]
    return remaining


def _is_dominated(
    rows: FloatArray, kept: FloatArray, tolerance: float
) -> np.ndarray[tuple[int], np.dtype[np.bool_]]:
    mask = np.zeros(len(rows), dtype=bool)
    for start in range(0, len(kept), _SKYLINE_CHUNK):
        mask |= _dominates(kept[start : start + _SKYLINE_CHUNK], rows, tolerance).any(axis=0)
    return mask


def _dominates(
    one: FloatArray, other: FloatArray, tolerance: float
) -> np.ndarray[tuple[int, int], np.dtype[np.bool_]]:
    """Return whether each row of `one` is as good as each of `other` in every column."""
    mask = np.ones((len(one), len(other)), dtype=bool)
    for column in range(one.shape[1]):
        mask &= one[:, column, None] <= other[None, :, column] * (1 + tolerance)
    return mask
