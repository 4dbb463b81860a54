"""Group-by operations on arrays of millions of entries: minima, sums, orders and ranks."""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray


def least_by(group: IntArray, amount: FloatArray, groups: int) -> FloatArray:
    """Return the smallest amount of each group; zero where a group is empty."""
    minima = np.full(groups, np.inf)
    np.minimum.at(minima, group, amount)
    return np.where(np.isfinite(minima), minima, 0.0)


def sum_by(group: IntArray, amount: FloatArray, *shape: int) -> FloatArray:
    """Return the sum of the amounts of each group, as an array of `shape`.

    `group` numbers the entries of that array in C order.
    """
    sums = np.bincount(group, weights=amount, minlength=int(np.prod(shape)))
    return sums.astype(np.float64, copy=False).reshape(shape)


def order_by(size: FloatArray, *ends: IntArray) -> IntArray:
    """Return `np.lexsort((size, *ends))`: the last of `ends` is the main key, and `size` the least.

    `ends` are non-negative numbers of leaves or nodes. These usually fit into 16 bits, for which
    numpy uses a radix sort, so this takes a fraction of the time of `np.lexsort`.
    """
    order = np.argsort(size, kind="stable")
    for end in ends:
        key = end[order]
        is_short = len(key) > 0 and int(key.max()) < 2**16
        order = order[np.argsort(key.astype(np.uint16) if is_short else key, kind="stable")]
    return order


def rank_by(key: IntArray) -> IntArray:
    """Return the number of earlier entries with the same key, for each entry."""
    if (key[1:] > key[:-1]).all():
        return np.zeros(len(key), dtype=np.int64)

    # In sorted order, equal keys form a run, and an entry's rank is its offset in that run.
    order = np.argsort(key, kind="stable")
    run_starts = np.flatnonzero(np.diff(key[order], prepend=-1))
    run_lengths = np.diff(run_starts, append=len(key))
    rank = np.empty(len(key), dtype=np.int64)
    rank[order] = np.arange(len(key)) - np.repeat(run_starts, run_lengths)
    return rank
