"""The array kernels of variable elimination: sums of cost tables, and their minima.

A table has one axis for each variable on which it depends. A *join* is the sum of several tables,
and has the axes of all of them. Its axis 0 belongs to the variable that is being eliminated.

`axes[i]` lists, for each axis of `tables[i]`, its position in the join. For example, the join
f(x, y) + g(z, x) over (x, y, z) has the axes ((0, 1), (2, 0)).
"""

import math
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.operator_sharding.tables.factors import (
    Scope,
)

TIE = 1 + 1e-13
"""Costs within this factor of the best count as equal, and the earliest value wins."""
CHUNK_ENTRIES = 60_000
"""A join is computed in chunks of about this size, which fit in the processor's cache."""


def aligned(tables: list[FloatArray], axes: tuple[Scope, ...]) -> list[FloatArray]:
    """Return the tables with the axes of their join; a missing axis gets the length 1."""
    axis_count = 1 + max(max(table_axes, default=0) for table_axes in axes)
    reshaped = []
    for table, table_axes in zip(tables, axes, strict=True):
        lengths = dict(zip(table_axes, table.shape, strict=True))
        in_join_order = table.transpose(sorted(range(table.ndim), key=table_axes.__getitem__))
        shape = [lengths.get(axis, 1) for axis in range(axis_count)]
        reshaped.append(in_join_order.reshape(shape))
    return reshaped


def _merged(tables: list[FloatArray]) -> list[FloatArray]:
    """Return fewer tables with the same sum: each is added to the smallest that has its axes."""
    pending = sorted(tables, key=lambda table: table.size)
    merged = []
    while pending:
        table = pending.pop(0)
        for index, larger in enumerate(pending):
            if all(a <= b for a, b in zip(table.shape, larger.shape, strict=True)):
                pending[index] = larger + table
                break
        else:
            merged.append(np.ascontiguousarray(table))
    return merged


def minimise(
    tables: list[FloatArray], axes: tuple[Scope, ...], tick: Callable[[], None]
) -> FloatArray:
    """Return the minimum of a join over its first axis, without storing the whole join.

    `tick` is called before each chunk, and may raise an exception to stop the work.
    """
    summands = _merged(aligned(tables, axes))
    lengths_by_axis = zip(*(table.shape for table in summands), strict=True)
    value_count, *result_shape = map(max, lengths_by_axis)
    first, *others = summands

    minimum = np.full(result_shape, np.inf)
    chunk_size = max(1, CHUNK_ENTRIES // math.prod(result_shape))
    for start in range(0, value_count, chunk_size):
        tick()
        chunk = slice(start, start + chunk_size)
        total = sum((table[chunk] for table in others), first[chunk])
        np.minimum(minimum, total[0] if chunk_size == 1 else total.min(axis=0), out=minimum)
    return minimum


def join_at(tables: list[FloatArray], axes: tuple[Scope, ...], index: Sequence[Any]) -> FloatArray:
    """Return the sum of the tables at `index`, which has a numpy index per axis of the join."""
    first, *others = (
        table[tuple(index[axis] for axis in table_axes)]
        for table, table_axes in zip(tables, axes, strict=True)
    )
    total: FloatArray = sum(others, first)
    return total


def best_value(tables: list[FloatArray], axes: tuple[Scope, ...], rest_values: list[int]) -> int:
    """Return the first cheapest value of a step's variable, given the values of the others."""
    costs = join_at(tables, axes, [slice(None), *rest_values])
    return int((costs <= costs.min() * TIE).argmax())
