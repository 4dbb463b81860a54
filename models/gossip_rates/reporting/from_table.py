"""Parses an edited table of edge rates or matchings into a plan; the inverse of `table`."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.edited_table import EditedTable
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan, RatesPlan


def from_table(instance: GossipRates, table: EditedTable) -> GossipPlan:
    """Return the plan in a table of edges or of rounds; an edge without a row is dropped."""
    view = instance.view
    names = instance.topology.names()
    worker = table.positions("worker", names)
    edge = _edges(instance, table, worker, table.positions("peer", names))
    if "matching" in table:
        return _matchings(table, edge)

    _, first_rows = np.unique(edge, return_index=True)
    repeated_rows = np.setdiff1d(np.arange(len(edge)), first_rows).tolist()
    if repeated_rows:
        raise table.error(repeated_rows[0], "peer", "this edge has two rows", "Keep one.")

    rate = np.zeros(view.edges)
    is_weight = view.objective in SYNCHRONOUS
    rate[edge] = table.numbers("weight") if is_weight else table.numbers("rate", view.unit)
    is_dropped = np.ones(view.edges, dtype=bool)
    is_dropped[edge] = table.flags("dropped")

    calls = np.zeros(0)
    if "worker calls" in table:
        # An edge's rate is the sum of the rates at which each end calls the other. A plan stores
        # the calls of the edge's first end, which a row may name as the peer.
        worker_calls = table.numbers("worker calls", view.unit)
        is_reversed = view.ends[edge, 0] != worker
        calls = np.zeros(view.edges)
        calls[edge] = np.where(is_reversed, rate[edge] - worker_calls, worker_calls)

    return RatesPlan(rate=rate, dropped=np.flatnonzero(is_dropped), calls=calls)


def _edges(instance: GossipRates, table: EditedTable, worker: IntArray, peer: IntArray) -> IntArray:
    """Return the edge of each row, whichever end it names first."""
    known = {frozenset(ends): edge for edge, ends in enumerate(instance.view.ends.tolist())}
    pairs = [frozenset(ends) for ends in zip(worker.tolist(), peer.tolist(), strict=True)]
    for row, pair in enumerate(pairs):
        if pair not in known:
            raise table.error(row, "peer", "no edge joins these two workers", "Remove the row.")
    return np.array([known[pair] for pair in pairs], dtype=np.int64)


def _matchings(table: EditedTable, edge: IntArray) -> MatchingPlan:
    """Return the plan in which the rows with the same `matching` number form one matching."""
    share = table.numbers("share of rounds")
    _, first_row, matching, sizes = np.unique(
        table.integers("matching"), return_index=True, return_inverse=True, return_counts=True
    )

    deviating_rows = np.flatnonzero(share != share[first_row][matching]).tolist()
    if deviating_rows:
        fix = "Give all rows of a matching the same share."
        raise table.error(deviating_rows[0], "share of rounds", "this matching has two shares", fix)

    return MatchingPlan(
        share=share[first_row],
        start=np.concatenate([[0], np.cumsum(sizes)]),
        edge=edge[np.argsort(matching, kind="stable")],
    )
