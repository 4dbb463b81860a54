"""A rank order, and the rules that it must keep."""

from collections import Counter
from typing import Literal, Self

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Plan
from planner.models.base.evaluation import Violation
from planner.models.rank_placement.allocation import Allocation

VIOLATIONS = {
    "order-length": ("The order has more or fewer hosts than the job has nodes.", "7 hosts for 8"),
    "order-unknown": ("The order names a host that the job may not use.", "`hosts: [login1]`"),
    "order-repeated": ("The order names a host twice.", "`hosts: [gpu1, gpu1]`"),
    "order-pool": ("A position has a node of the wrong pool.", "an A100 node in an H100 stage"),
}
_MOST_LISTED = 20


class OrderPlan(Plan):
    """The nodes of the job in rank order: the lines of a host file."""

    kind: Literal["order"] = "order"
    hosts: tuple[str, ...]

    @classmethod
    def of(cls, allocation: Allocation, order: IntArray) -> Self:
        """Return the plan that names the candidates in `order`."""
        return cls(hosts=tuple(allocation.names[at] for at in order.tolist()))

    def order(self, allocation: Allocation) -> IntArray:
        """Return the candidate at each position; -1 for a name that is not one."""
        index = {name: at for at, name in enumerate(allocation.names)}
        return np.array([index.get(name, -1) for name in self.hosts], np.int64)


PLANS = (OrderPlan,)


def violations(allocation: Allocation, plan: OrderPlan) -> tuple[Violation, ...]:
    """Return the rules that a plan breaks. It has a value only if all are `order-pool`."""
    order = plan.order(allocation)
    violated = []
    if len(order) != allocation.nodes:
        count = f"{len(order):,} hosts for {allocation.nodes:,} nodes"
        violated += _listed("order-length", "workload.training.nodes", [count])

    unknown = [plan.hosts[position] for position in np.flatnonzero(order < 0)]
    violated += _listed("order-unknown", "workload.training.hosts", unknown)
    repeated = [name for name, times in Counter(plan.hosts).items() if times > 1]
    violated += _listed("order-repeated", "workload.training.hosts", repeated)
    if violated:
        return tuple(violated)

    # Position i needs a node of the same pool as candidate i.
    wrong_pool = np.flatnonzero(allocation.pool[order] != allocation.pool[: len(order)])
    misplaced = [f"{plan.hosts[position]} at position {position}" for position in wrong_pool]
    return tuple(_listed("order-pool", "limits.pools", misplaced))


def _listed(code: str, field: str, offenders: list[str]) -> list[Violation]:
    return [Violation(code=code, constraint=field, where=name) for name in offenders[:_MOST_LISTED]]
