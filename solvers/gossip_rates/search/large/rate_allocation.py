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
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.input.columns import NO_LIMIT
from planner.models.gossip_rates.laplacian.matrices import incidence, sums_by_index
from planner.models.gossip_rates.proofs.duals import BudgetDuals
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.common.limits import uniform_calls, uniform_calls_plan

SWEEPS = 6
"""Dual updates per allocation; the duals are warm-started from the previous one."""
NEARLY_CAPPED = 0.9
"""Share of its maximum rate from which an edge's own limit counts as active."""
MIN_DUAL_SHARE = 1e-4
"""Lower limit on a dual, relative to the energy of its edges; from zero it could never rise."""
MIN_CALL_SHARE = 1e-3
"""Minimum share of an edge's calls that an end makes: from zero it could never rise."""
_UNBUDGETED_COST = 1e-4
"""Scale of the small dual cost that is given to an edge which is in no budget."""
_MIN_LOAD = 1e-4
"""Lower limit on a load by which rates are divided."""
_LOAD_TOLERANCE = 1e-12
"""Distance from 1 within which a load counts as exactly full."""
_MIN_DUAL_FACTOR = 0.1
"""Smallest factor by which a sweep of `_concurrency_duals` scales a dual, to keep it positive."""


class RateAllocator:
    """The budget matrix A of a graph without forbidden edges, and its current duals y.

    A has these blocks of rows, in this order and as far as the instance has them:

    1. Concurrency: for each of the n nodes, the exchanges that it runs at once.
    2. Clocks: for each node, the exchanges that it initiates, its "calls". Either end of an edge
       may call, so these rows depend on how each edge's rate is split between its ends.
    3. NICs: the utilisation of each NIC that has a rate.
    4. The total cost of all exchanges, in one row.

    In `view`, these are `concurrency`, `clock`, `nic_time` and `total`, or `None` where absent. An
    exchange on an edge lasts its `duration`, has its `cost`, and fills the NIC of each end for that
    node's `nic_time`, which is 0 for a NIC without a rate.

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
        self._concurrency_rows = slice(0, view.nodes)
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

        self._total_row = -1  # The last row, which is read only if there is a total budget.
        if view.total is not None:
            blocks.append(sparse.csr_array(view.cost[None] / view.total))

        self._matrix = sparse.vstack(blocks, format="csr")
        self._transpose = self._matrix.T  # It shares its entries with `_matrix`.
        self._membership = self._matrix.sign()  # 1 where an edge counts towards a budget.
        self.free_share: FloatArray = 1 - self._matrix @ view.min_rate
        self._dual = np.full(len(self.free_share), 1 / view.nodes)

        self.call_share = np.zeros(0)
        if view.clock is not None:
            # At first, each node divides its calls equally among its neighbours.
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
        return np.where(cost > 0, cost, _UNBUDGETED_COST / self.view.edges / self.view.max_rate)

    def _by_nic(self, by_row: FloatArray) -> FloatArray:
        """Return the values of the NICs' rows by node, shape (n,); zero for nodes without one."""
        return sums_by_index(self._nic_nodes, by_row[self._nic_rows], self.view.nodes)

    def balanced(self) -> FloatArray:
        """Return initial rates, shape (m,), that roughly maximise the product of all rates."""
        if self.view.clock is not None:
            return uniform_calls_plan(self.view).rate

        # Maximise the mean of log(rate). At the optimum, its derivative 1 / (m rate_e) equals the
        # edge's dual cost. Solve this for the rates, and repeat as the duals change.
        for _ in range(SWEEPS):
            rate = self.allocate(1 / (self.view.edges * self.dual_cost))
        return rate

    def allocate(self, desired: FloatArray) -> FloatArray:
        """Return rates that are close to `desired`, shape (m,), and fit the budgets.

        The currents are f = desired * sqrt(dual cost), which makes `desired` optimal at the present
        duals. The sweeps then move the duals until the rates just fill the budgets.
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
            if abs(load - 1).max() < _LOAD_TOLERANCE:
                break

            # The dual has a lower limit, since a budget that is never full would drive it to zero.
            energy_by_row = self._membership @ (current * current / rate)
            self._dual = np.maximum(self._dual * load * load, MIN_DUAL_SHARE * energy_by_row)
        return self.rescale(rate)

    def rescale(self, rate: FloatArray) -> FloatArray:
        """Return the rates scaled to fit the budgets, with the minimum rates left intact.

        Each edge's excess over its minimum rate is divided by the highest load among its budgets.
        Here a load is that of the excess alone, relative to the budget's `free_share`.
        """
        view = self.view
        excess = rate - view.min_rate
        excess_load = self._matrix @ excess / self.free_share
        scaled_excess = excess / self._highest_load_by_edge(excess_load)
        uncapped = view.min_rate + scaled_excess
        return np.asarray(np.minimum(uncapped, view.max_rate))

    def _highest_load_by_edge(self, load: FloatArray) -> FloatArray:
        """Return for each edge the highest load among the budgets of its ends and the total."""
        view = self.view
        highest = np.full(view.edges, _MIN_LOAD)
        if view.concurrency is not None:
            node_load = load[self._concurrency_rows]
            first_load, second_load = node_load[self._first_end], node_load[self._second_end]
            busier_end_load = np.maximum(first_load, second_load)
            highest = np.maximum(highest, busier_end_load)
        if view.clock is not None:
            highest = np.maximum(highest, load[self._clock_rows][view.ends].max(axis=1))
        if view.nic_time is not None:
            highest = np.maximum(highest, self._by_nic(load)[view.ends].max(axis=1))
        if view.total is not None:
            highest = np.maximum(highest, load[self._total_row])
        return highest

    def certificate_duals(self, coefficient: FloatArray, rate: FloatArray) -> BudgetDuals:
        """Return duals that bound coefficient @ x over all feasible rates x, given current rates.

        By LP duality, the bound is sum(y) if the duals "cover" every edge: A^T y >= coefficient.
        Small duals give a tight bound, so each kind of budget covers only what the kinds before it
        have left. The result is an estimate, which the caller raises where it falls short.

        The duals are returned for the budgets in their original units, so y becomes y / limit.
        `BudgetDuals` takes that of the total cost first, and then those of the nodes' concurrency.
        """
        view = self.view
        total_dual = 0.0
        if view.total is not None:
            total_dual = float(self._dual[self._total_row]) / view.total

        if view.concurrency is None and view.clock is None and view.nic_time is None:
            return self._duals_of_total_alone(coefficient, total_dual)

        # The total cost and the NICs keep their current duals.
        uncovered = self._required_cover(coefficient, rate) - total_dual * view.cost
        nic_duals = None
        if view.nic_time is not None:
            nic_duals = self._by_nic(self._dual)
            nic_cost = self._nic_time * nic_duals  # Per unit of rate at each node, shape (n,).
            uncovered = uncovered - nic_cost[view.ends].sum(axis=1)

        # Either end may call on an edge, so only the smaller of its two clock duals covers it.
        clock_duals = None
        if view.clock is not None:
            clock_duals = self._clock_duals(uncovered, view.clock)
            uncovered = uncovered - clock_duals[view.ends].min(axis=1)

        # A unit of rate occupies both ends i and j for `duration`. With their concurrency duals y_i
        # and y_j, it therefore costs (y_i + y_j) * duration.
        concurrency_duals = np.zeros(0)
        if view.concurrency is not None:
            concurrency_duals = self._concurrency_duals(uncovered / view.duration, view.concurrency)
        return BudgetDuals(total_dual, concurrency_duals, clock=clock_duals, nic=nic_duals)

    def _duals_of_total_alone(self, coefficient: FloatArray, current_dual: float) -> BudgetDuals:
        """Return the duals if the total cost is the only budget."""
        view = self.view
        no_node_duals = np.zeros(0)
        has_edge_limits = view.min_rate.any() or (view.max_rate < NO_LIMIT).any()
        if has_edge_limits:  # The closed form below needs edges that can take any rate.
            return BudgetDuals(current_dual, no_node_duals)

        # The whole budget is best spent on the edge with the largest coefficient per cost, so that
        # ratio is the optimal dual.
        return BudgetDuals(float((coefficient / view.cost).max()), no_node_duals)

    def _required_cover(self, coefficient: FloatArray, rate: FloatArray) -> FloatArray:
        """Return the part of each edge's coefficient that the budgets must cover, shape (m,).

        An edge near its maximum rate needs no more than its present dual cost, because the dual of
        that maximum covers the rest.
        """
        is_capped = rate > NEARLY_CAPPED * self.view.max_rate
        return np.where(is_capped, np.minimum(coefficient, self.dual_cost), coefficient)

    def _clock_duals(self, uncovered: FloatArray, clock: FloatArray) -> FloatArray:
        """Return a dual for each node's clock: the largest `uncovered` value among its edges."""
        view = self.view
        duals = np.zeros(view.nodes)
        np.maximum.at(duals, view.ends.ravel(), np.repeat(uncovered, 2))

        has_only_clock_rows = len(self._dual) <= view.nodes
        if has_only_clock_rows:
            return duals

        # Other budgets share the cover, so no clock takes more than its current dual.
        current_duals = self._dual[self._clock_rows] / clock
        return np.asarray(np.minimum(duals, current_duals))

    def _concurrency_duals(self, required: FloatArray, concurrency: FloatArray) -> FloatArray:
        """Return small node duals y with y_i + y_j >= `required` on every edge (i, j).

        A sweep multiplies y_i by the largest required / (y_i + y_j) among the edges of node i. One
        sweep reaches feasibility, and further sweeps only lower the duals.
        """
        dual: FloatArray = self._dual[self._concurrency_rows] / concurrency
        for _ in range(SWEEPS):
            ratio = required / (dual[self._first_end] + dual[self._second_end])
            factor = np.full(self.view.nodes, _MIN_DUAL_FACTOR)
            np.maximum.at(factor, self._first_end, ratio)
            np.maximum.at(factor, self._second_end, ratio)
            dual = dual * factor
        return dual
