"""Vectorised evaluation of many expert placements at once, for `planner.evaluator`.

A placement is given as a physical-to-logical *map* [layer, slot], as in DeepSeek's load balancer
EPLB. Slots are numbered GPU by GPU, and each holds the id of an expert, or -1 if it is empty. The
objective and the constraints are those of `evaluate.py`.
"""

from typing import Any

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.constraints.rule import Rule
from planner.models.expert_placement.costs.objectives import total_costs
from planner.models.expert_placement.costs.replicas import by_layer
from planner.models.expert_placement.evaluation.quantities import copies_of
from planner.models.expert_placement.evaluation.violations import excesses
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement


class ExpertMaps(ArrayForm):
    """Converts placements to and from maps, and scores batches of maps.

    A map does not say how the replicas of an expert share its tokens. They follow the rule of the
    serving engine if the instance names one, and otherwise share equally.
    """

    is_integer = True

    def __init__(self, instance: ExpertPlacement) -> None:
        self.view = view = instance.view
        self.quantity = f"the expert in each slot, or -1; each GPU has {view.slots} in a row"
        self.axes = {"layer": range(view.layers), "slot": range(view.slots_per_layer)}
        self.limits = (-1, view.experts - 1)

        # The work size is the number of entries of the largest array that one plan needs. The
        # profile's steps count separately only if the objective sums their peak loads.
        steps = view.profile.step_count if view.sums_steps else 1
        trace_entries = 0
        if instance.objective == "fan_out":  # No other objective reads single tokens.
            trace_entries = view.profile.trace_or_steps[:, 0].size
        table_entries = view.layers * view.gpus * view.slots_per_layer
        is_load_objective = instance.balances
        if is_load_objective:
            # For loads, the tables [layer, GPU, expert] take a byte per entry instead of eight.
            table_entries //= 8
        slot_entries = max(view.layers, steps) * view.slots_per_layer
        self.work_size = max(table_entries, slot_entries, view.layers * steps, trace_entries)

    def score(self, plans: IntArray) -> Scores:
        """Evaluate maps [plan, layer, slot]; a map that lacks an expert has the value NaN."""
        view = self.view
        placed = plans.reshape(len(plans), view.layers, view.gpus, view.slots)

        # `by_layer` counts the replicas by [plan, layer, expert]. Keeping them would cost memory.
        has_all_experts = np.asarray(by_layer(placed, view.experts).all(axis=(1, 2)))
        value = np.full(len(plans), np.nan)
        if has_all_experts.any():
            value[has_all_experts] = total_costs(view, placed[has_all_experts])

        feasible = has_all_experts
        # Each limit has an `amount` [plan, ...], which is positive where a plan exceeds it.
        for excess in excesses(view, placed):
            feasible = feasible & (excess.amount <= 0).reshape(len(plans), -1).all(axis=1)
        return Scores(value, feasible)

    def meets(self, rule: Rule, plans: IntArray) -> BoolArray:
        """Return which maps meet a rule."""
        view = self.view
        placed = plans.reshape(len(plans), view.layers, view.gpus, view.slots)
        return rule.is_met(copies_of(view, placed))

    def plan(self, array: IntArray) -> Placement:
        """Return the placement of a map."""
        return Placement(experts=array)

    def array(self, plan: Placement) -> IntArray:
        """Return the map of a placement; raises `CapabilityError`."""
        if plan.experts.shape != (self.view.layers, self.view.slots_per_layer):
            raise CapabilityError("the plan has other layers or slots than the instance")
        if plan.shares is not None and self.view.has_replicas:
            raise CapabilityError(
                "an expert map cannot hold the token shares of `split: uneven`; "
                "`plan.experts` is the map, and is scored with equal shares"
            )
        return plan.experts

    def from_native(self, given: Any) -> Any:
        """Extract the map from EPLB's result, a torch tensor, or an array with dense layers."""
        # EPLB returns `phy2log`, `log2phy` and `logcnt`. Only the first is needed.
        if isinstance(given, list | tuple):
            dimensions = [getattr(array, "ndim", 0) for array in given]
            if dimensions == [2, 3, 2]:
                given = given[0]

        if hasattr(given, "detach"):
            given = given.detach().cpu().numpy()

        # Drop the rows of the dense layers. `decoder_layers` has the rows of those with experts.
        dense_count = len(self.view.model.dense_layers or ())
        full_shape = (self.view.layers + dense_count, self.view.slots_per_layer)
        if dense_count and isinstance(given, np.ndarray) and given.shape[-2:] == full_shape:
            return given[..., self.view.decoder_layers, :]
        return given
