"""Kernighan-Lin gains: the traffic between groups that is saved by swapping two positions.

Each position of a job belongs to the group of its node. `between` is a symmetric sparse matrix of
the bytes that two positions exchange, in both directions together.
"""

import numpy as np
from scipy import sparse

from planner.models.base.arrays import FloatArray, IntArray


class SwapGains:
    """The Kernighan-Lin gains of swaps, for the `group` of each position on one level."""

    def __init__(self, between: sparse.csr_array, group: IntArray) -> None:
        self.between = between
        self.group = group

        rows = np.repeat(np.arange(len(group)), np.diff(between.indptr))  # By stored entry.
        is_internal = group[rows] == group[between.indices]
        self.internal = np.bincount(rows, between.data * is_internal, len(group))
        """Bytes between each position and its own group."""
        self.is_on_border = np.bincount(rows[~is_internal], minlength=len(group)) > 0
        """Whether each position has traffic with another group."""

    def savings(self, a: int) -> FloatArray:
        """Return the bytes saved by swapping the position a with each position b.

        That is bytes(a, group of b) - internal(a) + bytes(b, group of a) - internal(b), less twice
        bytes(a, b), which still cross after the swap.
        """
        between, group = self.between, self.group
        row = slice(between.indptr[a], between.indptr[a + 1])
        neighbours = between.indices[row]
        a_to_group = np.bincount(group[neighbours], between.data[row], len(group))
        is_in_group_of_a = group == group[a]
        to_group_of_a = between @ is_in_group_of_a

        saved = a_to_group[group] - self.internal[a] + to_group_of_a - self.internal
        saved[neighbours] -= 2 * between.data[row]
        savings: FloatArray = np.where(is_in_group_of_a, 0.0, saved)
        return savings
