"""Brute-force optimum of a tiny instance, against which tests check methods and bounds.

It lists every way to fill the GPUs of one layer, combines these layouts over all layers, and
evaluates each placement that satisfies the constraints.
"""

import itertools
import math

import numpy as np

from planner.models.expert_placement.costs.objectives import total_cost
from planner.models.expert_placement.evaluation.violations import constraint_violations
from planner.models.expert_placement.instance import ExpertPlacement

MAX_PLACEMENTS = 20_000
"""Maximum number of placements to evaluate."""
MAX_LAYER_CANDIDATES = 10 * MAX_PLACEMENTS
"""Maximum number of layouts of one layer to list, before the invalid ones are dropped."""


def optimum(instance: ExpertPlacement) -> float | None:
    """Return the minimum of the objective over all feasible placements.

    Return `None` if no placement is feasible, if there are too many to list, or with
    `split: uneven`, whose continuous token shares cannot be enumerated.
    """
    view = instance.view

    # The order of a GPU's slots does not matter, so its content is a multiset of expert ids.
    # The id -1 stands for an empty slot.
    slot_values = range(0 if view.may_replicate else -1, view.experts)
    multiset_count = math.comb(len(slot_values) + view.slots - 1, view.slots)
    if instance.split == "uneven" or multiset_count**view.gpus > MAX_LAYER_CANDIDATES:
        return None

    gpu_contents = itertools.combinations_with_replacement(slot_values, view.slots)
    layouts = []
    for layout in itertools.product(gpu_contents, repeat=view.gpus):
        experts = [expert for slots in layout for expert in slots if expert >= 0]
        has_every_expert = len(set(experts)) == view.experts
        # Replicas are allowed only where every slot must be filled.
        if has_every_expert and (view.may_replicate or len(experts) == view.experts):
            layouts.append(layout)
    if len(layouts) ** view.layers > MAX_PLACEMENTS:
        return None

    costs = []
    for layers in itertools.product(layouts, repeat=view.layers):
        placed = np.array(layers)  # [layer, GPU, slot]
        if not any(constraint_violations(view, placed)):
            costs.append(total_cost(view, placed))
    return min(costs, default=None)
