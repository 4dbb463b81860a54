"""Fractional edge colouring by column generation: decomposes edge rates into matchings.

Workers exchange in synchronous rounds, each of which is a matching. The demand of an edge is the
fraction of the rounds in which it must be active. A schedule gives each matching a share of the
rounds, such that the shares of the matchings that contain an edge add up to its demand. The
schedule is feasible if all shares together are at most 1.

The master LP minimises the total share of the known matchings. Pricing is a maximum-weight matching
with the LP's duals as edge weights: a matching of weight above 1 enters the LP. The heuristic
`peel` supplies further columns, by subtracting one matching after another from the demand.

A matching is an array of indices of the network's m edges.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import node_sums
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Run
from planner.solvers.engines.highs import solve_lp
from planner.solvers.gossip_rates.common.matchings.peeling import (
    Decomposition,
    max_weight_matching,
    peel,
)

MAX_ITERATIONS = 2_000
"""Limit on the columns that pricing generates."""
OPTIMALITY_TOLERANCE = 1e-9
"""Relative tolerance on the total share and on reduced costs."""
PEEL_EVERY = 20
"""Iterations between two heuristic decompositions, whose matchings all enter the LP. Single columns
gain little on large networks, but only pricing proves that the total share is minimal."""
NEGLIGIBLE_SHARE = 1e-10
"""A smaller share of the rounds is a rounding error of the LP, and is set to zero."""
NEGLIGIBLE_FRACTION = 1e-6
"""So is a share that supplies less than this fraction of the demand of each of its edges."""

POLISH_TOLERANCE = 1e-6
"""Excess of the total share over 1 up to which it counts as rounding."""
MAX_ENTRIES = 60_000
"""Size of the edge-by-matching matrix up to which polishing uses all known matchings."""
PRIORITY_WEIGHT = 1e4
"""Least-squares weight of the total share and of edges at their minimum rate."""


def decompose_rates(
    view: NetworkView, demand: FloatArray, run: Run, target_share: float = 0.0
) -> MatchingPlan:
    """Return matchings whose shares add up to the `demand` of each edge, shape (m,).

    The search ends once the total share is at most `target_share`, or is minimal. The total may
    exceed 1: by rounding, if the demand is outside the matching polytope, or if the run stops.
    """
    support = np.flatnonzero(demand > 0)  # The edges with a demand; each is one row of the LP.
    rng = run.rng("rounds")

    # Without a run, `peel` takes greedy matchings, which is much faster than maximum-weight ones.
    greedy = peel(view, demand, rng, run=None)
    # The first columns are the single edges, which make the LP feasible for every demand.
    matchings = [*(np.array([edge]) for edge in support.tolist()), *greedy.matchings]
    share = np.append(np.zeros(len(support)), greedy.shares)

    # No total share is below the summed demand of the edges at any one node.
    sufficient_share = max(target_share, float(node_sums(view.nodes, view.ends, demand).max()))
    for iteration in range(MAX_ITERATIONS):
        is_sufficient = share.sum() <= sufficient_share * (1 + OPTIMALITY_TOLERANCE)
        if is_sufficient or run.stopping() is not None:
            break

        if iteration % PEEL_EVERY == 0:
            peeled = peel(view, demand, rng, run)
            # Adopt a shorter schedule at once, in case the LP below is stopped.
            if sum(peeled.shares) < share.sum():
                share = np.append(np.zeros(len(matchings)), peeled.shares)
            matchings += peeled.matchings

        master_solution = _solve_master(matchings, support, demand[support], run)
        if master_solution is None:
            break
        share, dual = master_solution

        weight = np.zeros(view.edges)
        weight[support] = dual
        heaviest = max_weight_matching(view, weight)
        if weight[heaviest].sum() <= 1 + OPTIMALITY_TOLERANCE:
            break
        matchings.append(heaviest)

    # Matchings that were added after the last LP have no share yet.
    share = np.pad(share, (0, len(matchings) - len(share)))

    # An edge's demand is its rate times the duration of an exchange, and likewise for its minimum.
    min_demand = (view.min_rate * view.duration)[support]

    # Polishing removes the LP's rounding errors. It forces the total share to at most 1, which
    # suits only a schedule that nearly fits.
    if share.sum() <= 1 + POLISH_TOLERANCE:
        share = _polished(matchings, share, support, demand[support], min_demand)
    least_demand = np.array([demand[matching].min(initial=1.0) for matching in matchings])
    share[share < np.maximum(NEGLIGIBLE_SHARE, NEGLIGIBLE_FRACTION * least_demand)] = 0.0

    # The single edges cover any rounding shortfall of a minimum rate.
    shortfall = min_demand - _membership(matchings, support) @ share
    share[: len(support)] += np.maximum(shortfall, 0.0)

    active = np.flatnonzero(share > 0).tolist()
    return Decomposition([matchings[index] for index in active], share[active].tolist()).plan()


def blended(plan: MatchingPlan, other: MatchingPlan, fraction: float) -> MatchingPlan:
    """Return the convex combination (1 - fraction) * plan + fraction * other of two schedules."""
    # Matching k of a plan consists of the edges `edge[start[k]:start[k + 1]]`.
    return MatchingPlan(
        share=np.concatenate([(1 - fraction) * plan.share, fraction * other.share]),
        start=np.concatenate([plan.start, plan.start[-1] + other.start[1:]]),
        edge=np.concatenate([plan.edge, other.edge]),
    )


def _polished(
    matchings: list[IntArray],
    share: FloatArray,
    support: IntArray,
    demand: FloatArray,
    min_demand: FloatArray,
) -> FloatArray:
    """Return the shares refined by non-negative least squares (Lawson and Hanson 1974).

    The LP satisfies its equations only to about 1e-9. The total share and the minimum rates are
    hard constraints of a plan, so the weights push the residual onto the other edges. `demand` and
    `min_demand` have one entry for each edge in `support`.
    """
    from scipy.optimize import nnls

    columns = np.arange(len(matchings))
    if len(columns) * len(support) > MAX_ENTRIES:
        columns = np.flatnonzero(share > 0)

    # One weighted equation for each edge, and a last one for the total share.
    is_at_minimum = demand <= min_demand * (1 + 1e-6)
    weight = np.append(np.where(is_at_minimum, PRIORITY_WEIGHT, 1.0), PRIORITY_WEIGHT)
    membership = _membership([matchings[index] for index in columns.tolist()], support).toarray()
    matrix = np.vstack([membership, np.ones(len(columns))]) * weight[:, None]
    rhs = np.append(demand, min(1.0, float(share.sum()))) * weight

    solution = np.zeros(len(matchings))
    if matrix.size > MAX_ENTRIES:
        # Too large for NNLS: take one unconstrained correction, and clip it.
        correction = np.linalg.lstsq(matrix, rhs - matrix @ share[columns], rcond=None)[0]
        solution[columns] = np.maximum(share[columns] + correction, 0.0)
        return solution

    try:
        solution[columns] = nnls(matrix, rhs)[0]
    except RuntimeError:
        # NNLS reached its iteration limit: keep the shares of the LP.
        return share
    return solution


def _solve_master(
    matchings: list[IntArray], support: IntArray, demand: FloatArray, run: Run
) -> tuple[FloatArray, FloatArray] | None:
    """Return the optimal shares of the known matchings, and the dual of each edge.

    `None` if the solver was stopped.
    """
    count = len(matchings)
    matrix = _membership(matchings, support)
    share_bounds = (np.zeros(count), np.full(count, np.inf))
    # The demand is both the lower and the upper bound of each row, which makes it an equation.
    solution = solve_lp(np.ones(count), matrix, demand, demand, *share_bounds, run=run.part())
    if solution.values is None or solution.duals is None:
        return None
    return np.maximum(solution.values, 0.0), solution.duals


def _membership(matchings: list[IntArray], support: IntArray) -> Any:
    """Return a sparse 0/1 matrix: which edge of `support` (row) is in which matching (column)."""
    from scipy import sparse

    row = np.searchsorted(support, np.concatenate(matchings))
    column = np.repeat(np.arange(len(matchings)), [len(matching) for matching in matchings])
    shape = (len(support), len(matchings))
    return sparse.csc_array((np.ones(len(row)), (row, column)), shape=shape)
