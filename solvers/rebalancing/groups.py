"""Hierarchical placement as in EPLB: assigns expert groups to nodes, then repairs the layers.

Balancing groups over nodes is the same problem as balancing experts over GPUs, so it uses the same
local search. A placement [L, G, c] holds the expert in each of c slots of G GPUs in L layers.
"""

import numpy as np

from planner.solvers.rebalancing import BoolArray, FloatArray, IntArray
from planner.solvers.rebalancing.forecast import Forecast
from planner.solvers.rebalancing.neighbourhood import Constraints, Neighbourhood
from planner.solvers.rebalancing.replicas import holds, occurrences, tally
from planner.solvers.rebalancing.search import descend

GROUP_PRICE = 0.005
"""Minimum gain for which a group changes its node, relative to the mean load of a node."""


def group_counts(placed: IntArray, nodes: int, groups: int) -> IntArray:
    """Return [L, nodes, groups]: the replicas of each group that a node holds."""
    return tally(placed.reshape(len(placed), nodes, -1) // ((placed.max() + 1) // groups), groups)


def group_mask(placed: IntArray, nodes: int, groups: int) -> BoolArray:
    """Return [L, G, E]: whether a GPU's node holds some of an expert's group."""
    by_node = (group_counts(placed, nodes, groups) > 0).repeat((placed.max() + 1) // groups, axis=2)
    return by_node.repeat(placed.shape[1] // nodes, axis=1)


def reassign_groups(
    forecast: Forecast, placed: IntArray, speed: FloatArray, groups: int, max_moves: int | None
) -> IntArray:
    """Return [L, G, c] with whole groups on the nodes of `speed` [nodes], balanced between them.

    At most `max_moves` groups leave the node that holds most of their replicas in `placed`.
    """
    nodes, experts = len(speed), forecast.mean.shape[1]
    start = np.array([_current_assignment(row) for row in group_counts(placed, nodes, groups)])
    is_move = ~holds(start, groups)
    rules = Constraints(speed=speed, allowed=np.ones_like(is_move), is_move=is_move)
    price = GROUP_PRICE * forecast.mean.sum(axis=1).mean() / speed.sum()
    state = Neighbourhood(forecast.of_groups(groups), rules, start)
    is_on_node = holds(descend(state, max_moves=max_moves, price=price), groups)
    is_member = is_on_node.reshape(-1, groups).repeat(experts // groups, axis=1)
    by_node = placed.reshape(len(is_member), -1, placed.shape[2])
    return _repair(by_node, is_member, forecast.mean.repeat(nodes, axis=0)).reshape(placed.shape)


def _current_assignment(counts: IntArray) -> IntArray:
    """Return the groups [nodes, groups of a node] by greedy matching on `counts`."""
    nodes, groups = counts.shape
    assigned: list[list[int]] = [[] for _ in range(nodes)]
    left = set(range(groups))
    for cell in np.argsort(-counts, axis=None, kind="stable").tolist():
        node, group = divmod(cell, groups)
        if group in left and len(assigned[node]) < groups // nodes:
            assigned[node].append(group)
            left.remove(group)
    return np.array(assigned)


def _repair(placed: IntArray, is_member: BoolArray, loads: FloatArray) -> IntArray:
    """Return nodes [n, GPUs, c] that hold exactly the experts of `is_member` [n, E].

    Missing experts are dealt to the GPUs, heaviest first, into the slots of evicted and then of
    redundant replicas. The slots left over replicate the experts with the largest replicas.
    """
    (count, gpus, _), experts = placed.shape, loads.shape[1]
    slots = placed.swapaxes(1, 2).reshape(count, -1).copy()  # Slot i is on GPU i % gpus.
    is_free = ~np.take_along_axis(is_member, slots, axis=1)
    is_missing = is_member & ~holds(slots, experts)
    targets = np.lexsort((occurrences(slots) == 0, ~is_free))
    node, rank = np.nonzero(np.arange(experts) < is_missing.sum(axis=1, keepdims=True))
    filled = node, targets[node, rank]
    slots[filled], is_free[filled] = np.lexsort((-loads, ~is_missing))[node, rank], False
    while len(node := np.flatnonzero(is_free.any(axis=1))):
        slot, rows = is_free[node].argmax(axis=1), slots[node]
        need = loads[node] / np.maximum(tally(rows, experts), 1)
        on_gpu = rows.reshape(len(node), -1, gpus)[np.arange(len(node)), :, slot % gpus]
        need[holds(on_gpu, experts)] = -1.0  # A second replica on this GPU comes last.
        slots[node, slot] = np.where(is_member[node], need, -2.0).argmax(axis=1)
        is_free[node, slot] = False
    return slots.reshape(count, -1, gpus).swapaxes(1, 2)
