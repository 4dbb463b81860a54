"""Stages that split flows into subflows of any size: greedy repair, with the flow LP as a fallback.

Greedy repair starts from an unsplit routing, and splits flows on the links that miss a target time.
It applies only if `view.splitting` is `free`.
"""

from planner.solvers.flow_splitting.common.heuristics.repair import repair_overloads
from planner.solvers.flow_splitting.search.fabric.stages.relaxation import solve_relaxation
from planner.solvers.flow_splitting.search.fabric.stages.state import (
    TARGET_FACTOR,
    RoutingState,
    min_subflows,
)
from planner.solvers.flow_splitting.search.fabric.tabu.search import tabu_search

MAX_SECOND_REPAIR_FLOWS = 2_000
"""Flows up to which repair is tried from both starts, even if the first meets the target."""
MANY_SUBFLOWS = 1.1
"""Ratio of the subflows to their lower bound above which repair is tried from a third start."""
BISECTION_STEPS, BISECTION_RATIO = 6, 1.002
"""Bisection ends after this many targets, or when the ends of its interval have this ratio."""
LP_TIME_SHARE = 0.9
"""Share of the remaining time for one LP."""


def split_within(state: RoutingState, target: float) -> None:
    """Try to finish by `target` with few subflows: by greedy repair, then by the LP."""
    _repair_greedily(state, target)
    if state.objective > target * TARGET_FACTOR:
        lp_run = state.track(state.run.part(LP_TIME_SHARE))
        state.submit_subflows(solve_relaxation(state, target, lp_run))

    # If the LP has shown the target to be out of reach, repair may meet the new bound.
    if state.bound > target:
        _repair_greedily(state, state.bound)


def _repair_greedily(state: RoutingState, target: float) -> None:
    """Split the flows on links that miss `target`, starting from each of two unsplit routings."""
    for start in (state.coloured, state.unsplit):
        # Even if the target is met, another start may need fewer subflows, so small steps try both.
        misses_target = state.objective > target * TARGET_FACTOR
        if misses_target or len(start.flow) <= MAX_SECOND_REPAIR_FLOWS:
            state.lp_start = repair_overloads(state.routes, start, target, state.run) or start
            state.submit_subflows(state.lp_start)


def bisect_within_subflow_budget(state: RoutingState) -> None:
    """Bisect on the time: a later target needs fewer splits, and so may fit the budgets."""
    if state.view.limits is None or state.view.splitting != "free":
        return

    missed_target = state.bound
    for _ in range(BISECTION_STEPS):
        if state.objective <= missed_target * BISECTION_RATIO or state.run.stopping() is not None:
            return

        target = (missed_target + state.objective) / 2
        split_within(state, target)
        if state.objective > target * TARGET_FACTOR:
            missed_target = target


def split_fewer_flows(state: RoutingState) -> None:
    """Repeat greedy splitting, from an unsplit routing with little overload at the best time."""
    routes = state.routes
    if state.view.splitting != "free" or len(routes.flows_to_route) > MAX_SECOND_REPAIR_FLOWS:
        return

    if len(state.best.flow) > min_subflows(state) * MANY_SUBFLOWS:
        # The first tabu search aimed only at the longer time of unsplit flows, so it may have left
        # many links above the best time.
        start = tabu_search(routes, state.unsplit, state.time, state.run)
        state.submit_subflows(repair_overloads(routes, start, state.time, state.run))
