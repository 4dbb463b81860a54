"""Stages that give each flow one path: edge colouring, longest flow first, and tabu search.

A stage submits better subflows or bounds to the `RoutingState` of one step. The step is *closed*
once its time is within the allowed gap of its lower bound.

`view.splitting` says whether a flow may later be split into any sizes (`free`), into equal sizes
(`equal`), or not at all (`whole`). `FIT_FACTOR` and `TARGET_FACTOR` are just above 1, and allow
for rounding errors.
"""

from dataclasses import replace

import numpy as np

from planner.models.flow_splitting.proofs.bounds import best_simple_proof
from planner.models.flow_splitting.proofs.budget_bound import budget_bound
from planner.models.flow_splitting.proofs.certificate import BudgetProof
from planner.models.flow_splitting.view import View
from planner.solvers.flow_splitting.common.heuristics.construction import (
    FIT_FACTOR,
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
"""Flows up to which the longest-processing-time (LPT) rule is tried as a start; a tuning value."""


def route_unsplit(state: RoutingState) -> None:
    """Bound the time under the budgets, and route flows unsplit by colouring and tabu search."""
    view = state.view
    routes = state.routes
    if view.limits is not None:
        state.submit_proof(BudgetProof(value=budget_bound(view, state.step)))

    # Colouring, with one subflow per flow, ignores failures. The flows that it puts on failed links
    # then take random working paths.
    state.coloured = colour_routes(routes, np.ones(len(state.flows), dtype=np.int64))
    routing = rehash_broken(routes, state.coloured, state.rng)
    state.submit_subflows(routing)

    target = _unsplit_target(state)
    may_use_lpt = is_plain_leaf_spine(view) and len(routes.routed) <= MAX_LPT_FLOWS
    if may_use_lpt and routes.time(routing) > target * FIT_FACTOR:
        routing = min(routing, longest_first(state.fabric, state.flows), key=routes.time)

    if routes.time(routing) > target * FIT_FACTOR:
        routing = tabu_search(routes, routing, target, state.run, unsplittable=_swaps_early(view))

    state.submit_subflows(routing)
    state.unsplit = state.lp_start = merge_subflows(min(state.unsplit, routing, key=routes.time))


def _swaps_early(view: View) -> bool:
    """Return whether the first tabu search also swaps flows, which is slower than moving them."""
    if view.splitting == "free":  # Splitting will relieve the overloaded links instead.
        return False

    # Pins often put the first target out of reach. Swaps then wait for `minimise_unsplit_time`,
    # which runs after the LP has raised the bound.
    return view.pins is None


def minimise_unsplit_time(state: RoutingState) -> None:
    """Continue tabu search on unsplit flows, where they are required or may match equal splits."""
    target = _unsplit_target(state)
    splitting_is_faster = target > state.time * TARGET_FACTOR
    if state.view.splitting == "free" or splitting_is_faster:
        return

    for subflows in minimise_time(state.routes, state.unsplit, target, state.run):
        state.unsplit = subflows
        state.submit_subflows(subflows)


def _unsplit_target(state: RoutingState) -> float:
    """Return a time that unsplit flows cannot beat, or need not beat to close the step."""
    unsplit_bound = best_simple_proof(replace(state.view, splitting="whole"), state.step).value
    well_within_gap = state.bound * (1 + state.gap / 2)
    return max(unsplit_bound, well_within_gap)
