"""Counts and locates the replicas of each expert in a placement.

`slots` [G, c] is one layer of a placement.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import holdings


def sum_by_expert(
    placed: IntArray, experts: int, amounts: FloatArray | None = None
) -> NDArray[Any]:
    """Return [n, E]: each expert's number of replicas in each row of `placed` [n, ...].

    If `amounts` gives a number for each slot, return its sum over the replicas instead.
    """
    # One bincount serves all rows: each row has E + 1 bins, of which the first takes empty slots.
    row_count = len(placed)
    bins_per_row = experts + 1
    bins = placed.reshape(row_count, -1) + 1 + bins_per_row * np.arange(row_count)[:, None]
    slot_amounts = None if amounts is None else amounts.ravel()
    sums = np.bincount(bins.ravel(), slot_amounts, row_count * bins_per_row)
    return sums.reshape(row_count, bins_per_row)[:, 1:]


def by_layer(placed: IntArray, experts: int, amounts: FloatArray | None = None) -> NDArray[Any]:
    """Return [..., E]: the result of `sum_by_expert` for each layer of `placed` [..., G, c]."""
    layers = placed.reshape(-1, *placed.shape[-2:])
    return sum_by_expert(layers, experts, amounts).reshape(*placed.shape[:-2], experts)


def replicas_by_gpu(slots: IntArray, experts: int) -> NDArray[Any]:
    """Return [..., G, E]: each expert's number of replicas on each GPU of `slots` [..., G, c]."""
    gpu_rows = slots.reshape(-1, slots.shape[-1])
    return sum_by_expert(gpu_rows, experts).reshape(*slots.shape[:-1], experts)


def expert_gpus(placed: IntArray, experts: int) -> IntArray:
    """Return [L, E]: the GPU of each expert, or of its first replica."""
    return np.asarray(holdings(placed, experts).argmax(axis=-2))
