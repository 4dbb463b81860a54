"""Brute-force optimum of a tiny instance, by evaluating every placement."""

import itertools
import math

import numpy as np

from planner.models.expert_placement.costs.objectives import total_cost
from planner.models.expert_placement.evaluation.violations import constraint_violations
from planner.models.expert_placement.instance import ExpertPlacement

MAX_PLACEMENTS = 20_000
"""Maximum number of placements to evaluate."""


def optimum(instance: ExpertPlacement) -> float | None:
    """Return the minimum objective; `None` without a plan, for uneven shares, or if too large."""
    view = instance.view
    ids = range(0 if view.fills_slots else -1, view.experts)
    per_gpu = math.comb(len(ids) + view.slots - 1, view.slots)
    if instance.split == "uneven" or per_gpu**view.gpus > 10 * MAX_PLACEMENTS:
        return None
    gpu_contents = itertools.combinations_with_replacement(ids, view.slots)
    layers = []
    for layer in itertools.product(gpu_contents, repeat=view.gpus):
        held = [expert for slots in layer for expert in slots if expert >= 0]
        if len(set(held)) == view.experts and (view.fills_slots or len(held) == view.experts):
            layers.append(layer)
    if len(layers) ** view.layers > MAX_PLACEMENTS:
        return None
    plans = map(np.array, itertools.product(layers, repeat=view.layers))
    feasible = (placed for placed in plans if not any(constraint_violations(view, placed)))
    return min((total_cost(view, placed) for placed in feasible), default=None)
