"""Expert groups on nodes (EPLB's hierarchical policy): the assignment, and a placement for it."""

from collections.abc import Sequence

import numpy as np

from planner.solvers.rebalancing import BoolArray, FloatArray, IntArray
from planner.solvers.rebalancing.forecast import Forecast
from planner.solvers.rebalancing.layer import Layer, Rules
from planner.solvers.rebalancing.search import descend

GROUP_PRICE = 0.005
"""Least gain for which a group changes its node, relative to the mean load of a node."""


def group_counts(slots: IntArray, nodes: int, groups: int) -> IntArray:
    """Return [nodes, groups]: the replicas of each group that a node of a layer [G, c] holds."""
    group = slots.reshape(nodes, -1) // ((slots.max() + 1) // groups)
    return np.array([np.bincount(row, minlength=groups) for row in group])


def hosts(is_on_node: BoolArray, gpus: int, experts: int) -> BoolArray:
    """Return [G, E]: whether an expert's group is on a GPU's node, given that [nodes, groups]."""
    nodes, groups = is_on_node.shape
    return is_on_node.repeat(gpus // nodes, axis=0).repeat(experts // groups, axis=1)


def regrouped(
    forecasts: Sequence[Forecast],
    placed: IntArray,
    speed: FloatArray,
    groups: int,
    most: int | None,
) -> IntArray:
    """Return [L, G, c] with whole groups on the nodes of `speed` [nodes], balanced between them.

    At most `most` groups leave the node that holds most of their replicas in `placed`.
    """
    nodes, layers = len(speed), []
    for forecast, slots in zip(forecasts, placed, strict=True):
        assignment = _present_assignment(group_counts(slots, nodes, groups))
        is_move = ~holds(assignment, groups)
        rules = Rules(speed=speed, allowed=np.ones_like(is_move), is_move=is_move)
        layers.append(Layer(forecast.of_groups(groups), rules, assignment))
    mean_load = np.mean([forecast.mean.sum() for forecast in forecasts]) / speed.sum()
    descend(layers, most, GROUP_PRICE * float(mean_load))
    return np.array(
        [
            _moved_to(holds(layer.slots, groups), slots, forecast.mean)
            for layer, slots, forecast in zip(layers, placed, forecasts, strict=True)
        ]
    )


def holds(slots: IntArray, items: int) -> BoolArray:
    """Return [n, items]: whether each row of `slots` [n, c] has an item."""
    held = np.zeros((len(slots), items), dtype=bool)
    np.put_along_axis(held, slots, True, axis=1)
    return held


def _present_assignment(counts: IntArray) -> IntArray:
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


def _moved_to(is_on_node: BoolArray, slots: IntArray, loads: FloatArray) -> IntArray:
    """Return a layer [G, c] that keeps the replicas whose group is on their node."""
    allowed = hosts(is_on_node, len(slots), len(loads))
    result = np.where(np.take_along_axis(allowed, slots, axis=1), slots, -1)
    replicas = np.bincount(result[result >= 0], minlength=len(loads))
    for expert in sorted(np.flatnonzero(replicas == 0), key=lambda expert: -loads[expert]):
        # An empty slot is taken before a redundant one, and on the lightest GPU that has one.
        is_empty = result < 0
        load = np.where(is_empty, 0.0, loads[result] / np.maximum(replicas[result], 1)).sum(axis=1)
        is_free = is_empty & allowed[:, expert, None]
        if not is_free.any():
            is_free = (replicas[result] > 1) & allowed[:, expert, None]
        slot = np.where(is_free, load[:, None], np.inf).argmin()
        replicas[result.flat[slot]] -= not is_empty.flat[slot]
        result.flat[slot], replicas[expert] = expert, 1
    for gpu, slot in np.argwhere(result < 0):
        need = np.where(allowed[gpu], loads / replicas, -2.0)
        need[result[gpu][result[gpu] >= 0]] = -1.0  # A second replica on this GPU comes last.
        result[gpu, slot] = expert = need.argmax()
        replicas[expert] += 1
    return result
