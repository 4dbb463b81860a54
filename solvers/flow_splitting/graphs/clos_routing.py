"""Flows of a fabric on shortest paths within a given time, without an LP."""

from collections import deque

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.graphs.clos import Clos

SLACK = 1e-11
"""Relative excess over the time that counts as none: bounds are rounded down."""
PATIENCE = 2
"""Moves in a row without gain, per flow, at which a repair ends."""
PARTS = 64
"""Most equal parts of a flow."""


class ClosRouting:
    """One shortest path per item: a flow between two switches, or all flows of such a pair."""

    def __init__(self, clos: Clos, time: float, run: Run, *, by_pair: bool = False) -> None:
        """Place the items, largest first, and move those on arcs that need more than `time`."""
        self._clos, self._run = clos, run
        size = clos.flows.crossing[2]
        self._item = clos.pair if by_pair else np.arange(len(size))
        self._size = sum_by(self._item, size, int(self._item.max()) + 1)
        pair = np.arange(len(self._size)) if by_pair else clos.pair
        self._first, self._end = clos.start[pair], clos.start[pair + 1]
        # The last entry is for arc -1, which is never full.
        self._capacity = np.append(clos.network.rate * time * (1 + SLACK), np.inf)
        self._load = np.zeros(len(self._capacity))
        self._row = self._first.copy()
        for item in np.argsort(-self._size, kind="stable").tolist():
            if run.stopping() is None:
                busy = self._busy(item, self._size[item])
                # The sum decides where a common bottleneck makes paths equally busy.
                self._row[item] += np.lexsort((busy.sum(axis=1), busy.max(axis=1)))[0]
            self._load[clos.table[self._row[item]]] += self._size[item]
        if (self._size == self._size[0]).all():
            self._repair()

    @property
    def rows(self) -> IntArray:
        """Row of `Clos.table`[flow between two switches]."""
        return self._row[self._item]

    def whole(self) -> ExplicitPathsPlan:
        """Return the plan of one path per flow, whether or not it keeps to the time."""
        flows = self._clos.flows
        return self._plan(flows.crosses, self.rows)

    def split(self) -> ExplicitPathsPlan | None:
        """Return a plan within the time, with excess flows split equally; `None` if that fails."""
        if len(self._size) < len(self._item):
            return None
        table, kept = self._clos.table, self._load.copy()
        rows, excess = [[row] for row in self._row.tolist()], []
        is_over = (self._load > self._capacity)[table[self._row]].sum(axis=1)
        for item in np.lexsort((self._size, -is_over))[: np.count_nonzero(is_over)].tolist():
            arcs = table[self._row[item]]
            if (self._load[arcs] > self._capacity[arcs]).any():
                self._load[arcs] -= self._size[item]
                excess.append(item)
        for item in excess:
            rows[item] = self._fewest_parts(item)
            if not rows[item]:
                break
        self._load = kept
        if not all(rows):
            return None
        flow = np.repeat(self._clos.flows.crosses[np.argsort(self._item)], list(map(len, rows)))
        return self._plan(flow, np.concatenate(rows))

    def _busy(self, item: int, size: float) -> FloatArray:
        """Return load over capacity[path, hop] of the paths of an item, with `size` added."""
        arcs = self._clos.table[self._first[item] : self._end[item]]
        return (self._load[arcs] + size) / self._capacity[arcs]

    def _fewest_parts(self, item: int) -> list[int]:
        """Place an item in as few equal parts as fit; return their rows, none if it fails."""
        before, first = self._load, int(self._first[item])
        for parts in range(1, min(PARTS, self._end[item] - first) + 1):
            self._load, size = before.copy(), self._size[item] / parts
            taken: list[int] = []
            while len(taken) < parts and self._run.stopping() is None:
                busy = self._busy(item, size).max(axis=1)
                busy[taken] = np.inf
                if busy.min() > 1:
                    break
                taken.append(int(busy.argmin()))
                self._load[self._clos.table[first + taken[-1]]] += size
            if len(taken) == parts:
                return [first + path for path in taken]
        return []

    def _repair(self) -> None:
        """Remove overloads of equal items: first those at the leaves, then those further up."""
        table = self._clos.table
        is_outer = np.zeros(len(self._load))
        is_outer[table[:, 0]] = 1.0
        is_outer[table[np.arange(len(table)), (table >= 0).sum(axis=1) - 1]] = 1.0
        self._displace(is_outer)
        if table.shape[1] > 2:
            self._displace(1 + table.shape[1] * is_outer)

    def _displace(self, weight: FloatArray) -> None:
        """Move the oldest item off each overloaded arc, if its overloads by weight[arc] allow.

        A move that only shifts an overload displaces the next item, as along an alternating path
        of an edge colouring.
        """
        table, load, capacity = self._clos.table, self._load, self._capacity
        size, rng = self._size[0], self._run.rng("clos routing")
        users: list[list[int]] = [[] for _ in load]
        for item, arcs in enumerate(table[self._row].tolist()):
            for arc in arcs:
                users[arc].append(item)
        waiting = deque(np.flatnonzero((load > capacity) & (weight > 0)).tolist())
        idle = 0
        while waiting and idle < PATIENCE * len(self._row) and self._run.stopping() is None:
            full = waiting.popleft()
            if load[full] <= capacity[full]:
                continue
            item = users[full][0]
            paths = table[self._first[item] : self._end[item]]
            old = self._row[item] - self._first[item]
            load[paths[old]] -= size
            cost = (weight[paths] * (load[paths] + size > capacity[paths])).sum(axis=1)
            # Weights are whole numbers; the rest breaks ties, against staying on the full arc.
            new = (cost + (paths == full).any(axis=1) / 2 + rng.random(len(cost)) / 2).argmin()
            load[paths[new]] += size
            self._row[item] += new - old
            idle = 0 if cost[new] < cost[old] else idle + 1
            for arc in paths[old].tolist():
                users[arc].remove(item)
            for arc in paths[new].tolist():
                users[arc].append(item)
            for arc in (full, *paths[new].tolist()):
                if weight[arc] and load[arc] > capacity[arc] and arc not in waiting:
                    waiting.append(arc)

    def _plan(self, flow: IntArray, rows: IntArray) -> ExplicitPathsPlan:
        """Return the plan that splits each flow equally over its rows."""
        flow, paths = self._clos.with_hosts(flow, self._clos.paths(rows))
        return paths.plan(flow, self._clos.flows.size[flow] / np.bincount(flow)[flow])
