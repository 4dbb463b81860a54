"""Staged search for equal splits on any two-tier fabric: least time, then fewest subflows.

A flow may be split into k equal subflows on k different paths. The search starts from the closed
form of `equal_parts`, the Ethereal baseline, every flow over all its paths, and the unsplit search
of `routing` with its overflowing flows split. Heuristics and, on small steps, CP-SAT then lower
the time and raise the bound. The last stages reduce the subflows at the time reached.
"""

from dataclasses import replace

import numpy as np

from planner.models.flow_splitting.instance import FlowSplitting
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import cannot_list, plan_by_step, precheck
from planner.solvers.flow_splitting.common.effort import count_path_choices
from planner.solvers.flow_splitting.common.fabric_state import FabricState, submit_plan
from planner.solvers.flow_splitting.common.heuristics import ethereal_rule
from planner.solvers.flow_splitting.common.search_state import bound_by_enumeration
from planner.solvers.flow_splitting.common.subflows import concatenate_by_flow, on_slots
from planner.solvers.flow_splitting.common.two_tier.leaf_pairs import group_by_pair, pair_rates
from planner.solvers.flow_splitting.search.by_pair.flow_lp import bound_by_flow_lp
from planner.solvers.flow_splitting.search.fabric import routing
from planner.solvers.flow_splitting.search.fabric.equal.cpsat_model import (
    MAX_VARIABLES,
    minimise_subflows_by_cpsat,
    minimise_time_by_cpsat,
)
from planner.solvers.flow_splitting.search.fabric.equal.insertion import bisect_on_time
from planner.solvers.flow_splitting.search.fabric.equal.reinsertion import reduce_subflows
from planner.solvers.flow_splitting.search.symmetric import equal_parts

MAX_CONSTRUCTED_SUBFLOWS = 5_000_000
"""Flows times paths up to which the constructions that split most flows are tried."""
SUBFLOW_GAP = 1e-3
"""Relative excess of the subflows over their bound that is not worth a search."""


def refuses(instance: FlowSplitting) -> str | None:
    """Return why flows cannot be split equally here, or `None`."""
    if instance.view.splitting == "whole":
        return "it splits flows, and splitting is `whole`"
    return cannot_list(instance)


def is_small(instance: FlowSplitting) -> bool:
    """Return whether every step is certain to be small enough for CP-SAT."""
    fabric = instance.view.fabric
    if fabric is None:
        return False
    paths = fabric.spines * fabric.lanes**2
    flows = max(len(step.traffic) for step in instance.view.steps)
    return flows * paths * (paths + 1) <= MAX_VARIABLES


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the lexicographically best plan found, with its bounds."""
    if (infeasible := precheck(instance, refuses(instance))) is not None:
        return infeasible
    search = routing.RoutingState.start_search(instance.view, run)
    search.report()
    # The constructions get a run of their own, so that their progress is not reported.
    if equal_parts.refuses(instance) is None:
        submit_plan(search.states, equal_parts.solve(instance, Run()).plan)
    if count_path_choices(instance.view) <= MAX_CONSTRUCTED_SUBFLOWS:
        if ethereal_rule.why_not_covered(instance) is None:
            ethereal = plan_by_step(instance, Run(), ethereal_rule.plan_step, None)
            submit_plan(search.states, ethereal.plan)
        for state in search.open_steps():
            _split_over_all_paths(state)

    search.run_stages(START_STAGES, where=_may_improve)
    search.run_stages(INSERTION_STAGES)
    search.run_stages(UNSPLIT_STAGES, where=_may_gain_unsplit)
    search.run_stages(EXACT_STAGES)
    search.run_stages(SUBFLOW_STAGES, where=_may_improve)
    # A stop matters even at the optimal time, since it may have left too many subflows.
    return replace(search.answer(), stopped_by=run.stopping())


def _split_over_all_paths(state: FabricState) -> None:
    fabric, flows = state.fabric, state.flows
    pairs, flow = group_by_pair(flows, fabric.leaves)
    is_usable = pair_rates(fabric, pairs) > 0
    pair = np.repeat(np.arange(len(pairs)), pairs.count)
    item, slot = np.nonzero(is_usable[pair])
    size = flows.size[flow] / is_usable.sum(axis=1)[pair]
    state.submit_subflows(concatenate_by_flow([on_slots(fabric, flow[item], slot, size[item])]))


def bisect_by_insertion(state: FabricState) -> None:
    """Insert all flows within target times between the bound and the incumbent."""
    for subflows in bisect_on_time(state.fabric, state.flows, state.best, state.bound, state.run):
        state.submit_subflows(subflows)


def reduce_subflows_by_reinsertion(state: FabricState) -> None:
    """Remove and reinsert flows within the present time."""
    for subflows in reduce_subflows(state.fabric, state.flows, state.best, state.time, state.run):
        state.submit_subflows(subflows)


def _may_improve(state: routing.RoutingState) -> bool:
    if not state.is_closed:
        return True

    subflows = len(state.best.flow)
    is_split = subflows > len(state.flows.crosses)
    return is_split and subflows > routing.min_subflows(state) * (1 + SUBFLOW_GAP)


def _may_gain_unsplit(state: routing.RoutingState) -> bool:
    flows = len(state.flows.crosses)
    is_split = len(state.best.flow) > flows
    return not state.is_closed or (is_split and routing.min_subflows(state) == flows)


START_STAGES = (routing.route_unsplit, routing.split_overflow_equally)
INSERTION_STAGES = (bound_by_flow_lp, bisect_by_insertion)
UNSPLIT_STAGES = (routing.minimise_unsplit_time,)
EXACT_STAGES = (bound_by_enumeration, minimise_time_by_cpsat)
SUBFLOW_STAGES = (reduce_subflows_by_reinsertion, minimise_subflows_by_cpsat)
