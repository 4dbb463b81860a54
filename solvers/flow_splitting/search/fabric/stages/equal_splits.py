"""Stages that split flows into equal subflows, and place these by edge colouring and tabu search.

A link is overloaded if its time, load / rate, exceeds that bound times `TARGET_FACTOR`, a margin
for rounding errors.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.grouping import rank_by
from planner.models.flow_splitting.evaluation.budgets import budgets
from planner.models.flow_splitting.network.routes import Routed
from planner.solvers.flow_splitting.common.heuristics.construction import (
    colour_routes,
    merge_subflows,
    rehash_broken,
)
from planner.solvers.flow_splitting.search.fabric.overflow import split_overflow
from planner.solvers.flow_splitting.search.fabric.paths.program import optimise_sizes
from planner.solvers.flow_splitting.search.fabric.stages.state import TARGET_FACTOR, RoutingState
from planner.solvers.flow_splitting.search.fabric.tabu.search import tabu_search

MAX_EQUAL_SUBFLOWS = 500_000
"""Most subflows of all flows in an equal split."""
MAX_RESIZED_SUBFLOWS = 20_000
"""Most subflows whose sizes an LP optimises."""
TABU_TIME_SHARE = 0.1
"""Share of the remaining time for tabu search on one equal split."""


def split_overflow_equally(state: RoutingState) -> None:
    """Split the flows that overload links in `state.unsplit` into the fewest subflows that fit."""
    for subflows in split_overflow(state.routes, state.unsplit, state.bound, state.run):
        state.submit_subflows(subflows)
        if state.routes.time(subflows) <= state.bound * TARGET_FACTOR:
            return


def split_equally(state: RoutingState) -> None:
    """Try equal splits: of the flows at overloaded hosts, leaves and pods, then of all flows."""
    if state.view.splitting == "whole":
        return

    affected_flows = _flows_at_overloaded_nodes(state)
    if len(affected_flows) < len(state.routes.flows_to_route):
        _try_equal_splits(state, affected_flows)
    _try_equal_splits(state, state.routes.flows_to_route)


def _flows_at_overloaded_nodes(state: RoutingState) -> IntArray:
    """Return the flows that pass a host, leaf or pod with a link that colouring overloads."""
    routes = state.routes
    # `state.coloured` is the routing of unsplit flows by edge colouring.
    link_times = routes.times(routes.loads(state.coloured))
    is_overloaded = link_times > state.bound * TARGET_FACTOR

    # A tier's rates are [node, ...], where a node is the host, leaf or pod at its lower end.
    is_affected = np.zeros(len(state.flows), dtype=bool)
    for tier, rate_by_node in enumerate(routes.tiers):
        first_link = routes.tier_start[tier]
        is_overloaded_in_tier = is_overloaded[first_link : first_link + rate_by_node.size]

        # Within a tier, the links are numbered node by node.
        links_per_node = rate_by_node[0].size
        overloaded_nodes = np.flatnonzero(is_overloaded_in_tier) // links_per_node
        node_of_flow = routes.ends[tier]  # -1 for a flow that does not use this tier.
        is_affected |= np.isin(node_of_flow, overloaded_nodes)
    return np.flatnonzero(is_affected)


def _try_equal_splits(state: RoutingState, selected: IntArray) -> None:
    """Split the selected flows into ever more subflows; if sizes are free, an LP then sets them."""
    routes = state.routes
    run = state.run

    # Try 2, 3 and 4 subflows per flow, and every count that divides the number of paths.
    divisors = (count for count in range(2, routes.count + 1) if routes.count % count == 0)

    previous_total = 0
    for count in sorted({2, 3, 4, *divisors}):
        subflow_count = _counts_within_budgets(state, selected, min(count, routes.count))
        total = int(subflow_count.sum())
        # The total stops growing once the budgets or the paths are used up.
        is_finer_within_limit = previous_total < total <= MAX_EQUAL_SUBFLOWS
        if state.is_closed or not is_finer_within_limit or run.stopping():
            return
        previous_total = total

        # Colouring ignores failed links, so subflows on these move to random working paths.
        coloured = rehash_broken(routes, colour_routes(routes, subflow_count), state.rng)

        # Subflows that land on one path are merged, which makes their sizes unequal. So each flow
        # is divided again, equally over the distinct paths that it got.
        flow, route, _ = merge_subflows(coloured)
        paths_of_flow = np.bincount(flow)
        subflows = Routed(flow, route, state.flows.size[flow] / paths_of_flow[flow])

        tabu_run = state.track(run.part(TABU_TIME_SHARE))
        subflows = tabu_search(routes, subflows, state.bound, tabu_run, distinct_paths=True)
        state.submit_subflows(subflows)

        may_resize = state.view.splitting == "free" and len(flow) <= MAX_RESIZED_SUBFLOWS
        if may_resize and not state.is_closed:
            state.submit_subflows(optimise_sizes(routes, subflows, state.bound, run))


def _counts_within_budgets(state: RoutingState, selected: IntArray, count: int) -> IntArray:
    """Return subflows[flow]: `count` for the selected flows as far as budgets allow, and else 1.

    A budget belongs to an owner: a flow, a host or the step. Each flow has one subflow, and the
    owner divides the spare ones evenly among its selected flows. The remainder goes to the largest
    flows, one each. So 5 spare subflows among 3 flows give them 3, 3 and 2 subflows in all.
    """
    flows = state.flows
    largest_first = selected[np.argsort(-flows.size[selected])]
    subflow_count = np.ones(len(flows), dtype=np.int64)
    subflow_count[largest_first] = count

    for _, owner_of_flow, spare in budgets(state.view.limits, flows):
        # `spare` has one entry per owner, and `owner` one per selected flow.
        owner = owner_of_flow[largest_first]
        selected_per_owner = np.bincount(owner)
        extra, remainder = np.divmod(spare[owner], selected_per_owner[owner])
        size_rank = rank_by(owner)  # 0 for the largest flow of each owner, then 1, and so on.
        extra[size_rank < remainder] += 1
        subflow_count[largest_first] = np.minimum(subflow_count[largest_first], 1 + extra)
    return subflow_count
