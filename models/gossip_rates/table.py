"""Rates as a table: which workers average how often, or in which rounds."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.table import Column, Table, pick
from planner.models.gossip_rates.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan, RatesPlan


def table(instance: GossipRates, plan: GossipPlan) -> Table:
    """Return one row per edge, the largest rate first; of rounds one per edge of each matching."""
    if isinstance(plan, MatchingPlan):
        return _rounds(instance, plan)
    view, names = instance.view, instance.topology.names()
    order = np.argsort(-plan.rate, kind="stable")
    what = "weight" if view.objective in SYNCHRONOUS else "rate"

    def make(rows: IntArray) -> list[Column]:
        at = order[rows]
        first, second = view.ends[at].T
        rate = plan.rate[at]
        columns = [Column("worker", pick(names, first)), Column("peer", pick(names, second))]
        columns.append(Column(what, rate, "1" if what == "weight" else view.unit))
        if _has_calls(plan):
            calls = plan.calls[at]
            columns.append(Column("worker calls", calls, view.unit))
            columns.append(Column("peer calls", rate - calls, view.unit))
        if len(plan.dropped):
            columns.append(Column("dropped", np.isin(at, plan.dropped)))
        return columns

    return Table("edges", view.edges, make)


def _has_calls(plan: RatesPlan) -> bool:
    return len(plan.calls) > 0 and len(plan.calls) == len(plan.rate)


def _rounds(instance: GossipRates, plan: MatchingPlan) -> Table:
    view, names = instance.view, instance.topology.names()
    order = np.argsort(-plan.share, kind="stable")
    size = np.diff(plan.start)[order]
    first = np.cumsum(size) - size

    def make(rows: IntArray) -> list[Column]:
        place = np.searchsorted(first + size, rows, side="right")
        edge = plan.edge[plan.start[order[place]] + rows - first[place]]
        ends = view.ends[edge]
        return [
            Column("matching", place + 1),
            Column("share of rounds", plan.share[order[place]]),
            Column("worker", pick(names, ends[:, 0])),
            Column("peer", pick(names, ends[:, 1])),
        ]

    return Table("exchanges", len(plan.edge), make)
