"""Path column generation for minimum-congestion multi-commodity flow (Ford and Fulkerson 1958).

The restricted master is the flow LP on the paths known so far. Each commodity has a first path, and
x is the share of it that is moved to one of its later paths:

    minimise    u
    subject to  load of the first paths + change of load by all x <= u * rate    (each arc)
                sum of x <= 1                        (each commodity with later paths)

A commodity that is never rerouted thus needs neither a row nor a column. Pricing finds shortest
paths with the duals of the arcs as lengths, and those lengths also give a lower bound.
"""

from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by, sum_by
from planner.solvers.contract import Run, StopReason
from planner.solvers.flow_splitting.common.trees import Paths, concatenate_paths, spans
from planner.solvers.flow_splitting.search.graph.demand import Commodities

SIMPLEX_COLUMNS = 8_000
"""Paths up to which warm-started simplex is faster than the interior-point method."""
_OPTIONS = {"primal_feasibility_tolerance": 1e-9, "dual_feasibility_tolerance": 1e-9}
_PRIMAL = {"simplex_strategy": 4}
"""New columns keep the previous basis feasible, so the primal simplex method continues from it."""
_SHARPNESS = 10.0
"""Exponent of the initial arc lengths, which grow with utilisation."""
_LOWER, _BASIC = 0, 1
"""Basis status codes of HiGHS."""
CLOSED_GAP = 1e-10
"""Relative gap at which the LP counts as solved."""
VERTEX_GAP = 1e-5
"""Relative gap below which the master is solved to a vertex."""
MIN_BATCH = 1_000
"""Most paths added in a round, or twice the number of arcs if that is more."""
MAX_CLOS_BATCH = 50_000
"""Most shortest paths of a fabric added in a round."""
_MIN_GAIN = 1e-13


class PathGeneration:
    """The master with the best bound known; `rounds` improves both."""

    def __init__(self, commodities: Commodities, bound: float, length: FloatArray) -> None:
        """Start from the first paths, a known bound, and the best lengths known."""
        self.master = PathMaster(commodities)
        self.bound = bound
        self.length = length
        self._commodities = commodities
        self._batch = max(MIN_BATCH, 2 * len(length))
        # A path is hashed as the sum of random integers, which is exact in floating point.
        self._arc_hash = np.random.default_rng(0).integers(1, 2**40, len(length)).astype(float)
        all_commodities = np.arange(len(commodities.amount))
        self._known = self._keys(all_commodities, commodities.first.lengths(self._arc_hash))

    @property
    def gap(self) -> float:
        """The relative gap between the master's value and the bound."""
        return self.master.value / self.bound - 1

    def rounds(self, run: Run, gap: float = CLOSED_GAP) -> Iterator[None]:
        """Add paths and solve the master until the gap is closed or a limit is reached."""
        while self.gap > gap or not self.master.is_vertex:
            if run.stopping() is not None:
                return
            is_new = self._price()
            if not is_new and self.master.is_solved and self.master.is_vertex:
                return
            is_last = not is_new or self.gap <= max(VERTEX_GAP, gap)
            if not self.master.solve(run, lower_bound=self.bound, vertex=is_last):
                return
            yield

    def update_bound(self, bound: float, length: FloatArray) -> None:
        """Keep a bound and its lengths if it is the best so far."""
        if bound > self.bound:
            self.bound, self.length = bound, length

    def _price(self) -> bool:
        """Add the paths with the most negative reduced cost; return whether any is new."""
        master, commodities, demand = self.master, self._commodities, self._commodities.demand
        length = master.length
        if not length.any():
            # The LP has reached the bound, so all duals are zero.
            return False
        distance, trees = demand.trees(length)
        exact = trees.lengths(length)
        self.update_bound(demand.bound(exact.reshape(distance.shape), length), length)
        saved = commodities.first.lengths(length) - exact[commodities.cell]
        gain = commodities.amount * (saved - master.commodity_dual)
        selected = np.flatnonzero(gain > _MIN_GAIN * master.value)
        if self._add_shortest(selected):
            return True
        keys = self._keys(selected, trees.lengths(self._arc_hash)[commodities.cell[selected]])
        is_new = ~np.isin(keys, self._known)
        selected, keys = selected[is_new], keys[is_new]
        if len(selected) > self._batch:
            best = np.argpartition(-gain[selected], self._batch)[: self._batch]
            selected, keys = selected[best], keys[best]
        if len(selected):
            self._known = np.concatenate([self._known, keys])
            master.add(selected, trees.paths(commodities.cell[selected]))
        return len(selected) > 0

    def _add_shortest(self, selected: IntArray) -> bool:
        """On a Clos network, add all minimum-hop paths of commodities; return whether any is new.

        Detours are thus tried last. Before there are duals, the commodities on overloaded arcs are
        selected.
        """
        master, commodities, clos = self.master, self._commodities, self._commodities.clos
        if clos is None:
            return False
        if not len(master.commodity):
            is_over = master.first_load > self.bound * (1 + CLOSED_GAP) * clos.network.rate
            selected = np.flatnonzero(commodities.first.lengths(is_over.astype(float)))
        pair = np.zeros(len(commodities.amount), np.int64)
        pair[commodities.of_flow] = clos.pair
        entry, rows = spans(clos.start[pair[selected]], np.diff(clos.start)[pair[selected]])
        keys = self._keys(selected[entry], clos.paths(rows).lengths(self._arc_hash))
        new = np.flatnonzero(~np.isin(keys, self._known))[:MAX_CLOS_BATCH]
        if len(new):
            self._known = np.concatenate([self._known, keys[new]])
            master.add(selected[entry[new]], clos.paths(rows[new]))
        return len(new) > 0

    def _keys(self, commodity: IntArray, path_hash: FloatArray) -> IntArray:
        """Return a hash of each pair of commodity and path."""
        keys: IntArray = commodity * np.int64(0x5851F42D4C957F2D) + path_hash.astype(np.int64)
        return keys


class PathMaster:
    """The restricted master LP: the later paths of the commodities, and their optimal shares."""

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
        self.length = np.exp(_SHARPNESS * (self._first_utilisation() - 1)) / rate
        self.length /= self.length @ rate
        """Dual length of an arc per unit of traffic: a guess until the LP is solved."""
        self.commodity_dual = np.zeros(len(commodities.amount))
        """Dual of each commodity's row: its saving over the first path, per unit of traffic."""
        self.is_solved = False
        """Whether shares and duals are those of the LP on all paths so far."""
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
        self.paths = concatenate_paths([self.paths, paths])
        self._first = concatenate_paths([self._first, self.commodities.first.take(commodity)])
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

    def solve(self, run: Run, *, lower_bound: float = 0.0, vertex: bool = False) -> bool:
        """Find the best shares of the paths; `False` if a limit ended that.

        Parameters
        ----------
        lower_bound
            A proven bound; arcs that no shares lift to it do not count.
        vertex
            Move to a vertex of the LP even where that takes long.
        """
        from planner.solvers.engines.highs import solve_lp

        matrix, count = self._matrix(lower_bound), len(self.commodity)
        arcs = len(self.demand.network.rate)
        cost = np.zeros(count + 1)
        cost[0] = 1.0
        lowest = np.zeros(count + 1)
        if self.commodities.clos is not None:
            # The links of hosts are not in the LP; going below their time only splits more flows.
            lowest[0] = lower_bound / self._unit
        # A fabric starts so near its optimum that the simplex method wins at any size.
        suits_simplex = count <= SIMPLEX_COLUMNS or self.commodities.clos is not None
        if vertex or suits_simplex:
            settings: dict[str, Any] = {"method": "simplex", "basis": self._basis}
            options = _OPTIONS | (_PRIMAL if self._basis is not None else {})
            if self._basis is None and not suits_simplex:
                settings = {"method": "ipm"}
        else:
            settings, options = {"method": "ipm", "crossover": False}, _OPTIONS
        outcome = solve_lp(
            cost,
            matrix,
            np.full(arcs + self._rows, -np.inf),
            np.concatenate([-self._first_utilisation(), np.ones(self._rows)]),
            lowest,
            np.full(count + 1, np.inf),
            run=run,
            options=options,
            **settings,
        )
        self.stopped_by, self.backends = outcome.stopped_by, outcome.backends
        if outcome.values is None or outcome.duals is None:
            return False
        self._basis = outcome.basis
        self._read_shares(outcome.values[1:])
        self._read_duals(np.maximum(-outcome.duals, 0.0))
        self.is_solved = True
        return True

    def sizes(self) -> tuple[FloatArray, FloatArray]:
        """Return the amounts on the first path of each commodity and on each later path."""
        amount = self.commodities.amount
        return amount * (1 - self._moved_share()), amount[self.commodity] * self.share

    def _first_utilisation(self) -> FloatArray:
        """Return the utilisation of each arc by the first paths, relative to the highest."""
        return self.first_load / self.demand.network.rate / self._unit

    def _matrix(self, lower_bound: float) -> Any:
        """Return the matrix, with only `u` in the rows of arcs that cannot reach `lower_bound`.

        Fast arcs beside slow ones would bring entries too small for the tolerances of a solver.
        """
        from scipy.sparse import csc_array

        rate, count = self.demand.network.rate, len(self.commodity)
        arcs = len(rate)
        amount = self.commodities.amount[self.commodity]
        rows = [np.arange(arcs)]
        columns = [np.zeros(arcs, np.int64)]
        values = [-np.ones(arcs)]
        for sign, paths in ((1.0, self.paths), (-1.0, self._first)):
            rows.append(paths.arcs)
            columns.append(paths.owner + 1)
            values.append(sign * amount[paths.owner] / rate[paths.arcs] / self._unit)
        rows.append(arcs + self._row[self.commodity])
        columns.append(np.arange(count) + 1)
        values.append(np.ones(count))
        entries = np.concatenate(values), (np.concatenate(rows), np.concatenate(columns))
        matrix = csc_array(entries, shape=(arcs + self._rows, count + 1))
        max_load = sum_by(matrix.indices, np.maximum(matrix.data, 0.0), arcs + self._rows)
        max_load[:arcs] += self._first_utilisation()
        max_load[arcs:] = np.inf
        is_idle = max_load[matrix.indices] * self._unit < lower_bound
        is_idle[: matrix.indptr[1]] = False
        matrix.data[is_idle] = 0.0
        matrix.eliminate_zeros()
        return matrix

    def _read_shares(self, share: FloatArray) -> None:
        before, self.share = self.share, np.clip(share, 0.0, 1.0)
        self.share /= np.maximum(self._moved_share(), 1.0)[self.commodity]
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

    def _moved_share(self) -> FloatArray:
        return sum_by(self.commodity, self.share, len(self.commodities.amount))

    def _read_duals(self, duals: FloatArray) -> None:
        rate = self.demand.network.rate
        known = np.flatnonzero(self._row >= 0)
        commodity_dual = duals[len(rate) :][self._row[known]] * self._unit
        self.length = duals[: len(rate)] / rate
        self.commodity_dual[known] = commodity_dual / self.commodities.amount[known]
