"""Minimum-energy allocation of edge rates under budgets, by multiplicative dual updates.

For fixed currents f, it minimises sum_e f_e^2 / rate_e subject to A rate <= 1. With duals y, the
KKT conditions give rate_e = f_e / sqrt((A^T y)_e), clipped to the edge's limits. A budget's load
falls with the square root of its dual, so each dual is multiplied by its squared load, as in matrix
scaling (Sinkhorn 1964). With clocks, an edge's calls shift towards the end with the smaller dual.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.matrices import incidence, sums_by_index
from planner.models.gossip_rates.proofs.duals import BudgetDuals
from planner.models.gossip_rates.view import NO_LIMIT, NetworkView
from planner.solvers.gossip_rates.common.limits import uniform_calls, uniform_calls_plan

SWEEPS = 6
"""Dual updates per allocation; the duals are warm-started from the previous one."""
NEARLY_CAPPED = 0.9
"""Share of its maximum rate from which an edge's own limit counts as active."""
MIN_DUAL_SHARE = 1e-4
"""Lower limit on a dual, relative to the energy of its edges; from zero it could never rise."""
MIN_CALL_SHARE = 1e-3
"""Minimum share of an edge's calls that an end makes: from zero it could never rise."""


class RateAllocator:
    """The budget rows of a graph without forbidden edges, and their current duals."""

    def __init__(self, view: NetworkView) -> None:
        from scipy import sparse

        self.view = view
        self._first, self._second = view.ends.T.copy()
        rows = [sparse.csr_array((0, view.edges))]
        touches = abs(incidence(view.nodes, view.ends))
        if view.concurrency is not None:
            rows.append(touches * view.duration / view.concurrency[:, None])
        if view.clock is not None:
            rows.append(touches)
        nic_time = np.zeros(view.nodes) if view.nic_time is None else view.nic_time
        self._nic_time, self._nic_nodes = nic_time, np.flatnonzero(nic_time)
        self._nics = sum(block.shape[0] for block in rows) + np.arange(len(self._nic_nodes))
        if view.nic_time is not None:
            rows.append(sparse.csr_array(touches * nic_time[:, None])[self._nic_nodes])
        if view.total is not None:
            rows.append(sparse.csr_array(view.cost[None] / view.total))
        # Workers first, then clocks, NICs and the total; each row times the rates is at most 1.
        self._rows = sparse.vstack(rows, format="csr")
        self._columns, self._members = self._rows.T, self._rows.sign()
        self.spare: FloatArray = 1 - self._rows @ view.min_rate
        """Share of each limit that the minimum rates leave."""
        self._dual = np.full(len(self.spare), 1 / view.nodes)
        first_clock = 0 if view.concurrency is None else view.nodes
        self._clocks = slice(first_clock, first_clock + view.nodes)
        self.call_share = np.zeros(0)
        """Share of each rate that the first end initiates, (m,); empty without clocks."""
        if view.clock is not None:
            rate, calls = uniform_calls(view)
            self._set_calling(calls / rate, view.clock)

    def _set_calling(self, call_share: FloatArray, clock: FloatArray) -> None:
        """Write the shares of the calls into the rows of the clocks, which `_columns` shares."""
        self.call_share = call_share
        starts = self._rows.indptr[self._clocks.start : self._clocks.stop + 1]
        entries = slice(starts[0], starts[-1])
        node, edge = np.repeat(np.arange(len(clock)), np.diff(starts)), self._rows.indices[entries]
        share = np.where(self._first[edge] == node, call_share[edge], 1 - call_share[edge])
        self._rows.data[entries] = share / clock[node]

    def _shift_calls(self, before: FloatArray, clock: FloatArray) -> None:
        """Reweight the call shares `before` by the inverse square root of each end's dual."""
        root = np.sqrt(self._dual[self._clocks] / clock)
        first, second = before / root[self._first], (1 - before) / root[self._second]
        self._set_calling(
            np.clip(first / (first + second), MIN_CALL_SHARE, 1 - MIN_CALL_SHARE), clock
        )

    @property
    def dual_cost(self) -> FloatArray:
        """A^T y, shape (m,); a small positive value for an edge in no shared budget."""
        cost = self._columns @ self._dual
        if cost.all():
            return np.asarray(cost)
        return np.where(cost > 0, cost, MIN_DUAL_SHARE / self.view.edges / self.view.max_rate)

    def _by_nic(self, by_row: FloatArray) -> FloatArray:
        """Return the values of the NICs' rows by node, shape (n,)."""
        return sums_by_index(self._nic_nodes, by_row[self._nics], self.view.nodes)

    def balanced(self) -> FloatArray:
        """Return roughly proportionally fair rates, which maximise the product of all, (m,)."""
        if self.view.clock is not None:
            return uniform_calls_plan(self.view).rate
        for _ in range(SWEEPS):
            rate = self.allocate(1 / (self.view.edges * self.dual_cost))
        return rate

    def allocate(self, desired: FloatArray) -> FloatArray:
        """Return feasible rates for the currents that would get `desired` at the current duals."""
        view, current = self.view, desired * np.sqrt(self.dual_cost)
        if not len(self._dual):
            return view.max_rate
        call_share = self.call_share
        for _ in range(SWEEPS):
            if view.clock is not None:
                self._shift_calls(call_share, view.clock)
            rate = np.clip(current / np.sqrt(self.dual_cost), view.min_rate, view.max_rate)
            load = self._rows @ rate
            if abs(load - 1).max() < 1e-12:
                break
            lowest = MIN_DUAL_SHARE * (self._members @ (current * current / rate))
            self._dual = np.maximum(self._dual * load * load, lowest)
        return self.rescale(rate)

    def rescale(self, rate: FloatArray) -> FloatArray:
        """Scale each edge's excess over its minimum rate by the load of its tightest budget."""
        view, excess = self.view, rate - self.view.min_rate
        load, overload = self._rows @ excess / self.spare, np.full(view.edges, MIN_DUAL_SHARE)
        if view.concurrency is not None:
            overload = np.maximum(overload, np.maximum(load[self._first], load[self._second]))
        if view.clock is not None:
            overload = np.maximum(overload, load[self._clocks][view.ends].max(axis=1))
        if view.nic_time is not None:
            overload = np.maximum(overload, self._by_nic(load)[view.ends].max(axis=1))
        if view.total is not None:
            overload = np.maximum(overload, load[-1])
        return np.asarray(np.minimum(view.min_rate + excess / overload, view.max_rate))

    def certificate_duals(self, coefficient: FloatArray, rate: FloatArray) -> BudgetDuals:
        """Return small duals y that aim at A^T y >= `coefficient`, shape (m,), for a bound.

        Each node's dual is multiplied by the largest ratio of coefficient to dual cost among its
        edges. One such sweep reaches feasibility, and further sweeps only lower the duals.
        """
        view, total, node = self.view, 0.0, np.zeros(0)
        if view.total is not None:
            total = float(self._dual[-1]) / view.total
        nic = None if view.nic_time is None else self._by_nic(self._dual)
        if view.concurrency is None and view.clock is None and nic is None:
            # Without rate limits on edges, the optimal dual is the largest coefficient per cost.
            has_edge_limits = view.min_rate.any() or (view.max_rate < NO_LIMIT).any()
            return BudgetDuals(
                total if has_edge_limits else float((coefficient / view.cost).max()), node
            )
        # Near its maximum rate, the dual of the edge's own limit covers the remainder.
        coefficient = np.where(
            rate > NEARLY_CAPPED * view.max_rate,
            np.minimum(coefficient, self.dual_cost),
            coefficient,
        )
        uncovered, clock = coefficient - total * view.cost, None
        if nic is not None:
            uncovered = uncovered - (self._nic_time * nic)[view.ends].sum(axis=1)
        if view.clock is not None:
            # A clock's dual need not exceed its largest coefficient; as the only budget, it equals
            # it.
            clock = np.zeros(view.nodes)
            np.maximum.at(clock, view.ends.ravel(), np.repeat(uncovered, 2))
            if len(self._dual) > view.nodes:
                clock = np.minimum(clock, self._dual[self._clocks] / view.clock)
            uncovered = uncovered - clock[view.ends].min(axis=1)
        if view.concurrency is None:
            return BudgetDuals(total, node, clock=clock, nic=nic)
        node, uncovered = self._dual[: view.nodes] / view.concurrency, uncovered / view.duration
        for _ in range(SWEEPS):
            ratio = uncovered / (node[self._first] + node[self._second])
            factor = np.full(view.nodes, 0.1)
            np.maximum.at(factor, self._first, ratio)
            np.maximum.at(factor, self._second, ratio)
            node = node * factor
        return BudgetDuals(total, node, clock=clock, nic=nic)
