"""Supernodal selected inversion: entries of a sparse matrix's inverse on its factor's pattern.

A symmetric n x n matrix is factorised as L D L^T. The pattern of a column of L is the set of its
non-zero rows. A supernode S is a run of columns in which each has the pattern of the next, plus its
own diagonal. The pattern of the first is the front, which consists of S and the rows R below it.
For example, if column 3 has the rows {3, 4, 9} and column 4 has {4, 9}, then S = {3, 4} and
R = {9}.

With the multipliers M = L_RS L_SS^-1, the inverse Z satisfies (Takahashi, Fagan and Chin 1973)

    Z_RS = -Z_RR M,    Z_SS = (L_SS D_S L_SS^T)^-1 - M^T Z_RS.

The parent of S in the elimination tree is the supernode of the first row of R. Its front contains
all of R, and so supplies Z_RR. The tree is therefore traversed level by level from the roots. The
dense blocks of Z on the fronts of one level are stored in one flat buffer, and fronts of equal
shape are processed as a batch.

The same holds for complex symmetric matrices, whose transposes are not conjugated.
"""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray

DENSE_ROW_FACTOR = 10.0
"""A row with more than this times sqrt(n) entries makes the minimum degree ordering slow."""
LAPACK_MIN_WIDTH = 200
"""Supernode width from which LAPACK's triangular routines are faster."""
BLOCK_ENTRIES = 2_000_000
"""Entries of fronts that are computed at a time, to limit memory."""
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


def selected_inverse(
    factors: Factors, first: IntArray, second: IntArray
) -> tuple[FloatArray, FloatArray]:
    """Return the diagonal of the inverse Z, (n,), and the entries Z[first, second], (k,).

    All indices refer to the matrix before reordering. Raises `KeyError` for an entry that is not
    in the pattern of the factors.
    """
    permutation = factors.permutation
    fronts = _fronts(factors.lower)

    # Locate each requested entry in the lower triangle, and then in the buffer of its tree level.
    column = np.minimum(permutation[first], permutation[second])
    row = np.maximum(permutation[first], permutation[second])
    supernode = fronts.supernode_of_column[column]
    front_row = fronts.rows.find(supernode, row)
    if (front_row < 0).any():
        raise KeyError("a pair outside the pattern")
    front_column = column - fronts.start[supernode]
    flat_index = fronts.offset[supernode] + front_row * fronts.size[supernode] + front_column

    # Group the requests by level, as each buffer is discarded once the next one is complete.
    # Those of level d are by_level[level_start[d] : level_start[d + 1]].
    request_depth = fronts.depth[supernode]
    by_level = np.argsort(request_depth, kind="stable")
    level_start = np.searchsorted(request_depth[by_level], np.arange(len(fronts.level_entries) + 1))

    dtype = factors.lower.dtype
    diagonal = np.empty(len(permutation), dtype)
    entries = np.empty(len(first), dtype)
    level = np.empty(0, dtype)
    for depth, batches in enumerate(fronts.by_depth()):
        parent_level = level
        level = np.empty(int(fronts.level_entries[depth]), dtype)
        for batch in batches:
            inverse = _front_inverses(factors, fronts, batch, parent_level)
            offset = fronts.offset[batch[0]]
            level[offset : offset + inverse.size] = inverse.ravel()

            local = np.arange(fronts.width[batch[0]])
            own_columns = fronts.start[batch][:, None] + local  # The columns S, (count, width).
            diagonal[own_columns] = inverse[:, local, local]

        requested = by_level[level_start[depth] : level_start[depth + 1]]
        entries[requested] = level[flat_index[requested]]

    return diagonal[permutation], entries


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
class _Fronts:
    """The supernodal elimination tree; arrays have one entry per supernode unless stated."""

    start: IntArray
    """First column."""
    width: IntArray
    """Number of columns."""
    size: IntArray
    """Number of rows of the front."""
    parent: IntArray
    """Parent in the elimination tree, or -1 for a root."""
    depth: IntArray
    """Level in the tree; 0 for a root."""
    offset: IntArray
    """Where the front's size x size block of Z begins in the buffer of its level."""
    level_entries: IntArray
    """Length of the buffer of each level."""
    order: IntArray
    """The supernodes, sorted by depth, width and size."""
    supernode_of_column: IntArray
    """Shape (n,)."""
    rows: _FrontRows
    row_in_parent: IntArray
    """For each entry of `rows`, its position in the parent's front; -1 for the rows of S."""

    def by_depth(self) -> Iterator[list[IntArray]]:
        """Yield the batches of each level, roots first. A batch has supernodes of one shape."""
        # Split `order` into runs of equal depth, width and size.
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


def _front_inverses(
    factors: Factors, fronts: _Fronts, batch: IntArray, parent_level: FloatArray
) -> FloatArray:
    """Return Z on the fronts of a batch of supernodes, shape (count, size, size).

    `parent_level` is the flat buffer of the previous tree level.
    """
    width = int(fronts.width[batch[0]])
    size = int(fronts.size[batch[0]])
    start = fronts.start[batch]

    # Gather the supernodes' columns of L into dense blocks: L_SS above L_RS.
    indptr = factors.lower.indptr
    block = np.zeros((len(batch), size, width), factors.lower.dtype)
    for column in range(width):
        # In CSC format, this column stores the front's rows from its diagonal down, contiguously.
        # `entry`, shape (count, size - column), holds their positions in `data`.
        entry = indptr[start + column][:, None] + np.arange(size - column)
        block[:, column:, column] = factors.lower.data[entry]
    pivot = factors.pivot[start[:, None] + np.arange(width)]

    # Compute M, and the inverse of the diagonal block L_SS D_S L_SS^T.
    if width == 1:
        multipliers = block[:, 1:]
        block_inverse = 1 / pivot[:, :, None]
    else:
        triangle_inverse, block_inverse = _invert_diagonal_blocks(block[:, :width], pivot)
        multipliers = block[:, width:] @ triangle_inverse
    if size == width:  # A root has no rows R.
        return np.asarray(block_inverse)

    z_rr = _gather_from_parents(fronts, batch, parent_level)
    z_rs = -z_rr @ multipliers
    inverse = np.empty((len(batch), size, size), block.dtype)
    inverse[:, width:, width:] = z_rr
    inverse[:, width:, :width] = z_rs
    inverse[:, :width, width:] = z_rs.transpose(0, 2, 1)
    inverse[:, :width, :width] = block_inverse - multipliers.transpose(0, 2, 1) @ z_rs
    return inverse


def _gather_from_parents(fronts: _Fronts, batch: IntArray, parent_level: FloatArray) -> FloatArray:
    """Return Z_RR of a batch, shape (count, |R|, |R|), from the parents' blocks of Z."""
    # The rows R follow the rows S in a front.
    positions_of_r = np.arange(fronts.width[batch[0]], fronts.size[batch[0]])
    entries = fronts.rows.first_entry[batch][:, None] + positions_of_r
    in_parent = fronts.row_in_parent[entries]  # (count, |R|)

    # Element (i, j) of a block lies at offset + i * size + j in the buffer.
    parent = fronts.parent[batch]
    row_offset = fronts.offset[parent][:, None] + in_parent * fronts.size[parent][:, None]
    return parent_level[row_offset[:, :, None] + in_parent[:, None, :]]


def _invert_diagonal_blocks(block: FloatArray, pivot: FloatArray) -> tuple[FloatArray, FloatArray]:
    """Return L^-1 and (L D L^T)^-1 for a stack of unit lower triangles L, (count, width, width)."""
    count, width = block.shape[:2]
    if count > 1 or width < LAPACK_MIN_WIDTH or np.iscomplexobj(block):
        inverses: Any = np.linalg.inv(block)
        return inverses, np.asarray((inverses.transpose(0, 2, 1) / pivot[:, None, :]) @ inverses)

    # Exploiting the triangular structure is six times faster on a large block. `dtrtri` inverts a
    # triangle, and `dlauum` returns the lower half of T^T T for a triangle T.
    from scipy.linalg.lapack import dlauum, dtrtri

    triangle_inverse = dtrtri(np.asfortranarray(block[0]), lower=1, unitdiag=1)[0]
    half: FloatArray = np.tril(dlauum(triangle_inverse / np.sqrt(pivot[0])[:, None], lower=1)[0])
    block_inverse: FloatArray = half + np.tril(half, -1).T
    return triangle_inverse[None], block_inverse[None]


def _fronts(lower: Any) -> _Fronts:
    """Return the supernodal elimination tree of a unit lower triangle with sorted row indices."""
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

    # The first row of R determines the parent.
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

    return _Fronts(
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
