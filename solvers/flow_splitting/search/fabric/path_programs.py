"""Path formulations on a multi-tier fabric: the flow LP by column generation, and a MILP.

In all programs, x(f, p) is the share of flow f on its path p, and T is a target time:

    demand      sum over p of x(f, p) = 1                                     for each flow
    capacity    sum of size(f) x(f, p) / (rate(e) T) over the paths on e <= 1 + delay   for each e

The delay is the relative excess of a link e over T. `generate_columns` solves the LP on all paths,
`optimise_sizes` solves it on given paths, and `solve_path_milp` adds a binary per flow and path,
to count subflows or to keep flows unsplit.

A list of paths has the type `Routed`. For each entry it holds a flow, a size, and a *route*, which
is the number of the path among those of its flow.
"""

from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.grouping import rank_by, sum_by
from planner.models.flow_splitting.evaluation.budgets import budgets
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.proofs.metric import route_metric
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import Outcome
from planner.solvers.flow_splitting.common.heuristics.construction import FIT_FACTOR, merge_subflows
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import wrap_around

MAX_NEW_PATHS = 6_000
"""Most paths that enter the LP in one round; a tuning value."""
MIN_NEW_PATHS_PER_COMMODITY = 3
"""A round takes so few commodities that each can get this many paths; a tuning value."""
MAX_SIMPLEX_COLUMNS = 1_500
"""Paths above which the interior-point method is used; a tuning value."""
MOVE_COST = 1e-4
"""Cost of moving traffic, relative to that of an overload."""
MIN_SHARE = 1e-9
"""Shares below this are rounding errors of the solver."""
NEGLIGIBLE_REMAINDER = 1e-12
"""Share of a path's amount below which the unfilled part is rounding error."""
MIN_TARGET_RATIO = 1 + 1e-11
"""A bound replaces the target time only if it is greater by more than this factor."""
TIE_BREAK = 1e-10
"""Weight of the terms that decide between equally short paths; link lengths are at most 1."""
SOLVER_OPTIONS = {f"{kind}_feasibility_tolerance": 1e-9 for kind in ("primal", "dual", "mip")}


class LpResult(NamedTuple):
    """One result of column generation. Exactly one field is set."""

    subflows: Routed | None
    """The final solution."""
    length: FloatArray | None
    """The lengths of the fabric's links that prove a better bound."""


class _Entries(NamedTuple):
    """Entries of a constraint matrix, as arrays or scalars that are broadcast together."""

    row: Any
    column: Any
    coefficient: Any


class _SparseProgram:
    """A sparse linear program with non-negative variables, built from blocks of rows."""

    def __init__(self) -> None:
        self.entries: list[tuple[Any, ...]] = []
        self.row_lower = np.zeros(0)
        self.row_upper = np.zeros(0)

    def add(self, upper: Any, *terms: _Entries, equal: bool | BoolArray = False) -> None:
        """Add the rows sum of `terms` <= `upper`, which are equations where `equal` is true.

        The terms number these rows from 0.
        """
        for row, column, coefficient in terms:
            entries = np.broadcast_arrays(row + len(self.row_upper), column, coefficient)
            self.entries.append(tuple(array.ravel() for array in entries))

        self.row_lower = np.append(self.row_lower, np.where(equal, upper, -np.inf))
        self.row_upper = np.append(self.row_upper, upper)

    def solve(
        self, cost: FloatArray, column_upper: FloatArray, run: Run, **settings: Any
    ) -> Outcome:
        """Minimise `cost` with HiGHS, with the variables between 0 and `column_upper`."""
        from scipy.sparse import csr_matrix

        from planner.solvers.engines.highs import solve_lp

        row, column, coefficient = map(np.concatenate, zip(*self.entries, strict=True))
        matrix = csr_matrix((coefficient, (row, column)), shape=(len(self.row_upper), len(cost)))
        matrix.eliminate_zeros()

        limits = self.row_lower, self.row_upper, np.zeros(len(cost)), column_upper
        return solve_lp(cost, matrix, *limits, run=run, options=SOLVER_OPTIONS, **settings)


def _capacity_entries(routes: Routes, paths: Routed, time: float) -> tuple[IntArray, _Entries]:
    """Return the links that the paths use, and the entries size / (rate * time) of their rows.

    A path has one link in each *tier*, which is a layer of links in one direction, such as all
    uplinks of the leaves. The entries are therefore arrays [tier, path].
    """
    links = routes.links(paths.flow, paths.route)
    used_links, row = np.unique(links, return_inverse=True)
    utilisation = paths.size / (routes.rate[links] * time)
    return used_links, _Entries(row.reshape(links.shape), np.arange(len(paths.flow)), utilisation)


def _add_demand_rows(program: _SparseProgram, paths: Routed) -> None:
    """Make the shares of each flow sum to one; they are the first columns of the program."""
    flows, row = np.unique(paths.flow, return_inverse=True)
    program.add(np.ones(len(flows)), _Entries(row, np.arange(len(paths.flow)), 1.0), equal=True)


def _utilisation(routes: Routes, subflows: Routed, time: float) -> FloatArray:
    """Return load / (rate * time) of each link. It fits up to `FIT_FACTOR`, just above 1."""
    return routes.times(routes.loads(subflows)) / time


def generate_columns(routes: Routes, subflows: Routed, time: float, run: Run) -> Iterator[LpResult]:
    """Split the flows freely so that they finish by `time`, or else as early as possible.

    The search starts from the routing `subflows`. The duals of the restricted master LP serve as
    link lengths, which price new paths and prove the metric bound
    sum(size * distance) / sum(length * rate). If that bound exceeds the target time, it becomes the
    next target (Dinkelbach 1967).

    Yields the link lengths of each better bound, and at last the subflows of the solution.
    """
    master = _RestrictedMaster(routes, subflows, run)
    rng = run.rng("paths")
    first_real_link = routes.first[0]  # The links before it are placeholders.

    while run.stopping() is None:
        utilisation = _utilisation(routes, master.amounts, time)
        if utilisation.max() <= FIT_FACTOR:
            master.minimise_moves(time)
            break

        length = master.link_lengths(utilisation)
        if not length.any():
            break
        length /= length.max()

        # If these lengths prove that the target is out of reach, their bound is the new target.
        real_link_length = length[first_real_link:]
        bound = route_metric(routes, real_link_length)
        has_new_target = bound > time * MIN_TARGET_RATIO
        if has_new_target:
            time = bound
            yield LpResult(subflows=None, length=real_link_length)

        # Pricing: a random sample of the commodities (groups of equivalent flows) that have a
        # shorter path enters the LP.
        improvable = master.improvable_commodities(length)
        entering = rng.permutation(improvable)[: MAX_NEW_PATHS // MIN_NEW_PATHS_PER_COMMODITY]
        new_paths = _shortest_paths(routes, entering, length, utilisation, rng)
        has_lp_grown = master.add_columns(entering, new_paths)
        if not has_lp_grown and not has_new_target:  # The next LP would repeat the last one.
            break

        master.minimise_delays(time)

    solution = _disaggregate(routes, subflows, master.commodity_of_flow, master.amounts)
    yield LpResult(subflows=solution, length=None)


class _RestrictedMaster:
    """The LP that minimises the sum of the links' delays on the paths known so far.

    Flows with the same candidate paths form a *commodity*, which the LP routes as a single flow.
    It has the number of its first flow. A commodity keeps its initial paths until a shorter one is
    found for it, and only then becomes *active* in the LP.

    The columns are the shares of the active commodities' paths, and then one delay per link.
    """

    def __init__(self, routes: Routes, initial: Routed, run: Run) -> None:
        self._routes = routes
        self._run = run
        self._commodities, index_of_flow = routes.commodities()
        self.commodity_of_flow = self._commodities[index_of_flow]

        self.amounts = merge_subflows(initial._replace(flow=self.commodity_of_flow[initial.flow]))
        """The current traffic of the commodities on their paths."""
        self._known_paths = self.amounts
        """All paths so far, each with its initial amount as its size."""
        self._demand = sum_by(self.amounts.flow, self.amounts.size, len(self.commodity_of_flow))
        self._is_active = np.zeros(len(self.commodity_of_flow), dtype=bool)

        self._dual = np.zeros(len(routes.rate))
        self._has_dual = np.zeros(len(routes.rate), dtype=bool)

    def link_lengths(self, utilisation: FloatArray) -> FloatArray:
        """Return dual / rate of each link."""
        # A link that has not been in the LP has no dual. If it is overloaded, the guess is 1, which
        # is the cost of a unit of delay.
        guessed_dual = np.where(utilisation > FIT_FACTOR, 1.0, 0.0)
        dual = np.where(self._has_dual, self._dual, guessed_dual)
        return self._routes.times(dual)  # `times` divides by the links' rates.

    def improvable_commodities(self, length: FloatArray) -> IntArray:
        """Return the commodities whose shortest path is shorter than their mean used path."""
        routes, commodities, amounts = self._routes, self._commodities, self.amounts
        path_length = length[routes.links(amounts.flow, amounts.route)].sum(axis=0)
        total_length = sum_by(amounts.flow, path_length * amounts.size, len(self._demand))
        mean_length = total_length[commodities] / self._demand[commodities]

        # Where the mean is zero no path can be shorter, so none is looked up.
        has_length = mean_length > 0
        candidates = commodities[has_length]
        saving = mean_length[has_length] - routes.distances(candidates, length)
        improvable: IntArray = candidates[saving > MIN_SHARE]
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
        staying = moving.take(np.flatnonzero(moving.size))

        # A move costs in proportion to the utilisation that it adds on its path's slowest link.
        _, entries = _capacity_entries(self._routes, self._with_whole_demand(moving), time)
        move_cost = MOVE_COST * entries.coefficient.max(axis=0)
        initial_share = staying.size / self._demand[staying.flow]

        path_cost = np.append(move_cost, np.zeros(len(staying.flow)))
        max_share = np.append(np.full(len(moving.flow), np.inf), initial_share)
        solution = self._solve(_concatenated(moving, staying), path_cost, max_share, time)
        if solution is None:
            return

        amounts, _, _ = solution
        if self._routes.time(amounts) <= time * FIT_FACTOR:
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
        links, loads = _capacity_entries(routes, self._with_whole_demand(paths), time)
        link_row = np.arange(len(links))
        delays = _Entries(link_row, path_count + link_row, -1.0)
        program = _SparseProgram()
        program.add(1 - _utilisation(routes, inactive, time)[links], loads, delays)
        _add_demand_rows(program, paths)

        cost = np.append(path_cost, np.ones(len(links)))
        column_upper = np.append(max_share, np.full(len(links), np.inf))
        method = "ipm" if path_count > MAX_SIMPLEX_COLUMNS else "simplex"
        outcome = program.solve(cost, column_upper, self._run, method=method)
        if outcome.values is None or outcome.duals is None:
            return None

        rerouted = _subflows_of_shares(paths, outcome.values[:path_count], self._demand)
        # The solver's duals are at most 0, as more capacity cannot raise the cost.
        duals = np.maximum(-outcome.duals[: len(links)], 0.0)
        return merge_subflows(inactive, rerouted), links, duals

    def _paths_of(self, is_selected: BoolArray) -> Routed:
        """Return the known paths of the commodities that are marked in `is_selected`."""
        return self._known_paths.take(np.flatnonzero(is_selected[self._known_paths.flow]))

    def _with_whole_demand(self, paths: Routed) -> Routed:
        """Return the paths with the sizes that they carry at a share of 1."""
        return paths._replace(size=self._demand[paths.flow])


def _concatenated(first: Routed, second: Routed) -> Routed:
    """Return the paths of `first`, followed by those of `second`."""
    return Routed._make(map(np.append, first, second))


def _shortest_paths(
    routes: Routes,
    flow: IntArray,
    length: FloatArray,
    utilisation: FloatArray,
    rng: np.random.Generator,
) -> Routed:
    """Return a few shortest working paths for each given flow, with size zero.

    Ties go to the paths with the less utilised links, or are broken at random.
    """
    paths_per_flow = min(routes.count, MAX_NEW_PATHS // max(1, len(flow)))
    weight = np.where(routes.rate > 0, length + TIE_BREAK * utilisation / utilisation.max(), np.inf)

    shortest = []
    for links in routes.blocks(flow):  # Link[tier, flow, route].
        distance = weight[links].sum(axis=0) + TIE_BREAK * rng.random(links.shape[1:])
        shortest.append(np.argsort(distance, axis=1)[:, :paths_per_flow].ravel())

    path_flow = np.repeat(flow, paths_per_flow)
    paths = Routed(path_flow, np.concatenate(shortest), np.zeros(len(path_flow)))

    # The width of a path is the rate of its slowest link, so it is zero if the path is down.
    return paths.take(np.flatnonzero(routes.width(paths.flow, paths.route)))


def _subflows_of_shares(paths: Routed, share: FloatArray, size: FloatArray) -> Routed:
    """Return subflows that divide size[flow] in proportion to the share[path] that a solver found.

    A flow of a few bytes beside gigabytes is below the solver's tolerance and may get no share at
    all. It then stays unsplit on the one of its `paths` that has the largest size.
    """
    # Give the share 1 to the largest path of each flow that the solver omitted.
    has_share = sum_by(paths.flow, np.where(share > MIN_SHARE, share, 0.0), len(size)) > 0
    omitted = np.flatnonzero(~has_share[paths.flow])
    omitted = omitted[np.argsort(-paths.size[omitted], kind="stable")]
    _, first_of_flow = np.unique(paths.flow[omitted], return_index=True)
    share = share.copy()
    share[omitted[first_of_flow]] = 1.0

    # Drop the negligible shares, and scale the rest so that they carry the entire flow.
    kept = np.flatnonzero(share > MIN_SHARE)
    flow = paths.flow[kept]
    total_share = sum_by(flow, share[kept], len(size))
    return Routed(flow, paths.route[kept], share[kept] / total_share[flow] * size[flow])


def _disaggregate(routes: Routes, subflows: Routed, commodity: IntArray, amounts: Routed) -> Routed:
    """Divide the `amounts` on the paths of each commodity among its flows, given commodity[flow].

    Initial `subflows` keep their paths as far as they fit into the amounts, the smallest first. The
    other subflows fill the remaining amounts by McNaughton's wrap-around rule.
    """
    # Give every initial path an entry in `amounts`, of size zero if the LP has abandoned it.
    initial_paths = Routed(commodity[subflows.flow], subflows.route, np.zeros_like(subflows.size))
    amounts = merge_subflows(amounts, initial_paths)

    # Merging has sorted `amounts` by commodity and route. Sort the subflows likewise, and then by
    # size. `path` is the entry in `amounts` of each subflow.
    path_key = commodity[subflows.flow] * routes.count + subflows.route
    order = np.lexsort((subflows.size, path_key))
    subflows = subflows.take(order)
    path = np.searchsorted(amounts.flow * routes.count + amounts.route, path_key[order])
    stays = _running_loads(path, subflows.size) <= amounts.size[path] * FIT_FACTOR

    # The paths with free capacity are the bins into which the other subflows are packed.
    unfilled = amounts.size - sum_by(path[stays], subflows.size[stays], len(amounts.size))
    is_bin = unfilled > NEGLIGIBLE_REMAINDER * amounts.size
    bins = amounts._replace(size=unfilled).take(np.flatnonzero(is_bin))

    # A tiny subflow can vanish in the rounding error of its commodity; it then keeps its path.
    has_bin = np.isin(commodity[subflows.flow], bins.flow)
    stays |= ~has_bin

    moved = subflows.take(np.flatnonzero(~stays))
    item, target_bin, size = wrap_around(commodity[moved.flow], moved.size, bins.flow, bins.size)
    pieces = Routed(moved.flow[item], bins.route[target_bin], size)
    return merge_subflows(subflows.take(np.flatnonzero(stays)), pieces)


def _running_loads(path: IntArray, size: FloatArray) -> FloatArray:
    """Return the load of each subflow's path, up to and including that subflow.

    `path` is sorted. The sizes [1, 2, 5, 4] on the paths [0, 0, 0, 1] give [1, 3, 8, 4].
    """
    running_sum = np.cumsum(size, dtype=np.longdouble)
    earlier_on_path = rank_by(path)
    first_on_path = np.arange(len(path)) - earlier_on_path
    sum_of_earlier_paths = (running_sum - size)[first_on_path]
    return np.asarray(running_sum - sum_of_earlier_paths)


def optimise_sizes(routes: Routes, subflows: Routed, time: float, run: Run) -> Routed:
    """Keep the paths of the subflows, and choose the sizes with the least delay beyond `time`."""
    program = _path_program(routes, subflows, time)
    path_count = len(subflows.flow)
    cost = np.append(np.zeros(path_count), 1.0)

    outcome = program.solve(cost, np.full(path_count + 1, np.inf), run, method="ipm")
    if outcome.values is None:
        return subflows
    return _subflows_of_shares(subflows, outcome.values[:path_count], routes.flows.size)


def _path_program(
    routes: Routes, paths: Routed, time: float, fixed_load: FloatArray | None = None
) -> _SparseProgram:
    """Return the capacity and demand rows; the columns are the path shares, then one delay.

    `fixed_load` is the load[link] of flows that are not in the program.
    """
    whole_flows = paths._replace(size=routes.flows.size[paths.flow])
    links, loads = _capacity_entries(routes, whole_flows, time)
    delay = _Entries(np.arange(len(links)), len(paths.flow), -1.0)
    fixed_utilisation = np.zeros(len(links))
    if fixed_load is not None:
        fixed_utilisation = routes.times(fixed_load)[links] / time

    program = _SparseProgram()
    program.add(1 - fixed_utilisation, loads, delay)
    _add_demand_rows(program, paths)
    return program


def solve_path_milp(
    view: View, routes: Routes, fixed: Routed, time: float, run: Run, old: Routed | None = None
) -> tuple[Routed | None, Outcome]:
    """Route flows by a MILP that respects the view's rule of splitting and limits on subflows.

    `view.splitting` is `free` (any shares), `equal` (equal shares) or `whole` (one path per flow).

    Parameters
    ----------
    fixed
        Subflows that stay as they are. The MILP routes all other flows.
    time
        The target time.
    old
        If `None`, the MILP minimises the delay beyond `time`. Otherwise it allows no delay, and
        minimises the number of subflows that differ from these in path or size.

    Returns
    -------
    The subflows of all flows, or `None` if no solution was found, and the solver's outcome.
    """
    milp = _PathMilp(view, routes, fixed, time, old)
    milp.add_share_only_if_used()
    if old is not None:
        milp.add_path_capacities()
        milp.add_one_subflow_per_path()
    if view.splitting == "equal":
        milp.add_equal_shares()
    milp.add_subflow_budgets()

    outcome = milp.minimise_delay(run) if old is None else milp.minimise_new_subflows(run)
    if outcome.values is None:
        return None, outcome
    return merge_subflows(fixed, milp.subflows(outcome.values)), outcome


class _PathMilp:
    """The MILP of `solve_path_milp`; the constructor adds the capacity and demand rows.

    The *candidates* are a new subflow on every working path of the flows to be routed, followed by
    the old subflows of these flows whose paths still work. The columns are, in order:

    - x, the share of its flow that each candidate carries;
    - the delay, which is common to all links;
    - y, a binary that says whether each candidate is used;
    - s, for each flow the share of one subflow, which matters only for equal splits.
    """

    def __init__(
        self, view: View, routes: Routes, fixed: Routed, time: float, old: Routed | None
    ) -> None:
        self._view = view
        self._routes = routes
        self._fixed = fixed
        self._time = time

        flows = np.setdiff1d(routes.routed, fixed.flow)
        candidates = _working_paths(routes, flows)
        self._new_count = len(candidates.flow)
        if old is not None:
            is_usable = np.isin(old.flow, flows) & (routes.width(old.flow, old.route) > 0)
            candidates = _concatenated(candidates, old.take(np.flatnonzero(is_usable)))
        self._candidates = candidates

        count = len(candidates.flow)
        self._x_column = np.arange(count)
        self._delay_column = count
        self._y_column = self._x_column + count + 1
        self._s_column = 2 * count + 1 + np.searchsorted(flows, candidates.flow)
        self._column_count = 2 * count + 1 + len(flows)

        self._flow_size = routes.flows.size[candidates.flow]
        self._max_share = candidates.size / self._flow_size
        """By candidate: 1 for a new subflow, and the present share for an old one."""
        is_old = np.arange(count) >= self._new_count
        self._has_fixed_size = is_old | (view.splitting == "whole")

        self._program = _path_program(routes, candidates, time, routes.loads(fixed))

    def add_share_only_if_used(self) -> None:
        """Add x <= max_share * y, with equality for a candidate of fixed size."""
        terms = (self._x_column, 1.0), (self._y_column, -self._max_share)
        self._add_row_per_candidate(terms, upper=0.0, equal=self._has_fixed_size)

    def add_path_capacities(self) -> None:
        """Add x <= capacity * y, the share that a path's slowest link carries without a delay."""
        slowest_rate = self._routes.width(self._candidates.flow, self._candidates.route)
        capacity = slowest_rate * self._time * FIT_FACTOR / self._flow_size
        terms = (self._x_column, 1.0), (self._y_column, -np.minimum(capacity, 1.0))
        self._add_row_per_candidate(terms, upper=0.0)

    def add_one_subflow_per_path(self) -> None:
        """Let each path hold either its old subflow or a new one."""
        path_key = self._candidates.flow * self._routes.count + self._candidates.route
        distinct_paths, row = np.unique(path_key, return_inverse=True)
        self._program.add(np.ones(len(distinct_paths)), _Entries(row, self._y_column, 1.0))

    def add_equal_shares(self) -> None:
        """Add s - (1 - y) <= x <= s, so that every used candidate carries its flow's share s."""
        x, y, s = self._x_column, self._y_column, self._s_column
        self._add_row_per_candidate([(x, 1.0), (s, -1.0)], upper=0.0)
        self._add_row_per_candidate([(x, -1.0), (s, 1.0), (y, 1.0)], upper=1.0)

    def add_subflow_budgets(self) -> None:
        """Limit the subflows of each owner of a budget: a flow, a host or the whole step.

        An owner may have one subflow for each of its flows, plus spare[owner]. Fixed subflows
        count too.
        """
        routes = self._routes
        candidate_flow = self._candidates.flow
        for _, owner, spare in budgets(self._view.limits, routes.flows):
            flow_count = np.bincount(owner[routes.routed], minlength=len(spare))
            fixed_count = np.bincount(owner[self._fixed.flow], minlength=len(spare))
            max_subflows = np.minimum(spare + flow_count - fixed_count, len(candidate_flow))
            self._program.add(max_subflows, _Entries(owner[candidate_flow], self._y_column, 1.0))

    def minimise_delay(self, run: Run) -> Outcome:
        """Solve for the least delay."""
        return self._minimise_sum(self._delay_column, max_delay=np.inf, run=run)

    def minimise_new_subflows(self, run: Run) -> Outcome:
        """Solve for the fewest new subflows, without a delay."""
        return self._minimise_sum(self._y_column[: self._new_count], max_delay=0.0, run=run)

    def subflows(self, values: FloatArray) -> Routed:
        """Return the subflows of the routed flows, given the value of each column."""
        is_used = values[self._y_column].round()
        if self._view.splitting == "free":
            # Remove solver noise: take a fixed share as it is, and 0 for an unused candidate.
            x = np.where(self._has_fixed_size, self._max_share, values[self._x_column])
            share = x * is_used
        else:
            # The used paths of a flow get equal shares, which are then scaled to a sum of 1.
            share = is_used
        return _subflows_of_shares(self._candidates, share, self._routes.flows.size)

    def _add_row_per_candidate(
        self,
        terms: Iterable[tuple[IntArray, FloatArray | float]],
        upper: float,
        *,
        equal: bool | BoolArray = False,
    ) -> None:
        """Add sum of `terms` <= `upper` for each candidate; a term is (column, coefficient)."""
        row = np.arange(len(self._candidates.flow))
        entries = [_Entries(row, column, coefficient) for column, coefficient in terms]
        self._program.add(np.full(len(row), upper), *entries, equal=equal)

    def _minimise_sum(self, columns: IntArray | int, max_delay: float, run: Run) -> Outcome:
        cost = np.zeros(self._column_count)
        cost[columns] = 1.0
        column_upper = np.ones(self._column_count)
        column_upper[self._delay_column] = max_delay
        is_integer = np.isin(np.arange(self._column_count), self._y_column)
        return self._program.solve(cost, column_upper, run, integrality=is_integer)


def _working_paths(routes: Routes, flows: IntArray) -> Routed:
    """Return every working path of some flows, each with the size of its whole flow."""
    slowest_rate = routes.rate[routes.every(flows)].min(axis=0)  # By [flow, route].
    position, route = np.nonzero(slowest_rate)
    return Routed(flows[position], route, routes.flows.size[flows[position]])
