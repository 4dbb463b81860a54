"""The optimum of batch overlap, by brute force.

An arc a -> b of *height* h says that task a ends before task b starts h layers later; its length is
time[a] - h * period. A period is feasible if the pairs of tasks that share a resource can be given
heights without a cycle of positive length.
"""

from statistics import fmean

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.batch_overlap.fields import Fields
from planner.models.batch_overlap.layer import Layer

MAX_ENUMERATED_TASKS = 10
BISECTION_STEPS = 45


def optimum(instance: Fields) -> float | None:
    """Return the minimum mean period in seconds, or `None` if there are too many tasks."""
    if len(instance.names) * max(instance.choices.parts) > MAX_ENUMERATED_TASKS:
        return None

    periods = []
    for splits in instance.splits.values():
        periods.append(min(_shortest_period(instance.layer(split)) for split in splits))
    return fmean(periods)


def _shortest_period(layer: Layer) -> float:
    """Enumerate the task orders of one split, and bisect on the period that any of them allows."""
    # Running all tasks one after the other is always feasible.
    low = 0.0
    high = 1.01 * float(layer.time.sum())

    # An order is a matrix of heights. Extend the orders pair by pair, and drop infeasible ones.
    orders = layer.precedence()[None]
    for a, b in zip(*layer.competing_pairs(), strict=True):
        if a > b:
            continue

        # All starts lie within two periods once each part begins in the first, which leaves four
        # heights. If a precedes b of h layers later, then b precedes a of 1 - h layers later.
        height = np.tile([-1, 0, 1, 2], len(orders))
        orders = orders.repeat(4, axis=0)
        orders[:, a, b] = np.minimum(orders[:, a, b], height)
        orders[:, b, a] = np.minimum(orders[:, b, a], 1 - height)
        orders = _feasible_orders(layer, orders, high)

    for _ in range(BISECTION_STEPS):
        middle = (low + high) / 2
        feasible = _feasible_orders(layer, orders, middle)
        if len(feasible):
            high = middle
            orders = feasible
        else:
            low = middle
    return high


def _feasible_orders(layer: Layer, orders: FloatArray, period: float) -> FloatArray:
    """Return those of the `orders` [count, tasks, tasks] that have no positive cycle."""
    # Floyd-Warshall, for all orders at once.
    paths = layer.time[:, None] - period * orders
    for via in range(len(layer.time)):
        paths = np.maximum(paths, paths[:, :, via, None] + paths[:, None, via])

    longest_cycle = paths.diagonal(axis1=1, axis2=2).max(axis=1)
    return orders.compress(longest_cycle <= 0, axis=0)
