"""The order of variable elimination, chosen greedily by the size of each step.

A cost is a sum of *factors*: tables with one axis for each variable in their *scope*. A step adds
up the tables that contain one variable, which gives their *join*, and replaces them by the join's
minimum over that variable. Only the scopes matter here; no table is computed.

Identical layers of a model have equal tables. The order makes their steps equal too, and a repeated
step counts only once towards the limits on work and storage.
"""

import heapq
from collections.abc import Iterator
from typing import NamedTuple

from planner.models.operator_sharding.tables.factors import (
    MAX_JOINED_ENTRIES,
    MAX_STORED_ENTRIES,
    Factors,
    Scope,
)

MAX_WORK = 2e10
"""The most entries in all joins of one elimination."""
MAX_TOTAL_ENTRIES = 400_000_000
"""The most entries in all tables that one elimination keeps."""


class Bucket(NamedTuple):
    """One step: tables are joined, and a variable is minimised out."""

    variable: int
    rest: Scope
    """The other variables of the join, which are the scope of the result."""
    tables: tuple[int, ...]
    """Indices into the list of all tables: first the factors, then the result of each step."""
    axes: tuple[Scope, ...]
    """For each table, the position of each of its axes in (variable, *rest)."""


class EliminationOrder:
    """The steps that eliminate all variables, and their size."""

    def __init__(self, factors: Factors) -> None:
        self.factors = factors
        self.scopes = list(self.factors.scopes)
        """The scope of each factor, followed by the scope of each step's result."""
        self.buckets: list[Bucket] = []
        self.work = 0
        """The number of entries in all distinct joins."""

        # Tables with equal contents have the same class, and are computed and stored only once.
        self._class_of_key: dict[object, int] = {}
        self._classes: list[int] = []

        factors_fit = max(map(self.factors.entries, self.scopes)) <= MAX_STORED_ENTRIES
        self.is_narrow = factors_fit and self._plan_steps()
        """Whether all tables stay within the size limits. If not, nothing may be run."""

    def _plan_steps(self) -> bool:
        """Fill `buckets` greedily, smallest join first, and return whether the limits are met."""
        entries = self.factors.entries  # The size of a table over some variables.
        scopes = self.scopes

        # For each variable: the tables that contain it, and all variables of those tables.
        tables_of: list[set[int]] = [set() for _ in self.factors.sizes]
        join_of: list[set[int]] = [set() for _ in self.factors.sizes]
        for table, scope in enumerate(scopes):
            for variable in scope:
                tables_of[variable].add(table)
                join_of[variable].update(scope)

        self._classes = [self._class_of(key) for key in self.factors.table_keys]
        scope_of_class = dict(zip(self._classes, scopes, strict=True))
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

            rest = tuple(sorted(join_of[variable] - {variable}))
            bucket, key = self._step(variable, rest, tables_of[variable])
            if key not in self._class_of_key:
                self.work += join_size
                stored_entries += entries(rest)
            if join_size > MAX_JOINED_ENTRIES or entries(rest) > MAX_STORED_ENTRIES:
                return False

            # The result replaces the joined tables.
            result = len(scopes)
            scopes.append(rest)
            self._classes.append(self._class_of(key))
            self.buckets.append(bucket)
            for other in rest:
                tables_of[other] = tables_of[other].difference(bucket.tables) | {result}
                join_of[other] = join_of[other].union(rest) - {variable}
                versions[other] += 1
                heapq.heappush(queue, (entries(join_of[other]), versions[other], other))

        return self.work <= MAX_WORK and stored_entries <= MAX_TOTAL_ENTRIES

    def _class_of(self, key: object) -> int:
        return self._class_of_key.setdefault(key, len(self._class_of_key))

    def _step(self, variable: int, rest: Scope, tables: set[int]) -> tuple[Bucket, object]:
        """Return a step, and a key that sorting makes equal for the same step of another layer."""
        axis_in_join = (variable, *rest).index
        inputs = []
        for table in tables:
            table_axes = tuple(map(axis_in_join, self.scopes[table]))
            inputs.append((table_axes, self._classes[table], table))

        axes, classes, sorted_tables = zip(*sorted(inputs), strict=True)
        return Bucket(variable, rest, tables=sorted_tables, axes=axes), (axes, classes)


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
