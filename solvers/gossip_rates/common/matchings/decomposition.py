"""Fractional edge colouring by column generation: decomposes edge rates into matchings.

The master LP minimises the total share of the known matchings, such that each edge gets its demand.
Pricing is a maximum-weight matching on the duals: one of weight above 1 enters the LP.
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
OPTIMALITY_TOLERANCE = 1e-9
"""Relative tolerance on the total share and on reduced costs."""

PEEL_EVERY = 20
"""Generated columns after which a whole decomposition is added. Single columns gain little on large
networks, but only they prove that the total is the least."""
NEGLIGIBLE_SHARE = 1e-10
"""A smaller share of the rounds is the LP's rounding error, and no matching to export."""
POLISH_TOLERANCE = 1e-6
"""Excess of the total share over 1 up to which it counts as rounding."""

MAX_ENTRIES = 60_000
"""Size of the edge-by-matching matrix up to which polishing uses all known matchings."""
PRIORITY_WEIGHT = 1e4
"""Least-squares weight of the total share and of edges at their minimum rate."""


def decompose_rates(
    view: NetworkView, demand: FloatArray, run: Run, enough: float = 0.0
) -> MatchingPlan:
    """Return matchings whose shares add up to `demand`, the exchanges per round of each edge.

    The search ends at a total share of `enough`, or at the least one: the fractional chromatic
    index of `demand`. Rounding, odd sets that are not known, or a stop may leave the total above 1.
    """
    support = np.flatnonzero(demand > 0)
    rng = run.rng("rounds")
    first = peel(view, demand, rng, None)
    matchings = [*(np.array([edge]) for edge in support.tolist()), *first.matchings]
    share = np.append(np.zeros(len(support)), first.shares)
    enough = max(enough, float(node_sums(view.nodes, view.ends, demand).max()))
    for iteration in range(MAX_ITERATIONS):
        if share.sum() <= enough * (1 + OPTIMALITY_TOLERANCE) or run.stopping() is not None:
            break
        if iteration % PEEL_EVERY == 0:
            peeled = peel(view, demand, rng, run)
            if sum(peeled.shares) < share.sum():
                share = np.append(np.zeros(len(matchings)), peeled.shares)
            matchings += peeled.matchings
        if (solved := _solve_master(matchings, support, demand[support], run)) is None:
            break
        share, dual = solved
        weight = np.zeros(view.edges)
        weight[support] = dual
        best = max_weight_matching(view, weight)
        if weight[best].sum() <= 1 + OPTIMALITY_TOLERANCE:
            break
        matchings.append(best)
    share = np.pad(share, (0, len(matchings) - len(share)))
    min_demand = (view.min_rate * view.duration)[support]
    if share.sum() <= 1 + POLISH_TOLERANCE:
        share = _polished(matchings, share, support, demand[support], min_demand)
    share[share < NEGLIGIBLE_SHARE] = 0.0
    # Cover any rounding shortfall of a minimum rate; the first matchings are the single edges.
    shortfall = min_demand - _membership(matchings, support) @ share
    share[: len(support)] += np.maximum(shortfall, 0.0)
    kept = np.flatnonzero(share > 0).tolist()
    return Decomposition([matchings[k] for k in kept], share[kept].tolist()).plan()


def blended(plan: MatchingPlan, other: MatchingPlan, fraction: float) -> MatchingPlan:
    """Return `fraction` of the other plan and the rest of the first one."""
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
    hard constraints of a plan, so the weights push the residual onto the other edges.
    """
    from scipy.optimize import nnls

    kept = np.arange(len(matchings))
    if len(kept) * len(support) > MAX_ENTRIES:
        kept = np.flatnonzero(share > 0)
    matrix = _membership([matchings[k] for k in kept.tolist()], support).toarray()
    matrix = np.vstack([matrix, np.ones(len(kept))])
    weight = np.append(
        np.where(demand <= min_demand * (1 + 1e-6), PRIORITY_WEIGHT, 1.0), PRIORITY_WEIGHT
    )
    matrix = matrix * weight[:, None]
    rhs = np.append(demand, min(1.0, float(share.sum()))) * weight
    solution = np.zeros(len(matchings))
    if matrix.size > MAX_ENTRIES:
        step = np.linalg.lstsq(matrix, rhs - matrix @ share[kept], rcond=None)[0]
        solution[kept] = np.maximum(share[kept] + step, 0.0)
        return solution
    try:
        solution[kept] = nnls(matrix, rhs)[0]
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
    count, matrix = len(matchings), _membership(matchings, support)
    limits = (np.zeros(count), np.full(count, np.inf))
    solution = solve_lp(np.ones(count), matrix, demand, demand, *limits, run=run.part())
    if solution.values is None or solution.duals is None:
        return None
    return np.maximum(solution.values, 0.0), solution.duals


def _membership(matchings: list[IntArray], support: IntArray) -> Any:
    """Return which edge (row) is in which matching (column), a sparse matrix of zeros and ones."""
    from scipy import sparse

    row = np.searchsorted(support, np.concatenate(matchings))
    column = np.repeat(np.arange(len(matchings)), [len(matching) for matching in matchings])
    shape = (len(support), len(matchings))
    return sparse.csc_array((np.ones(len(row)), (row, column)), shape=shape)
