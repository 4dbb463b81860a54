"""Cache simulation of a model placement, under three eviction rules.

Each node is a cache of its copies, limited by memory and slots, and starts with the plan's resident
copies. Models that require `replicas` are *pinned*, and never evicted. The rules evict:

- `plan`: the least recently used on-demand copy, or else the resident with the least traffic;
- `lru`: the least recently used copy;
- `belady`: the copy whose next use is furthest away (Belady 1966).

One simulation serves all three. Every access gives its copy a priority, and the copy with the
lowest priority is evicted. The fields of `plan` are arrays by copy, and `view` is the instance as
arrays by model or by node.
"""

import heapq

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.model_placement.plan import Placement
from planner.models.model_placement.view import ON_GPU, ROUNDING_FACTOR, View

# Without a trace, this many requests are drawn. These are tuning values.
DRAWS_PER_MODEL = 20
MIN_DRAWS = 5_000
MAX_DRAWS = 50_000


def route_requests(view: View, plan: Placement) -> IntArray:
    """Return the copy that serves each request of the trace, or of a sample drawn by rate."""
    rng = np.random.RandomState(0)  # Its stream is the same in every version of numpy.
    requested_models = view.trace  # The model of each request; `None` without a trace.
    if requested_models is None:
        models = len(view.rate)
        draws = min(max(MIN_DRAWS, DRAWS_PER_MODEL * models), MAX_DRAWS)
        requested_models = rng.choice(models, draws, p=view.rate / view.rate.sum())

    # Laid end to end by model, the shares of model i fill the interval from i to i + 1. A request
    # draws a point in that interval, away from its ends, which are subject to rounding.
    by_model = np.lexsort((plan.node, plan.model))
    share_ends = plan.share[by_model].cumsum()
    points = requested_models + rng.uniform(1e-6, 1 - 1e-6, len(requested_models))
    return np.asarray(by_model[np.searchsorted(share_ends, points)])


def replay(view: View, plan: Placement, requests: IntArray) -> dict[str, list[int]]:
    """Simulate the requests, and return for each eviction rule the copies loaded, one per miss.

    `requests` has the copy that serves each request, in the order of time.
    """
    # One access to each resident copy warms the caches up.
    residents = np.flatnonzero(plan.resident)
    accesses = np.r_[residents, requests]
    clock = np.arange(len(accesses), dtype=float)

    # This priority exceeds every time on the clock, so that residents are evicted last. Among them,
    # `traffic`, a copy's share of all requests, decides.
    resident_priority = len(accesses) + plan.traffic(view)[accesses]
    priorities = {
        "plan": np.where(plan.resident[accesses], resident_priority, clock),
        "lru": clock,
        "belady": -_next_use(accesses),
    }
    return {
        rule: _simulate_caches(view, plan, accesses, priority, warm_up=len(residents))
        for rule, priority in priorities.items()
    }


def _next_use(accesses: IntArray) -> FloatArray:
    """Return when each access's copy is used again, or else a time beyond the end.

    The copies [7, 8, 7] give the times [2, 4, 5].
    """
    by_copy_then_time = np.argsort(accesses, kind="stable")
    earlier, later = by_copy_then_time[:-1], by_copy_then_time[1:]
    is_same_copy = accesses[earlier] == accesses[later]

    next_use: FloatArray = np.arange(len(accesses), dtype=float) + len(accesses)
    next_use[earlier[is_same_copy]] = later[is_same_copy]
    return next_use


def beside_pinned(view: View, plan: Placement) -> tuple[FloatArray, NDArray[np.bool_]]:
    """Return the memory and slots [nodes, 2] left by pinned models, and which copies fit there."""
    is_pinned = view.replicas[plan.model] > 0

    # `need` [copies, 2] is what each copy takes while it is loaded: `ON_GPU` selects the columns of
    # memory and slots.
    need = view.uses(plan.model, plan.share, resident=1)[:, ON_GPU]
    available = view.available * ROUNDING_FACTOR
    np.subtract.at(available, plan.node[is_pinned], need[is_pinned])
    return available, np.asarray((need <= available[plan.node]).all(axis=1))


def _simulate_caches(
    view: View, plan: Placement, accesses: IntArray, priorities: FloatArray, warm_up: int
) -> list[int]:
    """Return the copy that each miss loads, except during the first `warm_up` accesses.

    `accesses` has the copy of each access, and `priorities` the priority that it gives this copy.
    """
    available, fits = beside_pinned(view, plan)
    free_memory, free_slots = available.T.tolist()
    size = view.loaded_size[plan.model].tolist()
    node_of = plan.node.tolist()

    # The priority of each loaded copy, and a heap of (priority, copy) for each node. A heap keeps
    # outdated entries, which are skipped when they come to the top.
    loaded: dict[int, float] = {}
    heaps: list[list[tuple[float, int]]] = [[] for _ in view.nodes]

    # Accesses to pinned models always hit, and are left out.
    is_pinned = view.replicas[plan.model] > 0
    steps = np.flatnonzero(~is_pinned[accesses])
    events = zip(steps, accesses[steps].tolist(), priorities[steps].tolist(), strict=True)

    loads = []
    for step, copy, priority in events:
        node = node_of[copy]
        if copy not in loaded:
            if step >= warm_up:
                loads.append(copy)
            if not fits[copy]:
                continue  # It can never stay loaded, so it evicts nothing.

            free_memory[node] -= size[copy]
            free_slots[node] -= 1
            while (free_memory[node] < 0 or free_slots[node] < 0) and heaps[node]:
                victim_priority, victim = heapq.heappop(heaps[node])
                if loaded.get(victim) == victim_priority:
                    del loaded[victim]
                    free_memory[node] += size[victim]
                    free_slots[node] += 1

        if loaded.get(copy) != priority:
            loaded[copy] = priority
            heapq.heappush(heaps[node], (priority, copy))
    return loads
