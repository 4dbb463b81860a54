"""Min-marginals: how much slower the best plan becomes if one variable takes a given value.

Variable elimination has already run. Each of its steps added up some cost tables, which gave their
*join*, and minimised the join over one variable, which gave the step's *result*. The *loss* of a
table entry is the time by which the best plan that uses it exceeds the optimum. If the best plans
with a variable's three values take 10, 12 and 15 s, the losses are 0, 2 and 5 s.

Losses are traced from the last step back to the first. Only entries whose loss is within a
threshold are followed, which saves work.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.operator_sharding.tables.costs import Memo
from planner.models.operator_sharding.tables.factors import (
    Factors,
    Scope,
)
from planner.solvers.operator_sharding.elimination_order import Bucket
from planner.solvers.operator_sharding.joins import CHUNK_ENTRIES, aligned, join_at


class _NearOptimal(NamedTuple):
    """The entries of a table that belong to a plan close to the optimum."""

    entries: IntArray
    """Indices into the flattened table."""
    losses: FloatArray
    """For each entry, the seconds by which the best plan that uses it exceeds the optimum."""


def losses_up_to(
    factors: Factors,
    buckets: list[Bucket],
    tables: list[FloatArray],
    variables: set[int],
    threshold: float,
) -> dict[int, FloatArray]:
    """Return the loss of each value of these variables; a loss above `threshold` is infinite.

    `buckets` are the steps, and `tables` holds the factors and then the result of each step.
    Table v is the one that depends on variable v alone.
    """
    # Find the steps that depend on the variables' own tables.
    relevant_tables = set(variables)
    relevant_steps = []
    for result, bucket in enumerate(buckets, start=len(factors.scopes)):
        if not relevant_tables.isdisjoint(bucket.tables):
            relevant_tables.add(result)
            relevant_steps.append((result, bucket))

    # A result that no later step uses is a scalar, and its only entry has no loss.
    scalar = _NearOptimal(np.zeros(1, np.int64), np.zeros(1))
    near_optimal: dict[int, _NearOptimal] = {}
    memo = Memo()
    for result, bucket in reversed(relevant_steps):
        in_result = near_optimal.pop(result, scalar)
        joined = [tables[index] for index in bucket.tables]
        # A slot is the position of a relevant table among the inputs of the step.
        slots = tuple(slot for slot, index in enumerate(bucket.tables) if index in relevant_tables)
        contents = (in_result.entries.tobytes(), in_result.losses.tobytes())
        key = (bucket.axes, slots, *map(id, joined), *contents)
        traced = memo.once(key, _trace_back, joined, bucket.axes, slots, in_result, threshold)
        for slot, in_input in zip(slots, traced, strict=True):
            near_optimal[bucket.tables[slot]] = in_input

    # Only the variables' own tables are left.
    losses = {variable: np.full(factors.sizes[variable], np.inf) for variable in variables}
    for variable, in_table in near_optimal.items():
        losses[variable][in_table.entries] = in_table.losses
    return losses


def _trace_back(
    tables: list[FloatArray],
    axes: tuple[Scope, ...],
    slots: tuple[int, ...],
    in_result: _NearOptimal,
    threshold: float,
) -> list[_NearOptimal]:
    """Return the near-optimal entries of `tables[slot]` for each slot, from those of the result.

    An entry of the join has the loss of its result entry, plus its excess over that minimum. An
    entry of an input table has the smallest loss of the join's entries that use it.
    """
    join_shape = np.broadcast_shapes(*(table.shape for table in aligned(tables, axes)))
    value_count = join_shape[0]
    input_losses = [np.full(tables[slot].shape, np.inf) for slot in slots]

    chunk_size = max(1, CHUNK_ENTRIES // value_count)
    for start in range(0, len(in_result.entries), chunk_size):
        chunk = slice(start, start + chunk_size)
        rest_index = np.unravel_index(in_result.entries[chunk], join_shape)[1:]

        # Both arrays have the shape [value of the eliminated variable, result entry].
        costs = join_at(tables, axes, [np.arange(value_count)[:, None], *rest_index])
        losses = costs - costs.min(axis=0) + in_result.losses[chunk]

        values, columns = np.nonzero(losses <= threshold)
        join_index = [values, *(coordinates[columns] for coordinates in rest_index)]
        for slot, slot_losses in zip(slots, input_losses, strict=True):
            table_index = tuple(join_index[axis] for axis in axes[slot])
            np.minimum.at(slot_losses, table_index, losses[values, columns])

    return [
        _NearOptimal(
            np.flatnonzero(slot_losses <= threshold), slot_losses[slot_losses <= threshold]
        )
        for slot_losses in input_losses
    ]
