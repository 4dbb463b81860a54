"""The exact optimum of a model placement on one or two nodes, by enumeration.

On a node, each model is resident, on demand or absent. A node's *contents* are one such state per
model. For each pair of contents, the requests are routed to minimise the waiting.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.model_placement.instance import ModelPlacement
from planner.models.model_placement.view import HOST, MEMORY, ROUNDING_FACTOR, SLOTS, STATIC, View

SCOPES = (STATIC,)
"""The classes of plans that the enumeration covers. Eviction by LRU can do better."""

# The states of a model on a node, in the enumeration.
ON_DEMAND, RESIDENT, ABSENT = range(3)
MAX_ENUMERATED_PLACEMENTS = 2**16


def optimum(instance: ModelPlacement) -> float | None:
    """Return the minimum waiting, by enumerating the contents of at most two nodes, A and B.

    The result is infinite if there is no plan, and `None` if there are too many placements.
    """
    view = instance.view
    nodes = len(view.nodes)
    if nodes > 2 or _state_count(view) ** (len(view.models) * nodes) > MAX_ENUMERATED_PLACEMENTS:
        return None

    node_time = instance.limits.busy * ROUNDING_FACTOR
    if view.work.sum() > 2 * node_time:
        return np.inf

    # Keep the pairs of contents in which every model has its replicas, and is served somewhere.
    resident_a, all_waiting_a = _node_contents(view, 0)
    resident_b, all_waiting_b = _node_contents(view, 1)
    # Both tests have the axes [contents of A, contents of B, M].
    has_replicas = resident_a[:, None] + resident_b >= view.replicas
    is_served = np.isfinite(np.minimum(all_waiting_a[:, None], all_waiting_b))
    contents_a, contents_b = np.nonzero((has_replicas & is_served).all(axis=2))
    waiting_a = all_waiting_a[contents_a]  # [pairs, M]
    waiting_b = all_waiting_b[contents_b]

    # Send each model's requests to the node on which they wait less.
    total = np.minimum(waiting_a, waiting_b).sum(axis=1)

    # If that overloads a node, move the excess to the other node. This is a fractional knapsack:
    # the work that adds the least waiting per unit moves first.
    move_price = abs(waiting_a - waiting_b) / np.where(view.work > 0, view.work, 1)
    cheapest_first = move_price.argsort(axis=1)
    sorted_price = np.sort(move_price, axis=1)
    for is_on_node in (waiting_a <= waiting_b, waiting_a > waiting_b):
        work_on_node = np.where(is_on_node, view.work, 0.0)
        sorted_work = np.take_along_axis(work_on_node, cheapest_first, axis=1)
        moved = _excess(sorted_work, node_time)
        total += (moved * np.where(moved > 0, sorted_price, 0)).sum(axis=1)

    return float(total.min(initial=np.inf))


def _excess(work: FloatArray, limit: float) -> FloatArray:
    """Return what to take from the front of each row: [2, 3, 4] and a limit of 6 give [2, 1, 0]."""
    work_from_here_on = work[:, ::-1].cumsum(axis=1)[:, ::-1]
    return np.asarray((work_from_here_on - limit).clip(0, work))


def _state_count(view: View) -> int:
    """Return 3 if the enumeration needs the state `ABSENT`, and otherwise 2."""
    # A single node must have every model. A host that can hold all models loses nothing by it.
    is_host_memory_scarce = view.capacity[:, HOST].min() < view.size.sum()
    return 3 if len(view.nodes) > 1 and is_host_memory_scarce else 2


def _node_contents(view: View, node: int) -> tuple[IntArray, FloatArray]:
    """Enumerate the states of all models that fit a node, as two arrays [contents, M].

    The first is 1 for a resident model. The second is the waiting if the node serves all of that
    model's requests, and infinite if it cannot serve them.
    """
    models = len(view.models)
    if node == len(view.nodes):
        # An instance with one node gets a second node that holds nothing.
        return np.zeros((1, models), int), np.full((1, models), np.inf)

    # Every combination of states, as [combinations, M].
    state = np.indices((_state_count(view),) * models).reshape(models, -1).T
    is_resident = state == RESIDENT
    is_on_demand = state == ON_DEMAND

    capacity = view.capacity[node] * ROUNDING_FACTOR
    fits = is_resident @ view.loaded_size <= capacity[MEMORY]
    fits &= is_resident.sum(axis=1) <= capacity[SLOTS]
    fits &= is_on_demand @ view.size <= capacity[HOST]
    fits &= is_resident[:, view.pins[:, node]].all(axis=1)

    waiting_if_present = np.where(
        is_resident[fits], 0.0, view.on_demand_waiting[:, view.kind[node]]
    )
    waiting = np.where(state[fits] == ABSENT, np.inf, waiting_if_present)
    return is_resident[fits].astype(int), waiting
