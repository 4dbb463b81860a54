"""Birkhoff-style peeling: decomposes edge rates by subtracting one weighted matching at a time.

Workers exchange in synchronous rounds, each of which is a matching. The demand of an edge is the
fraction of the rounds in which it must be active, and a node's load is the sum of its edges'
demands. Each step picks a matching, gives it a share of the rounds, and subtracts that share from
the residual demand of its edges. The aim is a small total share.

The total share is at least the load of the busiest node, so each matching prefers the edges of busy
nodes. Edmonds' odd-set constraints, which allow at most k edges of a matching within any 2k + 1
nodes, are ignored, so the total may be a little above the optimum. A step is called exact if its
matching has maximum weight, and is otherwise greedy. `peel` serves all of the demand, whereas
`peel_coarsely` takes fewer, "coarse" steps and may leave a little unserved.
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
"""Fraction of an edge's demand that coarse steps may leave unserved."""
ROUNDING = 1e-12
"""Fraction of its demand that may be left unserved even on an edge at its minimum rate."""
URGENCY_EXPONENT = 4
"""Power of a node's relative load in the weights of its edges."""


class Decomposition(NamedTuple):
    """Matchings as lists of edges, and their shares of the rounds."""

    matchings: list[IntArray]
    shares: list[float]

    def plan(self) -> MatchingPlan:
        """Return the matchings as a plan, whatever their total share."""
        # The plan lists all edges in one array, with matching k at edge[start[k] : start[k + 1]].
        edge = np.concatenate([np.zeros(0, dtype=np.int64), *self.matchings])
        start = np.cumsum([0, *map(len, self.matchings)])
        return MatchingPlan(share=np.array(self.shares), start=start, edge=edge)


def peel(
    view: NetworkView, demand: FloatArray, rng: np.random.Generator, run: Run | None
) -> Decomposition:
    """Return matchings whose shares add up to the `demand` of each of the m edges, shape (m,).

    While `run` has time left, each matching has maximum weight. Without a `run`, or once it stops,
    matchings are greedy: hundreds of times faster to find, and about 10 % longer in total.
    """
    residual = demand.copy()
    peeled = Decomposition([], [])
    # Random preferences make repeated calls return different matchings.
    preference = rng.uniform(0.2, 1.0, view.edges)
    # An exact step normally finishes an edge, or makes one more node a busiest one. If odd sets
    # keep a matching from covering all busiest nodes, it may do neither, so the steps are limited.
    max_exact_steps = 2 * (view.edges + view.nodes)

    while residual.any():
        has_time = run is not None and run.stopping() is None
        is_exact = has_time and len(peeled.shares) < max_exact_steps

        load = node_sums(view.nodes, view.ends, residual)
        slack = load.max() - load
        is_busiest = slack <= BUSIEST_TOLERANCE * load.max()
        urgency = (load / load.max()) ** URGENCY_EXPONENT
        if is_exact:
            urgency[is_busiest] += view.nodes  # Covering the busiest nodes takes priority.

        # `view.ends` (m, 2) holds the nodes of each edge, whose urgencies are added.
        weight = urgency[view.ends].sum(axis=1) + preference * residual / residual.max()

        find_matching = max_weight_matching if is_exact else greedy_matching
        matching = find_matching(view, np.where(residual > 0, weight, 0.0))

        # The matching runs until one of its edges is finished. An exact one also ends when the
        # busiest nodes have come down to the load of a node that the matching leaves idle. That
        # happens after a share equal to the idle node's `slack`.
        share = residual[matching].min()
        if is_exact:
            is_waiting = ~is_busiest  # The idle nodes that are not yet among the busiest.
            is_waiting[view.ends[matching].ravel()] = False
            share = slack.min(where=is_waiting, initial=share)

        residual[matching] -= share
        peeled.matchings.append(matching)
        peeled.shares.append(float(share))
    return peeled


def peel_coarsely(
    view: NetworkView, demand: FloatArray, levels: int, run: Run, exact_run: Run | None = None
) -> Decomposition:
    """Return a few hundred matchings that cover nearly all of the demand, and never more.

    Parameters
    ----------
    view
        The network, with the minimum rates that the matchings must cover.
    demand
        Fraction of the rounds in which each edge should be active, shape (m,).
    levels
        Resolution: a step removes about 1 / `levels` of the highest residual load. Edges with a
        smaller residual wait, so the steps shrink geometrically.
    run
        Once it stops, only the minimum rates are completed.
    exact_run
        While it has time left, matchings have maximum weight. Otherwise they are greedy.
    """
    residual = demand.copy()
    peeled = Decomposition([], [])
    rng = run.rng("rounds")

    # An edge's minimum rate of exchanges, times their duration, is a demand that must be served.
    required_demand = view.min_rate * view.duration
    optional_demand = np.maximum(demand - required_demand, ROUNDING * demand)

    while True:
        # An edge is finished once its residual may be left unserved.
        if run.stopping() is None:
            may_skip = np.minimum(optional_demand, NEGLIGIBLE * demand)
        else:
            may_skip = optional_demand
        residual[residual <= may_skip] = 0.0
        if not residual.any():
            return peeled

        # Only edges with a residual of at least `step` are eligible for this matching. The step is
        # small enough that every busy node has such an edge.
        load = node_sums(view.nodes, view.ends, residual)
        largest_residual_at_node = np.zeros(view.nodes)
        np.maximum.at(largest_residual_at_node, view.ends.ravel(), np.repeat(residual, 2))
        is_busy = load >= BUSY_SHARE * load.max()
        step = min(load.max() / levels, largest_residual_at_node[is_busy].min())

        urgency = (load / load.max()) ** URGENCY_EXPONENT
        preference = rng.uniform(0, 0.1, view.edges)
        weight = urgency[view.ends].sum(axis=1) + preference * residual / residual.max()

        # Once no node needs more than 1 / levels of the rounds, the steps are too short to be worth
        # a maximum-weight matching.
        has_time = exact_run is not None and exact_run.stopping() is None
        is_exact = has_time and load.max() > 1 / levels
        find_matching = max_weight_matching if is_exact else greedy_matching
        matching = find_matching(view, np.where(residual >= step, weight, 0.0))

        share = float(residual[matching].min())
        residual[matching] -= share
        peeled.matchings.append(matching)
        peeled.shares.append(share)


def max_weight_matching(view: NetworkView, weight: FloatArray) -> IntArray:
    """Return the edges of a matching of the largest weight."""
    import networkx as nx

    graph = nx.Graph()
    edge_of = {}
    for edge in np.flatnonzero(weight > 0).tolist():
        i, j = view.ends[edge].tolist()
        graph.add_edge(i, j, weight=float(weight[edge]))
        edge_of[i, j] = edge

    pairs = nx.max_weight_matching(graph)
    return np.array(sorted(edge_of[min(pair), max(pair)] for pair in pairs), dtype=np.int64)


def greedy_matching(view: NetworkView, weight: FloatArray) -> IntArray:
    """Return a maximal matching of the edges of positive weight, the heaviest first."""
    order = np.argsort(-weight, kind="stable")[: np.count_nonzero(weight)]

    matched_nodes: set[int] = set()
    matching = []
    for edge, ends in zip(order.tolist(), view.ends[order].tolist(), strict=True):
        if matched_nodes.isdisjoint(ends):
            matching.append(edge)
            matched_nodes.update(ends)
    return np.array(sorted(matching), dtype=np.int64)
