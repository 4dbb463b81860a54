"""The optimal rank order of a tiny job, by trying all orders."""

import itertools
import math

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rank_placement.allocation import Allocation
from planner.models.rank_placement.instance import RankPlacement

MOST_ORDERS = 5_040
"""All orders of seven nodes."""
MOST_BALANCED = 120
"""The same under adaptive routing, where an order takes up to a hundred times as long."""


def all_orders(job: Allocation) -> list[IntArray] | None:
    """Return every order with each position's node from its pool; `None` if there are too many."""
    # Either clamped number alone exceeds `MOST_ORDERS`, so clamping only avoids a huge product.
    candidates = min(len(job.names), MOST_ORDERS + 1)
    positions = min(job.nodes, 8)
    if math.perm(candidates, positions) > MOST_ORDERS:
        return None

    orders = np.array(list(itertools.permutations(range(len(job.names)), job.nodes)))
    keeps_pools = (job.pool[orders] == job.pool[: job.nodes]).all(axis=1)
    return list(orders[keeps_pools])


def best_order(instance: RankPlacement) -> IntArray | None:
    """Return an optimal order; `None` where there are too many."""
    orders = all_orders(instance.allocation)
    if orders is None:
        return None
    if instance.grouping:
        return instance.grouping.best_of(orders)

    is_adaptive = instance.cables.forwarding is None
    if is_adaptive and len(orders) > MOST_BALANCED:
        return None
    return instance.cables.best_of(orders)


def optimum(instance: RankPlacement) -> float | None:
    """Return the best objective; `None` where there are too many orders."""
    order = best_order(instance)
    if order is None:
        return None
    if instance.grouping:
        return float(instance.grouping.leaving(order).sum())
    return float(instance.cables.times(order).sum())
