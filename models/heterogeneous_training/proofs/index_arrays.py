"""Vectorised grouping and joining of integer arrays, which the bounds and searches share."""

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray


def distinct_pairs(a: IntArray, b: IntArray) -> tuple[list[tuple[int, int]], IntArray]:
    """Return the distinct pairs of `a[i]` and `b[i]`, and for each i the index of its pair.

    For example, a = [2, 1, 2] and b = [7, 5, 7] give [(1, 5), (2, 7)] and [1, 0, 1].
    """
    packed, inverse = np.unique(a << 32 | b, return_inverse=True)  # `a` is the upper 32 bits.
    return [divmod(number, 1 << 32) for number in packed.tolist()], inverse


def map_distinct_pairs(
    function: Callable[[int, int], Sequence[Any]], a: IntArray, b: IntArray
) -> FloatArray:
    """Return the array of `function(a[i], b[i])`, calling it once for each distinct pair.

    The axes are reversed: if `function` returns nested lists `[x, y]`, the result is `[y, x, i]`.
    """
    pairs, pair_of_entry = distinct_pairs(a, b)
    values = [function(*pair) for pair in pairs]
    return np.asarray(np.array(values)[pair_of_entry.ravel()].T)


def find_equal(sorted_values: IntArray, keys: IntArray) -> tuple[IntArray, IntArray]:
    """Return for each key where the values equal to it begin, and how many there are."""
    first = sorted_values.searchsorted(keys)
    return first, sorted_values.searchsorted(keys, "right") - first


def concatenated_ranges(first: IntArray, counts: IntArray) -> IntArray:
    """Return `counts[i]` consecutive integers from each `first[i]`.

    For example, first = [5, 20] and counts = [3, 2] give [5, 6, 7, 20, 21].
    """
    entries_before = counts.cumsum() - counts
    return np.asarray(np.arange(counts.sum()) + np.repeat(first - entries_before, counts))
