"""Longest processing time first (LPT): flows by decreasing size, each on the least loaded path.

On parallel links between one pair of leaves this is the LPT rule, at most 4/3 - 1/(3 s) times the
optimum (Graham 1969).
"""

import numpy as np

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
    """Return the plan that routes the flows unsplit, largest first."""
    return plan_by_step(instance, run, _plan_step, refuses(instance))


def _plan_step(view: View, fabric: Fabric, step: Step) -> Routed:
    flows = step.flows
    if not len(flows.crossing_ids):
        return no_subflows()
    order = flows.crossing_ids[np.argsort(-flows.size[flows.crossing_ids], kind="stable")]
    return list_schedule(fabric, flows, order)
