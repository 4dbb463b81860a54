"""Rates as rounds of matchings, by column generation with maximum-weight matchings."""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import node_sums
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.highs import solve_lp
from planner.solvers.gossip_rates.matchings.peeling import Peeled, heaviest, peel

MOST_ROUNDS = 2_000
CLOSE = 1e-9
"""How much longer than its share a round may last before another matching is sought."""

PEEL_EVERY = 20
"""Generated columns after which a whole decomposition is added. Single columns gain little on large
networks, but only they prove that the total is the least."""
POLISHED = 1e-6
"""Excess of the total share over 1 up to which it counts as rounding."""

MOST_ENTRIES = 60_000
"""Entries of a table of edges by matchings up to which it is solved with all matchings known."""
FIRM = 1e4
"""Weight of what must not be missed."""


def rounds(view: View, used: FloatArray, run: Run, enough: float = 0.0) -> MatchingPlan:
    """Return matchings whose shares come to `used`, the exchanges per round of each edge.

    The search ends at a total share of `enough`, or at the least one: the fractional chromatic
    index of `used`. Rounding, odd sets that are not known, or a stop may leave the total above 1.
    """
    place = np.flatnonzero(used > 0)
    rng = run.rng("rounds")
    first = peel(view, used, rng, None)
    colours = [*(np.array([edge]) for edge in place.tolist()), *first.matchings]
    share = np.append(np.zeros(len(place)), first.shares)
    enough = max(enough, float(node_sums(view.nodes, view.ends, used).max()))
    for turn in range(MOST_ROUNDS):
        if share.sum() <= enough * (1 + CLOSE) or run.stopping() is not None:
            break
        if turn % PEEL_EVERY == 0:
            more = peel(view, used, rng, run)
            if sum(more.shares) < share.sum():
                share = np.append(np.zeros(len(colours)), more.shares)
            colours += more.matchings
        if (solved := _shares(colours, place, used[place], run)) is None:
            break
        share, price = solved
        weight = np.zeros(view.edges)
        weight[place] = price
        best = heaviest(view, weight)
        if weight[best].sum() <= 1 + CLOSE:
            break
        colours.append(best)
    share = np.pad(share, (0, len(colours) - len(share)))
    least = (view.least * view.duration)[place]
    if share.sum() <= 1 + POLISHED:
        share = _polished(colours, share, place, used[place], least)
    # Rounding must not leave an edge short: the colours begin with the single edges.
    short = least - _table(colours, place) @ share
    share[: len(place)] += np.maximum(short, 0.0)
    kept = np.flatnonzero(share > 0).tolist()
    return Peeled([colours[k] for k in kept], share[kept].tolist()).plan()


def blended(plan: MatchingPlan, other: MatchingPlan, part: float) -> MatchingPlan:
    """Return `part` of the other plan and the rest of the first one."""
    return MatchingPlan(
        share=np.concatenate([(1 - part) * plan.share, part * other.share]),
        start=np.concatenate([plan.start, plan.start[-1] + other.start[1:]]),
        edge=np.concatenate([plan.edge, other.edge]),
    )


def _polished(
    colours: list[IntArray],
    share: FloatArray,
    place: IntArray,
    used: FloatArray,
    least: FloatArray,
) -> FloatArray:
    """Return the shares as exactly as equations can be solved, none below zero.

    The linear programme keeps its equations to some 1e-9. What its shares miss goes to matchings of
    any kind (Lawson and Hanson 1974, non-negative least squares). The total and what edges do at
    least matter most, so that what is left over goes to other edges.
    """
    from scipy.optimize import nnls

    kept = np.arange(len(colours))
    if len(kept) * len(place) > MOST_ENTRIES:
        kept = np.flatnonzero(share > 0)
    table = _table([colours[k] for k in kept.tolist()], place).toarray()
    table = np.vstack([table, np.ones(len(kept))])
    weight = np.append(np.where(used <= least * (1 + 1e-6), FIRM, 1.0), FIRM)
    table = table * weight[:, None]
    wanted = np.append(used, min(1.0, float(share.sum()))) * weight
    found = np.zeros(len(colours))
    if table.size > MOST_ENTRIES:
        step = np.linalg.lstsq(table, wanted - table @ share[kept], rcond=None)[0]
        found[kept] = np.maximum(share[kept] + step, 0.0)
        return found
    try:
        found[kept] = nnls(table, wanted)[0]
    except RuntimeError:
        # Too many rounds: the programme's own shares are as good as it gets.
        return share
    return found


def _shares(
    colours: list[IntArray], place: IntArray, used: FloatArray, run: Run
) -> tuple[FloatArray, FloatArray] | None:
    """Return the least shares of known matchings that make up the rates, and each edge's price.

    `None` if the solver was stopped.
    """
    count, table = len(colours), _table(colours, place)
    limits = (np.zeros(count), np.full(count, np.inf))
    found = solve_lp(np.ones(count), table, used, used, *limits, run=run.part())
    if found.values is None or found.duals is None:
        return None
    return np.maximum(found.values, 0.0), found.duals


def _table(colours: list[IntArray], place: IntArray) -> Any:
    """Return which edge (row) is in which matching (column), a sparse matrix of zeros and ones."""
    from scipy import sparse

    row = np.searchsorted(place, np.concatenate(colours))
    column = np.repeat(np.arange(len(colours)), [len(colour) for colour in colours])
    shape = (len(place), len(colours))
    return sparse.csc_array((np.ones(len(row)), (row, column)), shape=shape)
