"""Plots of a checkpoint re-sharding: the bytes between devices, and the bytes of each device.

Under a `DirectPlan`, devices send each other ranges of parameters. Under any other plan, each
device loads its shard from storage. Plans count parameters, and `view.weight` is the bytes of one.

A `DirectPlan` has the arrays `sender`, `receiver` and `amount`, with one entry per transfer.
`view.names` and `view.node` have the name and the node of each device.
"""

from collections.abc import Sequence
from typing import NamedTuple, cast

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.readable import counted
from planner.models.checkpoint_resharding.instance import CheckpointResharding
from planner.models.checkpoint_resharding.plan import DirectPlan, ReshardingPlan
from planner.models.checkpoint_resharding.view import View
from planner.pictures import charts
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import SHARE, canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result

MAX_UNMERGED = 64
"""The most devices or nodes that each get a row and a column of the heat map."""
MAX_MERGED = 128
"""The most rows and columns if each stands for a range of devices or nodes."""
MAX_BAR_GROUPS = 8
TABLE_ROWS = 10


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `transfers` if devices send each other something, and `devices`."""
    view = cast("CheckpointResharding", instance_of(result)).view
    plan = cast("ReshardingPlan", result.plan)
    if isinstance(plan, DirectPlan) and len(plan.sender):
        return _transfers(view, plan), _devices(view, plan)
    return (_devices(view, plan),)


@guarded
def _transfers(view: View, plan: DirectPlan) -> Picture:
    """Draw the bytes between groups of devices, leaving out the groups without a transfer."""
    groups = _device_groups(view)
    # `row` and `column` give each transfer's cell in the matrix [sending group, receiving group].
    senders, row = np.unique(groups.of_device[plan.sender], return_inverse=True)
    receivers, column = np.unique(groups.of_device[plan.receiver], return_inverse=True)
    matrix = np.zeros((len(senders), len(receivers)))
    np.add.at(matrix, (row, column), plan.amount * view.weight)

    from_label, to_label = f"from {groups.kind}", f"to {groups.kind}"
    sender_names = [groups.names[group] for group in senders.tolist()]
    receiver_names = [groups.names[group] for group in receivers.tolist()]
    figure, (axes,) = canvas(float(np.clip(0.3 * len(senders), 1.4, 3.4)))
    cells = np.where(matrix > 0, matrix, np.nan)
    charts.heat_map(
        axes, cells, (from_label, sender_names), (to_label, receiver_names), ("sent", "B")
    )

    largest = np.argsort(-matrix, axis=None, kind="stable")[:TABLE_ROWS]
    table = [
        {from_label: sender_names[i], to_label: receiver_names[j], "sent": text(matrix[i, j], "B")}
        for i, j in zip(*np.unravel_index(largest, matrix.shape), strict=True)
        if matrix[i, j]
    ]
    new_layout_bytes = view.total * view.weight  # All new shards, including replicas.
    caption = (
        f"{text(matrix.sum(), 'B')} move in {counted(len(plan.sender), 'transfer')}, "
        f"{text(matrix.sum() / new_layout_bytes, SHARE)} of the data in the new layout."
    )
    return Picture("transfers", "Transfers between devices", caption, figure, table)


class _Groups(NamedTuple):
    """The devices that share a row or a column of the heat map."""

    kind: str
    """The word for a group in the labels of the axes."""
    of_device: IntArray
    """The group of each device, as an index into `names`."""
    names: Sequence[str]


def _device_groups(view: View) -> _Groups:
    """Return single devices if they are few, else their nodes, else ranges of either."""
    device_count = len(view.names)
    if device_count <= MAX_UNMERGED:
        return _Groups("device", np.arange(device_count), view.names)

    # Nodes are of no use as groups if there is only one, or if each has only one device.
    node_count = int(view.node.max()) + 1
    if not 1 < node_count < device_count:
        return _ranges("devices", np.arange(device_count))
    if node_count > MAX_UNMERGED:
        return _ranges("nodes", view.node)
    return _Groups("node", view.node, [str(node) for node in range(node_count)])


def _ranges(kind: str, number_of_device: IntArray) -> _Groups:
    """Merge device or node numbers into ranges of 8, 64, ..., the shortest that are few enough."""
    last = int(number_of_device.max())
    length = 8
    while last // length >= MAX_MERGED:
        length *= 8
    names = [f"{first}-{min(first + length - 1, last)}" for first in range(0, last + 1, length)]
    return _Groups(kind, number_of_device // length, names)


@guarded
def _devices(view: View, plan: ReshardingPlan) -> Picture:
    """Draw the bytes that each device sends, receives, and keeps from its old shard."""
    device_count = len(view.names)
    # For each new shard, `plan.device` has its device and `view.size` its parameters.
    needed = np.bincount(plan.device, weights=view.size, minlength=device_count)
    if isinstance(plan, DirectPlan):
        sent = np.bincount(plan.sender, weights=plan.amount, minlength=device_count)
        received = np.bincount(plan.receiver, weights=plan.amount, minlength=device_count)
    else:
        sent = np.zeros_like(needed)
        received = needed
    parameters = {"sent": sent, "received": received, "kept": (needed - received).clip(0)}
    sizes = {name: counts * view.weight for name, counts in parameters.items()}

    scale = ("checkpoint data", "B")
    if device_count <= MAX_BAR_GROUPS:
        figure, (axes,) = canvas(rows=len(sizes) * device_count)
        charts.bars(axes, view.names, sizes, scale)
    else:
        figure, (axes,) = canvas()
        charts.sorted_curves(axes, sizes, "devices, each curve sorted", scale)

    max_sent = text(sizes["sent"].max(), "B")
    max_received = text(sizes["received"].max(), "B")
    if isinstance(plan, DirectPlan):
        caption = f"No device sends more than {max_sent} or receives more than {max_received}."
    else:
        caption = f"Every device loads its shard from storage, at most {max_received}."

    busiest = np.argsort(-np.maximum(sent, received), kind="stable")[:TABLE_ROWS]
    table = [
        {"device": view.names[device]}
        | {name: text(by_device[device], "B") for name, by_device in sizes.items()}
        for device in busiest
    ]
    return Picture("devices", "Data sent, received and kept per device", caption, figure, table)
