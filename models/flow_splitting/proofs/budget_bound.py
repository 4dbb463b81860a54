"""Subflow (queue pair) budgets: their violations, and the lower bound on time that they imply.

A budget limits the subflows of an owner, which is a flow, a sending host or the step. Every flow
needs one subflow, so only the extra subflows beyond that are counted.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.rounding import lower
from planner.models.flow_splitting.input.workload import Limits
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Flows, Step
from planner.models.flow_splitting.proofs.counting import FlowGroup, groups_by_tier
from planner.models.flow_splitting.proofs.degree import degree_bound
from planner.models.flow_splitting.proofs.subflow_count import MAX_EXACT_GROUPS, extra_subflows
from planner.models.flow_splitting.view import View

UNLIMITED = 2**31
MIN_GAIN = 1e-10
"""Relative improvement of the bound below which no bisection is started."""
BISECTIONS = 40


def budgets(limits: Limits | None, flows: Flows) -> Iterator[tuple[str, IntArray, IntArray]]:
    """Yield the field, owner[flow] and allowed extra subflows[owner] of each budget that is set."""
    all_flows = np.arange(len(flows))
    for field, owner in (
        ("parts_per_flow", all_flows),
        ("parts_per_host", flows.source_host + 1),
        ("parts_per_step", np.zeros_like(all_flows)),
    ):
        if (limit := getattr(limits, field, None)) is not None:
            spare = limit - np.bincount(owner)
            if field == "parts_per_host":
                spare[0] = UNLIMITED  # Flows that start at no host.
            yield field, owner, spare


def overruns(limits: Limits | None, flows: Flows, flow: IntArray) -> Iterator[tuple[str, int, int]]:
    """Yield the field, an offending flow and the excess of each budget broken by flow[subflow]."""
    extra = np.maximum(np.bincount(flow, minlength=len(flows)) - 1, 0)
    for field, owner, spare in budgets(limits, flows):
        excess = (np.bincount(owner, extra) - spare)[owner] * (extra > 0)
        if excess.max() > 0:
            yield field, int(excess.argmax()), int(excess.max())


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
