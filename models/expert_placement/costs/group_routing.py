"""A probabilistic model of group-limited routing, fitted to the experts' loads.

1. A token chooses half of the groups, as in DeepSeek-V3. The chance of a set of groups is
   proportional to the product of their weights (conditional Poisson sampling).
2. From each of these groups, it draws experts independently, in proportion to their loads. The
   number of draws gives the group its recorded share of the load.

Verification recomputes the layer times of saved results, so the constants must not change.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.view import View

ASSUMED_TOP_K = 8
"""Experts per token in the estimate of remote nodes, if the model does not give them."""
LOAD_EXPONENT = 1.5
"""A group's weight is its load to this power. It is fitted to the busiest node's reach under
DeepSeek-V3's rule for choosing groups, on random scores that reproduce its recorded loads."""


class Router(NamedTuple):
    """The parameters of the model, for each step of one layer."""

    chosen_groups: int
    group_share: FloatArray
    """[step, group]: the group's share of the load."""
    group_chance: FloatArray
    """[step, group]: the chance that a token chooses the group."""
    draws: FloatArray
    """[step, group]: the experts that the token then draws from it, at least one."""
    expert_share: FloatArray
    """[step, group, expert of a group]: the expert's share of its group's load."""

    def reach(self, dispatch_chances: FloatArray) -> FloatArray:
        """Return [step, node]: the chance that any of a token's experts is served on a node.

        `dispatch_chances` [node, E] is the chance that a token for an expert goes to the node.
        """
        by_group = dispatch_chances.reshape(len(dispatch_chances), *self.expert_share.shape[1:])

        # Both are by [step, node, group]. A token misses a node if all its groups do.
        draw_hits = np.einsum("sge,nge->sng", self.expert_share, by_group)
        group_misses = np.maximum(1 - draw_hits, 0) ** self.draws[:, None]
        return 1 - _mean_product(group_misses, self.group_share, self.chosen_groups)


def fitted_router(view: View, steps: FloatArray) -> Router:
    """Return the model that reproduces the loads [step, E] of a layer."""
    groups = view.model.groups or 1
    if view.experts % groups:
        groups = 1
    top_k = view.model.experts_per_token or ASSUMED_TOP_K
    chosen_groups = min(max(groups // 2, 1), top_k)

    loads = steps.reshape(len(steps), groups, -1) + 1e-9  # Avoids 0 / 0 in an idle group.
    group_loads = loads.sum(axis=2)
    group_share = group_loads / group_loads.sum(axis=1, keepdims=True)

    # Over a token's groups, the product of row g is 1 if they all differ from g, and 0 otherwise.
    is_other_group = 1 - np.eye(groups)[None]  # [1, g, group], the same in every step.
    skip_chance = _mean_product(is_other_group, group_share, chosen_groups)
    group_chance = 1 - skip_chance

    # Solve group_chance * draws = top_k * group_share, so that each group gets its load.
    min_chance = group_share  # A lower chance would need more than `top_k` draws.
    capped_draws = top_k * group_share / np.maximum(group_chance, min_chance)
    draws = np.maximum(capped_draws, 1)

    expert_share = loads / group_loads[..., None]
    return Router(chosen_groups, group_share, group_chance, draws, expert_share)


def _mean_product(factors: FloatArray, group_share: FloatArray, chosen_groups: int) -> FloatArray:
    """Return [step, n]: the mean product of `factors` [step, n, group] over a token's groups."""
    weights = group_share[:, None] ** LOAD_EXPONENT
    total_weight = _sum_of_products(weights, chosen_groups)
    return _sum_of_products(weights * factors, chosen_groups) / total_weight


def _sum_of_products(values: FloatArray, size: int) -> FloatArray:
    """Return an elementary symmetric polynomial of the last axis: ab + ac + bc for the size 2."""
    sums = np.zeros((size + 1, *values.shape[:-1]))
    sums[0] = 1
    for value in np.moveaxis(values, -1, 0):
        sums[1:] += value * sums[:-1]
    return np.asarray(sums[size])
