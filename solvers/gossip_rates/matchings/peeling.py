"""Matchings that make up given rates, taken off one by one as in Birkhoff's decomposition.

No schedule is shorter than the load of the busiest node. Each matching serves the busiest nodes
first, and runs until an edge is done or an idle node is as busy as they are. Odd sets are ignored,
so the total share is a little above the least one.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.view import View
from planner.solvers.contract import Run

TIGHT = 1e-7
"""Relative distance from the highest load within which a node counts as one of the busiest."""


class Peeled(NamedTuple):
    """Matchings as lists of edges, and their shares of the rounds."""

    matchings: list[IntArray]
    shares: list[float]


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
        load = node_loads(view, left)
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


def node_loads(view: View, used: FloatArray) -> FloatArray:
    """Return the exchanges per round of each node, (n,)."""
    return np.bincount(view.ends.ravel(), np.repeat(used, 2), view.nodes).astype(np.float64)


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
