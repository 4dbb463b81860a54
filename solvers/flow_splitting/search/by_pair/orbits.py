"""Exact symmetry reduction of the flow LP, by merging interchangeable leaves and spines.

The flow LP divides the demand of each pair of leaves among the spines, so as to minimise the
largest load / rate of a link.

Leaves, or spines, form a class if swapping any two of them changes no rate and no demand. The LP is
convex and invariant under these swaps, so the average of an optimum over all of them is optimal.
That average is equal on all variables that swaps turn into one another (an orbit). One variable per
(class of sources, class of targets, class of spines) is thus enough, and the members of a class
share their dual values.

Spines with equal rates always form a class. Classes of leaves are refined until the demand between
any two classes is constant.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.solvers.flow_splitting.common.two_tier.load_problem import LoadProblem


@dataclass(frozen=True, eq=False)
class SymmetryClasses:
    """Which leaves and which spines are interchangeable; classes are numbered from 0."""

    leaf: IntArray
    """Class of each leaf."""
    spine: IntArray
    """Class of each spine."""

    @property
    def leaves(self) -> IntArray:
        """Number of leaves in each class."""
        return np.bincount(self.leaf)

    @property
    def spines(self) -> IntArray:
        """Number of spines in each class."""
        return np.bincount(self.spine)

    def first_leaf(self) -> IntArray:
        """Return one leaf of each class."""
        return np.unique(self.leaf, return_index=True)[1]

    def first_spine(self) -> IntArray:
        """Return one spine of each class."""
        return np.unique(self.spine, return_index=True)[1]


def find_classes(demand: FloatArray, up: FloatArray, down: FloatArray) -> SymmetryClasses:
    """Return the classes of leaves and spines that can change places.

    Parameters
    ----------
    demand
        Amount[source leaf, target leaf]; the diagonal does not count.
    up, down
        Rate[leaf, spine], all parallel links together.

    Every swap within a class keeps all rates and demands: between two classes the rates are all
    equal, and so are the demands between different leaves.
    """
    # Start from the classes with equal link rates.
    spine_class = _row_classes(np.hstack([up.T, down.T]))
    leaf_class = _row_classes(np.hstack([up, down]))

    # Partition refinement: separate leaves whose demands to or from some class differ in range.
    while True:
        ranges, is_constant = _demand_ranges(demand, leaf_class)
        refined = _row_classes(np.column_stack([leaf_class, ranges]))
        has_new_classes = refined.max(initial=-1) != leaf_class.max(initial=-1)
        if has_new_classes:
            leaf_class = refined
        elif is_constant.all():
            return SymmetryClasses(leaf=leaf_class, spine=spine_class)
        else:
            # Ranges separate no more leaves, yet some demands still vary within a range. In a ring,
            # say, every leaf sends to just one of the others. Each leaf of such a class is made a
            # class of its own.
            singleton = leaf_class.max() + 1 + np.arange(len(leaf_class))
            leaf_class = _row_classes(np.where(is_constant[leaf_class], leaf_class, singleton))


def reduce(
    demand: FloatArray, up: FloatArray, down: FloatArray, classes: SymmetryClasses
) -> LoadProblem:
    """Return the LP over classes: amounts and rates of whole classes.

    Its optimum is the optimum of the full LP: the sums of a full solution over each class satisfy
    it, and a solution of it, shared out equally over the paths of each class, solves the full LP.
    """
    demand_per_pair = _demand_between(demand, classes)
    source, target = np.nonzero(demand_per_pair)

    # Count the pairs of leaves between two classes. A leaf sends nothing to itself.
    class_size = classes.leaves
    targets_per_leaf = np.where(source == target, class_size[target] - 1, class_size[target])
    pair_count = class_size[source] * targets_per_leaf

    # One link represents all those between a class of leaves and a class of spines.
    representative = np.ix_(classes.first_leaf(), classes.first_spine())
    link_count = np.outer(class_size, classes.spines)  # [class of leaves, class of spines]
    return LoadProblem(
        source=source,
        target=target,
        amount=demand_per_pair[source, target] * pair_count,
        up=up[representative] * link_count,
        down=down[representative] * link_count,
    )


def _demand_between(demand: FloatArray, classes: SymmetryClasses) -> FloatArray:
    """Return the demand of one pair of different leaves by (source class, target class)."""
    first = classes.first_leaf()
    between = demand[np.ix_(first, first)].copy()

    # The demand within a class is that from its first leaf to any other, if it has another.
    other_leaves = np.delete(np.arange(len(classes.leaf)), first)
    other = np.full(len(first), -1)  # By class: a second leaf, or -1 if there is none.
    other[classes.leaf[other_leaves]] = other_leaves
    np.fill_diagonal(between, np.where(other >= 0, demand[first, other], 0.0))
    return between


def _demand_ranges(
    demand: FloatArray, leaf_class: IntArray
) -> tuple[FloatArray, NDArray[np.bool_]]:
    """Return the range of each leaf's demands with the other leaves of each class.

    Returns
    -------
    ranges
        One row per leaf: its least and greatest demand to each class, and from each class.
    is_constant
        By class: whether the least equals the greatest in all ranges of all its leaves.
    """
    # With the columns sorted by class, `reduceat` gives the extreme of each class. The diagonal is
    # set to a neutral value, which is never the extreme unless there is no other entry.
    by_class = np.argsort(leaf_class, kind="stable")
    class_start = np.flatnonzero(np.diff(leaf_class[by_class], prepend=-1))

    blocks = []
    for matrix in (demand, demand.T):
        for extreme, neutral in ((np.minimum, np.inf), (np.maximum, -np.inf)):
            off_diagonal = matrix.copy()
            np.fill_diagonal(off_diagonal, neutral)
            extremes = extreme.reduceat(off_diagonal[:, by_class], class_start, axis=1)
            # A leaf that is alone in its class has no demand within it.
            blocks.append(np.where(np.isinf(extremes), 0.0, extremes))

    min_sent, max_sent, min_received, max_received = blocks
    varies = (min_sent != max_sent).any(axis=1) | (min_received != max_received).any(axis=1)
    varying_leaves_by_class = np.bincount(leaf_class, varies, len(class_start))
    is_constant = varying_leaves_by_class == 0
    return np.hstack(blocks), is_constant


def _row_classes(table: NDArray[np.generic]) -> IntArray:
    """Return a class for each row, shared by equal rows, and numbered in order of appearance."""
    rows = np.ascontiguousarray(table)
    if rows.ndim == 1:
        rows = rows[:, None]

    number: dict[bytes, int] = {}
    return np.array([number.setdefault(row.tobytes(), len(number)) for row in rows], dtype=np.int64)
