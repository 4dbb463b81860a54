"""Lower bound on the time of a step that the subflow (queue pair) budgets imply.

A budget limits the subflows of each flow, of each sending host, or of the whole step; these are the
budget's owners. Every flow needs one subflow, so only the extra ones, beyond its first, are scarce.

The starting point is the degree bound, the largest traffic / total link rate of a NIC, leaf or pair
of leaves. Two arguments raise it:

1. A flow with p subflows uses at best the p fastest links of a tier, which is one direction of one
   layer of the fabric, such as the leaves' uplinks.
2. A time is infeasible if reaching it needs more extra subflows than the budgets allow.
   Bisection finds the longest such time.

`lower(x, n)` rounds x down by the error of n floating-point operations.
"""

import numpy as np

from planner.models.base.rounding import lower
from planner.models.flow_splitting.costs.counting import FlowGroup, groups_by_tier
from planner.models.flow_splitting.evaluation.budgets import budgets
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.proofs.degree import degree_bound
from planner.models.flow_splitting.proofs.subflow_count import MAX_EXACT_GROUPS, extra_subflows
from planner.models.flow_splitting.view import View

MIN_GAIN = 1e-10
"""Relative improvement of the bound below which no bisection is started."""
BISECTIONS = 40
"""Bisection steps on the time; fewer only weaken the bound."""


def budget_bound(view: View, step: Step) -> float:
    """Return a lower bound on the time of a step on a fabric, for plans within the budgets."""
    assert view.fabric is not None
    routes = Routes(view.fabric, step.flows)
    bound = degree_bound(view, step)
    if not len(routes.flows_to_route):
        return bound

    # Limit the extra subflows of each flow, and those of all flows together. Even without a budget,
    # a flow has at most one subflow on each of its `routes.count` routes.
    max_extra = np.full(len(step.flows), routes.count - 1)
    max_total = np.inf
    for _, owner, allowed_extra in budgets(view.limits, step.flows):
        # The arrays are owner[flow] and allowed_extra[owner]. One flow may use the whole allowance.
        max_extra = np.minimum(max_extra, allowed_extra[owner])
        routed_owners = np.unique(owner[routes.flows_to_route])
        max_total = min(max_total, int(allowed_extra[routed_owners].sum()))

    # First argument: a flow needs at least its size / the total rate of the links that it can use.
    # `end` is each flow's leaf, pod or host in the tier, or -1 if the flow skips the tier.
    for end, rates in zip(routes.ends, routes.tiers, strict=True):
        links_per_end = rates[0].size
        link_rates = rates.reshape(len(rates), -1)  # [end, link]
        descending = np.sort(link_rates)[:, ::-1]
        top_rates = descending.cumsum(axis=1)  # [end, k]: the total of the k + 1 fastest links.
        extra_links = np.minimum(max_extra, links_per_end - 1)  # [flow]: links beyond its first.
        flow_rate = top_rates[end, extra_links]  # [flow]; meaningless where `end` is -1.

        uses_tier = (end >= 0) & (flow_rate > 0)
        time = float((step.flows.size[uses_tier] / flow_rate[uses_tier]).max(initial=0.0))
        # Rounding errors come from the sum over at most all links of the end, and the division.
        bound = max(bound, lower(time, links_per_end + 2))

    # Second argument: the time must be long enough for the extra subflows to fit the budgets.
    max_per_flow = int(max_extra[routes.flows_to_route].max())
    return _bisect_time(groups_by_tier(view, step), bound, max_per_flow, max_total)


def _bisect_time(
    groups: list[list[tuple[FlowGroup, int]]], bound: float, max_per_flow: int, max_total: float
) -> float:
    """Raise `bound` by bisection to the longest time that needs too many extra subflows.

    `groups` lists for each tier the distinct groups of flows that share a set of links, each with
    the number of its occurrences.
    """

    def is_infeasible(time: float) -> bool:
        for tier_groups in groups:
            needed = 0
            for group, multiplicity in tier_groups:
                # `extra` is a lower bound on the extra subflows with which the group ends within
                # `time`. With too many groups, a weaker count replaces the exact dynamic program.
                extra = extra_subflows(group, time, exact=len(tier_groups) <= MAX_EXACT_GROUPS)
                needed += multiplicity * extra
                # The group has `count` flows. The groups of one tier have no flow in common, so
                # their needs add up.
                if extra > max_per_flow * group.count or needed > max_total:
                    return True
        return False

    # A bound of 0 could not be raised by the doubling below.
    if not bound or not is_infeasible(bound * (1 + MIN_GAIN)):
        return bound

    while is_infeasible(2 * bound):
        bound *= 2

    upper = 2 * bound
    for _ in range(BISECTIONS):
        middle = (bound + upper) / 2
        if is_infeasible(middle):
            bound = middle
        else:
            upper = middle
    return bound
