"""Splittable flows on a graph: minimum-congestion multi-commodity flow, with few subflows.

The objective is the highest utilisation (load over rate) of any arc. Each step of the workload goes
through `FLOW_STAGES` until it meets its lower bound. On a Clos network, shortest paths with a few
greedy splits usually meet a cut bound without any LP. Otherwise column generation solves the path
LP.

`SUBFLOW_STAGES` then choose among the optimal routings. On small instances a MILP minimises the
number of subflows. On a WAN that is congested or has latencies, a second LP minimises the
congestion and the mean latency instead.
"""

import numpy as np

from planner.models.base.rounding import CONTINUOUS
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.proofs.bounds import subflow_bound
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import precheck
from planner.solvers.flow_splitting.search.graph.flow_lp import route_by_column_generation
from planner.solvers.flow_splitting.search.graph.latency import has_path_costs, minimise_latency
from planner.solvers.flow_splitting.search.graph.min_subflows_milp import (
    MAX_PATH_CHOICES,
    with_fewer_subflows,
)
from planner.solvers.flow_splitting.search.graph.state import GraphState, in_any_step, solve_steps

MAX_TABLE_ENTRIES = 30_000_000
"""Most entries of the tables by source and node, or by source and arc."""
MAX_CLOS_MILP_SUBFLOWS = 50
"""Subflows up to which the MILP runs on a Clos network, where it takes far longer than the rest."""


@in_any_step
def refuses(view: View) -> str | None:
    """Return why the method does not support a step, or `None`."""
    network = view.network
    if network is None:
        return "it plans general graphs; use `routing` for leaf-spine fabrics"
    if view.splitting != "free":
        return "it splits flows freely; use `exact_paths` for unsplittable flows"

    # Estimate the memory of the search's tables. They have a row for each sending node, and one for
    # each flow whose path the user has fixed (`pins.hops` holds these paths by flow).
    flows = view.steps[0].flows  # `in_any_step` passes a view of one step at a time.
    entries = len(np.unique(flows.source)) * max(network.nodes, len(network.rate))
    if flows.pins is not None:
        entries += len(flows.pins.hops) * network.nodes

    if entries > MAX_TABLE_ENTRIES:
        fix = "use `ecmp`" if view.hosts is None else "use fewer hosts"
        return f"it would need tables of {entries} entries, more than {MAX_TABLE_ENTRIES}; {fix}"
    return None


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return a plan with the least maximum utilisation of all plans, and the proof."""
    if (infeasible := precheck(instance, refuses(instance))) is not None:
        return infeasible

    return solve_steps(instance.view, run, lambda _: FLOW_STAGES, SUBFLOW_STAGES, gap=CONTINUOUS)


def split_on_clos(state: GraphState) -> None:
    """Route a Clos network on shortest paths, splitting only the flows on overloaded arcs."""
    routing = state.route_as_clos(state.run)
    if routing is not None:  # The graph is a Clos network.
        state.submit_plan(routing.split(is_equal=state.view.splitting == "equal"))


def minimise_subflows_by_milp(state: GraphState) -> None:
    """Reduce the subflows of a small optimal solution of the LP."""
    view = state.view
    plan = state.best

    # The MILP may take candidate paths from the master LP, which only column generation creates.
    if state.master is None:
        return

    # It improves only a plan that meets its bound, and lists its paths.
    if not state.is_closed or not isinstance(plan, ExplicitPathsPlan):
        return

    # A subflow costs a host an RDMA queue pair. A WAN has no hosts, so its default search spends no
    # time on saving a few subflows.
    is_default_wan_search = view.hosts is None and state.run.budget.is_default_effort
    if is_default_wan_search:
        return

    # With congestion or latencies, the next stage chooses among the optimal routings instead.
    if has_path_costs(state):
        return

    # A plan of only the amounts on arcs lists no subflows, and the MILP does not model pins.
    if view.plan_form == "amounts" or view.pins is not None:
        return

    # Each subflow is one choice of a path for a flow, and the MILP accepts only so many choices.
    max_subflows = MAX_PATH_CHOICES if state.clos_routing is None else MAX_CLOS_MILP_SUBFLOWS
    subflow_count = len(plan.flow)
    if subflow_count > max_subflows:
        return

    # `subflow_bound` is a lower bound on the subflows of any plan with this utilisation. It also
    # counts the flows that stay within a node, which the plan does not list.
    flows = state.flows
    flows_within_a_node = len(flows) - len(flows.crossing_ids)
    min_subflows = subflow_bound(view, state.objective) - flows_within_a_node
    if subflow_count > min_subflows:
        state.submit_plan(with_fewer_subflows(plan, state.master, flows, min_subflows, state.run))


FLOW_STAGES = (split_on_clos, route_by_column_generation)
SUBFLOW_STAGES = (minimise_subflows_by_milp, minimise_latency)
