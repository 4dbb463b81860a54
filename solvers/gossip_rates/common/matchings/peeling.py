"""Birkhoff-style peeling: decomposes edge rates by subtracting one weighted matching at a time.

No schedule is shorter than the load of the busiest node. Each matching serves the busiest nodes
first, and runs until an edge is done or an idle node is as busy as they are. Odd sets are ignored,
so the total share is a little above the optimum.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import node_sums
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Run

BUSIEST_TOLERANCE = 1e-7
"""Relative distance from the highest load within which a node counts as one of the busiest."""
BUSY_SHARE = 0.9
"""A coarse step is short enough that every node above this relative load has an eligible edge."""
NEGLIGIBLE = 3e-3
"""Share of an edge's demand that coarse steps may leave unserved."""
ROUNDING = 1e-12
"""The same share for an edge at its minimum rate."""
URGENCY_EXPONENT = 4
"""Power of a node's relative load in the weights of its edges."""


class Decomposition(NamedTuple):
    """Matchings as lists of edges, and their shares of the rounds."""

    matchings: list[IntArray]
    shares: list[float]

    def plan(self) -> MatchingPlan:
        """Return the matchings as a plan, whatever their total share."""
        edge = np.concatenate([np.zeros(0, dtype=np.int64), *self.matchings])
        start = np.cumsum([0, *map(len, self.matchings)])
        return MatchingPlan(share=np.array(self.shares), start=start, edge=edge)


def peel(
    view: NetworkView, demand: FloatArray, rng: np.random.Generator, run: Run | None
) -> Decomposition:
    """Return matchings whose shares add up to `demand`, the exchanges per round of each edge.

    Without a `run`, or once it stops, matchings are greedy instead of maximum-weight: hundreds of
    times faster to find, and about 10 % longer in total.
    """
    residual, peeled = demand.copy(), Decomposition([], [])
    preference = rng.uniform(0.2, 1.0, view.edges)
    while residual.any():
        # A step ends an edge or adds a busiest node, unless odd sets get in the way.
        is_exact = run is not None and run.stopping() is None
        is_exact = is_exact and len(peeled.shares) < 2 * (view.edges + view.nodes)
        load = node_sums(view.nodes, view.ends, residual)
        slack = load.max() - load
        is_busiest = slack <= BUSIEST_TOLERANCE * load.max()
        urgency = (load / load.max()) ** URGENCY_EXPONENT
        if is_exact:
            urgency[is_busiest] += view.nodes
        weight = urgency[view.ends].sum(axis=1) + preference * residual / residual.max()
        matching = (max_weight_matching if is_exact else greedy_matching)(
            view, np.where(residual > 0, weight, 0.0)
        )
        share = residual[matching].min()
        if is_exact:
            is_waiting = ~is_busiest
            is_waiting[view.ends[matching].ravel()] = False
            share = slack.min(where=is_waiting, initial=share)
        residual[matching] -= share
        peeled.matchings.append(matching)
        peeled.shares.append(float(share))
    return peeled


def peel_coarsely(
    view: NetworkView, demand: FloatArray, levels: int, run: Run, exact: Run | None = None
) -> Decomposition:
    """Return a few hundred matchings that cover nearly all of `demand`, (m,), and never more.

    A step removes about 1 / `levels` of the highest residual load. Edges with a smaller residual
    wait, so the steps shrink geometrically. Once the run stops, only minimum rates are completed.
    Matchings are greedy unless `exact` has time left.
    """
    residual, peeled, rng = demand.copy(), Decomposition([], []), run.rng("rounds")
    spare = np.maximum(demand - view.min_rate * view.duration, ROUNDING * demand)
    while True:
        is_stopped = run.stopping() is not None
        residual[residual <= (spare if is_stopped else np.minimum(spare, NEGLIGIBLE * demand))] = (
            0.0
        )
        if not residual.any():
            return peeled
        load, largest = node_sums(view.nodes, view.ends, residual), np.zeros(view.nodes)
        np.maximum.at(largest, view.ends.ravel(), np.repeat(residual, 2))
        step = min(load.max() / levels, largest[load >= BUSY_SHARE * load.max()].min())
        urgency = (load / load.max()) ** URGENCY_EXPONENT
        preference = rng.uniform(0, 0.1, view.edges)
        weight = urgency[view.ends].sum(axis=1) + preference * residual / residual.max()
        # The last steps are too short to repay an exact matching.
        is_exact = exact is not None and exact.stopping() is None and load.max() > 1 / levels
        matching = (max_weight_matching if is_exact else greedy_matching)(
            view, np.where(residual >= step, weight, 0.0)
        )
        share = float(residual[matching].min())
        residual[matching] -= share
        peeled.matchings.append(matching)
        peeled.shares.append(share)


def max_weight_matching(view: NetworkView, weight: FloatArray) -> IntArray:
    """Return the edges of a matching of the largest weight."""
    import networkx as nx

    graph, edge_of = nx.Graph(), {}
    for edge in np.flatnonzero(weight > 0).tolist():
        i, j = view.ends[edge].tolist()
        graph.add_edge(i, j, weight=float(weight[edge]))
        edge_of[i, j] = edge
    pairs = nx.max_weight_matching(graph)
    return np.array(sorted(edge_of[min(pair), max(pair)] for pair in pairs), dtype=np.int64)


def greedy_matching(view: NetworkView, weight: FloatArray) -> IntArray:
    """Return a maximal matching of the edges of positive weight, the heaviest first."""
    order = np.argsort(-weight, kind="stable")[: np.count_nonzero(weight)]
    busy: set[int] = set()
    chosen = []
    for edge, ends in zip(order.tolist(), view.ends[order].tolist(), strict=True):
        if busy.isdisjoint(ends):
            chosen.append(edge)
            busy.update(ends)
    return np.array(sorted(chosen), dtype=np.int64)
