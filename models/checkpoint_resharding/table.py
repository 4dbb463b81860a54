"""A plan as a table: which shard each new device gets, and what it has to fetch for it."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.quantities import SIZE
from planner.models.base.table import Column, Table, pick
from planner.models.checkpoint_resharding.fields import ParallelLayout
from planner.models.checkpoint_resharding.instance import CheckpointResharding
from planner.models.checkpoint_resharding.plan import DirectPlan, ReshardingPlan

SENDERS = 3
"""Senders of one device that are named."""


def table(instance: CheckpointResharding, plan: ReshardingPlan) -> Table:
    """Return one row per new device, in their order: its shard, and what it does not have of it.

    Shards are numbered as the layout says, ranks of parallel training by their dimensions.
    """
    view = instance.view
    order = np.argsort(plan.device, kind="stable")
    transfers = plan if isinstance(plan, DirectPlan) else None

    def make(rows: IntArray) -> list[Column]:
        shard = order[rows]
        device, size = plan.device[shard], view.size[shard]
        fetched = size
        sources: list[str | None] = ["storage"] * len(rows)
        if transfers is not None:
            fetched, sources = _fetched(transfers, device, view.names)
        return [
            Column("device", pick(view.names, device)),
            *_shards(instance, shard),
            Column("holds", size * view.weight, SIZE),
            Column("fetches", fetched * view.weight, SIZE),
            Column("from", np.array(sources, dtype=object)),
        ]

    return Table("devices", view.slots, make)


def _shards(instance: CheckpointResharding, shard: IntArray) -> list[Column]:
    """Return what shards are called: ranks, or number and copy."""
    layout = instance.layout.new
    if isinstance(layout, ParallelLayout):
        rest, tensor = np.divmod(shard, layout.tensor)
        pipeline, data = np.divmod(rest, layout.data)
        ranks = {"pipeline": pipeline, "data": data, "tensor": tensor}
        return [Column(f"{name} rank", rank) for name, rank in ranks.items()]
    copy, number = np.divmod(shard, instance.view.slots // layout.replicas)
    return [Column("shard", number), *([Column("copy", copy)] if layout.replicas > 1 else [])]


def _fetched(
    plan: DirectPlan, device: IntArray, names: tuple[str, ...]
) -> tuple[IntArray, list[str | None]]:
    """Return the parameters that each device receives, and from whom in words."""
    place = {each: row for row, each in enumerate(device.tolist())}
    mine = np.flatnonzero(np.isin(plan.receiver, device))
    row = np.array([place[each] for each in plan.receiver[mine].tolist()], dtype=np.int64)
    fetched = np.zeros(len(device), dtype=np.int64)
    np.add.at(fetched, row, plan.amount[mine])
    sources: list[dict[str, None]] = [{} for _ in place]
    for at, sender in zip(row.tolist(), plan.sender[mine].tolist(), strict=True):
        sources[at][names[sender]] = None
    return fetched, [_listed(list(each)) for each in sources]


def _listed(names: list[str]) -> str | None:
    if len(names) <= SENDERS:
        return ", ".join(names) or None
    return f"{', '.join(names[:SENDERS])} and {len(names) - SENDERS} more"
