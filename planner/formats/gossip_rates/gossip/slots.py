"""A schedule that repeats: which pairs exchange in which slot."""

from fractions import Fraction

import numpy as np

from planner.formats.gossip_rates.gossip.planned import Planned
from planner.models.gossip_rates.laplacian.matrices import laplacian
from planner.models.gossip_rates.plan import MatchingPlan
from planner.solvers.gossip_rates.common.matchings.edge_colouring import colour_copies

GOLDEN = 0.6180339887498949


def periodic(found: Planned, length: int) -> list[list[int]]:
    """Return the edges (numbers of the view) of each slot; no worker meets two in one slot.

    Rates are rounded so that the busiest worker has about `length` exchanges in a period, each edge
    in use at least one. Rounds of matchings get slots by their shares.
    """
    if isinstance(found.plan, MatchingPlan):
        return _by_share(found.plan, length)
    load = np.bincount(found.ends.ravel(), np.repeat(found.rate, 2), found.view.nodes)
    copies = np.maximum(1, np.rint(found.rate * length / float(load.max()))).astype(np.int64)
    rounds = colour_copies(found.view.nodes, found.ends, copies)
    # The colouring puts copies of an edge next to each other; this order spreads them.
    order = np.argsort((np.arange(len(rounds)) * GOLDEN) % 1, kind="stable")
    return [found.used[rounds[k]].tolist() for k in order.tolist()]


def errors_after(found: Planned, slots: list[list[int]], weights: list[list[float]]) -> list[float]:
    """Return |W_t ... W_1 - 11^T / n|_F^2 / (n - 1) for each slot t, with W_t = I - L(weights)."""
    nodes = found.view.nodes
    deviation = np.eye(nodes) - 1 / nodes
    squares = np.square(deviation).sum(axis=1)
    errors = []
    for slot, weight in zip(slots, weights, strict=True):
        # Only the rows of active workers change; around a hub, there are few in each of many slots.
        active, ends = np.unique(found.view.ends[slot], return_inverse=True)
        rows = deviation[active]
        rows -= laplacian(len(active), ends.reshape(-1, 2), np.array(weight)) @ rows
        deviation[active], squares[active] = rows, np.square(rows).sum(axis=1)
        errors.append(float(squares.sum()) / (nodes - 1))
    return errors


def _by_share(plan: MatchingPlan, length: int) -> list[list[int]]:
    """Give each matching its number of slots, evenly spread over the period."""
    counts = np.maximum(np.rint(plan.share * length), plan.share > 0).astype(int).tolist()
    turns = [
        (Fraction(2 * turn + 1, 2 * count), number)
        for number, count in enumerate(counts)
        for turn in range(count)
    ]
    edges = np.split(plan.edge, plan.start[1:-1])
    return [edges[number].tolist() for _, number in sorted(turns)]
