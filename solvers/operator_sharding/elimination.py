"""Variable elimination (Bertelè and Brioschi 1972): minimises a sum of tables exactly.

Each variable chooses the sharding of an operator or parameter. The cost is a sum of *factors*:
tables with one axis for each variable in their *scope*. A step of the algorithm *joins* the tables
that contain one variable, by adding them up, and replaces them by their minimum over that variable.
Time and memory grow with the size of the largest join. A backward pass recovers the best values.

Identical layers have the same table objects, so a step that repeats an earlier one reuses its
result. The elimination order is chosen to make such repetitions common. Many layers then cost
little more than one, and can still be sharded differently.
"""

import heapq
import math
import weakref
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.operator_sharding.graph import Node
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.layouts import Layout, is_in_order
from planner.models.operator_sharding.tables.costs import Costs, Memo
from planner.models.operator_sharding.tables.factors import (
    MAX_JOINED_ENTRIES,
    MAX_STORED_ENTRIES,
    Factors,
    Region,
    Scope,
)
from planner.models.operator_sharding.view import View

TIE = 1 + 1e-13
"""Costs within this factor of the best count as equal, and the earliest value wins."""
OUT_OF_ORDER_PENALTY = 1 + 1e-11
"""Breaks ties in favour of mesh dimensions that split from left to right, as DTensor's do."""
MAX_WORK = 2e10
"""The most entries in all joins of one elimination. A tuning value."""
MAX_TOTAL_ENTRIES = 400_000_000
"""The most entries in all tables that one elimination keeps. A tuning value."""
_CHUNK_ENTRIES = 60_000
"""A join is computed in chunks of about this size, which fit in the processor's cache."""
_UNLIMITED = 1e300
"""More seconds than any plan takes, but less than the infinite cost of an impossible plan."""


class Bucket(NamedTuple):
    """One step: tables are joined, and a variable is minimised out."""

    variable: int
    rest: Scope
    """The other variables of the join, which are the scope of the result."""
    tables: tuple[int, ...]
    """Indices into the list of all tables: first the factors, then the result of each step."""
    axes: tuple[Scope, ...]
    """For each table, the position of each of its axes in (variable, *rest)."""


class _NearOptimal(NamedTuple):
    """The entries of a table that belong to a plan close to the optimum."""

    entries: IntArray
    """Indices into the flattened table."""
    losses: FloatArray
    """For each entry, the seconds by which the best plan that uses it exceeds the optimum."""


class Elimination:
    """The elimination order of a problem, which can be run for many prices and regions."""

    def __init__(self, costs: Costs) -> None:
        self.costs = costs
        self.factors = Factors(costs)
        self._tie_breakers = Memo()

        self.scopes = list(self.factors.scopes)
        """The scope of each factor, followed by the scope of each step's result."""
        self.buckets: list[Bucket] = []
        self.work = 0
        """The number of entries in all distinct joins."""

        factors_fit = max(map(self.factors.entries, self.scopes)) <= MAX_STORED_ENTRIES
        self.is_narrow = factors_fit and self._plan_steps()
        """Whether all tables stay within the size limits. If not, nothing may be run."""

    @property
    def order(self) -> list[int]:
        """The variables in the order of their elimination."""
        return [bucket.variable for bucket in self.buckets]

    def _plan_steps(self) -> bool:
        """Fill `buckets` greedily, smallest join first, and return whether the limits are met."""
        entries = self.factors.entries
        scopes = self.scopes

        # For each variable: the tables that contain it, and all variables of those tables.
        tables_of: list[set[int]] = [set() for _ in self.factors.sizes]
        join_of: list[set[int]] = [set() for _ in self.factors.sizes]
        for table, scope in enumerate(scopes):
            for variable in scope:
                tables_of[variable].add(table)
                join_of[variable].update(scope)

        # Tables with equal contents have the same class, and are computed and stored only once.
        class_of_key: dict[object, int] = {}
        classes = [
            class_of_key.setdefault(table_key, len(class_of_key))
            for table_key in self.factors.table_keys
        ]
        scope_of_class = dict(zip(classes, scopes, strict=True))
        stored_entries = sum(map(entries, scope_of_class.values()))

        # A variable is queued again whenever its join changes. Its version tells outdated entries
        # apart, and gives ties to the variable whose join has changed least often.
        versions = [0] * len(join_of)
        queue = sorted(
            (entries(join), 0, variable) for variable, join in enumerate(join_of) if join
        )
        for join_size, version, variable in _pop_in_rounds(queue):
            if version != versions[variable]:
                continue

            # Sort the tables, so that the same step of another layer gets the same key.
            rest = tuple(sorted(join_of[variable] - {variable}))
            position = (variable, *rest).index
            inputs = sorted(
                (tuple(map(position, scopes[table])), classes[table], table)
                for table in tables_of[variable]
            )
            axes, input_classes, tables = zip(*inputs, strict=True)
            key = (axes, input_classes)

            if key not in class_of_key:
                self.work += join_size
                stored_entries += entries(rest)
            if join_size > MAX_JOINED_ENTRIES or entries(rest) > MAX_STORED_ENTRIES:
                return False

            # The result replaces the joined tables.
            result = len(scopes)
            scopes.append(rest)
            classes.append(class_of_key.setdefault(key, len(class_of_key)))
            self.buckets.append(Bucket(variable, rest, tables, axes))
            for other in rest:
                tables_of[other] = tables_of[other].difference(tables) | {result}
                join_of[other] = join_of[other].union(rest) - {variable}
                versions[other] += 1
                heapq.heappush(queue, (entries(join_of[other]), versions[other], other))

        return self.work <= MAX_WORK and stored_entries <= MAX_TOTAL_ENTRIES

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

        # In reverse order, the other variables of each step already have their values.
        values = [0] * len(self.factors.sizes)
        memo = Memo()
        for variable, rest, indices, axes in reversed(self.buckets):
            rest_values = [values[other] for other in rest]
            joined = [tables[index] for index in indices]
            key = (axes, *rest_values, *map(id, joined))
            values[variable] = memo.once(key, _best_value, joined, axes, rest_values)

        # Drop the auxiliary variables that `Factors` has added.
        return values[: len(self.costs.variables)]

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

        # Start well below a variable's mean share of the time. 16 and 3 are tuning values.
        threshold = optimum / (16 * len(self.costs.variables))
        pending = {variable for variable in wanted if self.factors.sizes[variable] > 1}
        losses: dict[int, FloatArray] = {}
        while pending and threshold < _UNLIMITED:
            threshold = 3 * threshold if threshold < optimum else _UNLIMITED
            losses |= self._losses_up_to(tables, pending, threshold)
            pending = {
                variable
                for variable in pending
                if np.isinf(losses[variable][wanted[variable]]).all()
            }
        return losses

    def _losses_up_to(
        self, tables: list[FloatArray], variables: set[int], threshold: float
    ) -> dict[int, FloatArray]:
        """Trace near-optimal entries back from the last steps to the variables' own tables."""
        # Find the steps that depend on these tables, which have the same indices as the variables.
        relevant_tables = set(variables)
        relevant_steps = []
        for result, bucket in enumerate(self.buckets, start=len(self.factors.scopes)):
            if not relevant_tables.isdisjoint(bucket.tables):
                relevant_tables.add(result)
                relevant_steps.append((result, bucket))

        # A result that no later step uses is a scalar, and its only entry has no loss.
        scalar = _NearOptimal(np.zeros(1, np.int64), np.zeros(1))
        near_optimal: dict[int, _NearOptimal] = {}
        memo = Memo()
        for result, bucket in reversed(relevant_steps):
            of_result = near_optimal.pop(result, scalar)
            joined = [tables[index] for index in bucket.tables]
            slots = tuple(
                slot for slot, index in enumerate(bucket.tables) if index in relevant_tables
            )
            contents = (of_result.entries.tobytes(), of_result.losses.tobytes())
            key = (bucket.axes, slots, *map(id, joined), *contents)
            traced = memo.once(key, _trace_back, joined, bucket.axes, slots, of_result, threshold)
            for slot, of_input in zip(slots, traced, strict=True):
                near_optimal[bucket.tables[slot]] = of_input

        # Only the variables' own tables are left.
        losses = {variable: np.full(self.factors.sizes[variable], np.inf) for variable in variables}
        for variable, of_variable in near_optimal.items():
            losses[variable][of_variable.entries] = of_variable.losses
        return losses

    def _forward(self, tables: list[FloatArray], tick: Callable[[], None]) -> None:
        """Append the result of every step to the tables."""
        memo = Memo()
        for bucket in self.buckets:
            joined = [tables[index] for index in bucket.tables]
            key = (bucket.axes, *map(id, joined))
            tables.append(memo.once(key, _minimise, joined, bucket.axes, tick))


def _optimum(tables: list[FloatArray]) -> float:
    """Return the minimum cost after the forward pass, which is the sum of the scalar tables."""
    return math.fsum(float(table) for table in tables if not table.ndim)


def _pop_in_rounds(queue: list[tuple[int, int, int]]) -> Iterator[tuple[int, int, int]]:
    """Empty a heap that grows meanwhile, taking all joins of the smallest size at once.

    A step often makes its neighbour's join smaller. Without rounds, elimination would therefore
    advance from one end of the graph through the layers, and no two steps would be alike.
    """
    while queue:
        smallest_size = queue[0][0]
        batch = []
        while queue and queue[0][0] == smallest_size:
            batch.append(heapq.heappop(queue))
        yield from batch


def _order_penalties(domain: tuple[Layout, ...]) -> FloatArray:
    return np.array([1.0 if is_in_order(layout) else OUT_OF_ORDER_PENALTY for layout in domain])


def _aligned(tables: list[FloatArray], axes: tuple[Scope, ...]) -> list[FloatArray]:
    """Return the tables with the axes of their join; a missing axis gets the length 1."""
    axis_count = 1 + max(max(table_axes, default=0) for table_axes in axes)
    aligned = []
    for table, table_axes in zip(tables, axes, strict=True):
        lengths = dict(zip(table_axes, table.shape, strict=True))
        in_join_order = table.transpose(sorted(range(table.ndim), key=table_axes.__getitem__))
        aligned.append(in_join_order.reshape([lengths.get(axis, 1) for axis in range(axis_count)]))
    return aligned


def _merged(tables: list[FloatArray]) -> list[FloatArray]:
    """Return fewer tables with the same sum: each is added to the smallest that has its axes."""
    pending = sorted(tables, key=lambda table: table.size)
    merged = []
    while pending:
        table = pending.pop(0)
        for index, larger in enumerate(pending):
            if all(a <= b for a, b in zip(table.shape, larger.shape, strict=True)):
                pending[index] = larger + table
                break
        else:
            merged.append(np.ascontiguousarray(table))
    return merged


def _minimise(
    tables: list[FloatArray], axes: tuple[Scope, ...], tick: Callable[[], None]
) -> FloatArray:
    """Return the minimum of a join over its first axis, without storing the whole join."""
    summands = _merged(_aligned(tables, axes))
    value_count, *result_shape = map(max, zip(*(table.shape for table in summands), strict=True))
    first, *others = summands

    minimum = np.full(result_shape, np.inf)
    chunk_size = max(1, _CHUNK_ENTRIES // math.prod(result_shape))
    for start in range(0, value_count, chunk_size):
        tick()
        chunk = slice(start, start + chunk_size)
        total = sum((table[chunk] for table in others), first[chunk])
        np.minimum(minimum, total[0] if chunk_size == 1 else total.min(axis=0), out=minimum)
    return minimum


def _join_at(tables: list[FloatArray], axes: tuple[Scope, ...], index: Sequence[Any]) -> FloatArray:
    """Return the sum of the tables at `index`, which has a numpy index per axis of the join."""
    first, *others = (
        table[tuple(index[axis] for axis in table_axes)]
        for table, table_axes in zip(tables, axes, strict=True)
    )
    total: FloatArray = sum(others, first)
    return total


def _best_value(tables: list[FloatArray], axes: tuple[Scope, ...], rest_values: list[int]) -> int:
    """Return the first cheapest value of a step's variable, given the values of the others."""
    costs = _join_at(tables, axes, [slice(None), *rest_values])
    return int((costs <= costs.min() * TIE).argmax())


def _trace_back(
    tables: list[FloatArray],
    axes: tuple[Scope, ...],
    slots: tuple[int, ...],
    of_result: _NearOptimal,
    threshold: float,
) -> list[_NearOptimal]:
    """Return the near-optimal entries of `tables[slot]` for each slot, from those of the result.

    An entry of the join has the loss of its result entry, plus its excess over that minimum. An
    entry of an input table has the smallest loss of the join's entries that use it.
    """
    join_shape = np.broadcast_shapes(*(table.shape for table in _aligned(tables, axes)))
    value_count = join_shape[0]
    input_losses = [np.full(tables[slot].shape, np.inf) for slot in slots]

    chunk_size = max(1, _CHUNK_ENTRIES // value_count)
    for start in range(0, len(of_result.entries), chunk_size):
        chunk = slice(start, start + chunk_size)
        rest_index = np.unravel_index(of_result.entries[chunk], join_shape)[1:]

        # Both arrays have the shape [value of the eliminated variable, result entry].
        costs = _join_at(tables, axes, [np.arange(value_count)[:, None], *rest_index])
        losses = costs - costs.min(axis=0) + of_result.losses[chunk]

        values, entries = np.nonzero(losses <= threshold)
        join_index = [values, *(coordinates[entries] for coordinates in rest_index)]
        for slot, table in zip(slots, input_losses, strict=True):
            table_index = tuple(join_index[axis] for axis in axes[slot])
            np.minimum.at(table, table_index, losses[values, entries])

    return [
        _NearOptimal(np.flatnonzero(table <= threshold), table[table <= threshold])
        for table in input_losses
    ]


_PLANNED: weakref.WeakKeyDictionary[View, Elimination] = weakref.WeakKeyDictionary()


def elimination_of(instance: OperatorSharding) -> Elimination:
    """Return the elimination of an instance's exact costs, which is planned only once."""
    if instance.view not in _PLANNED:
        _PLANNED[instance.view] = Elimination(instance.costs)
    return _PLANNED[instance.view]
