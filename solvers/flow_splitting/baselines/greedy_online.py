"""Greedy online: each flow takes the least loaded path when it arrives, and stays there.

This models a controller that allocates paths at connection set-up (C4P is described that way,
Dong et al., arXiv 2406.04594; its exact rule is not public). No such rule beats twice the optimum
in the worst case (Ferreira et al., arXiv 2505.03908).
"""

from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import cannot_list, plan_by_step
from planner.solvers.flow_splitting.common.heuristics.list_scheduling import list_schedule
from planner.solvers.flow_splitting.common.subflows import no_subflows


def refuses(instance: FlowSplitting) -> str | None:
    """Return why flows cannot be placed one by one, or `None`."""
    return cannot_list(instance)


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the plan that results when flows arrive in the order of the workload."""
    return plan_by_step(instance, run, _plan_step, refuses(instance))


def _plan_step(view: View, fabric: Fabric, step: Step) -> Routed:
    flows = step.flows
    return (
        list_schedule(fabric, flows, flows.crossing_ids)
        if len(flows.crossing_ids)
        else no_subflows()
    )
