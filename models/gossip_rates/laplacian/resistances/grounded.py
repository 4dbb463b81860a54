"""The grounded Laplacian, and the resistances that its selected inversion gives.

A Laplacian L is singular. Grounding the last node, that is, deleting its row and column, makes it
invertible if the graph is connected. The inverse Z gives the effective resistance
Z_ii + Z_jj - 2 Z_ij of edge (i, j). With a tiny imaginary step in L, it also gives derivatives.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.factorisation.factors import Factors
from planner.models.gossip_rates.laplacian.factorisation.selected_inverse import selected_inverse
from planner.models.gossip_rates.laplacian.matrices import laplacian

DENSE_GRAPH_FACTOR = 4
"""Factor on the node limits of the dense inverse, for graphs where sparse factors save little."""
COMPLEX_STEP = 1e-30
"""The step h of the complex-step method (Squire and Trapp 1998). It is so small that terms in h^2
vanish, so the inverse of L + i h M is Z - i h Z M Z. Its imaginary part gives Z M Z."""
ROUNDING = 16 * float(np.finfo(np.float64).eps)
"""Rounding error of a difference, relative to its operands."""


def grounded_laplacian(nodes: int, ends: IntArray, rate: Any) -> Any:
    """Return the sparse Laplacian of real or complex rates, without its last row and column."""
    return laplacian(nodes, ends, rate).tocsc()[:-1, :-1]


def selected_resistances(factors: Factors, ends: IntArray) -> tuple[FloatArray, FloatArray]:
    """Return each edge's resistance Z_ii + Z_jj - 2 Z_ij, and its diagonal sum Z_ii + Z_jj."""
    # Z has no row for the grounded last node, whose entries count as zero.
    ground = len(factors.permutation)
    ungrounded = (ends < ground).all(axis=1)
    diagonal, off_diagonal = selected_inverse(factors, ends[ungrounded, 0], ends[ungrounded, 1])
    diagonal_sum = np.append(diagonal, 0.0)[ends].sum(axis=1)

    resistance = diagonal_sum.copy()
    resistance[ungrounded] -= 2 * off_diagonal
    return resistance, diagonal_sum
