"""Greedy placement of models on the nodes of an inference cluster, one model at a time."""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.model_placement.evaluate import exceeded, malformed
from planner.models.model_placement.instance import ModelPlacement
from planner.models.model_placement.plan import Placement
from planner.models.model_placement.view import HOST, MEMORY, SLOTS, TIME, View
from planner.solvers.contract import Answer, Run

ROUNDING = 1e-12
"""Shares and relative capacities up to this size are treated as rounding error."""
MIN_FREE_TIME = 100 * ROUNDING
"""A node with less time left than this is full."""

# `complete` sends requests to the node of the lowest cost. An on-demand copy costs zero or more, so
# these two cases are preferred to it.
_HAS_RESIDENT_COPY = -2
_FITS_RESIDENT_COPY = -1
_BREAKS_A_LIMIT = np.inf
_EXCLUDED = np.nan


class Score(NamedTuple):
    """The objectives of a plan; as tuples, better plans compare as smaller."""

    waiting: float
    """The mean time that a request waits for its model to load."""
    nodes: int
    """The number of nodes in use."""


INFEASIBLE = Score(np.inf, 0)


def score(view: View, plan: Placement | None) -> Score:
    """Return the waiting and the nodes in use, or `INFEASIBLE` if there is no valid plan."""
    if plan is None or any(malformed(view, plan)) or any(exceeded(view, plan)):
        return INFEASIBLE
    return Score(float(plan.waiting(view).sum()), len(set(plan.node)))


def pinned_copies(view: View, max_copy_time: float = np.inf) -> Placement:
    """Return the copies that the pins require; their shares may add up to less than one.

    `max_copy_time` is the fraction of a node's time that one copy may take.
    """
    model, node = np.nonzero(view.pins)  # The mask is [models, nodes]; both arrays are [copies].
    copies_needed = np.maximum(view.replicas, np.ceil(view.work / max_copy_time - ROUNDING))
    share = 1 / copies_needed[model]

    # Scale the shares down on a node that they would overload.
    busy = np.bincount(node, weights=view.work[model] * share, minlength=len(view.nodes))[node]
    node_time = view.capacity[node, TIME]
    share *= node_time / np.maximum(busy, node_time)
    return Placement(model=model, node=node, resident=np.ones_like(model), share=share)


def complete(
    view: View,
    start: Placement,
    order: IntArray,
    on_demand_cost: FloatArray,
    *,
    prefer_free_host_memory: bool = False,
) -> Placement:
    """Extend a partial plan until every model has its replicas and all its requests are served.

    Requests go to a resident copy if possible, else to a new resident copy, and else to a copy on
    demand. If no node can take them, the plan breaks a limit, which the caller has to check.

    Parameters
    ----------
    start
        The resident copies to keep, with their initial shares.
    order
        The order in which models are handled; those that require replicas still come first.
    on_demand_cost
        [models, kinds of node]: an on-demand copy goes where this cost is lowest. `view.kind` gives
        the kind of each node.
    prefer_free_host_memory
        Whether ties between nodes for an on-demand copy go to the most free host memory, instead
        of to the most free time.
    """
    free = (view.capacity * (1 + ROUNDING) - start.used(view)).T.copy()  # [resources, nodes]
    routed_rate = np.zeros(len(view.nodes))  # The requests per second that the loop below assigns.

    # For each model, by node: the share of its copy, and 1 if that copy is resident.
    shares_by_model: list[dict[int, float]] = [{} for _ in view.models]
    resident_by_model: list[dict[int, int]] = [{} for _ in view.models]
    for model, node, share in zip(start.model, start.node, start.share, strict=True):
        shares_by_model[model][node] = share
        resident_by_model[model][node] = 1

    needs_replicas = view.replicas[order] > 0
    for model in np.concatenate([order[needs_replicas], order[~needs_replicas]]):
        shares = shares_by_model[model]
        resident = resident_by_model[model]
        size = view.size[model]
        loaded_size = view.loaded_size[model]
        work = view.work[model]
        replicas = min(view.replicas[model], len(view.nodes))
        unserved = 1.0 - sum(shares.values())

        while len(shares) < replicas or unserved > ROUNDING:
            # The missing replicas divide the unserved requests equally.
            missing_replicas = replicas - len(shares)
            share = max(unserved, 0.0) / max(missing_replicas, 1)

            fits_on_gpu = (free[MEMORY] >= loaded_size) & (free[SLOTS] >= 1)
            cost = np.where(free[HOST] >= size, on_demand_cost[model, view.kind], _BREAKS_A_LIMIT)
            cost[fits_on_gpu] = _FITS_RESIDENT_COPY
            if missing_replicas > 0:
                cost[list(shares)] = _EXCLUDED  # A further replica needs another node.
            elif work:
                cost[[node for node in resident if resident[node]]] = _HAS_RESIDENT_COPY
                cost[free[TIME] < MIN_FREE_TIME] = _BREAKS_A_LIMIT

            # Break ties among the cheapest nodes.
            min_cost = np.nanmin(cost)
            is_on_demand = 0 <= min_cost < _BREAKS_A_LIMIT
            if is_on_demand and prefer_free_host_memory:
                preference = _host_memory_preference(free, time_needed=work * share)
            elif work:
                preference = free[TIME]
            else:
                preference = -routed_rate
            node = np.where(cost == min_cost, preference, -np.inf).argmax()

            # The node takes what it has time for. If no node is feasible, it takes the full share.
            if work and np.isfinite(cost[node]):
                share = min(share, max(free[TIME, node], 0.0) / work)

            if node not in shares:
                shares[node] = 0.0
                resident[node] = int(fits_on_gpu[node])
                if resident[node]:
                    free[MEMORY, node] -= loaded_size
                    free[SLOTS, node] -= 1
                else:
                    free[HOST, node] -= size

            shares[node] += share
            free[TIME, node] -= share * work
            routed_rate[node] += share * view.rate[model]
            unserved -= share

    return _as_placement(shares_by_model, resident_by_model)


def _host_memory_preference(free: FloatArray, time_needed: float) -> FloatArray:
    """Score nodes that have the time by host memory, from 1 up, and others by time, up to 1."""
    free_time, free_memory = free[TIME], free[HOST]
    return np.asarray(np.where(free_time >= time_needed, 1 + free_memory, free_time))


def _as_placement(shares: list[dict[int, float]], resident: list[dict[int, int]]) -> Placement:
    """Return the plan, sorted by model and node; both arguments are indexed [model][node]."""
    copies = [(model, node) for model in range(len(shares)) for node in sorted(shares[model])]
    return Placement(
        model=np.array([model for model, _ in copies]),
        node=np.array([node for _, node in copies]),
        resident=np.array([resident[model][node] for model, node in copies]),
        share=np.array([shares[model][node] for model, node in copies]),
    )


def by_popularity(view: View) -> Placement:
    """Return the greedy placement that handles the most requested models first."""
    most_requested_first = np.argsort(-view.rate, kind="stable")
    return complete(view, pinned_copies(view), most_requested_first, view.on_demand_waiting)


def popular_first(instance: ModelPlacement, run: Run) -> Answer:
    """Keep the most requested models resident."""
    return Answer(plan=by_popularity(instance.view))


def lru(instance: ModelPlacement, run: Run) -> Answer:
    """Start with the most requested models, and evict the least recently used."""
    return Answer(plan=by_popularity(instance.view).model_copy(update={"policy": "lru"}))


def opening(instance: ModelPlacement, run: Run) -> None:
    """Report the placement by popularity as an initial solution, if it is feasible."""
    plan = by_popularity(instance.view)
    waiting = score(instance.view, plan).waiting
    if np.isfinite(waiting):
        run.report("opening", answer=Answer(plan=plan, objective=waiting), bound=0.0)
