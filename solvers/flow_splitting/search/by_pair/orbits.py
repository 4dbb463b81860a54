"""Exact symmetry reduction of the flow LP, by merging interchangeable leaves and spines.

The LP is convex and invariant under swapping two such leaves or spines, so the average of an
optimum over all swaps is optimal. One variable per orbit of (leaf, leaf, spine) is thus enough, and
the members of a class share their dual values. Spines with equal rates always merge. Classes of
leaves are refined until the demand between any two classes is constant.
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
    spine = _row_classes(np.hstack([up.T, down.T]))
    leaf = _row_classes(np.hstack([up, down]))
    while True:
        table, is_constant = _block_ranges(demand, leaf)
        finer = _row_classes(np.column_stack([leaf, table]))
        if finer.max(initial=-1) == leaf.max(initial=-1):
            if is_constant.all():
                return SymmetryClasses(leaf=leaf, spine=spine)
            # Equal ranges but unequal demands (a ring, say): these leaves do not merge.
            mixed = ~is_constant[leaf]
            finer = _row_classes(np.where(mixed, leaf.max() + 1 + np.arange(len(leaf)), leaf))
        leaf = finer


def reduce(
    demand: FloatArray, up: FloatArray, down: FloatArray, classes: SymmetryClasses
) -> LoadProblem:
    """Return the LP over classes: amounts and rates of whole classes.

    Its optimum is the optimum of the full LP: the sums of a full solution over each class satisfy
    it, and a solution of it, shared out equally over the paths of each class, solves the full LP.
    """
    leaf, spine = classes.first_leaf(), classes.first_spine()
    size = classes.leaves
    per_pair = _demand_between(demand, classes)
    source, target = np.nonzero(per_pair)
    # A leaf sends nothing to itself.
    pairs = size[source] * np.where(source == target, size[target] - 1, size[target])
    links = np.outer(size, classes.spines)
    return LoadProblem(
        source=source,
        target=target,
        amount=per_pair[source, target] * pairs,
        up=up[np.ix_(leaf, spine)] * links,
        down=down[np.ix_(leaf, spine)] * links,
    )


def _demand_between(demand: FloatArray, classes: SymmetryClasses) -> FloatArray:
    """Return the demand of one pair of different leaves by (source class, target class)."""
    first = classes.first_leaf()
    between = demand[np.ix_(first, first)].copy()
    # Inside a class the pair is (first, second leaf); a class of one leaf has no such pair.
    position = np.arange(len(classes.leaf))
    position[first] = -1
    second = np.full(len(first), -1)
    second[classes.leaf[position[position >= 0]]] = position[position >= 0]
    inner = np.where(second >= 0, demand[first, second], 0.0)
    np.fill_diagonal(between, inner)
    return between


def _block_ranges(demand: FloatArray, leaf: IntArray) -> tuple[FloatArray, NDArray[np.bool_]]:
    """Return the least and the greatest demand of each leaf to and from each class.

    Also returns, by class, whether these are equal for all its leaves; oneself is left out.
    """
    order = np.argsort(leaf, kind="stable")
    start = np.flatnonzero(np.diff(leaf[order], prepend=-1))
    columns = []
    for matrix in (demand, demand.T):
        for extreme, neutral in ((np.minimum, np.inf), (np.maximum, -np.inf)):
            off_diagonal = matrix.copy()
            np.fill_diagonal(off_diagonal, neutral)
            extremes = extreme.reduceat(off_diagonal[:, order], start, axis=1)
            columns.append(np.where(np.isinf(extremes), 0.0, extremes))
    min_out, max_out, min_in, max_in = columns
    constant = (min_out == max_out).all(axis=1) & (min_in == max_in).all(axis=1)
    by_class = np.bincount(leaf, ~constant, len(start)) == 0
    return np.hstack(columns), by_class


def _row_classes(table: NDArray[np.generic]) -> IntArray:
    """Return the number of each row; distinct rows are numbered in order of appearance."""
    rows = np.ascontiguousarray(table)
    if rows.ndim == 1:
        rows = rows[:, None]
    number: dict[bytes, int] = {}
    return np.array([number.setdefault(row.tobytes(), len(number)) for row in rows], dtype=np.int64)
