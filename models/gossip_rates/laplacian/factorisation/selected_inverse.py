"""Supernodal selected inversion: entries of a sparse matrix's inverse on its factor's pattern.

A symmetric n x n matrix is factorised as L D L^T. A supernode is a run S of columns of L that have
the same non-zero rows R below S. Its front is the rows S and R together. With the multipliers
M = L_RS L_SS^-1, the inverse Z satisfies (Takahashi, Fagan and Chin 1973)

    Z_RS = -Z_RR M,    Z_SS = (L_SS D_S L_SS^T)^-1 - M^T Z_RS.

The front of the parent in the elimination tree contains R, and so supplies Z_RR. The tree is thus
traversed level by level from the roots. The dense blocks of Z on the fronts of one level are stored
in one flat buffer, and fronts of equal shape are processed as a batch.

The same holds for complex symmetric matrices, whose transposes are not conjugated.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.factorisation.factors import Factors
from planner.models.gossip_rates.laplacian.factorisation.fronts import Fronts, fronts_of

LAPACK_MIN_WIDTH = 200
"""Supernode width from which LAPACK's triangular routines are faster."""


def selected_inverse(
    factors: Factors, first: IntArray, second: IntArray
) -> tuple[FloatArray, FloatArray]:
    """Return the diagonal of the inverse Z, (n,), and the entries Z[first, second], (k,).

    All indices refer to the matrix before reordering. Raises `KeyError` for an entry that is not
    in the pattern of the factors.
    """
    permutation = factors.permutation  # The row of L for each row of the matrix.

    # For each supernode, `fronts` has its first column (`start`), |S| (`width`), |S| + |R|
    # (`size`), its tree level (`depth`), and where its block begins in that buffer (`offset`).
    fronts = fronts_of(factors.lower)

    # Locate each requested entry in the lower triangle, and then in the buffer of its tree level.
    column = np.minimum(permutation[first], permutation[second])
    row = np.maximum(permutation[first], permutation[second])
    supernode = fronts.supernode_of_column[column]
    front_row = fronts.rows.find(supernode, row)  # The position in the front, or -1.
    if (front_row < 0).any():
        raise KeyError("a pair outside the pattern")
    front_column = column - fronts.start[supernode]
    flat_index = fronts.buffer_index(supernode, front_row, front_column)

    # Group the requests by level, as each buffer is discarded once the next one is complete.
    # Those of level d are by_level[level_start[d] : level_start[d + 1]].
    request_depth = fronts.depth[supernode]
    by_level = np.argsort(request_depth, kind="stable")
    buffer_lengths = fronts.level_entries  # One per level.
    level_start = np.searchsorted(request_depth[by_level], np.arange(len(buffer_lengths) + 1))

    dtype = factors.lower.dtype
    diagonal = np.empty(len(permutation), dtype)
    entries = np.empty(len(first), dtype)
    buffer = np.empty(0, dtype)
    for depth, batches in enumerate(fronts.by_depth()):
        parent_level = buffer
        buffer = np.empty(int(buffer_lengths[depth]), dtype)
        for batch in batches:
            inverse = _front_inverses(factors, fronts, batch, parent_level)
            offset = fronts.offset[batch[0]]  # The blocks of a batch are adjacent.
            buffer[offset : offset + inverse.size] = inverse.ravel()

            front_width = fronts.width[batch[0]]
            local = np.arange(front_width)
            own_columns = fronts.start[batch][:, None] + local  # The columns S, (count, width).
            diagonal[own_columns] = inverse[:, local, local]

        requested = by_level[level_start[depth] : level_start[depth + 1]]
        entries[requested] = buffer[flat_index[requested]]

    return diagonal[permutation], entries


def _front_inverses(
    factors: Factors, fronts: Fronts, batch: IntArray, parent_level: FloatArray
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
    pivot = factors.pivot[start[:, None] + np.arange(width)]  # D_S, (count, width).

    # Compute M, and the inverse of the diagonal block L_SS D_S L_SS^T.
    if width == 1:  # L_SS is the number 1.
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


def _gather_from_parents(fronts: Fronts, batch: IntArray, parent_level: FloatArray) -> FloatArray:
    """Return Z_RR of a batch, shape (count, |R|, |R|), from the parents' blocks of Z."""
    # The rows of all fronts form one list, in which a front begins at its `first_entry`, and R
    # follows S. For each entry, `row_in_parent` gives the row's position in the parent's front.
    front_width, front_size = fronts.width[batch[0]], fronts.size[batch[0]]
    positions_of_r = np.arange(front_width, front_size)
    entries = fronts.rows.first_entry[batch][:, None] + positions_of_r
    in_parent = fronts.row_in_parent[entries]  # (count, |R|)

    # Find where each of these rows begins in the parent's block, and take the same columns from it.
    parent = fronts.parent[batch]
    row_offset = fronts.buffer_index(parent[:, None], row=in_parent, column=0)
    return np.asarray(parent_level[row_offset[:, :, None] + in_parent[:, None, :]])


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
