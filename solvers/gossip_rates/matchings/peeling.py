"""Matchings that make up given rates, taken off one by one as in Birkhoff's decomposition.

No schedule is shorter than the load of the busiest node. Each matching serves the busiest nodes
first, and runs until an edge is done or an idle node is as busy as they are. Odd sets are ignored,
so the total share is a little above the least one.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import node_sums
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import View
from planner.solvers.contract import Run

TIGHT = 1e-7
"""Relative distance from the highest load within which a node counts as one of the busiest."""
BUSY = 0.9
"""Share of the highest load from which a node must have an edge to offer to a coarse step."""
NEGLIGIBLE, ROUNDING = 3e-3, 1e-12
"""Share of its rate that coarse steps may leave of an edge, and of an edge's minimum rate."""


class Peeled(NamedTuple):
    """Matchings as lists of edges, and their shares of the rounds."""

    matchings: list[IntArray]
    shares: list[float]

    def plan(self) -> MatchingPlan:
        """Return the matchings as a plan, whatever their total share."""
        edge = np.concatenate([np.zeros(0, dtype=np.int64), *self.matchings])
        start = np.cumsum([0, *map(len, self.matchings)])
        return MatchingPlan(share=np.array(self.shares), start=start, edge=edge)


def peel(view: View, used: FloatArray, rng: np.random.Generator, run: Run | None) -> Peeled:
    """Return matchings whose shares come to `used`, the exchanges per round of each edge, (m,).

    Without a `run`, and once it is to stop, they are greedy: hundreds of times faster to find, and
    some 10 % longer in total.
    """
    left, found = used.copy(), Peeled([], [])
    preference = rng.uniform(0.2, 1.0, view.edges)
    while left.any():
        # A step ends an edge or adds a busiest node, unless odd sets get in the way.
        is_exact = run is not None and run.stopping() is None
        is_exact = is_exact and len(found.shares) < 2 * (view.edges + view.nodes)
        load = node_sums(view.nodes, view.ends, left)
        slack = load.max() - load
        is_busiest = slack <= TIGHT * load.max()
        urgency = (load / load.max()) ** 4 + is_exact * view.nodes * is_busiest
        weight = urgency[view.ends].sum(axis=1) + preference * left / left.max()
        matching = (heaviest if is_exact else _greedy)(view, np.where(left > 0, weight, 0.0))
        share = left[matching].min()
        if is_exact:
            is_waiting = ~is_busiest
            is_waiting[view.ends[matching].ravel()] = False
            share = slack.min(where=is_waiting, initial=share)
        left[matching] -= share
        found.matchings.append(matching)
        found.shares.append(float(share))
    return found


def peel_coarsely(
    view: View, used: FloatArray, levels: int, run: Run, exact: Run | None = None
) -> Peeled:
    """Return some hundred matchings whose shares come to nearly `used`, (m,), and never to more.

    A step takes about 1 / `levels` of the highest load left. Edges with less than that left wait,
    so that steps shrink geometrically and faint edges get their turn at the end. Once the run is to
    stop, only minimum rates are completed. Matchings are greedy unless `exact` has time left.
    """
    left, found, rng = used.copy(), Peeled([], []), run.rng("rounds")
    spare = np.maximum(used - view.least * view.duration, ROUNDING * used)
    while True:
        is_stopped = run.stopping() is not None
        left[left <= (spare if is_stopped else np.minimum(spare, NEGLIGIBLE * used))] = 0.0
        if not left.any():
            return found
        load, largest = node_sums(view.nodes, view.ends, left), np.zeros(view.nodes)
        np.maximum.at(largest, view.ends.ravel(), np.repeat(left, 2))
        step = min(load.max() / levels, largest[load >= BUSY * load.max()].min())
        urgency = (load / load.max()) ** 4
        preference = rng.uniform(0, 0.1, view.edges)
        weight = urgency[view.ends].sum(axis=1) + preference * left / left.max()
        # The last steps are too short to repay an exact matching.
        is_exact = exact is not None and exact.stopping() is None and load.max() > 1 / levels
        matching = (heaviest if is_exact else _greedy)(view, np.where(left >= step, weight, 0.0))
        share = float(left[matching].min())
        left[matching] -= share
        found.matchings.append(matching)
        found.shares.append(share)


def heaviest(view: View, weight: FloatArray) -> IntArray:
    """Return the edges of a matching of the largest weight."""
    import networkx as nx

    graph, number = nx.Graph(), {}
    for edge in np.flatnonzero(weight > 0).tolist():
        i, j = view.ends[edge].tolist()
        graph.add_edge(i, j, weight=float(weight[edge]))
        number[i, j] = edge
    pairs = nx.max_weight_matching(graph)
    return np.array(sorted(number[min(pair), max(pair)] for pair in pairs), dtype=np.int64)


def _greedy(view: View, weight: FloatArray) -> IntArray:
    """Return a maximal matching of the edges of positive weight, the heaviest first."""
    order = np.argsort(-weight, kind="stable")[: np.count_nonzero(weight)]
    busy: set[int] = set()
    chosen = []
    for edge, ends in zip(order.tolist(), view.ends[order].tolist(), strict=True):
        if busy.isdisjoint(ends):
            chosen.append(edge)
            busy.update(ends)
    return np.array(sorted(chosen), dtype=np.int64)
