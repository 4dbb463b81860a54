"""Minimum-energy allocation of edge rates under budgets, by multiplicative dual updates.

The rates of the m edges are the conductances of an electrical network. For fixed currents f, the
allocation minimises the energy sum_e f_e^2 / rate_e subject to the budgets A rate <= 1. Each row of
A is divided by its limit, so a budget's "load", its entry of A rate, is 1 when the budget is full.

With a dual y for each budget, one unit of rate on edge e has the "dual cost" (A^T y)_e. Each sweep
of the allocation has two steps:

1. Set rate_e = f_e / sqrt(dual cost of e), clipped to the edge's own limits. This minimises the
   energy plus the dual costs of all rates.
2. Multiply each dual by its squared load, as in matrix scaling (Sinkhorn 1964). For a single
   budget this is exact: at a load of 2, the dual grows fourfold, which halves all rates.

The rows of A are, in this order and as far as the instance has them: the concurrent exchanges of
each node, the clock of each node, the NICs that have a rate, and the total cost.

A clock limits the exchanges that its node initiates, its "calls". Either end of an edge may call,
so a clock's row depends on how each edge's rate is split between the two ends. This split shifts
towards the end whose calls have the smaller dual cost.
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
    """The budget matrix A of a graph without forbidden edges, and its current duals y.

    Attributes
    ----------
    free_share
        Share of each budget that the minimum rates leave free.
    call_share
        Share of each edge's rate that its first end initiates, shape (m,); empty without clocks.
    """

    def __init__(self, view: NetworkView) -> None:
        from scipy import sparse

        self.view = view
        self._first_end, self._second_end = view.ends.T.copy()
        self._nic_time = np.zeros(view.nodes) if view.nic_time is None else view.nic_time
        self._nic_nodes = np.flatnonzero(self._nic_time)

        blocks = [sparse.csr_array((0, view.edges))]
        touches = abs(incidence(view.nodes, view.ends))  # 1 at the ends of each edge, shape (n, m).
        if view.concurrency is not None:
            blocks.append(touches * view.duration / view.concurrency[:, None])

        first_clock_row = sum(block.shape[0] for block in blocks)
        self._clock_rows = slice(first_clock_row, first_clock_row + view.nodes)
        if view.clock is not None:
            blocks.append(touches)  # `_set_call_shares` fills in the values.

        first_nic_row = sum(block.shape[0] for block in blocks)
        self._nic_rows = first_nic_row + np.arange(len(self._nic_nodes))
        if view.nic_time is not None:
            blocks.append(sparse.csr_array(touches * self._nic_time[:, None])[self._nic_nodes])

        if view.total is not None:
            blocks.append(sparse.csr_array(view.cost[None] / view.total))

        self._matrix = sparse.vstack(blocks, format="csr")
        self._transpose = self._matrix.T  # It shares its entries with `_matrix`.
        self._membership = self._matrix.sign()  # 1 where an edge counts towards a budget.
        self.free_share: FloatArray = 1 - self._matrix @ view.min_rate
        self._dual = np.full(len(self.free_share), 1 / view.nodes)

        self.call_share = np.zeros(0)
        if view.clock is not None:
            rate, calls = uniform_calls(view)
            self._set_call_shares(calls / rate, view.clock)

    def _set_call_shares(self, call_share: FloatArray, clock: FloatArray) -> None:
        """Set each entry of the clock rows to the node's share of the edge, over its clock."""
        self.call_share = call_share

        # The entries of these rows are contiguous in the CSR arrays. Find their nodes and edges.
        row_starts = self._matrix.indptr[self._clock_rows.start : self._clock_rows.stop + 1]
        entries = slice(row_starts[0], row_starts[-1])
        node = np.repeat(np.arange(len(clock)), np.diff(row_starts))
        edge = self._matrix.indices[entries]

        share = np.where(self._first_end[edge] == node, call_share[edge], 1 - call_share[edge])
        self._matrix.data[entries] = share / clock[node]

    def _shift_calls(self, old_share: FloatArray, clock: FloatArray) -> None:
        """Shift each edge's calls towards the end at which a call has the smaller dual cost.

        Like a rate, the share of each end is divided by the square root of its dual cost. The two
        shares are then scaled to sum to 1 again.
        """
        dual_root = np.sqrt(self._dual[self._clock_rows] / clock)
        first_weight = old_share / dual_root[self._first_end]
        second_weight = (1 - old_share) / dual_root[self._second_end]
        new_share = first_weight / (first_weight + second_weight)
        self._set_call_shares(np.clip(new_share, MIN_CALL_SHARE, 1 - MIN_CALL_SHARE), clock)

    @property
    def dual_cost(self) -> FloatArray:
        """A^T y, shape (m,); a small positive value for an edge that is in no budget.

        Callers divide by the dual cost, and such an edge should rise to its own maximum rate.
        """
        cost = self._transpose @ self._dual
        if cost.all():
            return np.asarray(cost)
        return np.where(cost > 0, cost, MIN_DUAL_SHARE / self.view.edges / self.view.max_rate)

    def _by_nic(self, by_row: FloatArray) -> FloatArray:
        """Return the values of the NICs' rows by node, shape (n,); zero for nodes without one."""
        return sums_by_index(self._nic_nodes, by_row[self._nic_rows], self.view.nodes)

    def balanced(self) -> FloatArray:
        """Return initial rates, shape (m,), that roughly maximise the product of all rates."""
        if self.view.clock is not None:
            return uniform_calls_plan(self.view).rate

        # At the maximum of the mean of log(rate), each 1 / (m rate_e) equals the edge's dual cost.
        for _ in range(SWEEPS):
            rate = self.allocate(1 / (self.view.edges * self.dual_cost))
        return rate

    def allocate(self, desired: FloatArray) -> FloatArray:
        """Return rates that are close to `desired`, shape (m,), and fit the budgets.

        The currents f are those for which `desired` is optimal at the present duals. The duals are
        then updated so that the optimal rates for f just fill the budgets.
        """
        view = self.view
        current = desired * np.sqrt(self.dual_cost)
        has_budgets = len(self._dual) > 0
        if not has_budgets:
            return view.max_rate

        # Every sweep shifts the calls from the same initial shares, so the shifts do not compound.
        initial_call_share = self.call_share
        for _ in range(SWEEPS):
            if view.clock is not None:
                self._shift_calls(initial_call_share, view.clock)
            rate = np.clip(current / np.sqrt(self.dual_cost), view.min_rate, view.max_rate)
            load = self._matrix @ rate
            if abs(load - 1).max() < 1e-12:
                break

            # A budget with free capacity would drive its dual to zero, so the dual has a lower
            # limit.
            energy_by_row = self._membership @ (current * current / rate)
            self._dual = np.maximum(self._dual * load * load, MIN_DUAL_SHARE * energy_by_row)
        return self.rescale(rate)

    def rescale(self, rate: FloatArray) -> FloatArray:
        """Return the rates scaled to fit the budgets, with the minimum rates left intact.

        Only the excess over the minimum rates is scaled, and loads count only this excess against
        the free share of a budget. Each edge's excess is divided by the highest load among its
        budgets, so that no load remains above 1.
        """
        view = self.view
        excess = rate - view.min_rate
        load = self._matrix @ excess / self.free_share

        # Each edge takes the highest load among the budgets of its two ends and the total cost. In
        # `load`, node i's concurrency is entry i, and the total cost is the last entry. The small
        # positive start avoids a division by zero.
        peak_load = np.full(view.edges, MIN_DUAL_SHARE)
        if view.concurrency is not None:
            busier_end_load = np.maximum(load[self._first_end], load[self._second_end])
            peak_load = np.maximum(peak_load, busier_end_load)
        if view.clock is not None:
            peak_load = np.maximum(peak_load, load[self._clock_rows][view.ends].max(axis=1))
        if view.nic_time is not None:
            peak_load = np.maximum(peak_load, self._by_nic(load)[view.ends].max(axis=1))
        if view.total is not None:
            peak_load = np.maximum(peak_load, load[-1])
        return np.asarray(np.minimum(view.min_rate + excess / peak_load, view.max_rate))

    def certificate_duals(self, coefficient: FloatArray, rate: FloatArray) -> BudgetDuals:
        """Return duals for a bound on a linear function of the rates, given the current `rate`.

        By LP duality, coefficient @ rate <= sum(y) for all rates within the budgets, provided that
        the duals cover every edge: A^T y >= `coefficient`. Smaller duals give a tighter bound, so
        the budgets cover the coefficients in turn, each taking what is still `uncovered`:

        1. The total cost and the NICs keep their current duals.
        2. The clocks cover the rest, though with other budgets no more than at their current duals.
        3. The duals of the nodes' concurrency are fitted to what remains.

        The caller's `linear_bound` raises the duals further if they still fall short. It uses the
        budgets before their division by the limits, so a dual y is returned as y / limit.
        """
        view = self.view
        no_duals = np.zeros(0)
        total = 0.0 if view.total is None else float(self._dual[-1]) / view.total
        nic = None if view.nic_time is None else self._by_nic(self._dual)

        if view.concurrency is None and view.clock is None and nic is None:
            has_edge_limits = view.min_rate.any() or (view.max_rate < NO_LIMIT).any()
            if not has_edge_limits:
                # With the total cost as the only limit, the best use of the budget is the edge with
                # the largest coefficient per cost. That ratio is the optimal dual.
                total = float((coefficient / view.cost).max())
            return BudgetDuals(total, no_duals)

        # An edge near its maximum rate asks the budgets for no more than its present dual cost.
        # The dual of its own limit covers the rest of its coefficient.
        is_capped = rate > NEARLY_CAPPED * view.max_rate
        coefficient = np.where(is_capped, np.minimum(coefficient, self.dual_cost), coefficient)
        uncovered = coefficient - total * view.cost
        if nic is not None:
            nic_cost = self._nic_time * nic  # Per unit of rate at each node, shape (n,).
            uncovered = uncovered - nic_cost[view.ends].sum(axis=1)

        clock = None
        if view.clock is not None:
            # Either end may call on an edge, so only the smaller of its two clock duals covers it.
            # To cover all of its edges, a node needs the largest uncovered part among them.
            clock = np.zeros(view.nodes)
            np.maximum.at(clock, view.ends.ravel(), np.repeat(uncovered, 2))
            has_other_budgets = len(self._dual) > view.nodes  # The clocks have n rows.
            if has_other_budgets:
                clock = np.minimum(clock, self._dual[self._clock_rows] / view.clock)
            uncovered = uncovered - clock[view.ends].min(axis=1)

        node = no_duals
        if view.concurrency is not None:
            # A unit of rate occupies both ends for `duration`, and so costs (y_i + y_j) duration.
            node = self._node_duals(uncovered / view.duration, view.concurrency)
        return BudgetDuals(total, node, clock=clock, nic=nic)

    def _node_duals(self, required: FloatArray, concurrency: FloatArray) -> FloatArray:
        """Return small node duals y with y_i + y_j >= `required` on every edge (i, j).

        Each dual is multiplied by the largest ratio of required to present sum among its edges. One
        such sweep reaches feasibility, and further sweeps only lower the duals.
        """
        dual: FloatArray = self._dual[: self.view.nodes] / concurrency
        for _ in range(SWEEPS):
            ratio = required / (dual[self._first_end] + dual[self._second_end])
            factor = np.full(self.view.nodes, 0.1)  # The duals must stay positive.
            np.maximum.at(factor, self._first_end, ratio)
            np.maximum.at(factor, self._second_end, ratio)
            dual = dual * factor
        return dual
