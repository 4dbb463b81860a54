"""A resharding plan as a table: the shard of each new device, and the data that it fetches."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.quantities import SIZE
from planner.models.base.table import Column, Table, pick
from planner.models.checkpoint_resharding.fields import ParallelLayout
from planner.models.checkpoint_resharding.instance import CheckpointResharding
from planner.models.checkpoint_resharding.plan import DirectPlan, ReshardingPlan
from planner.models.checkpoint_resharding.ranges import sum_by_owner

MAX_NAMED_SENDERS = 3
"""The number of senders that a row names before it only counts the rest."""


def table(instance: CheckpointResharding, plan: ReshardingPlan) -> Table:
    """Return one row for each device that gets a shard, in the order of the devices."""
    view = instance.view
    shard_of_row = np.argsort(plan.device, kind="stable")

    def columns_of(rows: IntArray) -> list[Column]:
        shard = shard_of_row[rows]
        device = plan.device[shard]
        size = view.size[shard]
        if isinstance(plan, DirectPlan):
            fetched, sources = _incoming(plan, device, view.names)
        else:
            fetched = size
            sources = ["storage"] * len(rows)

        return [
            Column("device", pick(view.names, device)),
            *_shard_columns(instance, shard),
            Column("holds", size * view.weight, SIZE),
            Column("fetches", fetched * view.weight, SIZE),
            Column("from", np.array(sources, dtype=object)),
        ]

    return Table("devices", view.shard_count, columns_of)


def _shard_columns(instance: CheckpointResharding, shard: IntArray) -> list[Column]:
    """Return the columns that identify shards: their parallel ranks, or number and replica."""
    layout = instance.layout.new
    if isinstance(layout, ParallelLayout):
        # shard = (pipeline rank x data degree + data rank) x tensor degree + tensor rank
        tensor_group, tensor_rank = np.divmod(shard, layout.tensor)
        pipeline_rank, data_rank = np.divmod(tensor_group, layout.data)
        return [
            Column("pipeline rank", pipeline_rank),
            Column("data rank", data_rank),
            Column("tensor rank", tensor_rank),
        ]

    distinct_shards = instance.view.shard_count // layout.replicas
    replica, number = np.divmod(shard, distinct_shards)
    columns = [Column("shard", number)]
    if layout.replicas > 1:
        columns.append(Column("copy", replica))
    return columns


def _incoming(
    plan: DirectPlan, devices: IntArray, names: tuple[str, ...]
) -> tuple[IntArray, list[str | None]]:
    """Return how many parameters each of the `devices` receives, and its senders as text."""
    row_of_device = {device: row for row, device in enumerate(devices.tolist())}
    transfers = np.flatnonzero(np.isin(plan.receiver, devices))
    receivers = plan.receiver[transfers].tolist()
    receiver_rows = np.array([row_of_device[device] for device in receivers], dtype=np.int64)
    fetched = sum_by_owner(receiver_rows, plan.amount[transfers], len(devices))

    # A dictionary serves as a set that keeps the order of the transfers.
    senders_by_row: list[dict[str, None]] = [{} for _ in row_of_device]
    for row, sender in zip(receiver_rows.tolist(), plan.sender[transfers].tolist(), strict=True):
        senders_by_row[row][names[sender]] = None
    return fetched, [_sender_text(list(senders)) for senders in senders_by_row]


def _sender_text(names: list[str]) -> str | None:
    if not names:
        return None

    text = ", ".join(names[:MAX_NAMED_SENDERS])
    if len(names) > MAX_NAMED_SENDERS:
        text += f" and {len(names) - MAX_NAMED_SENDERS} more"
    return text
