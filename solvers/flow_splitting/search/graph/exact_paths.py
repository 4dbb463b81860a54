"""Unsplittable flows on a graph: local search, LP rounding, and a MILP on small instances.

Each flow takes one path, and the objective is the highest utilisation (load over rate) of any arc.
The stages below run on each step until it meets its lower bound:

1. `route_initially` builds a greedy routing.
2. The multi-commodity flow LP gives a bound, and its solution is rounded to a second routing. Every
   routing is improved by moving flows off its busiest arc.
3. Enumeration bounds very small steps, ruin and recreate improves the best routing, and a MILP
   solves small steps exactly.

A graph that is a Clos network is first routed on its shortest paths only, which is faster. If such
a network has many flows per pair of switches, it is called dense, and the LP comes before any moves
of single flows.

The `state` of a step has the best `objective` and lower `bound` that the stages have submitted. It
keeps the best routing in `single_paths`, and the LP in `master`, which is `None` until it is built.
"""

import math
from dataclasses import replace

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import precheck
from planner.solvers.flow_splitting.common.flow_classes import group_flows
from planner.solvers.flow_splitting.common.search_state import bound_by_enumeration
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.formulation.graph_ilp import build_graph_ilp
from planner.solvers.flow_splitting.search.graph.flow_lp import bound_by_column_generation
from planner.solvers.flow_splitting.search.graph.latency import minimise_latency
from planner.solvers.flow_splitting.search.graph.paths_plan import dominant_paths
from planner.solvers.flow_splitting.search.graph.rerouting import (
    PATIENCE,
    SinglePathRouting,
    recreate,
)
from planner.solvers.flow_splitting.search.graph.single_path_milp import hint_of, put_solution
from planner.solvers.flow_splitting.search.graph.state import (
    NEGLIGIBLE_GAP,
    GraphStages,
    GraphState,
    clos_of,
    in_any_step,
    solve_steps,
)

MAX_MILP_VARIABLES = 20_000
"""Classes of identical flows times arcs up to which the MILP is solved."""
BRIEF_MILP_WORK = 6_000_000
"""Variables times branch-and-bound nodes that are spent on a negligible gap: a few seconds."""
MAX_FLOWS = 50_000
"""Most flows that are routed one by one."""
WIDE_GAP = 0.02
"""Relative gap from which ruin and recreate also tries convex arc costs."""
CONVEX_PATIENCE = 800
"""Failed attempts in a row after which the search with convex costs ends."""
DENSE_FLOWS_PER_PAIR = 50
"""Flows per pair of switches from which rounding the flow LP beats moving flows one by one."""


@in_any_step
def refuses(view: View) -> str | None:
    """Return why the method does not support a step, or `None`."""
    if view.network is None:
        return "it plans general graphs; use `exact` for leaf-spine fabrics"
    may_split_flows = view.splitting != "whole"
    if may_split_flows:
        return "it gives every flow one path; use `multi_commodity`, or set `splitting` to `whole`"

    flows = len(view.steps[0].traffic)
    if flows > MAX_FLOWS:
        return f"it routes flow by flow, and {flows} flows are more than {MAX_FLOWS}"
    return None


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the best single-path routing found, with its bounds."""
    if (infeasible := precheck(instance, refuses(instance))) is not None:
        return infeasible

    # The last argument has the stages for secondary objectives, which run even at the bound.
    return solve_steps(instance.view, run, _stages_for, [minimise_latency])


def _stages_for(state: GraphState) -> GraphStages:
    middle_stages = DENSE_STAGES if _is_dense(state) else SPARSE_STAGES
    return (route_initially, *middle_stages, *FINAL_STAGES)


def _is_dense(state: GraphState) -> bool:
    """Return whether the graph is a Clos network with many flows per pair of switches."""
    clos = clos_of(state.view)
    # `clos.pair` has an entry per flow, and `clos.start` one per pair of switches (and one more).
    return clos is not None and len(clos.pair) >= DENSE_FLOWS_PER_PAIR * len(clos.start)


def route_initially(state: GraphState) -> None:
    """Route a Clos network on shortest paths, and any other graph greedily."""
    routing = _route_clos(state, by_pair=_is_dense(state))
    if routing is None:
        routing = SinglePathRouting(state.network, state.flows)
        routing.place_longest_first(state.run)

    state.single_paths = routing
    state.submit_plan(routing.plan())


def reroute_bottleneck(state: GraphState) -> None:
    """Move flows off the busiest arc until that no longer helps."""
    _improve_and_submit(state, state.single_paths)


def reroute_clos_at_bound(state: GraphState) -> None:
    """Route a Clos network again, now aiming at the bound of the LP."""
    routing = _route_clos(state)
    if routing is not None:
        _improve_and_submit(state, routing)


def round_flow_lp(state: GraphState) -> None:
    """Give each flow the path of its largest subflow in the solution of the LP."""
    if state.master is not None:
        flow, paths = dominant_paths(state.master)
        _improve_and_submit(state, _routing_of(state, flow, paths))


def ruin_and_recreate(state: GraphState) -> None:
    """Remove and reinsert random sets of flows until that stalls."""
    _recreate(state, PATIENCE, state.run.seed)

    # Where no MILP follows, a wide gap is worth a longer search with convex arc costs.
    if _has_wide_gap(state) and not _suits_milp(state):
        _recreate(state, CONVEX_PATIENCE, state.run.seed, is_convex=True)
        _improve_and_submit(state, state.single_paths.copy())


def narrow_gap_by_milp(state: GraphState) -> None:
    """By default, first solve the MILP of a small step only until its gap is negligible."""
    if state.accepts_negligible_gap and not state.is_nearly_closed and _suits_milp(state):
        run = state.run.part()
        run.budget = replace(run.budget, gap=NEGLIGIBLE_GAP)
        _solve_milp(state, run)
        state.stopped_by = run.stopping()  # Reaching this gap does not end the search.


def improve_by_brief_milp(state: GraphState, run: Run) -> None:
    """Improve the routing of a small step, without a bound, which would not hold for splits."""
    if _suits_milp(state):
        stopped_by = state.stopped_by
        _solve_milp(state, run, as_heuristic=True)
        state.stopped_by = stopped_by or state.run.stopping()  # The MILP's limits end no search.


def solve_milp_if_small(state: GraphState) -> None:
    """Solve the MILP of a small step. Otherwise, spend any time limit on ruin and recreate."""
    if _suits_milp(state):
        has_finished = _solve_milp(state, state.run)
        if has_finished:
            return

    if state.run.budget.time_limit is not None:
        _recreate(state, math.inf, state.run.seed + 1, is_convex=_has_wide_gap(state))


SPARSE_STAGES = (
    reroute_bottleneck,
    bound_by_column_generation,
    reroute_clos_at_bound,
    round_flow_lp,
)
DENSE_STAGES = (
    bound_by_column_generation,
    round_flow_lp,
    reroute_clos_at_bound,
    reroute_bottleneck,
)
FINAL_STAGES = (bound_by_enumeration, ruin_and_recreate, narrow_gap_by_milp, solve_milp_if_small)


def _has_wide_gap(state: GraphState) -> bool:
    return state.objective > state.bound * (1 + WIDE_GAP)


def _suits_milp(state: GraphState) -> bool:
    class_count = len(group_flows(state.flows))
    arc_count = len(state.network.rate)
    return class_count * arc_count <= MAX_MILP_VARIABLES


def _solve_milp(state: GraphState, run: Run, *, as_heuristic: bool = False) -> bool:
    """Submit the MILP's routing and bound; return whether it finished before any limit."""
    from planner.solvers.engines.pulp_engine import solve_pulp

    classes = group_flows(state.flows)
    program = build_graph_ilp(state.network, classes, state.bound, state.flows.pins)
    hint = hint_of(program, state.single_paths)
    options = {}
    if as_heuristic or state.is_nearly_closed:
        options["mip_max_nodes"] = BRIEF_MILP_WORK // len(program.problem.variables())
    outcome = solve_pulp(program.problem, run=run, hint=hint, options=options)

    state.record(outcome)
    if outcome.values is not None:
        routing = SinglePathRouting(state.network, state.flows)
        put_solution(program, routing)
        _improve_and_submit(state, routing)
    if outcome.bound is not None and not as_heuristic:
        # The MILP measures utilisation in units of `program.reference`.
        state.submit_milp_bound(outcome.bound * program.reference, outcome.backend)
    return outcome.stopped_by is None


def _route_clos(state: GraphState, *, by_pair: bool = False) -> SinglePathRouting | None:
    """Return a routing on shortest paths, or `None` if the graph is no Clos network.

    The routing aims at `state.bound`. With `by_pair`, all flows between two switches share a path.
    """
    clos_routing = state.route_as_clos(state.run, by_pair=by_pair)
    if clos_routing is None:
        return None

    plan = clos_routing.unsplit_plan()
    return _routing_of(state, plan.flow, Paths(plan.path_start, plan.arcs))


def _routing_of(state: GraphState, flow: IntArray, paths: Paths) -> SinglePathRouting:
    """Return the routing in which flow[i] takes path i."""
    # Flows take no detour to avoid an arc of at most `harmless_utilisation`. On a Clos network,
    # which has a `clos_routing`, that covers all arcs within the lower bound.
    harmless_utilisation = state.bound if state.clos_routing else 0.0

    routing = SinglePathRouting(state.network, state.flows, harmless_utilisation)
    for flow_number, path in zip(flow.tolist(), paths.lists(), strict=True):
        routing.put(flow_number, path)
    return routing


def _improve_and_submit(state: GraphState, routing: SinglePathRouting) -> None:
    """Relieve the busiest arc of a routing, and keep the result if it is the best so far."""
    routing.relieve(state.bound, state.run)
    state.single_paths = min(state.single_paths, routing, key=SinglePathRouting.utilisation)
    state.submit_plan(state.single_paths.plan())


def _recreate(state: GraphState, tries: float, seed: int, *, is_convex: bool = False) -> None:
    """Run ruin and recreate on the best routing, until `tries` attempts in a row fail."""
    target = state.sufficient_utilisation
    for routing in recreate(
        state.single_paths, target, state.run, seed=seed, tries=tries, is_convex=is_convex
    ):
        state.single_paths = routing
        state.submit_plan(routing.plan())
