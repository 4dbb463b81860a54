"""Greedy routing on a graph: largest flow first, each on its least utilised path.

`solve` is the baseline `greedy_paths`. `report_initial_plan` adds a short local search, and gives
the other graph methods a plan to report before they start. Both try plain shortest paths first, as
greedy routing is slow on large graphs. No flow is split.
"""

from dataclasses import replace

from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import is_infeasible, precheck
from planner.solvers.flow_splitting.search.graph.exact_paths import MAX_FLOWS
from planner.solvers.flow_splitting.search.graph.latency import has_path_costs, minimise_latency
from planner.solvers.flow_splitting.search.graph.rerouting import SinglePathRouting
from planner.solvers.flow_splitting.search.graph.state import (
    GraphState,
    clos_of,
    in_any_step,
    route_on_shortest_paths,
    solve_steps,
    start_search,
)

MAX_QUICK_WORK = 200_000
"""Flows times arcs that greedy routing handles in about a tenth of a second."""
FLOW_OVERHEAD_ARCS = 40
"""The fixed cost of routing one flow, as a number of arcs."""
REROUTING_SECONDS = 0.2
"""Time for improving the initial solution."""


@in_any_step
def refuses(view: View) -> str | None:
    """Return why the method does not support a view with a single step, or `None`."""
    if view.network is None:
        return "it plans general graphs; use `lpt` for leaf-spine fabrics"
    # This form of plan has only the amounts on the arcs. It is used for an all-to-all whose flows
    # are not listed.
    if view.plan_form == "amounts":
        return "it routes flow by flow; set `splitting` to `whole` to list those of an all-to-all"
    flows = len(view.steps[0].traffic)
    if flows > MAX_FLOWS:
        return f"it routes flow by flow, and {flows} flows are more than {MAX_FLOWS}"
    return None


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the better of shortest-path routing and greedy routing in each step."""
    if (infeasible := precheck(instance, refuses(instance))) is not None:
        return infeasible

    run = _without_limit_if_small(instance.view, run)
    stages = (route_on_shortest_paths, route_greedily)
    return solve_steps(instance.view, run, stages_for=lambda _: stages)


def report_initial_plan(instance: FlowSplitting, run: Run) -> Answer | None:
    """Report an initial plan of unsplit flows.

    Returns the answer if it meets the bound. `None` means that the caller still has to search.
    """
    if is_infeasible(instance) or instance.view.network is None:
        return None

    search = start_search(instance.view, _without_limit_if_small(instance.view, run))
    search.run_stages([route_quickly])
    search.report()

    # Congestion and latency break ties in utilisation. For freely splittable flows that takes an
    # LP, which is left to the caller.
    needs_lp = instance.view.splitting == "free" and any(map(has_path_costs, search.states))
    if search.open_steps() or needs_lp:
        return None

    search.run_stages([minimise_latency], where=has_path_costs)
    return search.answer()


def route_greedily(state: GraphState) -> None:
    """Route the largest flow first, each on the path whose busiest arc is then least utilised."""
    routing = SinglePathRouting(state.network, state.flows)
    routing.place_longest_first(state.run)
    state.submit_plan(routing.plan())


def route_quickly(state: GraphState) -> None:
    """Submit the best unsplit routing that takes only a few tenths of a second."""
    # A Clos network has a dedicated heuristic, whose latest result the state keeps for reuse.
    if clos_of(state.view) is not None:
        clos_routing = state.clos_routing
        if clos_routing is None:
            clos_run = state.track(state.run.part(seconds=REROUTING_SECONDS))
            clos_routing = state.route_as_clos(clos_run)
        assert clos_routing is not None
        state.submit_plan(clos_routing.unsplit_plan())
        return

    route_on_shortest_paths(state)

    is_small = len(state.flows) * len(state.network.rate) <= MAX_QUICK_WORK
    if is_small and not state.is_closed:
        # Route greedily, and then move flows off the busiest arc until the bound is met, no flow
        # can move, or the time is up.
        routing = SinglePathRouting(state.network, state.flows)
        routing.place_longest_first(state.run)
        routing.relieve(state.bound, state.track(state.run.part(seconds=REROUTING_SECONDS)))
        state.submit_plan(routing.plan())


def _without_limit_if_small(view: View, run: Run) -> Run:
    """Return the run, without its time limit if greedy routing takes negligible time.

    Loading the instance may use up a short time limit. The answer would then be plain shortest
    paths, which can have twice the utilisation of greedy routing.
    """
    if view.network is None or run.remaining() is None:
        return run

    flow_count = sum(len(step.traffic) for step in view.steps)
    if flow_count * (len(view.network.rate) + FLOW_OVERHEAD_ARCS) > MAX_QUICK_WORK:
        return run

    budget = replace(run.budget, time_limit=None)
    return Run(
        budget, seed=run.seed, listener=run.relay, elapsed=run.elapsed(), stop=run.stop_event
    )
