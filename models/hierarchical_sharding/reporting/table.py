"""A plan as a table of sharding degrees, with one row per state and one column per level."""

from collections.abc import Sequence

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


def table(instance: HierarchicalSharding, plan: ShardingPlan) -> Table:
    """Return one row per state; for a mixed plan, per state and set of equally sharded layers.

    `pieces` is the shard count and `per device` the bytes of one shard. The secondary copy has a
    row, and `keep` and the bit widths have columns, only if the plan uses them. The degrees of
    the levels are displayed only if the shard counts do not imply them.
    """
    view, shares = instance.view, shares_of(instance.view, plan)
    groups = [(share,) for share in shares] if isinstance(plan, MixedPlan) else [shares]
    entries = [(group, state) for group in groups for state in STATES if _has_row(group, state)]
    is_kept = any(share.sharding.keep for share in shares)
    is_quantised = any(set(_bits(share.sharding)) != {16} for share in shares)
    is_regular = all(
        is_consecutive(view.machine, getattr(group[0].sharding, state)) for group, state in entries
    )
    device, *units = unit_names(view.machine)

    def make(rows: IntArray) -> list[Column]:
        selected = [entries[row] for row in rows.tolist()]
        shardings = [group[0].sharding for group, _ in selected]
        degrees = np.array(
            [
                getattr(sharding, state)
                for sharding, (_, state) in zip(shardings, selected, strict=True)
            ]
        )
        shards = degrees.prod(axis=1)
        size = np.array([_unsharded_bytes(view, *entry) for entry in selected])
        levels = [
            Column(f"over {name}", degrees[:, k], label=f"in {units[k]}", is_shown=not is_regular)
            for k, name in enumerate(view.machine.names)
        ]
        columns = [
            Column("state", _cells([state for _, state in selected])),
            *levels,
            Column("pieces", shards, label="shards"),
            Column("per device", size / shards, MEMORY, label=f"per {device}"),
        ]
        if isinstance(plan, MixedPlan):
            names = [f"{group[0].count} x {group[0].layer}" for group, _ in selected]
            columns.insert(0, Column("layers", _cells(names)))
        if is_kept:
            kept = [
                group[0].sharding.keep if state == "parameters" else None
                for group, state in selected
            ]
            columns.append(Column("kept for backward", _cells(kept)))
        if is_quantised:
            bits = np.array([_bits(sharding) for sharding in shardings])
            columns += [Column(f"{name} bits", bits[:, k]) for k, name in enumerate(COLLECTIVES)]
        if len(view.schedules) > 1:
            columns.append(
                Column("schedule", np.full(len(selected), plan.schedule), is_shown=False)
            )
        return columns

    return Table("states", len(entries), make)


def _has_row(group: tuple[Share, ...], state: str) -> bool:
    """Return whether a state exists; only the secondary copy is optional."""
    sharding = group[0].sharding
    return state != "secondary" or sharding.secondary != sharding.parameters


def _bits(sharding: Sharding) -> list[int]:
    """Return the bits per value of each collective."""
    return [getattr(sharding.bits, name) for name in COLLECTIVES]


def _unsharded_bytes(view: View, group: tuple[Share, ...], state: str) -> float:
    """Return the total bytes of a state over the layers of `group`."""
    layers = {layer.name: layer.parameters for layer in view.layers}
    widths = {"gradients": view.gradient_bytes, "optimizer": view.optimizer_bytes}
    parameters = sum(share.count * layers[share.layer] for share in group)
    return parameters * widths.get(state, view.parameter_bytes)


def _cells(values: Sequence[str | bool | None]) -> np.ndarray[tuple[int], np.dtype[np.object_]]:
    return np.array(values, dtype=object)
