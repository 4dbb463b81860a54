"""Variable elimination (Bertelè and Brioschi 1972): minimises a sum of tables exactly.

Each variable chooses the sharding of an operator or parameter. The cost is a sum of *factors*:
tables with one axis for each variable in their *scope*. A step of the algorithm *joins* the tables
that contain one variable, by adding them up, and replaces them by their minimum over that variable.
Time and memory grow with the size of the largest join. A backward pass recovers the best values.

Identical layers have the same table objects, so a step that repeats an earlier one reuses its
result. The elimination order is chosen to make such repetitions common. Many layers then cost
little more than one, and can still be sharded differently.
"""

import math
import weakref
from collections.abc import Callable, Mapping

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.operator_sharding.graph import Node
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.layouts import Layout, is_in_order
from planner.models.operator_sharding.tables.costs import Costs, Memo
from planner.models.operator_sharding.tables.factors import (
    Factors,
    Region,
)
from planner.models.operator_sharding.view import View
from planner.solvers.operator_sharding.elimination_order import EliminationOrder
from planner.solvers.operator_sharding.joins import best_value, minimise
from planner.solvers.operator_sharding.min_marginals import losses_up_to

OUT_OF_ORDER_PENALTY = 1 + 1e-11
"""Breaks ties in favour of mesh dimensions that split from left to right, as DTensor's do."""
_UNLIMITED = 1e300
"""More seconds than any plan takes, but less than the infinite cost of an impossible plan."""


class Elimination:
    """The elimination order of a problem, which can be run for many prices and regions."""

    def __init__(self, costs: Costs) -> None:
        self.costs = costs
        self.factors = Factors(costs)
        self._tie_breakers = Memo()

        steps = EliminationOrder(self.factors)
        self.buckets = steps.buckets
        """The steps, in order."""
        self.work = steps.work
        """The number of entries in all distinct joins."""
        self.is_narrow = steps.is_narrow
        """Whether all tables stay within the size limits. If not, nothing may be run."""

    @property
    def order(self) -> list[int]:
        """The variables in the order of their elimination."""
        return [bucket.variable for bucket in self.buckets]

    def solve(
        self,
        price: float | None,
        region: Region,
        tick: Callable[[], None] = lambda: None,
        tolls: tuple[float, ...] = (),
    ) -> list[int] | None:
        """Return the value of each variable in the cheapest plan; `None` if there is no plan.

        Parameters
        ----------
        price
            The cost is seconds + price x resident bytes, or the bytes alone if this is `None`.
        region
            The restrictions of a node of the branch-and-bound tree.
        tick
            Is called every few milliseconds, and may raise an exception to stop the work.
        tolls
            For each quota of the region, the extra cost of each variable that it counts.

        """
        priced = [table for _, table in self.factors.priced(price, region, tolls)]
        tables = list(priced) if price is None else self._with_ties_broken(priced)
        self._forward(tables, tick)
        if math.isinf(_optimum(tables)):
            return None

        # Drop the auxiliary variables that `Factors` has added.
        return self._backward(tables)[: len(self.costs.variables)]

    def _with_ties_broken(self, priced: list[FloatArray]) -> list[FloatArray]:
        """Return the tables with `OUT_OF_ORDER_PENALTY` applied to the operators' own costs."""
        tables = list(priced)
        memo = Memo()
        # The table of a variable's own costs has the same index as the variable.
        for index, variable in enumerate(self.costs.variables):
            table = priced[index]
            if table.ndim and isinstance(variable.owner, Node):
                domain = variable.domain
                penalties = self._tie_breakers.once(id(domain), _order_penalties, domain)
                tables[index] = memo.once(id(table), np.multiply, table, penalties)
        return tables

    def losses(self, wanted: Mapping[int, list[int]]) -> dict[int, FloatArray]:
        """Return the min-marginals of the `wanted` variables, relative to the optimum.

        The *loss* of a value is the time by which the best plan with that value exceeds the
        optimum, ignoring memory. To save work, only losses up to a threshold are computed, and the
        others are reported as infinite. The threshold grows until each variable has a finite loss
        for one of the values that `wanted` lists for it.
        """
        tables = [table for _, table in self.factors.priced(0.0, Region())]
        self._forward(tables, lambda: None)
        optimum = _optimum(tables)

        # Start well below a variable's mean share of the time.
        threshold = optimum / (16 * len(self.costs.variables))
        pending = {variable for variable in wanted if self.factors.sizes[variable] > 1}
        losses: dict[int, FloatArray] = {}
        while pending and threshold < _UNLIMITED:
            threshold = 3 * threshold if threshold < optimum else _UNLIMITED
            losses |= losses_up_to(self.factors, self.buckets, tables, pending, threshold)
            pending = {
                variable
                for variable in pending
                if np.isinf(losses[variable][wanted[variable]]).all()
            }
        return losses

    def _forward(self, tables: list[FloatArray], tick: Callable[[], None]) -> None:
        """Append the result of every step to the tables."""
        memo = Memo()
        for bucket in self.buckets:
            joined = [tables[index] for index in bucket.tables]
            key = (bucket.axes, *map(id, joined))
            tables.append(memo.once(key, minimise, joined, bucket.axes, tick))

    def _backward(self, tables: list[FloatArray]) -> list[int]:
        """Return the best values. Going backwards, a step's other variables already have theirs."""
        values = [0] * len(self.factors.sizes)
        memo = Memo()
        for bucket in reversed(self.buckets):
            rest_values = [values[other] for other in bucket.rest]
            joined = [tables[index] for index in bucket.tables]
            key = (bucket.axes, *rest_values, *map(id, joined))
            values[bucket.variable] = memo.once(key, best_value, joined, bucket.axes, rest_values)
        return values


def _optimum(tables: list[FloatArray]) -> float:
    """Return the minimum cost after the forward pass, which is the sum of the scalar tables."""
    return math.fsum(float(table) for table in tables if not table.ndim)


def _order_penalties(domain: tuple[Layout, ...]) -> FloatArray:
    return np.array([1.0 if is_in_order(layout) else OUT_OF_ORDER_PENALTY for layout in domain])


_PLANNED: weakref.WeakKeyDictionary[View, Elimination] = weakref.WeakKeyDictionary()


def elimination_of(instance: OperatorSharding) -> Elimination:
    """Return the elimination of an instance's exact costs, which is planned only once."""
    if instance.view not in _PLANNED:
        _PLANNED[instance.view] = Elimination(instance.costs)
    return _PLANNED[instance.view]
