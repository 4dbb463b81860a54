"""Column generation for the least maximum utilisation: price paths, solve the master, repeat.

The restricted master is the flow LP on the paths known so far:

minimise    u
such that   load of the first paths + sum of x (load of the path - load of the first path of its
            commodity) <= u * rate     (each arc)
            sum of x <= 1              (each commodity with more than one path)

x is the share of a commodity on one of its later paths; its first path takes the rest. So
commodities that nobody reroutes need neither rows nor columns.
"""

from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by, sum_by
from planner.solvers.contract import Run, StopReason
from planner.solvers.flow_splitting.graphs.demand import Commodities
from planner.solvers.flow_splitting.graphs.trees import Paths, join, spans

SIMPLEX_COLUMNS = 8_000
"""Up to this many paths the simplex method, from the basis before, beats the interior point."""
_OPTIONS = {"primal_feasibility_tolerance": 1e-9, "dual_feasibility_tolerance": 1e-9}
_PRIMAL = {"simplex_strategy": 4}
"""New columns leave the basis before feasible, so that the primal simplex method goes on."""
_SHARPNESS = 10.0
"""How fast the first prices fall with the load of an arc."""
_LOWER, _BASIC = 0, 1
CLOSED = 1e-10
"""Relative gap at which nothing is left to do."""
NEARLY = 1e-5
"""Relative gap from which on the master is solved to a vertex."""
LEAST_BATCH = 1_000
"""Most paths added in a round, or twice the number of arcs if that is more."""
MOST_SHORTEST = 50_000
"""Most shortest paths of a fabric added in a round."""
_NO_GAIN = 1e-13


class PathGeneration:
    """The master with the best bound known; `rounds` improves both."""

    def __init__(self, commodities: Commodities, bound: float, length: FloatArray) -> None:
        """Start from the first paths, a known bound, and the best lengths known."""
        self.master = PathMaster(commodities)
        self.bound = bound
        self.length = length
        self._commodities = commodities
        self._batch = max(LEAST_BATCH, 2 * len(length))
        # Paths are told apart by sums of random numbers, exact in floating point.
        self._mark = np.random.default_rng(0).integers(1, 2**40, len(length)).astype(float)
        every = np.arange(len(commodities.amount))
        self._known = self._keys(every, commodities.first.lengths(self._mark))

    @property
    def gap(self) -> float:
        """How far the value may be above the best, relative to the bound."""
        return self.master.value / self.bound - 1

    def rounds(self, run: Run, gap: float = CLOSED) -> Iterator[None]:
        """Add paths and solve the master until the gap is closed or a limit is reached."""
        while self.gap > gap or not self.master.is_vertex:
            if run.stopping() is not None:
                return
            is_new = self._price()
            if not is_new and self.master.is_solved and self.master.is_vertex:
                return
            is_last = not is_new or self.gap <= max(NEARLY, gap)
            if not self.master.solve(run, floor=self.bound, vertex=is_last):
                return
            yield

    def learn(self, bound: float, length: FloatArray) -> None:
        """Take over a bound and its lengths, if it is better."""
        if bound > self.bound:
            self.bound, self.length = bound, length

    def _price(self) -> bool:
        """Add the paths that are worth most by the prices of the master; `False` if none is new."""
        master, commodities, demand = self.master, self._commodities, self._commodities.demand
        length = master.length
        if not length.any():
            # The LP has reached the bound, so that no arc has a price.
            return False
        distance, trees = demand.trees(length)
        exact = trees.lengths(length)
        self.learn(demand.bound(exact.reshape(distance.shape), length), length)
        saved = commodities.first.lengths(length) - exact[commodities.place]
        gain = commodities.amount * (saved - master.credit)
        which = np.flatnonzero(gain > _NO_GAIN * master.value)
        if self._add_shortest(which):
            return True
        keys = self._keys(which, trees.lengths(self._mark)[commodities.place[which]])
        is_new = ~np.isin(keys, self._known)
        which, keys = which[is_new], keys[is_new]
        if len(which) > self._batch:
            best = np.argpartition(-gain[which], self._batch)[: self._batch]
            which, keys = which[best], keys[best]
        if len(which):
            self._known = np.concatenate([self._known, keys])
            master.add(which, trees.paths(commodities.place[which]))
        return len(which) > 0

    def _add_shortest(self, which: IntArray) -> bool:
        """On a fabric, give commodities all their shortest paths; `False` if none is new.

        So detours come last. Before there are prices, those on overloaded arcs get them.
        """
        master, commodities, clos = self.master, self._commodities, self._commodities.clos
        if clos is None:
            return False
        if not len(master.commodity):
            is_over = master.first_load > self.bound * (1 + CLOSED) * clos.network.rate
            which = np.flatnonzero(commodities.first.lengths(is_over.astype(float)))
        pair = np.zeros(len(commodities.amount), np.int64)
        pair[commodities.of_flow] = clos.pair
        entry, rows = spans(clos.start[pair[which]], np.diff(clos.start)[pair[which]])
        keys = self._keys(which[entry], clos.paths(rows).lengths(self._mark))
        new = np.flatnonzero(~np.isin(keys, self._known))[:MOST_SHORTEST]
        if len(new):
            self._known = np.concatenate([self._known, keys[new]])
            master.add(which[entry[new]], clos.paths(rows[new]))
        return len(new) > 0

    def _keys(self, commodity: IntArray, mark: FloatArray) -> IntArray:
        """Return a number for each path, by its commodity and its marks."""
        keys: IntArray = commodity * np.int64(0x5851F42D4C957F2D) + mark.astype(np.int64)
        return keys


class PathMaster:
    """Paths of commodities beside their first ones, and the best shares of them."""

    def __init__(self, commodities: Commodities) -> None:
        self.commodities, self.demand = commodities, commodities.demand
        rate, first = self.demand.network.rate, commodities.first
        self.first_load = sum_by(first.arcs, commodities.amount[first.owner], len(rate))
        self._unit = float((self.first_load / rate).max())
        self.value = self._unit
        """The highest utilisation of an arc."""
        self.commodity = np.zeros(0, np.int64)
        """Commodity[later path]."""
        self.paths = Paths(np.zeros(1, np.int64), np.zeros(0, np.int64))
        self.share = np.zeros(0)
        self.length = np.exp(_SHARPNESS * (self._busy() - 1)) / rate
        self.length /= self.length @ rate
        """Price of an arc per unit of traffic: a guess until the LP is solved."""
        self.credit = np.zeros(len(commodities.amount))
        """By how much each commodity is cheaper than by its first path, per unit."""
        self.is_solved = False
        """Whether shares and prices are those of the LP on all paths so far."""
        self.stopped_by: StopReason | None = None
        self.backends: Mapping[str, str] = {}
        self._first = self.paths
        self._row = np.full(len(commodities.amount), -1, np.int64)
        self._rows = 0
        self._basis: Any = None

    @property
    def is_vertex(self) -> bool:
        """Whether the shares are a vertex of the LP, which splits few pairs."""
        return self._basis is not None or not len(self.commodity)

    def add(self, commodity: IntArray, paths: Paths) -> None:
        """Let commodities use further paths."""
        fresh = commodity[self._row[commodity] < 0]
        fresh = fresh[rank_by(fresh) == 0]
        self._row[fresh] = self._rows + np.arange(len(fresh))
        self._rows += len(fresh)
        self.commodity = np.concatenate([self.commodity, commodity])
        self.paths = join([self.paths, paths])
        self._first = join([self._first, self.commodities.first.take(commodity)])
        self.share = np.concatenate([self.share, np.zeros(len(commodity))])
        self.is_solved = False
        if self._basis is not None:
            from planner.solvers.engines.outcome import Basis

            columns = np.full(len(commodity), _LOWER, np.int8)
            rows = np.full(len(fresh), _BASIC, np.int8)
            self._basis = Basis(
                np.concatenate([self._basis.columns, columns]),
                np.concatenate([self._basis.rows, rows]),
            )

    def solve(self, run: Run, *, floor: float = 0.0, vertex: bool = False) -> bool:
        """Find the best shares of the paths; `False` if a limit ended that.

        Parameters
        ----------
        floor
            A proven bound; arcs that no shares lift to it do not count.
        vertex
            Move to a vertex of the LP even where that takes long.
        """
        from planner.solvers.engines.highs import solve_lp

        matrix, count = self._matrix(floor), len(self.commodity)
        arcs = len(self.demand.network.rate)
        cost = np.zeros(count + 1)
        cost[0] = 1.0
        lowest = np.zeros(count + 1)
        if self.commodities.clos is not None:
            # The links of hosts are not in the LP; going below their time only splits more flows.
            lowest[0] = floor / self._unit
        # A fabric starts so near its optimum that the simplex method wins at any size.
        is_near = count <= SIMPLEX_COLUMNS or self.commodities.clos is not None
        if vertex or is_near:
            how: dict[str, Any] = {"method": "simplex", "basis": self._basis}
            options = _OPTIONS | (_PRIMAL if self._basis is not None else {})
            if self._basis is None and not is_near:
                how = {"method": "ipm"}
        else:
            how, options = {"method": "ipm", "crossover": False}, _OPTIONS
        outcome = solve_lp(
            cost,
            matrix,
            np.full(arcs + self._rows, -np.inf),
            np.concatenate([-self._busy(), np.ones(self._rows)]),
            lowest,
            np.full(count + 1, np.inf),
            run=run,
            options=options,
            **how,
        )
        self.stopped_by, self.backends = outcome.stopped_by, outcome.backends
        if outcome.values is None or outcome.duals is None:
            return False
        self._basis = outcome.basis
        self._take_shares(outcome.values[1:])
        self._take_prices(np.maximum(-outcome.duals, 0.0))
        self.is_solved = True
        return True

    def sizes(self) -> tuple[FloatArray, FloatArray]:
        """Return the amounts on the first path of each commodity and on each later path."""
        amount = self.commodities.amount
        return amount * (1 - self._shared()), amount[self.commodity] * self.share

    def _busy(self) -> FloatArray:
        """Return the utilisation of each arc by the first paths, relative to the highest."""
        return self.first_load / self.demand.network.rate / self._unit

    def _matrix(self, floor: float) -> Any:
        """Return the rows of the LP, with `u` alone in those of arcs that stay below the floor.

        Fast arcs beside slow ones would bring entries too small for the tolerances of a solver.
        """
        from scipy.sparse import csc_array

        rate, count = self.demand.network.rate, len(self.commodity)
        arcs = len(rate)
        amount = self.commodities.amount[self.commodity]
        rows, columns, values = [np.arange(arcs)], [np.zeros(arcs, np.int64)], [-np.ones(arcs)]
        for sign, paths in ((1.0, self.paths), (-1.0, self._first)):
            rows.append(paths.arcs)
            columns.append(paths.owner + 1)
            values.append(sign * amount[paths.owner] / rate[paths.arcs] / self._unit)
        rows.append(arcs + self._row[self.commodity])
        columns.append(np.arange(count) + 1)
        values.append(np.ones(count))
        entries = np.concatenate(values), (np.concatenate(rows), np.concatenate(columns))
        matrix = csc_array(entries, shape=(arcs + self._rows, count + 1))
        most = sum_by(matrix.indices, np.maximum(matrix.data, 0.0), arcs + self._rows)
        most[:arcs] += self._busy()
        most[arcs:] = np.inf
        is_idle = most[matrix.indices] * self._unit < floor
        is_idle[: matrix.indptr[1]] = False
        matrix.data[is_idle] = 0.0
        matrix.eliminate_zeros()
        return matrix

    def _take_shares(self, share: FloatArray) -> None:
        before, self.share = self.share, np.clip(share, 0.0, 1.0)
        self.share /= np.maximum(self._shared(), 1.0)[self.commodity]
        value = self._value()
        if value > self.value * (1 + 1e-9):
            self.share = before
        self.value = min(self.value, value)

    def _value(self) -> float:
        first, later = self.sizes()
        arcs, start = len(self.demand.network.rate), self.commodities.first
        load = sum_by(start.arcs, first[start.owner], arcs)
        load += sum_by(self.paths.arcs, later[self.paths.owner], arcs)
        return float((load / self.demand.network.rate).max(initial=0.0))

    def _shared(self) -> FloatArray:
        return sum_by(self.commodity, self.share, len(self.commodities.amount))

    def _take_prices(self, prices: FloatArray) -> None:
        rate = self.demand.network.rate
        known = np.flatnonzero(self._row >= 0)
        credit = prices[len(rate) :][self._row[known]] * self._unit
        self.length = prices[: len(rate)] / rate
        self.credit[known] = credit / self.commodities.amount[known]
