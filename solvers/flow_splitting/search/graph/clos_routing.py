"""Greedy shortest-path routing in a Clos network, repaired by ejection chains.

A target time gives each arc a capacity. Flows are routed largest first, each on its least utilised
shortest path. Overloads are then pushed along alternating paths, as in bipartite edge colouring. If
some remain, `split` divides the flows that cause them. No LP is solved.
"""

from collections import defaultdict, deque

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import NEGLIGIBLE
from planner.solvers.flow_splitting.search.graph.clos import Clos

SLACK = 1e-11
"""Relative excess over the time that counts as none: bounds are rounded down."""
PATIENCE = 2
"""Moves in a row without gain, per flow, at which a repair ends."""
RETRIES = 10
"""Further placements that are tried for equal subflows."""
MAX_EQUAL_SUBFLOWS = 64
"""Most equal subflows of a flow."""
_OVERLOAD_TOLERANCE = 1e-9
"""Relative difference of two sums of overloads that is rounding error."""


class ClosRouting:
    """One shortest path per item: a flow between two switches, or all flows of such a pair."""

    def __init__(self, clos: Clos, time: float, run: Run, *, by_pair: bool = False) -> None:
        """Place the items, largest first, and move those on arcs that need more than `time`."""
        self._clos, self._run = clos, run
        self._rng = run.rng("clos routing")
        _, _, size = clos.flows.crossing
        self._item = clos.pair if by_pair else np.arange(len(size))
        self._size = sum_by(self._item, size, int(self._item.max()) + 1)
        pair = np.arange(len(self._size)) if by_pair else clos.pair
        self._first, self._end = clos.start[pair], clos.start[pair + 1]
        # The last entry is for arc -1, which is never full.
        self._capacity = np.append(clos.network.rate * time * (1 + SLACK), np.inf)
        self._load = np.zeros(len(self._capacity))
        self._row = self._first.copy()
        self._pinned: set[int] = set()
        self._pin_within_pods()
        for item in np.argsort(-self._size, kind="stable").tolist():
            if item in self._pinned:
                continue
            if run.stopping() is None:
                paths = self._paths(item)
                utilisation = (self._load[paths] + self._size[item]) / self._capacity[paths]
                # The sum decides where a common bottleneck makes paths equally busy.
                self._row[item] += np.lexsort((utilisation.sum(axis=1), utilisation.max(axis=1)))[0]
            self._load[clos.table[self._row[item]]] += self._size[item]
        self._repair()

    @property
    def rows(self) -> IntArray:
        """Row of `Clos.table`[flow between two switches]."""
        return self._row[self._item]

    def unsplit_plan(self) -> ExplicitPathsPlan:
        """Return the plan with one path per flow, even if it misses the target time."""
        flows = self._clos.flows
        return self._clos.plan(
            flows.crosses, flows.size[flows.crosses], self._clos.paths(self.rows)
        )

    def split(self, *, is_equal: bool) -> ExplicitPathsPlan | None:
        """Return a plan within the time, with excess flows split; `None` if that fails."""
        if len(self._size) < len(self._item):
            return None
        plan = self._split_excess(is_equal=is_equal)
        # If free splitting fails, the LP takes over. Equal splitting retries other placements.
        for _ in range(RETRIES if is_equal else 0):
            if plan is None:
                self._repair()
                plan = self._split_excess(is_equal=True)
        return plan

    def _split_excess(self, *, is_equal: bool) -> ExplicitPathsPlan | None:
        table, load, excess = self._clos.table, self._load.copy(), []
        overloads = (load > self._capacity)[table[self._row]].sum(axis=1)
        for item in np.lexsort((self._size, -overloads))[: np.count_nonzero(overloads)].tolist():
            arcs = table[self._row[item]]
            if (load[arcs] > self._capacity[arcs]).any():
                load[arcs] -= self._size[item]
                excess.append(item)
        unsplit = zip(self._row.tolist(), self._size.tolist(), strict=True)
        subflows = [{row: size} for row, size in unsplit]
        for item in excess:
            subflows[item] = (self._split_equally if is_equal else self._split_freely)(item, load)
            if not subflows[item] or self._run.stopping() is not None:
                return None
        subflows = [subflows[item] for item in self._item.tolist()]
        flow = np.repeat(self._clos.flows.crosses, list(map(len, subflows)))
        rows = np.array([row for size_by_row in subflows for row in size_by_row])
        size = np.array([size for size_by_row in subflows for size in size_by_row.values()])
        return self._clos.plan(flow, size, self._clos.paths(rows))

    def _paths(self, item: int) -> IntArray:
        """Return arc[path, hop] of the paths of an item."""
        return self._clos.table[self._first[item] : self._end[item]]

    def _split_freely(self, item: int, load: FloatArray) -> dict[int, float]:
        """Add an item to `load`, widest path first; return size by row, nothing if it fails."""
        paths, remaining, subflows = self._paths(item), self._size[item], {}
        while remaining > 0:
            residual = (self._capacity[paths] / (1 + SLACK) - load[paths]).min(axis=1)
            path = int(residual.argmax())
            if residual[path] < NEGLIGIBLE * self._size[item]:
                return {}
            # A remainder that is only rounding error stays in this subflow.
            size = (
                remaining
                if remaining < residual[path] + NEGLIGIBLE * self._size[item]
                else residual[path]
            )
            subflows[self._first[item] + path] = size
            load[paths[path]] += size
            remaining -= size
        return subflows

    def _split_equally(self, item: int, load: FloatArray) -> dict[int, float]:
        """Add an item to `load` in the fewest equal subflows that fit; return size by row."""
        paths = self._paths(item)
        for count in range(1, min(MAX_EQUAL_SUBFLOWS, len(paths)) + 1):
            trial, size = load.copy(), self._size[item] / count
            taken: list[int] = []
            while len(taken) < count:
                utilisation = ((trial[paths] + size) / self._capacity[paths]).max(axis=1)
                utilisation[taken] = np.inf
                if utilisation.min() > 1:
                    break
                taken.append(int(utilisation.argmin()))
                trial[paths[taken[-1]]] += size
            else:
                load[:] = trial
                return {self._first[item] + path: size for path in taken}
        return {}

    def _pin_within_pods(self) -> None:
        """Fix items that stay in their pod on the switches that have lost uplinks.

        At full load nothing else can use the links into those, and single moves do not find that.
        """
        table, network = self._clos.table, self._clos.network
        if table.shape[1] <= 2:
            return
        uplinks = np.unique(table[table[:, 2] >= 0, 1])
        upwards = sum_by(network.tail[uplinks], self._capacity[uplinks], network.nodes)
        for item in np.flatnonzero((table[self._first] >= 0).sum(axis=1) == 2).tolist():
            paths, size = self._paths(item), self._size[item]
            switch = network.head[paths[:, 0]]
            fits = (self._load[paths] + size <= self._capacity[paths]).all(axis=1)
            lost = np.where(fits, upwards[switch].max() - upwards[switch], 0.0)
            if lost.max() > size / 2:
                path = int(lost.argmax())
                self._pinned.add(item)
                self._row[item] += path
                self._load[paths[path]] += size
                upwards[switch[path]] += size

    def _repair(self) -> None:
        """Remove overloads: first those at the leaves, then those further up."""
        table = self._clos.table
        is_outer = np.zeros(len(self._load))
        is_outer[table[:, 0]] = 1.0
        is_outer[table[np.arange(len(table)), (table >= 0).sum(axis=1) - 1]] = 1.0
        self._displace(is_outer)
        if table.shape[1] > 2:
            self._displace(1 + table.shape[1] * is_outer)

    def _displace(self, weight: FloatArray) -> None:
        """Move the oldest item off each overloaded arc, to where overloads weigh least.

        A move that only shifts an overload displaces the next item, as along an alternating path
        of an edge colouring. The placement with the least overload by weight[arc] is kept.
        """
        load, capacity = self._load, self._capacity
        users: defaultdict[int, list[int]] = defaultdict(list)
        for item, arcs in enumerate(self._clos.table[self._row].tolist()):
            for arc in arcs if item not in self._pinned else ():
                users[arc].append(item)
        waiting = deque(np.flatnonzero((load > capacity) & (weight > 0)).tolist())
        least_overload, stalled = weight @ np.maximum(load - capacity, 0.0), 0
        best = self._row.copy(), load.copy()
        while waiting and stalled < PATIENCE * len(self._row) and self._run.stopping() is None:
            overloaded = waiting.popleft()
            if load[overloaded] <= capacity[overloaded] or not users[overloaded]:
                continue
            item = users[overloaded][0]
            for arc in self._clos.table[self._row[item]].tolist():
                users[arc].remove(item)
            for arc in self._move(item, overloaded, weight):
                users[arc].append(item)
                if weight[arc] and load[arc] > capacity[arc] and arc not in waiting:
                    waiting.append(arc)
            if load[overloaded] > capacity[overloaded] and overloaded not in waiting:
                waiting.append(overloaded)
            overload = weight @ np.maximum(load - capacity, 0.0)
            stalled = 0 if overload < least_overload * (1 - _OVERLOAD_TOLERANCE) else stalled + 1
            if overload <= least_overload * (1 + _OVERLOAD_TOLERANCE):
                least_overload, best = overload, (self._row.copy(), load.copy())
        self._row, self._load = best

    def _move(self, item: int, overloaded: int, weight: FloatArray) -> list[int]:
        """Put an item on the path whose overloads weigh least, and return its arcs."""
        paths, size, load = self._paths(item), self._size[item], self._load
        load[self._clos.table[self._row[item]]] -= size
        excess = np.ceil(np.maximum(load[paths] + size - self._capacity[paths], 0.0) / size)
        # Costs are integers, so this fraction only breaks ties, in favour of leaving the arc.
        ties = ((paths == overloaded).any(axis=1) + self._rng.random(len(paths))) / 2
        path = ((weight[paths] * excess).sum(axis=1) + ties).argmin()
        self._row[item] = self._first[item] + path
        load[paths[path]] += size
        return list(paths[path].tolist())
