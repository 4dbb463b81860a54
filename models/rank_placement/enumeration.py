"""All orders of a tiny job."""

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
    """Return every order that keeps the pools; `None` where there are too many."""
    if math.perm(min(len(job.names), MOST_ORDERS + 1), min(job.nodes, 8)) > MOST_ORDERS:
        return None
    orders = np.array(list(itertools.permutations(range(len(job.names)), job.nodes)))
    return list(orders[(job.pool[orders] == job.pool[: job.nodes]).all(axis=1)])


def best_order(instance: RankPlacement) -> IntArray | None:
    """Return an optimal order; `None` where there are too many."""
    orders = all_orders(instance.allocation)
    is_adaptive = not instance.grouping and instance.cables.forwarding is None
    if is_adaptive and len(orders or ()) > MOST_BALANCED:
        return None
    return None if orders is None else (instance.grouping or instance.cables).best_of(orders)


def optimum(instance: RankPlacement) -> float | None:
    """Return the least objective; `None` where there are too many orders."""
    order = best_order(instance)
    if order is None:
        return None
    by_phase = instance.grouping.leaving if instance.grouping else instance.cables.times
    return float(by_phase(order).sum())
