"""The sets of slow links that a plan for `gradient_rate` may leave out, and their subgraphs.

The momentum of accelerated gossip is set by the largest effective resistance of any link, even one
that is hardly used. Dropping links of normal speed also raises the objective, but not the speed of
training, so they are kept.
"""

import bisect
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.instance import digest
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import components
from planner.models.gossip_rates.view import NetworkView, budgeted_rates

EVERY_EDGE = "every edge"
"""Scope of the plans that drop no edge; a bound that uses resistances holds for one edge set."""
SLOWDOWNS = (8, 4, 2)
"""A link is slow if it takes this many times as long as those that connect the network."""
NAMED_EDGES = 3


def slow_sets(view: NetworkView) -> list[BoolArray]:
    """Return nested sets (m,) of slow links, the smallest first; the rest stays connected."""
    if view.objective != "gradient_rate" or view.is_matching or not view.usable.any():
        return []
    with np.errstate(divide="ignore"):
        interval = 1 / np.minimum(budgeted_rates(view), view.max_rate)
    if view.clock is not None:
        interval = np.maximum(interval, 1 / view.clock[view.ends].sum(axis=1))
    needed, slowest = connecting_time(view, interval), interval[view.usable].max()
    limits = [slowdown * needed for slowdown in SLOWDOWNS]
    # Where slow links are of use, a far slower one must still be able to go alone.
    limits.insert(0, max(slowest / 2, limits[0]))
    sets = [view.usable & (view.min_rate == 0) & (interval > limit) for limit in limits]
    return list({slow.sum(): slow for slow in sets if slow.any()}.values())


def connecting_time(view: NetworkView, seconds: FloatArray) -> float:
    """Return the least of `seconds` (m,) up to which the usable links connect the network."""
    levels = np.unique(seconds[view.usable]).tolist()

    def connects(limit: float) -> bool:
        return not components(view.nodes, view.ends[view.usable & (seconds <= limit)]).any()

    return float(levels[bisect.bisect_left(levels, True, hi=len(levels) - 1, key=connects)])


def subgraph(view: NetworkView, dropped: BoolArray | IntArray) -> NetworkView:
    """Return the view in which some edges are forbidden."""
    max_rate = view.max_rate.copy()
    max_rate[dropped] = 0
    return replace(view, max_rate=max_rate)


def edge_names(instance: GossipRates, edges: IntArray) -> list[str]:
    """Return `a - b` for each of some edges of the view."""
    names = instance.topology.names()
    return [f"{names[a]} - {names[b]}" for a, b in instance.view.ends[edges].tolist()]


def edge_scope(instance: GossipRates, kept: BoolArray) -> str:
    """Return the name of the class of plans that keep exactly these usable edges."""
    names = edge_names(instance, np.flatnonzero(instance.view.usable & ~kept))
    scope = f"{EVERY_EDGE} but {', '.join(names[:NAMED_EDGES])}" if names else EVERY_EDGE
    more = len(names) - NAMED_EDGES
    # Bounds are matched with plans by this text, so it must differ between any two sets.
    return f"{scope} and {more:,} more (set {digest(names)[:12]})" if more > 0 else scope
