"""Two relaxations of graph partitioning, which bound the weight inside the parts from above.

A placement partitions the n expert slots of each layer into P *parts* (GPUs or nodes) of s slots.
Take a *window* of m consecutive layers. Let Y [m n, m n] be the unknown 0/1 matrix of the pairs of
slots that are in the same part, and C a symmetric matrix of the tokens between slots. The tokens
that stay in their part are <C, Y>, the sum of the entrywise product.

`subgraph_bound` bounds it by a b-matching problem, and `eigenvalue_bound` by the spectrum of C
(Donath and Hoffman 1973).
"""

import math
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import View

_EPS = math.ulp(1.0)


@dataclass(frozen=True, slots=True)
class Level:
    """A level of the hardware, GPUs or nodes, seen as a partition of each layer's slots."""

    parts: int
    """The number of GPUs or nodes, P."""
    size: int
    """Slots of the largest part in one layer, s."""
    cost: float
    """Lower bound on the cost of a token that leaves its part."""

    def padded(self, counts: FloatArray) -> FloatArray:
        """Extend token counts [..., E, E] between E experts to all slots [..., n, n] with zeros."""
        spare_slots = self.parts * self.size - counts.shape[-1]
        if not spare_slots:
            return counts

        leading_axes = [(0, 0)] * (counts.ndim - 2)
        return np.pad(counts, [*leading_axes, (0, spare_slots), (0, spare_slots)])


def level_of(view: View, part_of_gpu: IntArray, cost: float) -> Level:
    """Return the level whose parts are the GPUs with equal entries of `part_of_gpu`."""
    gpus_per_part = np.bincount(part_of_gpu)
    slots_per_gpu = view.slots  # In one layer.
    size = int(gpus_per_part.max()) * slots_per_gpu
    return Level(parts=len(gpus_per_part), size=size, cost=float(cost))


def subgraph_bound(counts: FloatArray, size: int, duals: FloatArray) -> float:
    """Return an upper bound on <counts, Y> for a 0/1 matrix Y with `size` ones per row and column.

    This is the Lagrangian dual of a b-matching problem. The column sums are relaxed with the
    multipliers `duals` [n], so each row of `counts` [n, n] takes its `size` best columns. By weak
    duality, any multipliers give the valid bound

        sum over rows i of (the `size` largest of counts[i, j] - duals[j]) + size * sum(duals).
    """
    best_entries = np.sort(counts - duals, axis=1)[:, -size:]
    rounding_error = 4 * _EPS * (np.abs(best_entries).sum() + size * np.abs(duals).sum())
    return float(math.fsum(best_entries.ravel()) + size * math.fsum(duals) + rounding_error)


def chain_matrix(counts: FloatArray) -> FloatArray:
    """Return C [m n, m n] for the tokens `counts` [m - 1, n, n] between consecutive layers."""
    layers = len(counts) + 1
    width = counts.shape[1]

    # Half of the tokens stand on each side of the diagonal, so that C is symmetric.
    blocks = np.zeros((layers, width, layers, width))  # [layer, slot, layer, slot]
    for layer, block in enumerate(counts):
        blocks[layer, :, layer + 1] = block / 2
        blocks[layer + 1, :, layer] = block.T / 2
    return blocks.reshape(layers * width, -1)


def deflated(matrix: FloatArray, width: int) -> FloatArray:
    """Project a matrix onto the vectors that sum to zero over the `width` slots of each layer.

    The directions that are projected out, the layers' indicator vectors, get an eigenvalue below
    all others, so that they never count among the largest.
    """
    layers = len(matrix) // width
    blocks = matrix.reshape(layers, width, layers, width)  # [layer, slot, layer, slot]

    # The projection centres the columns and the rows of every block.
    blocks = blocks - blocks.mean(axis=1, keepdims=True)
    blocks -= blocks.mean(axis=3, keepdims=True)

    # Subtracting x / width from every entry of the diagonal blocks moves the eigenvalue of the
    # indicators from 0 to -x. No other is below minus the Frobenius norm, so x is twice that norm.
    blocks[np.arange(layers), :, np.arange(layers)] -= 2 * np.linalg.norm(blocks) / width
    return np.asarray(blocks.reshape(matrix.shape))


def eigenvalue_bound(matrix: FloatArray, level: Level) -> float:
    """Return an upper bound on the off-diagonal terms of <M, Y>, for a symmetric `matrix` M.

    1. Each part has m s slots in the window, so Y / (m s) is the projection onto the indicator
       vectors of the P parts.
    2. Removing the direction of the all-ones vector leaves a projection Q of rank P - 1. With J the
       all-ones matrix, Y = J / P + m s Q, and so <M, Y> = sum(M) / P + m s <M, Q>.
    3. Every part has equally many slots of each layer, so Q is orthogonal to the layers' indicator
       vectors. Deflating M therefore leaves <M, Q> unchanged.
    4. By Ky Fan's inequality, <M, Q> is at most the sum of the deflated matrix's P - 1 largest
       eigenvalues.
    5. The diagonal of Y is 1, so subtracting the trace of M leaves the off-diagonal terms.

    For example, take one layer of four slots in two parts, with M = 1 for the pairs (0, 1) and
    (2, 3) in both orders. The largest eigenvalue is 1, and the bound 4 / 2 + 2 x 1 = 4 is exact.
    """
    order = len(matrix)  # m n, so that m s = order / P
    eigenvalues = np.linalg.eigvalsh(deflated(matrix, level.parts * level.size))
    rank = level.parts - 1
    largest_sum = eigenvalues[order - rank :].sum()

    # The margin covers the backward error of the eigenvalues.
    margin = 16 * order**2 * _EPS * np.linalg.norm(matrix)
    return float((matrix.sum() + order * largest_sum) / level.parts - matrix.trace() + margin)
