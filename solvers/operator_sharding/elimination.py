"""Variable elimination (Bertelè and Brioschi 1972): exact, in the time of its largest table.

A step that joins the same tables as an earlier one is not done again. The order takes the same
step in all equal layers in a row, so that they cost little more than one, and stay free to differ.
"""

import heapq
import math
import weakref
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.operator_sharding.graph import Node
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.layouts import Layout, is_in_order
from planner.models.operator_sharding.tables.costs import Costs, Memo
from planner.models.operator_sharding.tables.factors import (
    MOST_JOINED,
    MOST_STORED,
    Factors,
    Region,
    Scope,
)
from planner.models.operator_sharding.view import View

TIE = 1 + 1e-13
"""Values within this factor of the best are equal; the earliest of them is taken."""
MOST_WORK = 2e10
"""Entries of all joins of one elimination."""
MOST_KEPT = 400_000_000
"""Entries of all tables of one elimination."""
_CACHED = 60_000
_ANY = 1e300
"""Seconds within which every possible plan is."""
_Near = tuple[IntArray, FloatArray]
"""Flat places in a table, and the seconds that the best plan through each adds to the fastest."""


class Bucket(NamedTuple):
    """One step: tables are joined and a variable is minimised out."""

    variable: int
    rest: Scope
    tables: tuple[int, ...]
    """Numbers of the factors; the results of the steps count on from them."""
    axes: tuple[Scope, ...]
    """Where the axes of each table are among (variable, *rest)."""


class Elimination:
    """The steps for one problem, to be run at any price and on any region."""

    def __init__(self, costs: Costs) -> None:
        self.costs, self.factors, self._nudges = costs, Factors(costs), Memo()
        self.scopes = list(self.factors.scopes)
        self.buckets: list[Bucket] = []
        self.work = 0
        """Entries of the distinct joins."""
        self.is_narrow = max(map(self.factors.entries, self.scopes)) <= MOST_STORED and self._plan()
        """Whether the tables stay within the limits; if not, nothing can be run."""

    @property
    def order(self) -> list[int]:
        """The variables as they are eliminated."""
        return [bucket.variable for bucket in self.buckets]

    def _plan(self) -> bool:
        """Take the smallest join next; of equal ones that which has changed least often."""
        entries, scopes = self.factors.entries, self.scopes
        holding: list[set[int]] = [set() for _ in self.factors.sizes]
        around: list[set[int]] = [set() for _ in holding]
        for number, scope in enumerate(scopes):
            for each in scope:
                holding[each].add(number)
                around[each].update(scope)
        known: dict[object, int] = {}
        kinds = [known.setdefault(key, len(known)) for key in self.factors.kinds]
        kept = sum(map(entries, dict(zip(kinds, scopes, strict=True)).values()))
        changes = [0] * len(holding)
        queue = sorted((entries(near), 0, each) for each, near in enumerate(around) if near)
        for size, changed, variable in _in_rounds(queue):
            if changed != changes[variable]:
                continue
            rest = tuple(sorted(around[variable] - {variable}))
            index = (variable, *rest).index
            found = sorted((tuple(map(index, scopes[x])), kinds[x], x) for x in holding[variable])
            axes, parts, tables = zip(*found, strict=True)
            if (axes, parts) not in known:
                self.work, kept = self.work + size, kept + entries(rest)
            if size > MOST_JOINED or entries(rest) > MOST_STORED:
                return False
            kinds.append(known.setdefault((axes, parts), len(known)))
            self.buckets.append(Bucket(variable, rest, tables, axes))
            for each in rest:
                holding[each] = holding[each].difference(tables) | {len(scopes)}
                around[each] = around[each].union(rest) - {variable}
                changes[each] += 1
                heapq.heappush(queue, (entries(around[each]), changes[each], each))
            scopes.append(rest)
        return self.work <= MOST_WORK and kept <= MOST_KEPT

    def solve(
        self,
        price: float | None,
        region: Region,
        tick: Callable[[], None] = lambda: None,
        tolls: tuple[float, ...] = (),
    ) -> list[int] | None:
        """Return the labelling of least priced cost; `None` where the region has none.

        `tick` is called every few milliseconds, and may raise to end the work.
        """
        priced = self.factors.priced(price, region, tolls)
        tables, memo = [table for _, table in priced], Memo()
        for at, each in enumerate(self.costs.variables):
            if price is not None and tables[at].ndim and isinstance(each.owner, Node):
                nudge = self._nudges.once(id(each.domain), _nudge, each.domain)
                tables[at] = memo.once(id(priced[at][1]), np.multiply, tables[at], nudge)
        self._forward(tables, tick)
        if math.isinf(self._least(tables)):
            return None
        values, memo = [0] * len(self.factors.sizes), Memo()
        for variable, rest, numbers, axes in reversed(self.buckets):
            given, joined = [values[each] for each in rest], [tables[each] for each in numbers]
            key = (axes, *given, *map(id, joined))
            values[variable] = memo.once(key, _best, joined, axes, given)
        return values[: len(self.costs.variables)]

    def losses(self, wanted: Mapping[int, list[int]]) -> dict[int, FloatArray]:
        """Return, by value of the wanted variables, what its best plan adds to the fastest.

        Few entries of a table belong to a plan near the optimum, so only those within a reach are
        followed back; other values stay infinite. The reach of a variable grows until it has one
        of the values that `wanted` lists.
        """
        tables = [table for _, table in self.factors.priced(0.0, Region())]
        self._forward(tables, lambda: None)
        least, found = self._least(tables), dict[int, FloatArray]()
        left = {each for each in wanted if self.factors.sizes[each] > 1}
        reach = least / (16 * len(self.costs.variables))
        while left and reach < _ANY:
            reach = 3 * reach if reach < least else _ANY
            found |= self._backward(tables, left, reach)
            left = {each for each in left if np.isinf(found[each][wanted[each]]).all()}
        return found

    def _backward(
        self, tables: list[FloatArray], wanted: set[int], reach: float
    ) -> dict[int, FloatArray]:
        # The table of a variable's own costs has its number.
        needed, steps = set(wanted), []
        for result, bucket in enumerate(self.buckets, len(self.factors.scopes)):
            if not needed.isdisjoint(bucket.tables):
                needed.add(result)
                steps.append((result, bucket))
        near, memo = dict[int, _Near](), Memo()
        for result, (_, _, numbers, axes) in reversed(steps):
            given = near.pop(result, (np.zeros(1, np.int64), np.zeros(1)))
            joined = [tables[each] for each in numbers]
            slots = tuple(at for at, each in enumerate(numbers) if each in needed)
            key = (axes, slots, *map(id, joined), *(each.tobytes() for each in given))
            parts = memo.once(key, _follow, joined, axes, slots, given, reach)
            near |= {numbers[at]: part for at, part in zip(slots, parts, strict=True)}
        found = {each: np.full(self.factors.sizes[each], np.inf) for each in wanted}
        for variable, (values, losses) in near.items():
            found[variable][values] = losses
        return found

    def _forward(self, tables: list[FloatArray], tick: Callable[[], None]) -> None:
        """Append the result of every step to the tables."""
        memo = Memo()
        for _, _, numbers, axes in self.buckets:
            joined = [tables[each] for each in numbers]
            tables.append(memo.once((axes, *map(id, joined)), _minimise, joined, axes, tick))

    def _least(self, tables: list[FloatArray]) -> float:
        return math.fsum(float(table) for table in tables if not table.ndim)


def _in_rounds(queue: list[tuple[int, int, int]]) -> Iterator[tuple[int, int, int]]:
    """Empty a growing heap, all joins of the least size before any that these make smaller.

    Otherwise one end of the graph eats through the layers, and no two steps are alike.
    """
    while queue:
        batch = [heapq.heappop(queue)]
        while queue and queue[0][0] == batch[0][0]:
            batch.append(heapq.heappop(queue))
        yield from batch


def _nudge(domain: tuple[Layout, ...]) -> FloatArray:
    """Return factors by which, of equal plans, that wins which cuts from left to right."""
    return np.array([1.0 if is_in_order(each) else 1 + 1e-11 for each in domain])


def _aligned(tables: list[FloatArray], axes: tuple[Scope, ...]) -> list[FloatArray]:
    """Return the tables with the axes of their join."""
    count = 1 + max(max(own, default=0) for own in axes)
    found = []
    for table, own in zip(tables, axes, strict=True):
        lengths = dict(zip(own, table.shape, strict=True))
        turned = table.transpose(sorted(range(len(own)), key=own.__getitem__))
        found.append(turned.reshape([lengths.get(axis, 1) for axis in range(count)]))
    return found


def _merged(tables: list[FloatArray]) -> list[FloatArray]:
    """Return fewer tables of the same sum: each is added to the smallest that has its axes."""
    left, done = sorted(tables, key=lambda table: table.size), []
    while left:
        table = left.pop(0)
        for place, other in enumerate(left):
            if all(a <= b for a, b in zip(table.shape, other.shape, strict=True)):
                left[place] = other + table
                break
        else:
            done.append(np.ascontiguousarray(table))
    return done


def _minimise(
    tables: list[FloatArray], axes: tuple[Scope, ...], tick: Callable[[], None]
) -> FloatArray:
    first, *others = parts = _merged(_aligned(tables, axes))
    count, *shape = map(max, zip(*(part.shape for part in parts), strict=True))
    least, stride = np.full(shape, np.inf), max(1, _CACHED // math.prod(shape))
    for start in range(0, count, stride):
        tick()
        rows = slice(start, start + stride)
        total = sum((part[rows] for part in others), first[rows])
        np.minimum(least, total[0] if stride == 1 else total.min(axis=0), out=least)
    return least


def _follow(
    tables: list[FloatArray], axes: tuple[Scope, ...], slots: Scope, given: _Near, reach: float
) -> list[_Near]:
    """Return the entries within reach of some tables of a step, from those of its result."""
    shape = np.broadcast_shapes(*(part.shape for part in _aligned(tables, axes)))
    least = [np.full(tables[slot].shape, np.inf) for slot in slots]
    stride = max(1, _CACHED // shape[0])
    for start in range(0, len(given[0]), stride):
        entries, losses = given[0][start : start + stride], given[1][start : start + stride]
        rest = np.unravel_index(entries, shape)[1:]
        at = [np.arange(shape[0])[:, None], *rest]
        first, *others = (x[tuple(at[a] for a in own)] for x, own in zip(tables, axes, strict=True))
        total = sum(others, first)
        total = total - total.min(axis=0) + losses
        values, columns = np.nonzero(total <= reach)
        kept = [values, *(each[columns] for each in rest)]
        for slot, table in zip(slots, least, strict=True):
            np.minimum.at(table, tuple(kept[a] for a in axes[slot]), total[values, columns])
    return [(np.flatnonzero(table <= reach), table[table <= reach]) for table in least]


def _best(tables: list[FloatArray], axes: tuple[Scope, ...], given: list[int]) -> int:
    at: list[slice | int] = [slice(None), *given]
    first, *others = (x[tuple(at[a] for a in own)] for x, own in zip(tables, axes, strict=True))
    total = sum(others, first)
    return int((total <= total.min() * TIE).argmax())


_PLANNED: weakref.WeakKeyDictionary[View, Elimination] = weakref.WeakKeyDictionary()


def elimination_of(instance: OperatorSharding) -> Elimination:
    """Return the steps that minimise the costs of an instance, planned once per instance."""
    if instance.view not in _PLANNED:
        _PLANNED[instance.view] = Elimination(instance.costs)
    return _PLANNED[instance.view]
