"""Path formulations on a multi-tier fabric: the flow LP by column generation, and a MILP.

In all programs, x(f, p) is the share of flow f on its path p, and T is a target time:

    demand      sum over p of x(f, p) = 1                                     for each flow
    capacity    sum of size(f) x(f, p) / (rate(e) T) over the paths on e <= 1 + delay   for each e

The delay is the relative excess of a link e over T. `generate_columns` solves the LP on all paths,
`optimise_sizes` solves it on given paths, and `solve_path_milp` adds a binary per flow and path,
to count subflows or to keep flows unsplit.

A route is the number of one of a flow's paths, from 0 to `routes.count` - 1. A list of paths has
the type `Routed`, which holds a flow, a route and a size for each entry. A path has one link in
each tier, which is a layer of links in one direction, such as all uplinks of the leaves. The links
of a list of paths are therefore an array [tier, path].
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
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
TIE_BREAK = 1e-10
"""Weight of the terms that decide between equally short paths; link lengths are at most 1."""
SOLVER_OPTIONS = {f"{kind}_feasibility_tolerance": 1e-9 for kind in ("primal", "dual", "mip")}


class LpResult(NamedTuple):
    """One result of column generation. Exactly one field is set."""

    subflows: Routed | None
    """The final solution."""
    length: FloatArray | None
    """Link lengths that prove a better bound, without the placeholder links of `Routes`."""


class _Entries(NamedTuple):
    """Entries of a constraint matrix, as arrays or scalars that are broadcast together."""

    row: Any
    column: Any
    coefficient: Any


class _MasterSolution(NamedTuple):
    """An optimal solution of the restricted master LP."""

    amounts: Routed
    """The traffic of the commodities on their paths."""
    links: IntArray
    """The links that have a capacity row."""
    duals: FloatArray
    """The non-negative dual variable of each of those rows."""


class _SparseProgram:
    """A sparse linear program with non-negative variables, built from blocks of rows."""

    def __init__(self) -> None:
        self.entries: list[tuple[Any, ...]] = []
        self.row_lower = np.zeros(0)
        self.row_upper = np.zeros(0)

    def add(self, upper: Any, *terms: _Entries, equal: bool = False) -> None:
        """Add the rows sum of `terms` <= `upper`, or = `upper`; terms number these rows from 0."""
        for row, column, coefficient in terms:
            entries = np.broadcast_arrays(row + len(self.row_upper), column, coefficient)
            self.entries.append(tuple(array.ravel() for array in entries))

        lower = upper if equal else upper - np.inf  # Minus infinity, in the shape of `upper`.
        self.row_lower = np.append(self.row_lower, lower)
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
    """Return the links that the paths use, and size / (rate * time)[tier, path] in their rows."""
    links = routes.links(paths.flow, paths.route)
    used_links, row = np.unique(links, return_inverse=True)
    utilisation = paths.size / (routes.rate[links] * time)
    return used_links, _Entries(row.reshape(links.shape), np.arange(len(paths.flow)), utilisation)


def _add_demand_rows(program: _SparseProgram, paths: Routed) -> None:
    """Make the shares of each flow sum to one; they are the first columns of the program."""
    flows, row = np.unique(paths.flow, return_inverse=True)
    program.add(np.ones(len(flows)), _Entries(row, np.arange(len(paths.flow)), 1.0), equal=True)


def generate_columns(routes: Routes, subflows: Routed, time: float, run: Run) -> Iterator[LpResult]:
    """Split the flows freely so that they finish by `time`, or else as early as possible.

    The restricted master minimises the sum of the links' delays on the paths known so far. Its
    duals serve as link lengths, which price new paths and prove the metric bound
    sum(size * distance) / sum(length * rate). If that bound exceeds the target time, it becomes the
    next target (Dinkelbach 1967).

    Flows with the same candidate paths form a commodity. It keeps its paths in the initial routing
    `subflows` until a shorter path is found for it, and only then becomes active in the LP.

    Yields the link lengths of each better bound, and at last the subflows of the solution.
    """
    # A commodity is identified by the number of one of its flows. So in `amounts` (the current
    # traffic) and `known_paths` (the LP's columns), the field `flow` holds a commodity. The sizes
    # of `known_paths` remain the initial amounts, since new paths are added with size zero.
    commodities, index_of_flow = routes.commodities()
    commodity_of_flow = commodities[index_of_flow]
    amounts = merge_subflows(subflows._replace(flow=commodity_of_flow[subflows.flow]))
    known_paths = amounts
    demand = sum_by(amounts.flow, amounts.size, len(commodity_of_flow))
    is_active = np.zeros(len(commodity_of_flow), dtype=bool)

    dual = np.zeros(len(routes.rate))
    has_row = np.zeros(len(routes.rate), dtype=bool)
    rng = run.rng("paths")

    while run.stopping() is None:
        # `routes.times` divides a value of each link by the link's rate.
        utilisation = routes.times(routes.loads(amounts)) / time
        if utilisation.max() <= FIT_FACTOR:  # The limit is 1, plus a margin for rounding errors.
            # The target is met. Prefer a solution that moves little traffic off its initial paths.
            closest = _solve_master(routes, known_paths, is_active, time, run, minimise_moves=True)
            if closest is not None and routes.time(closest.amounts) <= time * FIT_FACTOR:
                amounts = closest.amounts
            break

        # The length of a link is dual / rate. A link that is not yet in the LP has no dual. If it
        # is overloaded, the guess is 1, which is the cost of a unit of delay.
        guessed_dual = np.where(utilisation > FIT_FACTOR, 1.0, 0.0)
        length = routes.times(np.where(has_row, dual, guessed_dual))
        if not length.any():
            break
        length /= length.max()

        # If these lengths prove that the target is out of reach, their bound is the new target.
        # The proof omits the links before `routes.first[0]`. They are placeholders, for a tier that
        # a path skips and for a path that does not exist.
        real_link_length = length[routes.first[0] :]
        bound = route_metric(routes, real_link_length)
        has_new_target = bound > time * (1 + 1e-11)
        if has_new_target:
            time = bound
            yield LpResult(subflows=None, length=real_link_length)

        # Pricing: a random sample of the commodities that have a shorter path enters the LP.
        improvable = _improvable_commodities(routes, commodities, amounts, demand, length)
        entering = rng.permutation(improvable)[: MAX_NEW_PATHS // MIN_NEW_PATHS_PER_COMMODITY]
        old_lp_size = len(known_paths.flow), is_active.sum()
        new_paths = _shortest_paths(routes, entering, length, utilisation, rng)
        known_paths = merge_subflows(known_paths, new_paths)
        is_active[entering] = True
        has_lp_grown = old_lp_size != (len(known_paths.flow), is_active.sum())
        if not has_lp_grown and not has_new_target:  # The next LP would repeat the last one.
            break

        solution = _solve_master(routes, known_paths, is_active, time, run)
        if solution is not None:
            amounts = solution.amounts
            dual[solution.links] = solution.duals
            has_row[solution.links] = True

    yield LpResult(
        subflows=_disaggregate(routes, subflows, commodity_of_flow, amounts), length=None
    )


def _improvable_commodities(
    routes: Routes, commodities: IntArray, amounts: Routed, demand: FloatArray, length: FloatArray
) -> IntArray:
    """Return the commodities whose shortest path is shorter than the mean of their used paths."""
    path_length = length[routes.links(amounts.flow, amounts.route)].sum(axis=0)
    total_length = sum_by(amounts.flow, path_length * amounts.size, len(demand))

    # The saving is the mean length of the used paths, weighted by traffic, less the length of the
    # shortest path. Where the mean is zero no path can be shorter, so none is looked up.
    saving = total_length[commodities] / demand[commodities]
    has_length = saving > 0
    saving[has_length] -= routes.distances(commodities[has_length], length)
    improvable: IntArray = commodities[saving > MIN_SHARE]
    return improvable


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


def _solve_master(
    routes: Routes,
    known_paths: Routed,
    is_active: Any,
    time: float,
    run: Run,
    *,
    minimise_moves: bool = False,
) -> _MasterSolution | None:
    """Solve the restricted master, whose columns are the path shares and then a delay per link.

    The sizes of `known_paths` are the initial amounts, which commodities keep unless `is_active`.
    With `minimise_moves`, traffic has a small cost unless it stays on its initial path.
    Returns `None` if no commodity is active, or if the solver found no solution.
    """
    fixed = known_paths.take(np.flatnonzero(~is_active[known_paths.flow]))
    paths = known_paths.take(np.flatnonzero(is_active[known_paths.flow]))
    if not len(paths.flow):
        return None

    demand = sum_by(paths.flow, paths.size, len(is_active))
    distinct_count = len(paths.flow)
    if minimise_moves:
        # Each initial path gets a second column, for the traffic that stays on it. That column has
        # no cost, and is limited to the initial amount. Traffic in any other column has moved.
        initial_paths = np.flatnonzero(paths.size)
        paths = paths.take(np.append(np.arange(distinct_count), initial_paths))
    path_count = len(paths.flow)

    # The capacity rows come first. The variables are shares, so the coefficients of a path are
    # those of its commodity's whole demand. Inactive commodities only use up capacity.
    links, loads = _capacity_entries(routes, paths._replace(size=demand[paths.flow]), time)
    link_row = np.arange(len(links))
    delays = _Entries(link_row, path_count + link_row, -1.0)
    fixed_utilisation = routes.times(routes.loads(fixed))[links] / time
    program = _SparseProgram()
    program.add(1 - fixed_utilisation, loads, delays)
    _add_demand_rows(program, paths)

    cost = np.append(np.zeros(path_count), np.ones(len(links)))
    column_upper = np.full(path_count + len(links), np.inf)
    if minimise_moves:
        # A move costs in proportion to the utilisation that it adds on its path's slowest link.
        bottleneck_utilisation = loads.coefficient[:, :distinct_count].max(axis=0)
        cost[:distinct_count] = MOVE_COST * bottleneck_utilisation
        initial_share = paths.size / demand[paths.flow]
        column_upper[distinct_count:path_count] = initial_share[distinct_count:]

    method = "ipm" if path_count > MAX_SIMPLEX_COLUMNS else "simplex"
    outcome = program.solve(cost, column_upper, run, method=method)
    if outcome.values is None or outcome.duals is None:
        return None

    rerouted = _subflows_of_shares(paths, outcome.values[:path_count], demand)
    # The solver's duals are at most 0, as more capacity cannot raise the cost. They are negated.
    duals = np.maximum(-outcome.duals[: len(links)], 0.0)
    return _MasterSolution(merge_subflows(fixed, rerouted), links, duals)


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
    flow, route, share = paths._replace(size=share).take(np.flatnonzero(share > MIN_SHARE))
    total_share = sum_by(flow, share, len(size))
    return Routed(flow, route, share / total_share[flow] * size[flow])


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

    # The load of a path up to and including each subflow is a running sum that restarts per path.
    # If the sizes 1, 2 and 5 are on a path with the amount 4, the loads are 1, 3 and 8, so the
    # first two subflows stay. `rank_by` counts the earlier subflows on the same path.
    running_sum = np.cumsum(subflows.size, dtype=np.longdouble)
    first_on_path = np.arange(len(path)) - rank_by(path)
    load = running_sum - (running_sum - subflows.size)[first_on_path]
    stays = load <= amounts.size[path] * FIT_FACTOR

    # The paths with free capacity are the bins into which the other subflows are packed.
    unfilled = amounts.size - sum_by(path[stays], subflows.size[stays], len(amounts.size))
    bins = amounts._replace(size=unfilled).take(np.flatnonzero(unfilled > 1e-12 * amounts.size))
    # A tiny subflow can vanish in the rounding error of its commodity; it then keeps its path.
    stays |= ~np.isin(commodity[subflows.flow], bins.flow)

    moved = subflows.take(np.flatnonzero(~stays))
    item, target_bin, size = wrap_around(commodity[moved.flow], moved.size, bins.flow, bins.size)
    pieces = Routed(moved.flow[item], bins.route[target_bin], size)
    return merge_subflows(subflows.take(np.flatnonzero(stays)), pieces)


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
    size = routes.flows.size
    free_flows = np.setdiff1d(routes.routed, fixed.flow)

    # The candidates are a new subflow on every working path, followed by the usable old subflows.
    slowest_rate = routes.rate[routes.every(free_flows)].min(axis=0)  # By [free flow, route].
    position, route = np.nonzero(slowest_rate)
    paths = Routed(free_flows[position], route, size[free_flows[position]])
    new_count = len(paths.flow)
    if old is not None:
        is_usable = np.isin(old.flow, free_flows) & (routes.width(old.flow, old.route) > 0)
        usable_old = old.take(np.flatnonzero(is_usable))
        paths = Routed._make(map(np.append, paths, usable_old))  # Concatenates field by field.
    path_count = len(paths.flow)

    # The columns are, in order:
    # - x, the share of its flow that each candidate carries;
    # - the delay, which is common to all links;
    # - y, a binary that says whether each candidate is used;
    # - s, for each flow the share of one subflow, which matters only for equal splits.
    x_column = np.arange(path_count)
    delay_column = path_count
    y_column = x_column + path_count + 1
    column_count = 2 * path_count + 1 + len(free_flows)

    program = _path_program(routes, paths, time, routes.loads(fixed))

    # The blocks that link x to y and s have one row per candidate.
    row = np.arange(path_count)
    zeros = np.zeros(path_count)
    x = _Entries(row, x_column, 1.0)

    # x <= max_share * y, where max_share is 1 for a new subflow, and the present share for an old
    # one. Unsplittable flows and old subflows have a fixed size, so their rows become equations:
    # the lower limit of x - max_share * y is raised to 0.
    max_share = paths.size / size[paths.flow]
    has_fixed_size = (row >= new_count) | (view.splitting == "whole")
    program.add(zeros, x, _Entries(row, y_column, -max_share))
    lower_of_added_rows = program.row_lower[-path_count:]  # A view into the program.
    lower_of_added_rows[has_fixed_size] = 0.0

    if old is not None:
        # Without a delay, a share is also limited by the slowest link of its path.
        capacity = routes.width(paths.flow, paths.route) * time * FIT_FACTOR / size[paths.flow]
        program.add(zeros, x, _Entries(row, y_column, -np.minimum(capacity, 1.0)))

        # A path holds either its old subflow or a new one. Every working path has exactly one new
        # candidate, so there are `new_count` such rows.
        _, distinct_path = np.unique(paths.flow * routes.count + paths.route, return_inverse=True)
        program.add(np.ones(new_count), _Entries(distinct_path, y_column, 1.0))

    if view.splitting == "equal":
        # s - (1 - y) <= x <= s, so every chosen path carries the common share s of its flow.
        s_column = 2 * path_count + 1 + np.searchsorted(free_flows, paths.flow)
        program.add(zeros, x, _Entries(row, s_column, -1.0))
        program.add(
            zeros + 1,
            _Entries(row, x_column, -1.0),
            _Entries(row, s_column, 1.0),
            _Entries(row, y_column, 1.0),
        )

    # A budget limits the subflows of each owner, which is a flow, a host or the whole step. An
    # owner may have one subflow for each of its flows, plus spare[owner]. Fixed subflows count too.
    for _, owner, spare in budgets(view.limits, routes.flows):
        flow_count = np.bincount(owner[routes.routed], minlength=len(spare))
        fixed_count = np.bincount(owner[fixed.flow], minlength=len(spare))
        max_subflows = np.minimum(spare + flow_count - fixed_count, path_count)
        program.add(max_subflows, _Entries(owner[paths.flow], y_column, 1.0))

    cost, column_upper = _milp_objective(
        column_count, delay_column, counted=None if old is None else y_column[:new_count]
    )
    is_integer = np.isin(np.arange(column_count), y_column)
    outcome = program.solve(cost, column_upper, run, integrality=is_integer)
    if outcome.values is None:
        return None, outcome

    # Unless flows split freely, y serves as the share: scaling the shares of a flow to a sum of 1
    # then gives its chosen paths equal parts. With free splits, an old subflow takes its exact
    # share instead of the solver's x, and the factor y removes any noise on unused paths.
    share = outcome.values[y_column].round()
    if view.splitting == "free":
        share = np.where(has_fixed_size, max_share, outcome.values[x_column]) * share
    return merge_subflows(fixed, _subflows_of_shares(paths, share, size)), outcome


def _milp_objective(
    column_count: int, delay_column: int, counted: IntArray | None
) -> tuple[FloatArray, FloatArray]:
    """Return cost[column] and upper bound[column].

    They minimise the sum of the `counted` columns at zero delay, or the delay if that is `None`.
    """
    cost = np.zeros(column_count)
    column_upper = np.ones(column_count)
    if counted is None:
        cost[delay_column] = 1.0
        column_upper[delay_column] = np.inf
    else:
        cost[counted] = 1.0
        column_upper[delay_column] = 0.0
    return cost, column_upper
