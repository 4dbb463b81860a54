"""A schedule as a table: which layers are sent together, and in which step of the period."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.quantities import SIZE
from planner.models.base.table import Column, Table
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import SchedulePlan
from planner.models.wan_training.timing import fragment_layers


def table(instance: WanTraining, plan: SchedulePlan) -> Table:
    """Return one row per fragment of the model, in the order in which they are sent.

    The size is that of the fragment itself; a ring all-reduce of M sites sends 2 (1 - 1/M) times as
    much. Fragments and layers are shown counted from 1.
    """
    model = instance.model
    layers_by_fragment = fragment_layers(plan)
    fragment_of_row = np.argsort(plan.send_step, kind="stable")

    def columns_of(rows: IntArray) -> list[Column]:
        fragments = fragment_of_row[rows]
        layers_by_row = [layers_by_fragment[fragment] for fragment in fragments.tolist()]
        share = np.array([len(layers) for layers in layers_by_row]) / model.layers
        texts = np.array([_layer_text(layers) for layers in layers_by_row], dtype=object)
        return [
            Column("fragment", fragments + 1),
            Column("layers", texts),
            Column("sent after step", plan.send_step[fragments]),
            Column("needed after step", plan.send_step[fragments] + plan.overlap_steps),
            Column("size", share * model.parameters * plan.bits / 8, SIZE),
        ]

    return Table("fragments", len(plan.send_step), columns_of)


def _layer_text(layers: IntArray) -> str:
    """Return ascending layers as text, counted from 1: [0, 1, 2, 5] gives `1 to 3, 6`."""
    run_starts = np.flatnonzero(np.diff(layers) != 1) + 1
    texts = []
    for run in np.split(layers + 1, run_starts):
        if len(run) == 1:
            texts.append(f"{run[0]}")
        elif len(run) > 1:
            texts.append(f"{run[0]} to {run[-1]}")
    return ", ".join(texts)
