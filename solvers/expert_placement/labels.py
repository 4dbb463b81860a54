"""Renumbers GPUs where that changes no cost, so that few experts move or layers line up."""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs import layer_costs, moves
from planner.models.expert_placement.view import View, holdings
from planner.solvers.rebalancing.policy import in_old_slots


def cheapest(costs: FloatArray) -> IntArray:
    """Return the column of each row in an assignment of the least cost."""
    # Importing it takes longer than `quick` runs, which seldom needs it.
    from scipy.optimize import linear_sum_assignment

    return np.asarray(linear_sum_assignment(costs)[1], dtype=np.int64)


class Symmetry:
    """Twin GPUs change places freely, and so do their classes if all of these are alike."""

    def __init__(self, twins: list[IntArray], *, are_alike: bool = False) -> None:
        self.twins, self.are_alike = twins, are_alike

    @classmethod
    def of(cls, view: View) -> "Symmetry":
        """Return the symmetry of an instance."""
        twins, goal = view.twins, view.fields.objective
        are_alike = len({len(each) for each in twins}) == 1 and not np.ptp(view.speed)
        are_alike &= view.allowed is None
        if are_alike and goal in ("affinity", "max_link"):
            first, last = np.array(twins)[:, [0, -1]].T
            between = view.distance[np.ix_(first, first)][~np.eye(len(twins), dtype=bool)]
            are_alike = len(set(between)) <= 1 and not np.ptp(view.distance[first, last])
        return cls(twins, are_alike=are_alike and goal != "distance")

    def best(self, costs: FloatArray) -> IntArray:
        """Return the new number of each GPU, at the least sum of `costs` [old, new]."""
        twins, label = self.twins, np.arange(len(costs))

        def match(old: IntArray, new: IntArray) -> IntArray:
            return new[cheapest(costs[old[:, None], new])]

        targets = twins
        if self.are_alike and len(twins) > 1:
            whole = [[costs[old, match(old, new)].sum() for new in twins] for old in twins]
            targets = [twins[at] for at in cheapest(np.array(whole))]
        for old, new in zip(twins, targets, strict=True):
            label[old] = match(old, new)
        return label


def relabelled(view: View, placed: IntArray) -> IntArray:
    """Return the placement [L, G, c] of the same cost that is nearest to the one in force."""
    if view.current is None:
        return placed
    symmetry, result = Symmetry.of(view), np.empty_like(placed)
    kept = holdings(placed, view.experts).astype(np.float64) @ view.held.swapaxes(1, 2)
    if view.fields.objective in ("affinity", "max_link"):
        result[:, symmetry.best(-kept.sum(axis=0))] = placed
    else:
        for layer, each in enumerate(kept):
            result[layer, symmetry.best(-each)] = placed[layer]
    if view.planning_rule is not None:
        # The order of the GPUs decides which replica a rank takes.
        allowed = layer_costs(view, view.profile, placed) * (1 + 1e-14)
        is_worse = layer_costs(view, view.profile, result) > allowed
        result[is_worse] = placed[is_worse]
    if (most := view.fields.limits.moves_per_gpu) is not None:
        # Fewer moves in all can mean more on one GPU.
        is_over = moves(view, result).max(axis=1) > moves(view, placed).max(axis=1, initial=most)
        result[is_over] = placed[is_over]
    return in_old_slots(result, view.current)
