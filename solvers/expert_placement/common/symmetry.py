"""Relabelling of interchangeable GPUs by linear assignment.

Permuting interchangeable GPUs does not change the cost of an expert placement. The permutation is
chosen to minimise the moves from the current placement, or to align consecutive layers.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import layer_costs, moves
from planner.models.expert_placement.view import View, holdings
from planner.solvers.rebalancing.policy import preserve_slots


def linear_assignment(costs: FloatArray) -> IntArray:
    """Return the column of each row in a minimum-cost linear assignment."""
    # Importing it takes longer than `quick` runs, which seldom needs it.
    from scipy.optimize import linear_sum_assignment

    return np.asarray(linear_sum_assignment(costs)[1], dtype=np.int64)


class Symmetry:
    """The cost-preserving permutations of GPUs.

    GPUs permute freely within each of `gpu_classes`; with `classes_permute`, so do entire classes.
    """

    def __init__(self, gpu_classes: list[IntArray], *, classes_permute: bool = False) -> None:
        self.gpu_classes, self.classes_permute = gpu_classes, classes_permute

    @classmethod
    def of(cls, view: View) -> "Symmetry":
        """Return the symmetry of an instance."""
        gpu_classes, objective = view.gpu_classes, view.fields.objective
        classes_permute = len({len(members) for members in gpu_classes}) == 1 and not np.ptp(
            view.speed
        )
        classes_permute &= view.allowed is None
        if classes_permute and objective in ("affinity", "max_link"):
            first, last = np.array(gpu_classes)[:, [0, -1]].T
            between = view.distance[np.ix_(first, first)][~np.eye(len(gpu_classes), dtype=bool)]
            classes_permute = len(set(between)) <= 1 and not np.ptp(view.distance[first, last])
        return cls(gpu_classes, classes_permute=classes_permute and objective != "distance")

    def best(self, costs: FloatArray) -> IntArray:
        """Return the new label of each GPU, minimising the sum of `costs` [old, new]."""
        gpu_classes, label = self.gpu_classes, np.arange(len(costs))

        def match(old: IntArray, new: IntArray) -> IntArray:
            return new[linear_assignment(costs[old[:, None], new])]

        targets = gpu_classes
        if self.classes_permute and len(gpu_classes) > 1:
            class_costs = [
                [costs[old, match(old, new)].sum() for new in gpu_classes] for old in gpu_classes
            ]
            targets = [gpu_classes[target] for target in linear_assignment(np.array(class_costs))]
        for old, new in zip(gpu_classes, targets, strict=True):
            label[old] = match(old, new)
        return label


def relabelled(view: View, placed: IntArray) -> IntArray:
    """Return the equivalent of `placed` [L, G, c] with the fewest moves from the current one."""
    if view.current is None:
        return placed
    symmetry, result = Symmetry.of(view), np.empty_like(placed)
    kept = holdings(placed, view.experts).astype(np.float64) @ view.held.swapaxes(1, 2)
    if view.fields.objective in ("affinity", "max_link"):
        # These objectives couple consecutive layers, so all layers share one permutation.
        result[:, symmetry.best(-kept.sum(axis=0))] = placed
    else:
        for layer, overlap in enumerate(kept):
            result[layer, symmetry.best(-overlap)] = placed[layer]
    if view.planning_rule is not None:
        # The order of the GPUs decides which replica a rank takes.
        max_costs = layer_costs(view, view.profile, placed) * (1 + 1e-14)
        is_worse = layer_costs(view, view.profile, result) > max_costs
        result[is_worse] = placed[is_worse]
    if (limit := view.fields.limits.moves_per_gpu) is not None:
        # Fewer moves in all can mean more on one GPU.
        is_over = moves(view, result).max(axis=1) > moves(view, placed).max(axis=1, initial=limit)
        result[is_over] = placed[is_over]
    return preserve_slots(result, view.current)
