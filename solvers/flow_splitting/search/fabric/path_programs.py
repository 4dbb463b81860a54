"""Path formulations on a multi-tier fabric: the flow LP by column generation, and a MILP.

A variable is the share of a flow on one path, and each link's row is scaled by what the link
carries in a target time. `generate_columns` solves the splittable relaxation, `optimise_sizes`
keeps the paths fixed, and `solve_path_milp` adds a binary per flow and path to count subflows.
"""

from collections.abc import Iterator
from typing import Any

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
"""Paths that enter the LP in one round."""

MIN_SHARE = 1e-9
"""Shares below this are rounding errors of the solver."""

SOLVER_OPTIONS = {f"{kind}_feasibility_tolerance": 1e-9 for kind in ("primal", "dual", "mip")}
MAX_SIMPLEX_COLUMNS = 1_500
"""Paths above which the interior-point method is used."""
MOVE_COST = 1e-4
"""Cost of moving traffic, relative to that of an overload."""


class _SparseProgram:
    """A sparse linear program with non-negative variables, built from blocks of rows."""

    def __init__(self) -> None:
        self.entries: list[tuple[Any, ...]] = []
        self.lower, self.upper = np.zeros(0), np.zeros(0)

    def add(self, upper: Any, *terms: tuple[Any, Any, Any], equal: bool = False) -> None:
        """Add rows whose `terms` (row, column, coefficient) sum to `upper` at most, or exactly."""
        for row, column, value in terms:
            entries = np.broadcast_arrays(row + len(self.upper), column, value)
            self.entries.append(tuple(array.ravel() for array in entries))
        self.lower = np.append(self.lower, upper if equal else upper - np.inf)
        self.upper = np.append(self.upper, upper)

    def solve(
        self, cost: FloatArray, upper_bounds: FloatArray, run: Run, **settings: Any
    ) -> Outcome:
        """Minimise `cost`, with every variable up to `upper_bounds`."""
        from scipy.sparse import csr_matrix

        from planner.solvers.engines.highs import solve_lp

        row, column, value = map(np.concatenate, zip(*self.entries, strict=True))
        matrix = csr_matrix((value, (row, column)), shape=(len(self.upper), len(cost)))
        matrix.eliminate_zeros()
        limits = self.lower, self.upper, np.zeros(len(cost)), upper_bounds
        return solve_lp(cost, matrix, *limits, run=run, options=SOLVER_OPTIONS, **settings)


def _capacity_terms(
    routes: Routes, paths: Routed, time: float
) -> tuple[IntArray, tuple[Any, Any, Any]]:
    """Return the links that the paths use, and the terms of their capacity rows for `time`."""
    links = routes.links(paths.flow, paths.route)
    used, row = np.unique(links, return_inverse=True)
    share = paths.size / (routes.rate[links] * time)
    return used, (row.reshape(links.shape), np.arange(len(paths.flow)), share)


def generate_columns(
    routes: Routes, subflows: Routed, time: float, run: Run
) -> Iterator[tuple[Routed | None, FloatArray | None]]:
    """Solve the flow LP; yield (None, link lengths) for each better bound, then (subflows, None).

    The master minimises the overload at the target `time`. Its duals price new paths and, as link
    lengths, give a metric bound. While an overload remains, that bound becomes the next target
    (Dinkelbach 1967). Flows with the same paths are one commodity, which enters the LP only when a
    shorter path is found for it.
    """
    first, of_flow = routes.commodities()
    start = pool = current = merge_subflows(subflows._replace(flow=first[of_flow[subflows.flow]]))
    demand, rng = sum_by(start.flow, start.size, len(of_flow)), run.rng("paths")
    is_active, dual = np.zeros(len(of_flow), dtype=bool), np.zeros(len(routes.rate))
    has_row = dual > 0
    while run.stopping() is None:
        utilisation = routes.times(routes.loads(current)) / time
        if utilisation.max() <= FIT_FACTOR:
            if solved := _solve_master(routes, pool, is_active, time, run, minimise_moves=True):
                amounts, _, _ = solved
                current = amounts if routes.time(amounts) <= time * FIT_FACTOR else current
            break
        # An overloaded link that has no row yet counts with a dual of one.
        length = routes.times(np.where(has_row, dual, utilisation > FIT_FACTOR))
        if not length.any():
            break
        length /= length.max()
        proven = route_metric(routes, length[routes.first[0] :])
        if is_longer := proven > time * (1 + 1e-11):
            time = proven
            yield None, length[routes.first[0] :]
        routing_cost = length[routes.links(current.flow, current.route)].sum(axis=0) * current.size
        saving = sum_by(current.flow, routing_cost, len(demand))[first] / demand[first]
        saving[saving > 0] -= routes.distances(first[saving > 0], length)
        entering = rng.permutation(first[saving > MIN_SHARE])[: MAX_NEW_PATHS // 3]
        old_size = len(pool.flow), is_active.sum()
        pool = merge_subflows(pool, _shortest_paths(routes, entering, length, utilisation, rng))
        is_active[entering] = True
        if old_size == (len(pool.flow), is_active.sum()) and not is_longer:
            break
        if solved := _solve_master(routes, pool, is_active, time, run):
            current, used, dual[used] = solved
            has_row[used] = True
    yield _disaggregate(routes, subflows, first[of_flow], current), None


def _shortest_paths(
    routes: Routes,
    flow: IntArray,
    length: FloatArray,
    utilisation: FloatArray,
    rng: np.random.Generator,
) -> Routed:
    """Return a few shortest paths per flow, with size zero; ties go to the less utilised."""
    count, shortest = min(routes.count, MAX_NEW_PATHS // max(1, len(flow))), []
    weight = np.where(routes.rate > 0, length + 1e-10 * utilisation / utilisation.max(), np.inf)
    for links in routes.blocks(flow):
        distance = weight[links].sum(axis=0) + 1e-10 * rng.random(links.shape[1:])
        shortest.append(np.argsort(distance, axis=1)[:, :count].ravel())
    paths = Routed(np.repeat(flow, count), np.concatenate(shortest), np.zeros(len(flow) * count))
    return paths.take(np.flatnonzero(routes.width(paths.flow, paths.route)))


def _solve_master(
    routes: Routes,
    pool: Routed,
    is_active: Any,
    time: float,
    run: Run,
    *,
    minimise_moves: bool = False,
) -> tuple[Routed, IntArray, FloatArray] | None:
    """Solve the restricted master; return the amounts, the links with a row, and their duals.

    With `minimise_moves`, each path in use gets a second, free column up to its present amount, and
    all other columns a small cost.
    """
    fixed, free = (
        pool.take(np.flatnonzero(is_active[pool.flow] == active)) for active in (False, True)
    )
    if not len(free.flow):
        return None
    demand, count = sum_by(free.flow, free.size, len(is_active)), len(free.flow)
    if minimise_moves:
        free = free.take(np.append(np.arange(count), np.flatnonzero(free.size)))
    used, term = _capacity_terms(routes, free._replace(size=demand[free.flow]), time)
    lp, rows, paths = _SparseProgram(), np.arange(len(used)), len(free.flow)
    lp.add(1 - routes.times(routes.loads(fixed))[used] / time, term, (rows, paths + rows, -1.0))
    owners, owner = np.unique(free.flow, return_inverse=True)
    lp.add(np.ones(len(owners)), (owner, np.arange(paths), 1.0), equal=True)
    cost = np.append(np.zeros(paths), np.ones(len(used)))
    upper_bounds = np.full(paths + len(used), np.inf)
    if minimise_moves:
        _, _, link_share = term
        cost[:count] = MOVE_COST * link_share[:, :count].max(axis=0)
    upper_bounds[count:paths] = (free.size / demand[free.flow])[count:]
    outcome = lp.solve(
        cost, upper_bounds, run, method="ipm" if paths > MAX_SIMPLEX_COLUMNS else "simplex"
    )
    if outcome.values is None or outcome.duals is None:
        return None
    moved = _subflows_of_shares(free, outcome.values[:paths], demand)
    return merge_subflows(fixed, moved), used, np.maximum(-outcome.duals[: len(used)], 0.0)


def _subflows_of_shares(paths: Routed, share: FloatArray, size: FloatArray) -> Routed:
    """Return subflows that divide size[flow] by the share[path] that a solver found.

    A flow of a few bytes beside gigabytes is below the solver's tolerance and may get no share at
    all. It then stays unsplit on the one of its `paths` that has the largest size.
    """
    has_share = sum_by(paths.flow, np.where(share > MIN_SHARE, share, 0.0), len(size)) > 0
    omitted = np.flatnonzero(~has_share[paths.flow])
    omitted = omitted[np.argsort(-paths.size[omitted], kind="stable")]
    _, largest = np.unique(paths.flow[omitted], return_index=True)
    share = share.copy()
    share[omitted[largest]] = 1.0
    flow, route, share = paths._replace(size=share).take(np.flatnonzero(share > MIN_SHARE))
    return Routed(flow, route, share / sum_by(flow, share, len(size))[flow] * size[flow])


def _disaggregate(routes: Routes, subflows: Routed, commodity: IntArray, amounts: Routed) -> Routed:
    """Divide the amounts of commodities among their flows.

    Subflows that fit keep their paths; the others are split by McNaughton's wrap-around rule.
    """
    amounts = merge_subflows(
        amounts, Routed(commodity[subflows.flow], subflows.route, np.zeros_like(subflows.size))
    )
    key = commodity[subflows.flow] * routes.count + subflows.route
    order = np.lexsort((subflows.size, key))
    subflows = subflows.take(order)
    path = np.searchsorted(amounts.flow * routes.count + amounts.route, key[order])
    ends = np.cumsum(subflows.size, dtype=np.longdouble)
    stays = (
        ends - (ends - subflows.size)[np.arange(len(path)) - rank_by(path)]
        <= amounts.size[path] * FIT_FACTOR
    )
    capacity = amounts.size - sum_by(path[stays], subflows.size[stays], len(amounts.size))
    bins = amounts._replace(size=capacity).take(np.flatnonzero(capacity > 1e-12 * amounts.size))
    # A tiny subflow can vanish in the rounding error of its commodity; it then keeps its path.
    stays |= ~np.isin(commodity[subflows.flow], bins.flow)
    moved = subflows.take(np.flatnonzero(~stays))
    item, target_bin, size = wrap_around(commodity[moved.flow], moved.size, bins.flow, bins.size)
    return merge_subflows(
        subflows.take(np.flatnonzero(stays)), Routed(moved.flow[item], bins.route[target_bin], size)
    )


def optimise_sizes(routes: Routes, subflows: Routed, time: float, run: Run) -> Routed:
    """Keep the paths, and choose the sizes that finish earliest, or at least by `time`."""
    count, lp = len(subflows.flow), _path_program(routes, subflows, time)
    outcome = lp.solve(
        np.eye(1, count + 1, count)[0], np.full(count + 1, np.inf), run, method="ipm"
    )
    if outcome.values is None:
        return subflows
    return _subflows_of_shares(subflows, outcome.values[:count], routes.flows.size)


def _path_program(
    routes: Routes, paths: Routed, time: float, load: FloatArray | None = None
) -> _SparseProgram:
    """Return the demand and capacity rows; columns are path shares, then the relative delay."""
    lp, count = _SparseProgram(), len(paths.flow)
    used, term = _capacity_terms(routes, paths._replace(size=routes.flows.size[paths.flow]), time)
    taken = np.zeros(len(used)) if load is None else routes.times(load)[used] / time
    lp.add(1 - taken, term, (np.arange(len(used)), count, -1.0))
    owners, owner = np.unique(paths.flow, return_inverse=True)
    lp.add(np.ones(len(owners)), (owner, np.arange(count), 1.0), equal=True)
    return lp


def solve_path_milp(
    view: View, routes: Routes, fixed: Routed, time: float, run: Run, old: Routed | None = None
) -> tuple[Routed | None, Outcome]:
    """Route the flows that are not `fixed` by a MILP, within the subflow budgets.

    It minimises the relative delay beyond `time`. If `old` subflows are given, it instead minimises
    the number of other subflows, with no delay. The columns are the share of each path, the delay,
    a binary per path, and the common share of each flow's equal subflows.
    """
    size, free = routes.flows.size, np.setdiff1d(routes.routed, fixed.flow)
    row, route = np.nonzero(routes.rate[routes.every(free)].min(axis=0))
    paths, new_paths = Routed(free[row], route, size[free[row]]), len(row)
    if old is not None:
        is_usable = np.isin(old.flow, free) & (routes.width(old.flow, old.route) > 0)
        kept = old.take(np.flatnonzero(is_usable))
        paths = Routed._make(map(np.append, paths, kept))
    lp, count = _path_program(routes, paths, time, routes.loads(fixed)), len(paths.flow)
    share, zero = np.arange(count), np.zeros(count)
    taken, max_share = share + count + 1, paths.size / size[paths.flow]
    has_fixed_size = (share >= new_paths) | (view.splitting == "whole")
    # Only a chosen path has a share; unsplittable and old subflows have it in full.
    lp.add(zero, (share, share, 1.0), (share, taken, -max_share))
    lp.lower[-count:][has_fixed_size] = 0.0
    if old is not None:
        capacity = routes.width(paths.flow, paths.route) * time * FIT_FACTOR / size[paths.flow]
        lp.add(zero, (share, share, 1.0), (share, taken, -np.minimum(capacity, 1.0)))
        # A path holds either its old subflow or a new one.
        path = np.unique(paths.flow * routes.count + paths.route, return_inverse=True)[1]
        lp.add(np.ones(new_paths), (path, taken, 1.0))
    if view.splitting == "equal":
        # Every chosen path carries the common share of its flow.
        common_share = 2 * count + 1 + np.searchsorted(free, paths.flow)
        lp.add(zero, (share, share, 1.0), (share, common_share, -1.0))
        lp.add(zero + 1, (share, share, -1.0), (share, common_share, 1.0), (share, taken, 1.0))
    for _, owner, spare in budgets(view.limits, routes.flows):
        flow_count, fixed_count = (
            np.bincount(owner[flow], minlength=len(spare)) for flow in (routes.routed, fixed.flow)
        )
        lp.add(np.minimum(spare + flow_count - fixed_count, count), (owner[paths.flow], taken, 1.0))
    cost = np.zeros(2 * count + 1 + len(free))
    upper = np.ones(2 * count + 1 + len(free))
    delay = count
    if old is None:
        cost[delay], upper[delay] = 1.0, np.inf
    else:
        cost[taken[:new_paths]], upper[delay] = 1.0, 0.0
    outcome = lp.solve(cost, upper, run, integrality=np.isin(np.arange(len(cost)), taken))
    if outcome.values is None:
        return None, outcome
    values = (
        np.where(has_fixed_size, max_share, outcome.values[share])
        if view.splitting == "free"
        else 1.0
    )
    return merge_subflows(
        fixed, _subflows_of_shares(paths, values * outcome.values[taken].round(), size)
    ), outcome
