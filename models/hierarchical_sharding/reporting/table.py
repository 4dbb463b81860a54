"""A plan as a table of sharding degrees, with one row per state and one column per level.

The states are the parameters, their optional secondary copy (hpZ), the gradients and the optimizer
state. A `Share` is some layers of one class with their sharding. A mixed plan has rows for each
share, whereas the rows of a uniform plan cover all its shares together.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.quantities import MEMORY
from planner.models.base.table import Column, Table
from planner.models.hierarchical_sharding.evaluate import shares_of
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import MixedPlan, Sharding, ShardingPlan, Share
from planner.models.hierarchical_sharding.reporting.levels import is_consecutive, unit_names
from planner.models.hierarchical_sharding.view import COLLECTIVES, View

STATES = ("parameters", "secondary", "gradients", "optimizer")
_UNQUANTISED_BITS = 16


class _Row(NamedTuple):
    """One state of some equally sharded layers."""

    shares: tuple[Share, ...]
    state: str

    @property
    def sharding(self) -> Sharding:
        """The sharding that all its layers have."""
        return self.shares[0].sharding

    @property
    def degrees(self) -> tuple[int, ...]:
        """The state's number of shards at each level."""
        degrees: tuple[int, ...] = getattr(self.sharding, self.state)
        return degrees


def table(instance: HierarchicalSharding, plan: ShardingPlan) -> Table:
    """Return one row per state; for a mixed plan, per state and set of equally sharded layers.

    The column `pieces` is the shard count, and `per device` the bytes of one shard. Further columns
    appear if the plan quantises collectives, or keeps gathered parameters from the forward to the
    backward pass (`keep`). The degrees are displayed only if the shard counts do not imply them.
    """
    view = instance.view
    shares = shares_of(view, plan)
    all_rows = _rows(plan, shares)

    is_kept = any(share.sharding.keep for share in shares)
    is_quantised = any(set(_bits(share.sharding)) != {_UNQUANTISED_BITS} for share in shares)

    # If shards fill the levels from the innermost outwards, their count implies the degrees.
    shows_levels = not all(is_consecutive(view.machine, row.degrees) for row in all_rows)
    # The name of a device, such as "GPU", and of the unit that each level forms, such as "node".
    device, *units = unit_names(view.machine)

    def columns_of(indices: IntArray) -> list[Column]:
        """Return the columns of the rows that the table asks for."""
        rows = [all_rows[index] for index in indices.tolist()]
        degrees = np.array([row.degrees for row in rows])  # Shape (rows, levels).
        shards = degrees.prod(axis=1)
        size = np.array([_unsharded_bytes(view, row) for row in rows])

        columns = []
        if isinstance(plan, MixedPlan):
            names = [f"{row.shares[0].count} x {row.shares[0].layer}" for row in rows]
            columns.append(Column("layers", _cells(names)))
        columns.append(Column("state", _cells([row.state for row in rows])))
        for level, name in enumerate(view.machine.names):
            label = f"in {units[level]}"
            columns.append(
                Column(f"over {name}", degrees[:, level], label=label, is_shown=shows_levels)
            )
        columns.append(Column("pieces", shards, label="shards"))
        columns.append(Column("per device", size / shards, MEMORY, label=f"per {device}"))

        if is_kept:
            keeps = [row.sharding.keep if row.state == "parameters" else None for row in rows]
            columns.append(
                Column("kept for backward", _cells(keeps), label="stay gathered after forward")
            )
        if is_quantised:
            bits = np.array([_bits(row.sharding) for row in rows])
            for position, name in enumerate(COLLECTIVES):
                columns.append(Column(f"{name} bits", bits[:, position]))
        # `plan.schedule` is an index into the input's choices of micro-batches and recomputation.
        if len(view.schedules) > 1:
            columns.append(Column("schedule", np.full(len(rows), plan.schedule), is_shown=False))
        return columns

    return Table("states", len(all_rows), columns_of)


def _rows(plan: ShardingPlan, shares: tuple[Share, ...]) -> list[_Row]:
    """Return the rows of the table; the secondary copy has one only if it exists."""
    groups = [(share,) for share in shares] if isinstance(plan, MixedPlan) else [shares]

    rows = []
    for group in groups:
        sharding = group[0].sharding
        # Without a secondary copy, its degrees are recorded as those of the parameters.
        has_secondary_copy = sharding.secondary != sharding.parameters
        for state in STATES:
            if state != "secondary" or has_secondary_copy:
                rows.append(_Row(group, state))
    return rows


def _bits(sharding: Sharding) -> list[int]:
    """Return the bits per value of each collective."""
    return [getattr(sharding.bits, name) for name in COLLECTIVES]


def _unsharded_bytes(view: View, row: _Row) -> float:
    """Return the total bytes of a row's state over all its layers."""
    layer_parameters = {layer.name: layer.parameters for layer in view.layers}
    bytes_per_parameter = {"gradients": view.gradient_bytes, "optimizer": view.optimizer_bytes}
    parameters = sum(share.count * layer_parameters[share.layer] for share in row.shares)
    return parameters * bytes_per_parameter.get(row.state, view.parameter_bytes)


def _cells(values: Sequence[str | bool | None]) -> np.ndarray[tuple[int], np.dtype[np.object_]]:
    return np.array(values, dtype=object)
