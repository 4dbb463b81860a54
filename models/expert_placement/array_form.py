"""Vectorised evaluation of physical-to-logical expert maps [layer, slot]."""

from typing import Any

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import IntArray
from planner.models.base.errors import CapabilityError
from planner.models.expert_placement.costs.objectives import by_layer, total_costs
from planner.models.expert_placement.evaluation.violations import excesses
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement


class ExpertMaps(ArrayForm):
    """Placements whose replicas share tokens by the engine's rule, or else equally."""

    is_integer = True

    def __init__(self, instance: ExpertPlacement) -> None:
        self.view = view = instance.view
        self.quantity = f"the expert in each slot, or -1; each GPU has {view.slots} in a row"
        self.axes = {"layer": range(view.layers), "slot": range(view.width)}
        self.limits = (-1, view.experts - 1)
        steps = view.profile.step_count if view.sums_steps else 1
        tokens = view.profile.records[:, 0].size if instance.objective == "fan_out" else 0
        # For loads, the tables [layer, GPU, expert] take a byte per entry instead of eight.
        table = view.layers * view.gpus * view.width // (8 if instance.balances else 1)
        self.work_size = max(
            table, max(view.layers, steps) * view.width, view.layers * steps, tokens
        )

    def score(self, plans: IntArray) -> Scores:
        """Evaluate maps [plan, layer, slot]; one that lacks an expert has no value."""
        view = self.view
        placed = plans.reshape(len(plans), view.layers, view.gpus, view.slots)
        feasible = np.asarray(by_layer(placed, view.experts).all(axis=(1, 2)))
        value = np.full(len(plans), np.nan)
        if feasible.any():
            value[feasible] = total_costs(view, placed[feasible])
        for excess in excesses(view, placed):
            feasible &= (excess.amount <= 0).reshape(len(plans), -1).all(axis=1)
        return Scores(value, feasible)

    def plan(self, array: IntArray) -> Placement:
        """Return the placement of a map."""
        return Placement(experts=array)

    def array(self, plan: Placement) -> IntArray:
        """Return the map of a placement; raises `CapabilityError`."""
        if plan.experts.shape != (self.view.layers, self.view.width):
            raise CapabilityError("the plan has other layers or slots than the instance")
        if plan.shares is not None and self.view.has_replicas:
            raise CapabilityError(
                "an expert map cannot hold the token shares of `split: uneven`; "
                "`plan.experts` is the map, and is scored with equal shares"
            )
        return plan.experts

    def from_native(self, given: Any) -> Any:
        """Accept the three arrays of EPLB, torch tensors, and rows for dense layers too."""
        if isinstance(given, list | tuple) and [getattr(x, "ndim", 0) for x in given] == [2, 3, 2]:
            given = given[0]  # `phy2log`, which `log2phy` and `logcnt` follow from.
        if hasattr(given, "detach"):
            given = given.detach().cpu().numpy()
        dense = len(self.view.model.dense_layers or ())
        full_shape = (self.view.layers + dense, self.view.width)
        if dense and isinstance(given, np.ndarray) and given.shape[-2:] == full_shape:
            return given[..., self.view.decoder_layers, :]
        return given
