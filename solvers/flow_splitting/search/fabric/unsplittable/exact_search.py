"""The stages that `exact` and `milp` share: those of `routing`, then an enumeration bound.

Both methods route unsplittable flows on two tiers. They differ only in their last stage, the
integer program, which runs on the steps whose gap is still open.
"""

from collections.abc import Callable

from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import Step, crosses_fabric
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import cannot_list
from planner.solvers.flow_splitting.common.fabric_state import FabricState, submit_plan
from planner.solvers.flow_splitting.common.flow_classes import (
    count_choices,
    fewest_choices,
    group_flows,
)
from planner.solvers.flow_splitting.common.search_state import bound_by_enumeration
from planner.solvers.flow_splitting.search.fabric import routing


def refuses(instance: FlowSplitting, max_choices: int) -> str | None:
    """Return why an exact search with `max_choices` variables per step is impossible, or `None`."""
    reason = cannot_list(instance)
    if reason is not None:
        return reason
    view = instance.view
    if view.splitting != "whole":
        return "it routes unsplittable flows; set `workload.splitting` to `whole`, or use `routing`"
    for step in view.steps:
        if view.fabric is None or not crosses_fabric(step.traffic):
            continue
        if (count := _count_choices_up_to(view.fabric, step, max_choices)) > max_choices:
            return (
                f"step `{step.label}` has at least {count} choices of flow and spine, more than "
                f"{max_choices}; use `routing`"
            )
    return None


def _count_choices_up_to(fabric: Fabric, step: Step, max_choices: int) -> int:
    """Count the pairs of flow class and spine; above the limit, a lower bound is enough."""
    if (count := fewest_choices(step.traffic, fabric)) > max_choices:
        return count
    # Grouping is slow, and a prefix of the flows may already exceed the limit.
    flows = step.flows
    if (count := count_choices(group_flows(flows, max_choices), fabric)) > max_choices:
        return count
    return count_choices(group_flows(flows), fabric)


def solve_unsplittable(view: View, run: Run, exact_stage: Callable[[FabricState], None]) -> Answer:
    """Return the best plan of unsplittable flows, with `exact_stage` as the last stage."""
    search = routing.RoutingState.start_search(view, run)
    search.run_stages(routing.ROUTING_STAGES)
    submit_plan(search.states, run.previous)
    search.run_stages((bound_by_enumeration, exact_stage))
    return search.answer()
