"""Destination-based routing: mod-k or edge colouring, breakout local search, then CP-SAT.

Step k runs repeat[k] times, and takes the time t[k] of its busiest link. The objective is the sum
of repeat[k] * t[k]. A switch has the same next hop for a target in every step, so all steps are
searched together.

The search proceeds for as long as the time exceeds its lower bound:

1. Routes follow from the target's index modulo k spines (mod-k), or from an edge colouring.
2. Local search moves groups off the links that exceed a goal time.
3. CP-SAT solves small instances exactly.
"""

from dataclasses import replace

from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.plans.next_hops import is_mod_k, next_hops
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.search.routes.breakout import tighten_each_step
from planner.solvers.flow_splitting.search.routes.cpsat_model import solve_by_cpsat
from planner.solvers.flow_splitting.search.routes.initial_routes import coloured_routes
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

MAX_CPSAT_CHOICES = 20_000
"""Groups times routes up to which CP-SAT is used."""
QUICK_FLOWS, QUICK_ROUNDS, QUICK_WORK = 500_000, 100, 3_000_000
"""Limits of the search in `prefer_routes`: flows, rounds, and rounds times groups."""


def solve_per_target(search: DestinationRoutingSearch) -> Answer:
    """Search locally, and solve small instances exactly if a gap remains."""
    run_heuristics(search)
    return close_gap(search)


def run_heuristics(search: DestinationRoutingSearch) -> Answer:
    """Try edge colouring and then local search, for as long as a gap and time remain."""
    for stage in (_start_coloured, tighten_each_step):
        if search.has_gap() and search.run.stopping() is None:
            stage(search)
            search.run.report("routes per target", answer=search.answer())
    return search.answer()


def _start_coloured(search: DestinationRoutingSearch) -> None:
    """Route by equitable edge colouring, each group within the step in which it sends most."""
    # `size` is the bytes by [group, step], and `first_flow[group]` a flow that stands for a group.
    heaviest_step = (search.size * search.repeat).argmax(axis=1)
    search.submit_start(coloured_routes(search.routes, search.first_flow, heaviest_step))


def close_gap(search: DestinationRoutingSearch) -> Answer:
    """Close the gap of a small instance with CP-SAT; otherwise note why a gap remains."""
    if search.has_gap() and search.group_count * search.routes.count <= MAX_CPSAT_CHOICES:
        return solve_by_cpsat(search)

    reason = search.run.stopping()
    # A run without a time limit is limited by rounds of local search instead.
    if reason is None and search.rounds_left == 0:
        reason = "time"
    return replace(search.answer(), stopped_by=reason if search.has_gap() else None)


def prefer_routes(instance: FlowSplitting, answer: Answer, run: Run) -> Answer:
    """Replace an answer's paths per flow by routes per target, if some as fast are found quickly.

    Routes per target can be loaded into the switches' forwarding tables.
    """
    view = instance.view
    plan = answer.plan

    # Routes per target are sought only on a fabric. A mod-k plan is such a routing already.
    if not isinstance(plan, FabricPlan) or is_mod_k(plan):
        return answer

    # Keep the plan if the user has pinned flows to paths, or gives only totals between leaves
    # (`demands`). Also keep it if the times of single jobs or flows (`fluid`) are reported, since
    # other paths could delay those.
    workload = instance.workload
    if view.pins or view.has_bars or workload.jobs or workload.fluid or workload.demands:
        return answer
    flow_count = sum(len(step.traffic) for step in view.steps)
    if flow_count > QUICK_FLOWS:
        return answer

    # Routes per target cannot split a flow. The subflows of each flow are numbered from 0.
    is_split = any(subflows.has_split_flows() for subflows in list_subflows(view, plan))
    if is_split:
        return answer

    # A conflict is a switch that sends to one target on several links. A plan without conflicts
    # has routes per target already.
    if not len(next_hops(view, plan).conflicts):
        return answer

    search = DestinationRoutingSearch(view, run)
    search.rounds_left = min(QUICK_ROUNDS, QUICK_WORK // search.group_count)
    per_target = run_heuristics(search)
    if run.stopping():  # A faster machine may have found other routes.
        answer = replace(answer, deterministic=False)

    if search.total_time <= (answer.objective or 0.0) * TIME_SLACK:
        return replace(answer, plan=per_target.plan, objective=per_target.objective)
    return answer
