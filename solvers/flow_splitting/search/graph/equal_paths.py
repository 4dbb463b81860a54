"""Equal splits on a graph: insertion and local search over candidate paths, and a MILP if small.

A flow may be split into k equal subflows on k different paths. The objective is the highest
utilisation (load over rate) of any arc. Each step of the workload has a `GraphState`, which keeps
the best submitted plan and lower `bound`. `EQUAL_PATH_STAGES` run in order until the two meet:

1. Every unsplit routing is an equal split, so the unsplit heuristics of `exact_paths` come first.
   They leave their routing in `state.single_paths`. The multi-commodity flow LP gives the bound.
2. Each flow gets candidate paths: those of the LP or, on small graphs, all simple paths.
3. Greedy splitting, bisection, a MILP, and ruin and recreate choose among the candidates. They all
   modify one working solution, `state.equal_splits`. With all simple paths, the MILP is exact.
   If no split helps, they continue from the routing of the single-path MILP.

`SUBFLOW_STAGES` then reduce the number of subflows and, on a WAN, the latency.
"""

import math

import numpy as np

from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import precheck
from planner.solvers.flow_splitting.common.search_state import bound_by_enumeration
from planner.solvers.flow_splitting.search.graph import equal_heuristics, exact_paths
from planner.solvers.flow_splitting.search.graph.equal_milp import (
    MAX_NODES,
    MAX_VARIABLES,
    EqualSplitMilp,
)
from planner.solvers.flow_splitting.search.graph.equal_routing import EqualSplitRouting
from planner.solvers.flow_splitting.search.graph.exact_paths import MAX_FLOWS
from planner.solvers.flow_splitting.search.graph.flow_lp import bound_by_column_generation
from planner.solvers.flow_splitting.search.graph.latency import minimise_latency
from planner.solvers.flow_splitting.search.graph.multi_commodity import (
    MAX_TABLE_ENTRIES,
    split_on_clos,
)
from planner.solvers.flow_splitting.search.graph.path_set import PathSet
from planner.solvers.flow_splitting.search.graph.rerouting import PATIENCE
from planner.solvers.flow_splitting.search.graph.state import GraphState, in_any_step, solve_steps

LP_TIME_SHARE = 0.4
"""Share of the remaining time for the flow LP."""
SINGLE_PATH_TIME_SHARE = 0.3
"""Share of the remaining time for the single-path MILP."""
RECREATE_TIME_SHARE = 0.9
"""Share of the remaining time for ruin and recreate; the rest is for reducing the subflows."""
MAX_QUICK_VARIABLES = 1_000
"""Variables up to which the MILP takes only a few seconds."""
ROOT_GAP = 0.001
"""Relative gap that the heuristics at the root node of a larger MILP can still close."""


@in_any_step
def refuses(view: View) -> str | None:
    """Return why the method does not support a step, or `None`."""
    network = view.network
    if network is None:
        return "it plans general graphs; use `equal_search` for leaf-spine fabrics"
    if view.splitting != "equal":
        return "it splits flows equally; use `multi_commodity` or `exact_paths`"

    flows = view.steps[0].flows
    if len(flows) > MAX_FLOWS:
        return f"it splits flows one by one, and {len(flows)} flows exceed its limit of {MAX_FLOWS}"

    # The flow LP keeps a shortest-path tree and the arc flows for each sending node.
    entries = len(np.unique(flows.source)) * max(network.nodes, len(network.rate))
    if entries > MAX_TABLE_ENTRIES:
        return f"it would need tables of {entries} entries, more than {MAX_TABLE_ENTRIES}"
    return None


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the best equal splits found, with their bounds."""
    if (infeasible := precheck(instance, refuses(instance))) is not None:
        return infeasible
    return solve_steps(instance.view, run, lambda _: EQUAL_PATH_STAGES, SUBFLOW_STAGES)


def bound_by_lp(state: GraphState) -> None:
    """Solve the flow LP for its bound and its paths."""
    bound_by_column_generation(state, LP_TIME_SHARE)


def split_over_lp_paths(state: GraphState) -> None:
    """Collect the candidate paths, and split the flows greedily over them."""
    # `complete` lists all simple paths, unless they are too many. The candidates are then the paths
    # of the flow LP, which `bound_by_lp` has left in `state.master`.
    candidates = PathSet(state.network, state.flows)
    candidates.complete()
    if not candidates.is_complete:
        assert state.master is not None
        candidates.add_master(state.master)

    state.equal_splits = EqualSplitRouting(state.flows, candidates)
    equal_heuristics.split_greedily(state.equal_splits, state.run)
    state.submit_plan(state.equal_splits.plan())


def bisect_by_insertion(state: GraphState) -> None:
    """Bisect on the utilisation, inserting all flows again under each trial value.

    Before and after that, `relieve` splits the flows of the busiest arc again while this helps.
    """
    routing = state.equal_splits
    assert routing is not None

    target = state.sufficient_utilisation
    routing.relieve(target, state.run)
    equal_heuristics.bisect_on_utilisation(routing, state.bound, state.run)
    routing.relieve(target, state.run)
    state.submit_plan(routing.plan())


def split_single_paths(state: GraphState) -> None:
    """Continue from the unsplit routing if it is the better one, splitting its busiest flows."""
    unsplit = state.single_paths
    routing = state.equal_splits
    assert routing is not None
    if unsplit.utilisation() >= routing.utilisation():
        return

    # `chosen[flow]` is a tuple of the indices of the candidate paths that a flow uses. `include`
    # adds the flow's single path to its candidates, and returns its index.
    chosen = routing.chosen.copy()
    for flow in state.flows.largest_first:
        chosen[flow] = (routing.paths.include(flow, unsplit.paths[flow]),)

    # A new routing is needed, since the old one has cached the candidates without these paths.
    state.equal_splits = EqualSplitRouting(state.flows, routing.paths)
    state.equal_splits.restore(chosen)  # Routes all flows as `chosen` says.
    state.equal_splits.relieve(state.sufficient_utilisation, state.run)
    state.submit_plan(state.equal_splits.plan())


def solve_milp_if_small(state: GraphState) -> None:
    """Find the best splits over the candidate paths, if the MILP is small."""
    routing = state.equal_splits
    assert routing is not None
    program = EqualSplitMilp(routing, state.bound)
    if program.columns > MAX_VARIABLES:
        return

    # With a negligible gap, all that the MILP can add is a quick proof of optimality.
    max_nodes = MAX_NODES
    if state.is_nearly_closed and program.columns > MAX_QUICK_VARIABLES:
        if state.objective > state.bound * (1 + ROOT_GAP):
            return
        max_nodes = 1

    outcome = program.solve(state.run, max_nodes)
    state.record(outcome)
    if outcome.values is not None:
        old_utilisation = routing.utilisation()
        old_splits = routing.chosen
        routing.restore(program.splits(outcome.values))
        if routing.utilisation() > old_utilisation:
            routing.restore(old_splits)
        state.submit_plan(routing.plan())

    # The solver's bound holds for all plans only if every simple path is a candidate.
    if routing.paths.is_complete:
        bound = program.bound(outcome)
        if bound is not None:
            state.submit_solver_bound(bound, "HiGHS")


def improve_single_paths(state: GraphState) -> None:
    """If no split has helped, continue from the best routing that the single-path MILP finds."""
    splits_have_helped = state.objective * (1 + COMBINATORIAL) < state.single_paths.utilisation()
    if splits_have_helped or state.is_nearly_closed:
        return

    exact_paths.improve_by_brief_milp(state, state.track(state.run.part(SINGLE_PATH_TIME_SHARE)))
    split_single_paths(state)


def ruin_and_recreate(state: GraphState) -> None:
    """Remove and reinsert random sets of flows: for most of the time limit, or until it stalls."""
    routing = state.equal_splits
    assert routing is not None

    # Without a time limit, the search ends after `PATIENCE` failed tries in a row.
    tries = PATIENCE if state.run.budget.time_limit is None else math.inf
    run = state.track(state.run.part(RECREATE_TIME_SHARE))
    for _ in equal_heuristics.recreate(
        routing, state.sufficient_utilisation, run, run.rng("equal paths"), tries
    ):
        state.submit_plan(routing.plan())
    state.stopped_by = state.stopped_by or run.stopping()


def merge_subflows(state: GraphState) -> None:
    """Give each split flow the fewest subflows that keep the utilisation."""
    if state.equal_splits is not None:
        equal_heuristics.reduce_subflows(state.equal_splits, state.run)
        state.submit_plan(state.equal_splits.plan())


# The two `clos` stages apply only to a Clos network (tiers of switches), and use shortest paths.
EQUAL_PATH_STAGES = (
    split_on_clos,
    exact_paths.route_initially,
    exact_paths.reroute_bottleneck,
    bound_by_lp,
    exact_paths.reroute_clos_at_bound,
    exact_paths.round_flow_lp,
    exact_paths.ruin_and_recreate,
    split_over_lp_paths,
    bisect_by_insertion,
    bound_by_enumeration,  # The exact optimum, if the step is small enough.
    split_single_paths,
    solve_milp_if_small,
    improve_single_paths,
    ruin_and_recreate,
)
SUBFLOW_STAGES = (merge_subflows, minimise_latency)
