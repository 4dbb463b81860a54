"""Search stages over contiguous placements: beam search, then branch and bound.

In a *contiguous* placement, the pipeline visits each cluster at most once and takes consecutive
GPUs. Each *configuration* (parallelism degrees and number of stages) has a *stage graph*, whose
paths are its contiguous plans that may beat a cutoff time.

The beam searches find good plans and so lower the cutoff, which keeps the graphs small enough for
the exact search. With many clusters, a graph over all their orders is *oversized*: too large to
build. Single orders of the clusters are therefore searched too.

The functions that take only a `ProfileSearch` are search stages, which `method` runs in sequence.
Effort is counted in steps of a few nanoseconds, and all constants here are tuning values.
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
_PENALTY_PER_STAGE = 1.03
"""Factor per pipeline stage on the estimate by which configurations are ordered."""

# Shares of the available time at which the search stages end; verification needs the rest.
_SORTED_DEADLINE = 0.25
_BEAM_DEADLINE = 0.45
_PROOF_DEADLINE = 0.65

# The backoff is the share by which the bound to prove is lowered when its proof is too long.
_FIRST_BACKOFF = 0.002
_BACKOFF_GROWTH = 1.6
_BACKOFF_PER_OVERSIZED_GRAPH = 0.03


def sorted_orders(view: View) -> list[Order]:
    """Return up to two orders of the clusters: by GPU speed and by NIC bandwidth, best first."""

    def slowness(index: int) -> float:
        cluster = view.clusters[index]
        # A described model is priced from the peak FLOP/s of the GPU. Otherwise there are only
        # tables of layer times, which give the GPU seconds per sample.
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
    """Return the sorted orders of many clusters; for a few, `[None]`, which allows every order."""
    return sorted_orders(view) if len(view.alive) >= MANY_CLUSTERS else [None]


def search_configs(search: ProfileSearch, orders: Sequence[Order], effort: float) -> None:
    """Look for plans in these orders of clusters, in the most promising configurations first.

    Once there is a plan, it stops after `effort` steps, or after the second oversized graph.
    """
    max_steps = search.steps + effort
    max_oversized = search.oversized_graphs + 1

    def estimate(entry: tuple[float, Configuration]) -> float:
        # The bounds understate bubbles and transfers, which grow with the number of stages. The
        # bubble of a pipeline adds about stages / passes of its work.
        bound, config = entry
        passes = search.view.batches(config.data, config.micro_batch) * config.interleave
        return bound * (1 + config.stages / passes) * _PENALTY_PER_STAGE**config.stages

    for bound, config in sorted(search.configs, key=estimate):
        is_spent = search.steps > max_steps or search.oversized_graphs > max_oversized
        if search.solution and is_spent:
            break

        if bound < search.cutoff:
            for order in orders:
                search.search_config(config, search.cutoff, order)


def list_open_configs(search: ProfileSearch) -> None:
    """List the configurations for the later search stages, which do nothing without them.

    None are listed if the preceding search on the pooled relaxation has closed the gap, or if it
    has found a plan for an instance that is too large for the contiguous search.
    """
    # `pooled_bounds` is empty unless the search on the pooled relaxation has run.
    has_pooled_plan = search.pooled_bounds and search.solution
    if search.is_closed or (has_pooled_plan and not suits_contiguous_search(search.view)):
        return

    # The later stages get their own deadlines, even if the pooled search ran out of time.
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
    effort = FIND_STEPS if search.available_seconds is None else math.inf
    search_configs(search, [None], effort)

    if search.solution is None:
        search_configs(search, sorted_orders(search.view), FIND_STEPS)


def perturb_cluster_order(search: ProfileSearch) -> None:
    """If some graph was oversized, search random variations of the best plan's cluster order."""
    # Only a contiguous best plan has an order of clusters to vary.
    if not search.oversized_graphs or not search.is_contiguous:
        return

    view = search.view
    rng = search.run.rng("orders")
    max_steps = search.steps + FIND_STEPS / 8
    while search.solution is not None and search.steps < max_steps:
        plan = search.solution

        # Take the plan's clusters and then the unused ones, and move one to a random position.
        used = [view.index[host.cluster] for stage in plan.stages for host in stage.hosts]
        order = list(dict.fromkeys([*used, *view.alive]))
        target = rng.integers(len(order))
        source = rng.integers(len(order))
        order.insert(target, order.pop(source))

        # Search the configurations with the plan's degrees, and up to one stage more or fewer.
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

    # Under a time limit, the first pass gets the steps of at most 3 % of the time.
    effort = PROOF_STEPS
    if seconds is not None:
        effort = min(effort, 0.03 * seconds * STEPS_PER_SECOND + 1)
    if search.stopped_by:  # An earlier search stage has already run out of time.
        effort /= 8

    # A pass with too little effort proves a bound below the cutoff. Under a time limit it is then
    # repeated with four times the effort, until the deadline raises `StoppedError` or the effort
    # reaches eight times `MAX_STEPS`, the default limit for one configuration.
    while True:
        bound = exhaust_configs(search, effort)
        if bound >= search.cutoff or not seconds or effort >= 8 * MAX_STEPS:
            break
        effort *= 4


def exhaust_configs(search: ProfileSearch, effort: float) -> float:
    """Run branch and bound on every configuration; return the bound for contiguous plans.

    The `goal` is the bound to prove, at first the time of the best plan. A lower goal prunes more
    and is cheaper to prove. So it is lowered whenever an attempt runs out of steps, and after every
    attempt once the whole `effort` is spent. The later configurations keep the lowered goal.

    Each configuration comes with an initial lower `bound`. `search.proved` holds the bounds that
    branch and bound has proved since.
    """
    max_steps = search.steps + effort
    goal = math.inf
    for bound, config in search.configs:
        backoff = _FIRST_BACKOFF
        goal = min(goal, search.cutoff)
        while search.proved.get(config, bound) < goal:
            steps_before = search.steps
            oversized_before = search.oversized_graphs

            # An attempt gets an eighth of the remaining steps, within a lower and an upper limit.
            allowance = min(max((max_steps - steps_before) / 8, effort / 200), MAX_STEPS / 2)
            try:
                _exhaust_config(search, config, goal, allowance)
            except SpentError:
                # The attempt was too large. The goal falls by the share `backoff`, which grows with
                # each failure, and is larger if the graph could not even be built.
                if search.oversized_graphs > oversized_before:
                    backoff = max(backoff, _BACKOFF_PER_OVERSIZED_GRAPH * search.oversized_graphs)
                if search.solution:
                    goal = max(bound, goal / (1 + backoff))
                else:
                    goal = bound  # Without a plan, there is no finite goal to lower gradually.
                backoff *= _BACKOFF_GROWTH

            if steps_before > max_steps:
                # The effort is spent. Each further attempt lowers the goal by up to 5 %, in
                # proportion to its steps, so that the remaining configurations finish quickly.
                goal /= 1 + min(0.1 * (search.steps - steps_before) / effort, 0.05)
            goal = min(goal, search.cutoff)

    return search.contiguous_bound()


def _exhaust_config(
    search: ProfileSearch, config: Configuration, goal: float, allowance: float
) -> None:
    """Submit a configuration's best plan below `goal`, and store the bound that this proves.

    Raises `SpentError` if the graph is oversized, or the search exceeds `allowance` steps.
    """
    graph = search.stage_graph(config, goal)

    # If `exhaust` raises an error, it reports no steps. So half the allowance is charged in
    # advance, and is replaced by the true count if `exhaust` returns.
    search.steps += allowance / 2
    best = exhaust(graph, allowance, search.tick)
    search.steps += best.steps - allowance / 2

    if best.plan is not None:
        search.submit(best.plan, best.time)

    # No plan of this configuration beats both the goal and the best plan found. The time of that
    # plan is lowered by a fraction of the tolerance `TIE`, to allow for rounding errors.
    search.proved[config] = min(goal, best.time / (1 + TIE / 4))
