"""Search stages over contiguous placements: beam search, then branch and bound.

Each configuration has a graph of candidate pipeline stages, pruned by the time of the best plan.
The beam searches lower that time, which keeps the graphs small enough for the exact search. With
many clusters, a graph over all their orders is too large, so single orders are searched too.
"""

import math
from collections.abc import Sequence

from planner.models.base.errors import SpentError
from planner.models.heterogeneous_training.proofs.profiles.contiguous.branch_and_bound import (
    MAX_STEPS,
    exhaust,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import sample_seconds
from planner.models.heterogeneous_training.view import Configuration, View
from planner.solvers.heterogeneous_training.common.proof import TIE
from planner.solvers.heterogeneous_training.search.profiles.pooled_stages import (
    suits_contiguous_search,
)
from planner.solvers.heterogeneous_training.search.profiles.state import (
    STEPS_PER_SECOND,
    Order,
    ProfileSearch,
)

FIND_STEPS = 18 * STEPS_PER_SECOND
PROOF_STEPS = 8 * STEPS_PER_SECOND
"""Effort of the beam search and of branch and bound, without a time limit."""
MANY_CLUSTERS = 4
"""Clusters from which a few fixed orders are searched before all orders."""
_SORTED_DEADLINE, _BEAM_DEADLINE, _PROOF_DEADLINE = 0.25, 0.45, 0.65
"""Shares of the available time at which the stages end; verification needs the rest."""
_PENALTY_PER_STAGE = 1.03
_FIRST_BACKOFF, _BACKOFF_GROWTH, _BACKOFF_PER_OVERSIZED_GRAPH = 0.002, 1.6, 0.03
"""Relative amounts by which the bound to prove is lowered when its proof is too long."""


def sorted_orders(view: View) -> list[Order]:
    """Return the clusters sorted by GPU speed and by NIC bandwidth, the best first."""

    def slowness(index: int) -> float:
        cluster = view.clusters[index]
        if view.model:
            return -cluster.speed * (cluster.gpu.peak or 1)
        return sample_seconds(view, index)

    def bandwidth(index: int) -> float:
        hop = view.network.hop((index,))
        return hop.rate if hop else 0.0

    by_speed = sorted(view.alive, key=lambda index: (slowness(index), -bandwidth(index)))
    by_bandwidth = sorted(by_speed, key=bandwidth, reverse=True)
    return list(dict.fromkeys([tuple(by_speed), tuple(by_bandwidth)]))


def affordable_orders(view: View) -> list[Order]:
    """Return all orders of a few clusters, or the sorted orders of many."""
    return sorted_orders(view) if len(view.alive) >= MANY_CLUSTERS else [None]


def search_configs(search: ProfileSearch, orders: Sequence[Order], effort: float) -> None:
    """Look for plans in these orders of clusters, in the most promising configurations first."""
    max_steps, max_oversized = search.steps + effort, search.oversized_graphs + 1

    def estimate(entry: tuple[float, Configuration]) -> float:
        # The bounds understate bubbles and transfers, which grow with the number of stages.
        bound, config = entry
        batches = search.view.batches(config.data, config.micro_batch) * config.interleave
        return bound * (1 + config.stages / batches) * _PENALTY_PER_STAGE**config.stages

    for bound, config in sorted(search.configs, key=estimate):
        is_spent = search.steps > max_steps or search.oversized_graphs > max_oversized
        if search.solution and is_spent:
            break
        if bound < search.cutoff:
            for order in orders:
                search.search_config(config, search.cutoff, order)


def list_open_configs(search: ProfileSearch) -> None:
    """List the configurations for the later stages, unless the pooled search has to suffice."""
    has_pooled_plan = search.pooled_bounds and search.solution
    if search.is_closed or (has_pooled_plan and not suits_contiguous_search(search.view)):
        return
    search.stopped_by = None
    search.restart_clock()
    search.list_configs()


def search_sorted_orders(search: ProfileSearch) -> None:
    """With many clusters, find a first cutoff in the small graphs of the sorted orders."""
    search.set_deadline(_SORTED_DEADLINE)
    if len(search.view.alive) >= MANY_CLUSTERS:
        search_configs(search, sorted_orders(search.view), FIND_STEPS / 3)


def search_all_orders(search: ProfileSearch) -> None:
    """Run the beam search over all orders of clusters, or if that fails over the sorted ones."""
    search.set_deadline(_BEAM_DEADLINE)
    search_configs(search, [None], FIND_STEPS if search.available_seconds is None else math.inf)
    if search.solution is None:
        search_configs(search, sorted_orders(search.view), FIND_STEPS)


def perturb_cluster_order(search: ProfileSearch) -> None:
    """If all orders were too many, move random clusters in the order of the best plan."""
    if not search.oversized_graphs or not search.is_contiguous:
        return
    view, rng, max_steps = search.view, search.run.rng("orders"), search.steps + FIND_STEPS / 8
    while (plan := search.solution) and search.steps < max_steps:
        used = [view.index[host.cluster] for stage in plan.stages for host in stage.hosts]
        order = list(dict.fromkeys([*used, *view.alive]))
        order.insert(rng.integers(len(order)), order.pop(rng.integers(len(order))))
        degrees = plan.data, plan.micro_batch, plan.interleave
        for _, config in search.configs:
            if (
                (config.data, config.micro_batch, config.interleave) == degrees
                and abs(config.stages - len(plan.stages)) <= 1
                and plan.stages[0].tensor in config.tensors
            ):
                search.search_config(config, search.cutoff, tuple(order))


def branch_and_bound(search: ProfileSearch) -> None:
    """Search every configuration exactly; under a time limit, repeat with more effort."""
    search.set_deadline(_PROOF_DEADLINE)
    seconds = search.available_seconds
    effort = PROOF_STEPS
    if seconds is not None:
        effort = min(effort, 0.03 * seconds * STEPS_PER_SECOND + 1)
    if search.stopped_by:
        effort /= 8
    while exhaust_configs(search, effort) < search.cutoff and seconds and effort < 8 * MAX_STEPS:
        effort *= 4


def exhaust_configs(search: ProfileSearch, effort: float) -> float:
    """Exhaust every configuration below the best time; return the bound that is reached.

    The bound to prove is lowered where a configuration has too many plans left, and steadily once
    the effort is spent: the lower it is, the more it prunes in all later configurations.
    """
    max_steps, goal = search.steps + effort, math.inf
    for bound, config in search.configs:
        backoff = _FIRST_BACKOFF
        while search.proved.get(config, bound) < (goal := min(goal, search.cutoff)):
            steps_before, oversized_before = search.steps, search.oversized_graphs
            allowance = min(max((max_steps - steps_before) / 8, effort / 200), MAX_STEPS / 2)
            try:
                _exhaust_config(search, config, goal, allowance)
            except SpentError:
                if search.oversized_graphs > oversized_before:
                    backoff = max(backoff, _BACKOFF_PER_OVERSIZED_GRAPH * search.oversized_graphs)
                goal = max(bound, goal / (1 + backoff)) if search.solution else bound
                backoff *= _BACKOFF_GROWTH
            if steps_before > max_steps:
                goal /= 1 + min(0.1 * (search.steps - steps_before) / effort, 0.05)
    return search.contiguous_bound()


def _exhaust_config(
    search: ProfileSearch, config: Configuration, goal: float, allowance: float
) -> None:
    graph = search.stage_graph(config, goal)
    search.steps += allowance / 2  # About the cost of an attempt that is abandoned.
    best = exhaust(graph, allowance, search.tick)
    search.steps += best.steps - allowance / 2
    if best.plan is not None:
        search.submit(best.plan, best.time)
    search.proved[config] = min(goal, best.time / (1 + TIE / 4))
