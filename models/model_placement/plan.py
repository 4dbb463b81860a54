"""The plan: copies of models on nodes, each with its share of the model's requests."""

from typing import Literal

import numpy as np

from planner.models.base.arrays import FloatArray, Floats, IntArray, Integers
from planner.models.base.artefacts import Plan
from planner.models.base.quantities import DURATION
from planner.models.base.table import Column, Table, pick
from planner.models.model_placement.instance import ModelPlacement
from planner.models.model_placement.view import View


class Placement(Plan):
    """One entry per copy; models and nodes are counted from 0 in the order of the instance."""

    kind: Literal["placement"] = "placement"
    model: Integers
    node: Integers
    resident: Integers
    """1 where the copy stays in GPU memory, 0 where it is loaded on demand."""
    share: Floats
    """Fraction of the model's requests that this copy serves."""
    policy: Literal["static", "lru"] = "static"
    """With `lru`, resident models are only the initial state, and eviction is by LRU."""

    def traffic(self, view: View) -> FloatArray:
        """Return each copy's share of all requests."""
        return np.asarray(view.rate[self.model] * self.share / view.rate.sum())

    def load_times(self, view: View) -> FloatArray:
        """Return the seconds that one load of each copy takes."""
        return view.load_time[self.model, view.kind[self.node]]

    def waiting(self, view: View) -> FloatArray:
        """Return the seconds that each copy adds to the mean load time; residents add none."""
        return self.traffic(view) * self.load_times(view) * (1 - self.resident)

    def used(self, view: View) -> FloatArray:
        """Return the GPU memory, slots, host memory and busy time [nodes, 4] that are used."""
        used = np.zeros_like(view.capacity)
        np.add.at(used, self.node, view.uses(self.model, self.share, self.resident))
        return used


PLANS = (Placement,)


def table(instance: ModelPlacement, plan: Placement) -> Table:
    """Return the copies node by node, residents first."""
    view = instance.view
    order = np.lexsort((plan.model, -plan.resident, plan.node))

    def make_columns(rows: IntArray) -> list[Column]:
        copies = order[rows]
        columns = [
            Column("node", pick(view.nodes, plan.node[copies])),
            Column("model", pick(view.models, plan.model[copies])),
            Column("kept", pick(("on demand", "resident"), plan.resident[copies])),
            Column("share", plan.share[copies]),
            Column("load_time", plan.load_times(view)[copies], DURATION),
        ]
        if plan.policy == "lru":
            columns.append(Column("policy", np.full(len(copies), "lru", object)))
        return columns

    return Table("copies", len(order), make_columns)
