"""The search for any plan that fits in memory, and the proof that there is none.

A plan's memory is its *resident* bytes (parameters, states and saved tensors) plus its largest
*working set*. Variable elimination minimises only the resident bytes, so it is repeated with ever
lower *caps* on the working set. If no plan fits, these caps form the proof.
"""

import math
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.operator_sharding.certificate import (
    Leaf,
    NoPlanCertificate,
    WorkingSplit,
)
from planner.models.operator_sharding.tables.costs import Point


class NoFit(NamedTuple):
    """The outcome of a search in which no plan fitted."""

    caps: list[float]
    """The caps that were tried, in bytes and in descending order."""
    smallest: Point | None
    """The plan with the least memory; `None` if there is no plan at all."""

    def certificate(self, order: list[int], max_readers: int | None) -> NoPlanCertificate:
        """Return the tree that splits at each cap, and has no feasible leaf.

        `order` is the elimination order. `max_readers` is the number of a tensor's readers that
        were costed jointly, or `None` if the costs were exact.
        """
        splits = [WorkingSplit(cap=cap) for cap in self.caps]
        # A leaf without a price claims that its region has no plan that fits.
        leaves = [Leaf(price=None)] * (len(self.caps) + 1)
        return NoPlanCertificate(
            order=np.array(order, np.int64),
            readers=max_readers,
            cases=(*splits, *leaves),
            smallest=None if self.smallest is None else np.array(self.smallest.values),
        )


def minimise_memory(
    least_resident: Callable[[float], Point | None], working_sizes: FloatArray, capacity: float
) -> NoFit | None:
    """Lower the cap until a plan fits in `capacity` bytes, and then return `None`.

    `least_resident(cap)` gives the plan with the fewest resident bytes within a cap, if there is
    one. `working_sizes` are the possible sizes of a working set, in ascending order.
    """
    caps: list[float] = []
    cap = math.inf
    smallest: Point | None = None
    while True:
        point = least_resident(cap)
        if point is None:
            break
        if point.memory <= capacity:
            return None
        if smallest is None or point.memory < smallest.memory:
            smallest = point

        # A lower cap cannot reduce the resident bytes, so only these sizes may save memory.
        promising = working_sizes[working_sizes + point.resident < smallest.memory]
        if not len(promising):
            break
        cap = float(promising[-1])
        caps.append(cap)
    return NoFit(caps, smallest)
