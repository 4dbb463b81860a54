"""Checks that every pinned flow uses the spine or path that the user prescribed."""

import numpy as np

from planner.models.base.evaluation import Violation
from planner.models.flow_splitting.evaluation.outcome import EvaluationContext
from planner.models.flow_splitting.plan import AggregatedArcsPlan, ExplicitPathsPlan, FlowPlan
from planner.models.flow_splitting.plans.listing import list_subflows

VIOLATIONS = {
    "flow-off-pin": ("A flow leaves the spine or path that it is pinned to.", "a hashed flow"),
}


def pin_violations(context: EvaluationContext, plan: FlowPlan) -> tuple[Violation, ...]:
    """Return the violated pins of an otherwise valid plan, each with the misrouted traffic."""
    pins = context.view.pins
    if pins is None:
        return ()
    if isinstance(plan, AggregatedArcsPlan):
        where = "a plan of kind aggregated_arcs does not tell the path of a flow"
        return (Violation(code="flow-off-pin", constraint="pin", where=where),)

    # Mark the subflows that are off their pin. A workload with pins has a single step.
    if isinstance(plan, ExplicitPathsPlan):
        flow, size = plan.flow, plan.size
        is_off = np.zeros(len(flow), dtype=bool)
        for subflow in np.flatnonzero(np.isin(flow, list(pins.hops))):
            arcs = plan.arcs[plan.path_start[subflow] : plan.path_start[subflow + 1]]
            is_off[subflow] = not pins.arcs(int(flow[subflow])).issuperset(arcs.tolist())
    else:
        (subflows,) = list_subflows(context.view, plan)
        flow, size = subflows.flow, subflows.size
        pinned_spine = pins.spine[flow]
        is_off = (pinned_spine >= 0) & (subflows.spine != pinned_spine)

    offending, offender_of_subflow = np.unique(flow[is_off], return_inverse=True)
    misrouted = np.bincount(offender_of_subflow, size[is_off]).astype(np.float64)
    return tuple(context.flow_violations("flow-off-pin", "pin", 0, offending, misrouted))
