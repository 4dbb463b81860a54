"""Pictures of a re-sharding: who sends how much to whom."""

from typing import cast

import numpy as np

from planner.models.base.readable import counted
from planner.models.checkpoint_resharding.instance import CheckpointResharding
from planner.models.checkpoint_resharding.plan import DirectPlan, ReshardingPlan
from planner.models.checkpoint_resharding.view import View
from planner.pictures import charts
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import SHARE, canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result

MOST_GROUPS = 64
MOST_BARS = 8


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `transfers` where devices send each other something, and `devices`."""
    view = cast("CheckpointResharding", instance_of(result)).view
    plan = cast("ReshardingPlan", result.plan)
    if isinstance(plan, DirectPlan) and len(plan.sender):
        return _transfers(view, plan), _devices(view, plan)
    return (_devices(view, plan),)


@guarded
def _transfers(view: View, plan: DirectPlan) -> Picture:
    group, kind, step = np.arange(len(view.names)), "device", 1
    if len(group) > MOST_GROUPS and 1 < view.node.max() + 1 < len(group):
        group, kind = view.node, "node"
    while group.max() // step >= MOST_GROUPS * (1 if step == 1 else 2):
        step *= 8
    senders, row = np.unique(group[plan.sender] // step, return_inverse=True)
    receivers, column = np.unique(group[plan.receiver] // step, return_inverse=True)
    matrix = np.zeros((len(senders), len(receivers)))
    np.add.at(matrix, (row, column), plan.amount * view.weight)

    def name(each: int) -> str:
        if step > 1:
            return f"{each * step}-{min((each + 1) * step - 1, group.max())}"
        return view.names[each] if kind == "device" else str(each)

    kinds = kind + "s" * (step > 1)
    rows, columns = (
        (f"from {kinds}", [*map(name, senders)]),
        (f"to {kinds}", [*map(name, receivers)]),
    )
    figure, (axes,) = canvas(float(np.clip(0.3 * len(senders), 1.4, 3.4)))
    charts.heat_map(axes, np.where(matrix > 0, matrix, np.nan), rows, columns, ("sent", "B"))
    largest = np.unravel_index(np.argsort(-matrix, axis=None, kind="stable")[:10], matrix.shape)
    table = [
        {rows[0]: rows[1][a], columns[0]: columns[1][b], "sent": text(matrix[a, b], "B")}
        for a, b in zip(*largest, strict=True)
        if matrix[a, b]
    ]
    caption = (
        f"{text(matrix.sum(), 'B')} move in {counted(len(plan.sender), 'transfer')}, "
        f"{text(matrix.sum() / (view.total * view.weight), SHARE)} of the data in the new layout."
    )
    return Picture("transfers", "Transfers between devices", caption, figure, table)


@guarded
def _devices(view: View, plan: ReshardingPlan) -> Picture:
    count = len(view.names)
    holds = np.bincount(plan.device, view.size, count)
    sent, received = 0 * holds, holds
    if isinstance(plan, DirectPlan):
        size = plan.amount
        sent, received = (np.bincount(end, size, count) for end in (plan.sender, plan.receiver))
    parameters = {"sent": sent, "received": received, "kept": (holds - received).clip(0)}
    series = {name: each * view.weight for name, each in parameters.items()}
    figure, (axes,) = canvas(rows=3 * count if count <= MOST_BARS else None)
    if count <= MOST_BARS:
        charts.bars(axes, view.names, series, ("checkpoint data", "B"))
    else:
        charts.sorted_curves(axes, series, "devices, each curve sorted", ("checkpoint data", "B"))
    most = {name: text(each.max(), "B") for name, each in series.items()}
    caption = f"No device sends more than {most['sent']} or receives more than {most['received']}."
    if not isinstance(plan, DirectPlan):
        caption = f"Every device loads its shard from storage, at most {most['received']}."
    table = [
        {"device": view.names[at]} | {name: text(each[at], "B") for name, each in series.items()}
        for at in np.argsort(-np.maximum(sent, received), kind="stable")[:10]
    ]
    return Picture("devices", "Data sent, received and kept per device", caption, figure, table)
