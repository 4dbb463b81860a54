"""The restricted master LP of column generation on a fabric.

A *commodity* is a set of flows with the same candidate paths, which the LP routes as one flow.
x(c, p) is the share of commodity c on a known path p. The *delay* of a link is the fraction by
which it overruns a target time T:

    minimise    sum of delay(e) over the links e
    subject to  sum over p of x(c, p) = 1                                       for each c
                sum of demand(c) x(c, p) / (rate(e) T) over the paths on e <= 1 + delay(e)

Paths are listed in a `Routed`. Throughout the LP, its field `flow` holds the commodity, `route` the
number of the path among those of the commodity, and `size` the traffic on the path.
"""

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK, merge_subflows
from planner.solvers.flow_splitting.search.fabric.paths.program import (
    MIN_SHARE,
    Entries,
    SparseProgram,
    add_demand_rows,
    capacity_entries,
    concatenated,
    link_utilisation,
    subflows_of_shares,
)

MAX_SIMPLEX_COLUMNS = 1_500
"""Paths above which the interior-point method is used."""
MOVE_COST = 1e-4
"""Cost of moving traffic, relative to that of an overload."""


class RestrictedMaster:
    """The LP that minimises the sum of the links' delays on the paths known so far.

    A commodity has the number of its first flow. It keeps its `initial` paths until a shorter one
    is found for it, and only then becomes *active* in the LP. Paths are measured by `link_lengths`.

    The columns are the shares of the active commodities' paths, and then one delay per link.
    """

    def __init__(self, routes: Routes, initial: Routed, run: Run) -> None:
        self._routes = routes
        self._run = run
        first_flows, group_of_flow = routes.commodities()
        self._commodities = first_flows
        self.commodity_of_flow = first_flows[group_of_flow]

        self.amounts = merge_subflows(initial._replace(flow=self.commodity_of_flow[initial.flow]))
        """The current traffic of the commodities on their paths."""
        self._known_paths = self.amounts
        """All paths so far, with their initial traffic, which is zero on an added path."""
        self._demand = sum_by(self.amounts.flow, self.amounts.size, len(self.commodity_of_flow))
        self._is_active = np.zeros(len(self.commodity_of_flow), dtype=bool)

        self._dual = np.zeros(len(routes.rate))
        self._has_dual = np.zeros(len(routes.rate), dtype=bool)

    def link_lengths(self, utilisation: FloatArray) -> FloatArray:
        """Return dual / rate of each link, given its `utilisation` load / (rate T)."""
        # A link that has not been in the LP has no dual. If it is overloaded, the guess is 1, which
        # is the cost of a unit of delay.
        guessed_dual = np.where(utilisation > TIME_SLACK, 1.0, 0.0)
        dual = np.where(self._has_dual, self._dual, guessed_dual)
        return self._routes.times(dual)  # `times` divides each link's value by its rate.

    def improvable_commodities(self, length: FloatArray) -> IntArray:
        """Return the commodities whose shortest path is shorter than their mean used path."""
        routes, commodities, amounts = self._routes, self._commodities, self.amounts
        path_links = routes.links(amounts.flow, amounts.route)  # [hop, path]
        path_length = length[path_links].sum(axis=0)
        total_length = sum_by(amounts.flow, path_length * amounts.size, len(self._demand))
        mean_length = total_length[commodities] / self._demand[commodities]

        # Where the mean is zero no path can be shorter, so none is looked up.
        has_length = mean_length > 0
        candidates = commodities[has_length]
        saving = mean_length[has_length] - routes.distances(candidates, length)
        improvable: IntArray = candidates[saving > MIN_SHARE]  # Less is the solver's rounding.
        return improvable

    def add_columns(self, commodities: IntArray, paths: Routed) -> bool:
        """Activate some commodities and add their paths; return whether the LP has grown."""
        old_size = len(self._known_paths.flow), self._is_active.sum()
        self._known_paths = merge_subflows(self._known_paths, paths)
        self._is_active[commodities] = True
        return old_size != (len(self._known_paths.flow), self._is_active.sum())

    def minimise_delays(self, time: float) -> None:
        """Solve the LP, and keep its amounts and duals if the solver finds a solution."""
        paths = self._paths_of(self._is_active)
        if not len(paths.flow):
            return

        path_cost = np.zeros(len(paths.flow))
        max_share = np.full(len(paths.flow), np.inf)
        solution = self._solve(paths, path_cost, max_share, time)
        if solution is not None:
            self.amounts, links, duals = solution
            self._dual[links] = duals
            self._has_dual[links] = True

    def minimise_moves(self, time: float) -> None:
        """Once `time` is met, look for amounts that meet it too and are close to the initial ones.

        Each path has a column for the traffic that moves onto it, at a small cost. An initial path
        also has a column for the traffic that stays, which is free up to the initial amount.
        """
        moving = self._paths_of(self._is_active)
        if not len(moving.flow):
            return
        initial_traffic = moving.size
        staying = moving.take(np.flatnonzero(initial_traffic))

        # A move costs in proportion to the utilisation that it adds on its path's slowest link.
        # The coefficients are demand / (rate T), as an array [hop, path].
        _, entries = capacity_entries(self._routes, moving, self._demand, time)
        move_cost = MOVE_COST * entries.coefficient.max(axis=0)
        initial_share = staying.size / self._demand[staying.flow]

        path_cost = np.append(move_cost, np.zeros(len(staying.flow)))
        max_share = np.append(np.full(len(moving.flow), np.inf), initial_share)
        solution = self._solve(concatenated(moving, staying), path_cost, max_share, time)
        if solution is None:
            return

        amounts, _, _ = solution
        if self._routes.time(amounts) <= time * TIME_SLACK:
            self.amounts = amounts

    def _solve(
        self, paths: Routed, path_cost: FloatArray, max_share: FloatArray, time: float
    ) -> tuple[Routed, IntArray, FloatArray] | None:
        """Solve the LP with a column for each of `paths`; `None` if no solution is found.

        Returns the amounts of all commodities, the links that have a capacity row, and the
        non-negative duals of those rows.
        """
        routes = self._routes
        path_count = len(paths.flow)

        # The capacity rows come first. Inactive commodities only use up capacity.
        inactive = self._paths_of(~self._is_active)
        links, loads = capacity_entries(routes, paths, self._demand, time)
        link_row = np.arange(len(links))
        delays = Entries(row=link_row, column=path_count + link_row, coefficient=-1.0)
        program = SparseProgram()
        free_share = 1 - link_utilisation(routes, inactive, time)[links]
        program.add(free_share, loads, delays)  # The rows are load - delay <= free share.
        add_demand_rows(program, paths)

        cost = np.append(path_cost, np.ones(len(links)))
        column_upper = np.append(max_share, np.full(len(links), np.inf))
        method = "ipm" if path_count > MAX_SIMPLEX_COLUMNS else "simplex"
        outcome = program.solve(cost, column_upper, self._run, method=method)
        if outcome.values is None or outcome.duals is None:
            return None

        rerouted = subflows_of_shares(paths, outcome.values[:path_count], self._demand)
        # The solver's duals are at most 0, as more capacity cannot raise the cost.
        duals = np.maximum(-outcome.duals[: len(links)], 0.0)
        return merge_subflows(inactive, rerouted), links, duals

    def _paths_of(self, is_selected: BoolArray) -> Routed:
        """Return the known paths of the commodities that are marked in `is_selected`."""
        return self._known_paths.take(np.flatnonzero(is_selected[self._known_paths.flow]))
