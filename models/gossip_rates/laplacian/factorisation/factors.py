"""Sparse L D L^T factorisation of a symmetric matrix, by SuperLU without pivoting.

L is a unit lower triangle, and D is diagonal. The pattern of a column of L is the set of its
non-zero rows, and fill-in is the entries that L has but the matrix lacks. Complex symmetric
matrices are factorised in the same way.
"""

from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray

DENSE_ROW_FACTOR = 10.0
"""A row with more than this times sqrt(n) entries makes the minimum degree ordering slow."""
UNDERFLOW_RISK = 1e-100
"""Entries of a factor below which their products may have underflowed."""


@dataclass(frozen=True, slots=True)
class Factors:
    """L D L^T of a symmetric matrix whose rows and columns were reordered."""

    lower: Any
    """The unit lower triangle L, in CSC format with sorted row indices."""
    pivot: FloatArray
    """The diagonal of D, shape (n,)."""
    permutation: IntArray
    """New number of each row."""
    solve: Any
    """Function that applies the inverse to a vector or to columns."""


def factorise(matrix: Any) -> Factors | None:
    """Return the factors of a sparse positive definite matrix; `None` if rows had to be swapped."""
    lu = sparse_lu(matrix)
    if not np.array_equal(lu.perm_r, lu.perm_c):
        return None

    lower = lu.L.tocsc()
    lower.sort_indices()
    if abs(lower.data).min() < UNDERFLOW_RISK:
        lower = _with_all_fill(lower)
    return Factors(lower, lu.U.diagonal(), lu.perm_c.astype(np.int64), lu.solve)


def _with_all_fill(lower: Any) -> Any:
    """Return L with explicit zeros where fill-in has underflowed, which SciPy leaves out.

    Selected inversion needs the rows below a column's diagonal to be among those of its parent.
    """
    # A column's first row is its diagonal. Its second row is its parent, which inherits the rest.
    columns = lower.shape[0]
    patterns = np.split(lower.indices, lower.indptr[1:-1])
    for pattern in patterns:
        if len(pattern) > 2:
            parent = pattern[1]
            patterns[parent] = np.union1d(patterns[parent], pattern[1:])
    sizes = [len(pattern) for pattern in patterns]
    indices = np.concatenate(patterns)

    # Copy the stored values into the larger pattern, matching them by the key column * n + row.
    column_key = np.arange(columns) * columns
    old_keys = np.repeat(column_key, np.diff(lower.indptr)) + lower.indices
    new_keys = np.repeat(column_key, sizes) + indices
    data = np.zeros(len(indices), lower.dtype)
    data[np.searchsorted(new_keys, old_keys)] = lower.data
    return type(lower)((data, indices, np.cumsum([0, *sizes])), shape=lower.shape)


def sparse_lu(matrix: Any) -> Any:
    """Return SuperLU's factors of a sparse positive definite matrix, ordered for little fill-in.

    The minimum degree ordering fills in least, but scans the whole row of a hub whenever it
    eliminates a neighbour. COLAMD sets such dense rows aside (Davis, Gilbert, Larimore, Ng 2004).
    """
    from scipy.sparse.linalg import splu

    matrix = matrix.tocsc()
    widest = int(np.diff(matrix.indptr).max(initial=0))
    order = "COLAMD" if widest > DENSE_ROW_FACTOR * np.sqrt(matrix.shape[0]) else "MMD_AT_PLUS_A"
    options = {"SymmetricMode": True}
    return splu(matrix, permc_spec=order, diag_pivot_thresh=0.0, options=options)
