"""Stages that give each flow one path: edge colouring, longest flow first, and tabu search.

The state keeps three routings for later stages: that of edge colouring (`coloured`), the fastest
unsplit one (`unsplit`), and the one from which the flow LP starts (`lp_start`).
"""

from dataclasses import replace

import numpy as np

from planner.models.flow_splitting.proofs.bounds import best_simple_proof
from planner.models.flow_splitting.proofs.budget_bound import budget_bound
from planner.models.flow_splitting.proofs.certificate import BudgetProof
from planner.models.flow_splitting.view import View
from planner.solvers.flow_splitting.common.heuristics.construction import (
    TIME_SLACK,
    colour_routes,
    merge_subflows,
    rehash_broken,
)
from planner.solvers.flow_splitting.common.heuristics.list_scheduling import longest_first
from planner.solvers.flow_splitting.search.fabric.stages.state import (
    TARGET_FACTOR,
    RoutingState,
    is_plain_leaf_spine,
)
from planner.solvers.flow_splitting.search.fabric.tabu.search import minimise_time, tabu_search

MAX_LPT_FLOWS = 20_000
"""Flows up to which the longest-processing-time (LPT) rule is tried as a start."""


def route_unsplit(state: RoutingState) -> None:
    """Route flows unsplit by colouring and tabu search, after a first bound on the time."""
    view = state.view
    routes = state.routes
    if view.limits is not None:  # Budgets on the number of subflows give a bound of their own.
        state.submit_proof(BudgetProof(value=budget_bound(view, state.step)))

    # Colouring, with one subflow per flow, ignores failures. The flows that it puts on failed links
    # then take random working paths.
    state.coloured = colour_routes(routes, np.ones(len(state.flows), dtype=np.int64))
    routing = rehash_broken(routes, state.coloured, state.rng)
    state.submit_subflows(routing)

    target = _unsplit_target(state)

    # A plain fabric has no core switches, planes or flows that must use a given spine.
    may_use_lpt = is_plain_leaf_spine(view) and len(routes.flows_to_route) <= MAX_LPT_FLOWS
    if may_use_lpt and routes.time(routing) > target * TIME_SLACK:
        routing = min(routing, longest_first(state.fabric, state.flows), key=routes.time)

    if routes.time(routing) > target * TIME_SLACK:
        allows_swaps = _swaps_early(view)
        routing = tabu_search(routes, routing, target, state.run, unsplittable=allows_swaps)

    state.submit_subflows(routing)
    state.unsplit = state.lp_start = merge_subflows(min(state.unsplit, routing, key=routes.time))


def _swaps_early(view: View) -> bool:
    """Return whether the first tabu search also swaps flows, which is slower than moving them."""
    if view.splitting == "free":  # Splitting will relieve the overloaded links instead.
        return False

    # Pins, which tie flows to spines, often put the first target time out of reach. Swaps then wait
    # for `minimise_unsplit_time`, which runs after the LP has raised the bound.
    return view.pins is None and not view.has_bars


def minimise_unsplit_time(state: RoutingState) -> None:
    """Continue tabu search on unsplit flows, where they are required or may match equal splits."""
    target = _unsplit_target(state)

    # If the step is already faster than unsplit flows can be, that is due to splitting.
    splitting_is_faster = target > state.time * TARGET_FACTOR
    if state.view.splitting == "free" or splitting_is_faster:
        return

    for subflows in minimise_time(state.routes, state.unsplit, target, state.run):
        state.unsplit = subflows
        state.submit_subflows(subflows)


def _unsplit_target(state: RoutingState) -> float:
    """Return the *target* time, at which a search for unsplit flows may stop.

    It is the larger of a lower bound for unsplit flows, and a time that would close the step.
    """
    unsplit_bound = best_simple_proof(replace(state.view, splitting="whole"), state.step).value
    well_within_gap = state.bound * (1 + state.gap / 2)
    return max(unsplit_bound, well_within_gap)
