"""Rates within the limits that carry given currents with the least loss, and prices of the limits.

The least sum of f_e^2 / rate_e has rate_e = f_e / sqrt(what a unit of that rate pays the limits),
cut off at the least and the most rate. A load thus falls with the root of its price, and prices are
multiplied by the squares of their loads until these are 1, as in matrix scaling (Sinkhorn 1964).
With clocks, the two ends of an edge share its calls, and the shares move to the cheaper end.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.matrices import incidence
from planner.models.gossip_rates.proofs.prices import Prices
from planner.models.gossip_rates.view import NO_LIMIT, View
from planner.solvers.gossip_rates.limits import even_calls, even_plan

SWEEPS = 6
"""Changes of the prices for one set of currents; they begin where the last ended."""
CHEAPEST = 1e-4
"""Least price of a limit as a share of the loss on its edges: from zero it could never rise."""
FEWEST_CALLS = 1e-3
"""Least share of an edge's calls that an end makes: from zero it could never rise."""


class Allotment:
    """The limits of a network whose edges are all usable, with prices that are kept up to date."""

    def __init__(self, view: View) -> None:
        from scipy import sparse

        self.view = view
        self._first, self._second = view.ends.T.copy()
        rows = [sparse.csr_array((0, view.edges))]
        touches = abs(incidence(view.nodes, view.ends))
        if view.concurrency is not None:
            rows.append(touches * view.duration / view.concurrency[:, None])
        if view.clock is not None:
            rows.append(touches)
        if view.total is not None:
            rows.append(sparse.csr_array(view.cost[None] / view.total))
        # Workers first, then clocks, the total last; each row times the rates is at most 1.
        self._rows = sparse.vstack(rows, format="csr")
        self._columns, self._members = self._rows.T, self._rows.sign()
        self.spare: FloatArray = 1 - self._rows @ view.least
        """Share of each limit that the least rates leave."""
        self._price = np.full(len(self.spare), 1 / view.nodes)
        first_clock = 0 if view.concurrency is None else view.nodes
        self._clocks = slice(first_clock, first_clock + view.nodes)
        self.calling = np.zeros(0)
        """Share of each rate that the first end initiates, (m,); empty without clocks."""
        if view.clock is not None:
            rate, calls = even_calls(view)
            self._set_calling(calls / rate, view.clock)

    def _set_calling(self, calling: FloatArray, clock: FloatArray) -> None:
        """Write the shares of the calls into the rows of the clocks, which `_columns` shares."""
        self.calling = calling
        starts = self._rows.indptr[self._clocks.start : self._clocks.stop + 1]
        entries = slice(starts[0], starts[-1])
        node, edge = np.repeat(np.arange(len(clock)), np.diff(starts)), self._rows.indices[entries]
        share = np.where(self._first[edge] == node, calling[edge], 1 - calling[edge])
        self._rows.data[entries] = share / clock[node]

    def _shift_calls(self, before: FloatArray, clock: FloatArray) -> None:
        """Move calls from the shares `before`: each end's fall with the root of its price."""
        root = np.sqrt(self._price[self._clocks] / clock)
        first, second = before / root[self._first], (1 - before) / root[self._second]
        self._set_calling(np.clip(first / (first + second), FEWEST_CALLS, 1 - FEWEST_CALLS), clock)

    @property
    def paid(self) -> FloatArray:
        """What a unit of each rate pays the limits, (m,); next to nothing where none is shared."""
        if not len(self._price):
            return CHEAPEST / self.view.edges / self.view.most
        return np.asarray(self._columns @ self._price)

    def even(self) -> FloatArray:
        """Return the rates of the greatest product, roughly: each edge pays the same, (m,)."""
        if self.view.clock is not None:
            return even_plan(self.view).rate
        for _ in range(SWEEPS):
            rate = self.fitted(1 / (self.view.edges * self.paid))
        return rate

    def fitted(self, wish: FloatArray) -> FloatArray:
        """Return rates within all limits for currents that ask for `wish` at today's prices."""
        view, current = self.view, wish * np.sqrt(self.paid)
        if not len(self._price):
            return view.most
        calling = self.calling
        for _ in range(SWEEPS):
            if view.clock is not None:
                self._shift_calls(calling, view.clock)
            rate = np.clip(current / np.sqrt(self.paid), view.least, view.most)
            load = self._rows @ rate
            if abs(load - 1).max() < 1e-12:
                break
            lowest = CHEAPEST * (self._members @ (current * current / rate))
            self._price = np.maximum(self._price * load * load, lowest)
        return self.within(rate)

    def within(self, rate: FloatArray) -> FloatArray:
        """Return rates whose excess over the least is scaled to the tightest limit of each edge."""
        view, excess = self.view, rate - self.view.least
        load, over = self._rows @ excess / self.spare, np.full(view.edges, CHEAPEST)
        if view.concurrency is not None:
            over = np.maximum(over, np.maximum(load[self._first], load[self._second]))
        if view.clock is not None:
            over = np.maximum(over, load[self._clocks][view.ends].max(axis=1))
        if view.total is not None:
            over = np.maximum(over, load[-1])
        return np.asarray(np.minimum(view.least + excess / over, view.most))

    def prices(self, worth: FloatArray, rate: FloatArray) -> Prices:
        """Return low prices that pay for what edges are worth at some rates, both (m,).

        A price is multiplied by the largest ratio of worth and payment on its edges. After one such
        sweep all edges are paid for, and from then on prices only fall.
        """
        view, total, node = self.view, 0.0, np.zeros(0)
        if view.total is not None:
            total = float(self._price[-1]) / view.total
        if view.concurrency is None and view.clock is None:
            # With no limit of their own, edges raise the price to just what they need.
            held = view.least.any() or (view.most < NO_LIMIT).any()
            return Prices(total if held else float((worth / view.cost).max()), node)
        # An edge near its most rate pays the rest itself.
        worth = np.where(rate > 0.9 * view.most, np.minimum(worth, self.paid), worth)
        due, clock = worth - total * view.cost, None
        if view.clock is not None:
            # No clock need cost more than its best edge is worth; alone it must cost as much.
            clock = np.zeros(view.nodes)
            np.maximum.at(clock, view.ends.ravel(), np.repeat(due, 2))
            if len(self._price) > view.nodes:
                clock = np.minimum(clock, self._price[self._clocks] / view.clock)
            due = due - clock[view.ends].min(axis=1)
        if view.concurrency is None:
            return Prices(total, node, clock=clock)
        node, due = self._price[: view.nodes] / view.concurrency, due / view.duration
        for _ in range(SWEEPS):
            short, factor = due / (node[self._first] + node[self._second]), np.full(view.nodes, 0.1)
            np.maximum.at(factor, self._first, short)
            np.maximum.at(factor, self._second, short)
            node = node * factor
        return Prices(total, node, clock=clock)
