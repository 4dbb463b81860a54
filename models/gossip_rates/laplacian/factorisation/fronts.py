"""The supernodal elimination tree of a sparse triangular factor, with a layout for dense blocks.

The pattern of a column of the n x n factor is the set of its non-zero rows. A supernode S is a run
of columns in which each has the pattern of the next, plus its own diagonal. The pattern of the
first is the front, which consists of S and the rows R below it. For example, if column 3 has the
rows {3, 4, 9} and column 4 has {4, 9}, then S = {3, 4} and R = {9}.

The parent of S is the supernode of the first row of R, and its front contains all of R. Each front
gets a square block, with a row and a column for each of its rows. The blocks of one level of the
tree are stored row by row in one flat buffer, in which blocks of equal shape are adjacent.
"""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray

BLOCK_ENTRIES = 2_000_000
"""Entries of fronts that are computed at a time, to limit memory."""


@dataclass(frozen=True, slots=True)
class _FrontRows:
    """A search index of the rows of all fronts, which are listed front after front.

    For example, with n = 10 and the fronts {0, 2} and {1, 2}, `key` is [0, 2, 11, 12] and
    `first_entry` is [0, 2].
    """

    key: IntArray
    """For each entry of the list, supernode * n + row; these keys ascend."""
    first_entry: IntArray
    """For each supernode, the entry at which its front begins."""
    matrix_size: int
    """The number n of rows of the matrix."""

    def find(self, supernode: IntArray, row: IntArray) -> IntArray:
        """Return the position of each row in the front of its supernode, or -1 if it is absent."""
        wanted = supernode * self.matrix_size + row
        entry = np.minimum(np.searchsorted(self.key, wanted), len(self.key) - 1)
        return np.where(self.key[entry] == wanted, entry - self.first_entry[supernode], -1)


@dataclass(frozen=True, slots=True)
class Fronts:
    """The supernodal elimination tree; arrays have one entry per supernode unless stated."""

    start: IntArray
    """First column."""
    width: IntArray
    """Number of columns, |S|."""
    size: IntArray
    """Number of rows of the front, |S| + |R|."""
    parent: IntArray
    """Parent in the elimination tree, or -1 for a root."""
    depth: IntArray
    """Level in the tree; 0 for a root."""
    offset: IntArray
    """Where the front's size x size block begins in the buffer of its level."""
    level_entries: IntArray
    """Length of the buffer of each level."""
    order: IntArray
    """The supernodes, sorted by depth, width and size."""
    supernode_of_column: IntArray
    """For each of the n columns, the supernode that contains it."""
    rows: _FrontRows
    """The rows of all fronts in one list; each front has S first, and then R."""
    row_in_parent: IntArray
    """For each entry of `rows`, its position in the parent's front; -1 for the rows of S."""

    def buffer_index(self, supernode: IntArray, row: IntArray, column: IntArray | int) -> IntArray:
        """Return where element (row, column) of a front's block lies in the buffer of its level.

        In a 3 x 3 block at the offset 4, element (1, 2) lies at 4 + 1 * 3 + 2 = 9.
        """
        return np.asarray(self.offset[supernode] + row * self.size[supernode] + column)

    def by_depth(self) -> Iterator[list[IntArray]]:
        """Yield the batches of each level, roots first. A batch has supernodes of one shape."""
        # Split `order` into runs of equal depth, width and size.
        # `shape` has these three as its rows, and one column for each entry of `order`.
        shape = np.stack([self.depth, self.width, self.size])[:, self.order]
        depths, _, sizes = shape
        changes = np.flatnonzero((shape[:, 1:] != shape[:, :-1]).any(axis=0)) + 1
        run_bounds = [0, *changes.tolist(), len(self.order)]

        current_depth = 0
        batches: list[IntArray] = []
        for begin, end in itertools.pairwise(run_bounds):
            depth = int(depths[begin])
            if depth > current_depth:
                yield batches
                current_depth = depth
                batches = []

            size = int(sizes[begin])
            batch_size = max(1, BLOCK_ENTRIES // (size * size))
            for first in range(begin, end, batch_size):
                batches.append(self.order[first : min(first + batch_size, end)])
        yield batches


def fronts_of(lower: Any) -> Fronts:
    """Return the supernodal elimination tree of a unit lower triangle in SciPy's CSC format.

    Column j has the rows `indices[indptr[j] : indptr[j + 1]]`, in ascending order from j itself.
    """
    bounds = _supernodes(lower)
    start = bounds[:-1]
    width = np.diff(bounds)
    supernode_of_column = np.repeat(np.arange(len(start)), width)

    # A front has the rows of its supernode's first column.
    size = np.diff(lower.indptr.astype(np.int64))[start]
    supernode, position, row = _list_front_rows(lower, start, size)
    matrix_size = lower.shape[0]
    rows = _FrontRows(
        key=supernode * matrix_size + row, first_entry=_sums_before(size), matrix_size=matrix_size
    )

    # The first row of R determines the parent. It follows the `width` rows of S in the front.
    has_parent = size > width
    first_entry_of_r = (rows.first_entry + width)[has_parent]
    parent = np.full(len(start), -1, dtype=np.int64)
    parent[has_parent] = supernode_of_column[row[first_entry_of_r]]

    # Look up all rows of R in the parent's front.
    is_in_r = position >= width[supernode]
    row_in_parent = np.full(len(row), -1, dtype=np.int64)
    row_in_parent[is_in_r] = rows.find(parent[supernode[is_in_r]], row[is_in_r])

    # In this order, the blocks of equal shape are adjacent in the buffer of their level.
    depth = _depths(parent)
    order = np.lexsort((size, width, depth))
    offset, level_entries = _buffer_layout(size * size, depth, order)

    return Fronts(
        start=start,
        width=width,
        size=size,
        parent=parent,
        depth=depth,
        offset=offset,
        level_entries=level_entries,
        order=order,
        supernode_of_column=supernode_of_column,
        rows=rows,
        row_in_parent=row_in_parent,
    )


def _sums_before(lengths: IntArray) -> IntArray:
    """Return where consecutive blocks begin; the lengths [3, 1, 2] give [0, 3, 4]."""
    return np.cumsum(lengths) - lengths


def _list_front_rows(
    lower: Any, start: IntArray, size: IntArray
) -> tuple[IntArray, IntArray, IntArray]:
    """Return the supernode, the position in the front, and the matrix row of all fronts' rows.

    For example, the fronts {0, 2} and {1, 2} give [0, 0, 1, 1], [0, 1, 0, 1] and [0, 2, 1, 2].
    """
    supernode = np.repeat(np.arange(len(start)), size)
    position = np.arange(len(supernode)) - _sums_before(size)[supernode]
    column_begin = lower.indptr[start].astype(np.int64)
    row = lower.indices[column_begin[supernode] + position].astype(np.int64)
    return supernode, position, row


def _buffer_layout(
    block_length: IntArray, depth: IntArray, order: IntArray
) -> tuple[IntArray, IntArray]:
    """Return each block's offset in the buffer of its level, and the length of each buffer.

    The blocks are stored in `order`, which sorts them by depth. For example, blocks of the lengths
    9, 4 and 4 at the depths 0, 1 and 1 have the offsets 0, 0 and 4, in buffers of lengths 9 and 8.
    """
    level_length = np.bincount(depth, block_length).astype(np.int64)
    before_level = _sums_before(level_length)
    before_block = _sums_before(block_length[order])  # Over all levels.

    offset = np.empty(len(order), dtype=np.int64)
    offset[order] = before_block - before_level[depth[order]]
    return offset, level_length


def _depths(parent: IntArray) -> IntArray:
    """Return how far each supernode is from its root; parents come after their children."""
    parent_of = parent.tolist()
    depth = [0] * len(parent)
    for node in reversed(range(len(parent))):
        if parent_of[node] >= 0:
            depth[node] = depth[parent_of[node]] + 1
    return np.array(depth, dtype=np.int64)


def _supernodes(lower: Any) -> IntArray:
    """Return the first column of each supernode, followed by the number of columns."""
    size = np.diff(lower.indptr)
    columns = len(size)

    # The parent of a column is its first row below the diagonal.
    parent = np.full(columns, -1, dtype=np.int64)
    with_parent = np.flatnonzero(size > 1)
    parent[with_parent] = lower.indices[lower.indptr[with_parent] + 1]

    # A column has the pattern of the next one if that is its parent and has just one row fewer.
    joins_next = (parent[:-1] == np.arange(1, columns)) & (size[:-1] == size[1:] + 1)
    return np.concatenate([[0], np.flatnonzero(~joins_next) + 1, [columns]]).astype(np.int64)
