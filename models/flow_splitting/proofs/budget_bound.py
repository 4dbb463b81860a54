"""Lower bound on the time of a step that the subflow (queue pair) budgets imply."""

import numpy as np

from planner.models.base.rounding import lower
from planner.models.flow_splitting.evaluation.budgets import budgets
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.proofs.counting import FlowGroup, groups_by_tier
from planner.models.flow_splitting.proofs.degree import degree_bound
from planner.models.flow_splitting.proofs.subflow_count import MAX_EXACT_GROUPS, extra_subflows
from planner.models.flow_splitting.view import View

MIN_GAIN = 1e-10
"""Relative improvement of the bound below which no bisection is started."""
BISECTIONS = 40


def budget_bound(view: View, step: Step) -> float:
    """Return a lower bound on the time of a step on a fabric, for plans within the budgets.

    A flow with p subflows uses at best the p fastest links of a tier. A time is also infeasible if
    it needs more extra subflows than the budgets allow (see `proofs.subflow_count`).
    """
    assert view.fabric is not None
    routes, bound = Routes(view.fabric, step.flows), degree_bound(view, step)
    if not len(routes.routed):
        return bound
    max_extra, total = np.full(len(step.flows), routes.count - 1), np.inf
    for _, owner, spare in budgets(view.limits, step.flows):
        max_extra = np.minimum(max_extra, spare[owner])
        total = min(total, spare[np.unique(owner[routes.routed])].sum())
    for end, tier in zip(routes.ends, routes.tiers, strict=True):
        fastest = np.sort(tier.reshape(len(tier), -1))[:, ::-1].cumsum(axis=1)
        rate = fastest[end, np.minimum(max_extra, tier[0].size - 1)]
        uses_tier = (end >= 0) & (rate > 0)
        time = float((step.flows.size[uses_tier] / rate[uses_tier]).max(initial=0.0))
        bound = max(bound, lower(time, tier[0].size + 2))
    return _bisect_time(
        groups_by_tier(view, step), bound, int(max_extra[routes.routed].max()), total
    )


def _bisect_time(
    groups: list[list[tuple[FlowGroup, int]]], bound: float, max_per_flow: int, max_total: float
) -> float:
    """Raise `bound` by bisection to the longest time that needs too many extra subflows."""

    def is_infeasible(time: float) -> bool:
        for tier_groups in groups:
            needed = 0
            for group, multiplicity in tier_groups:
                extra = extra_subflows(group, time, exact=len(tier_groups) <= MAX_EXACT_GROUPS)
                needed += multiplicity * extra
                if extra > max_per_flow * group.count or needed > max_total:
                    return True
        return False

    if not bound or not is_infeasible(bound * (1 + MIN_GAIN)):
        return bound
    while is_infeasible(2 * bound):
        bound *= 2
    upper = 2 * bound
    for _ in range(BISECTIONS):
        middle = (bound + upper) / 2
        bound, upper = (middle, upper) if is_infeasible(middle) else (bound, middle)
    return bound
