"""Minimum cuts between pairs of leaves, and the counting bound for unsplittable flows on them.

Through one spine, a pair can send no more than the smaller of its uplink and downlink capacities.
The sum of these minima over the spines is the pair's minimum cut. If flows are unsplittable, a link
of rate c carries at most floor(T c / D) flows of size D in time T, and the same minimum and sum
apply to these counts. Each pair is considered as if it had the fabric to itself.

Leaves with identical link rates form a kind, which is computed once.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower
from planner.models.flow_splitting.costs.counting import MAX_ROUNDS, SLACK, group_of, group_time
from planner.models.flow_splitting.costs.cuts import load_over_rate, pair_cuts, sum_of_smaller
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, Traffic, leaf_demand
from planner.models.topologies.fabrics.arrays import Fabric

MAX_PAIRS = 64
"""Number of busiest pairs that are examined if flow sizes differ."""


class _Capacity(NamedTuple):
    flows: FloatArray
    """Unsplit flows that fit, by leaf kind and spine."""
    next_time: FloatArray
    """Earliest time at which one more fits, by leaf kind."""


def pair_time(fabric: Fabric, traffic: Traffic, start: float) -> float:
    """Return a lower bound on the time of unsplittable flows, from each leaf pair in isolation.

    The result is at least `start`, which must be a valid bound itself.
    """
    size = traffic.equal_size
    if size is not None:
        return _equal_time(fabric, traffic, size, start)
    return _unequal_time(fabric, traffic, start) if isinstance(traffic, Flows) else start


def _equal_time(fabric: Fabric, traffic: Traffic, size: float, time: float) -> float:
    """Raise `time` until the equal flows of every pair fit through the spines unsplit."""
    sources, targets = fabric.up_kinds, fabric.down_kinds
    up_rate = fabric.up[sources.first]  # [source kind, spine, lane]
    down_rate = fabric.down[targets.first]  # [target kind, spine, lane]

    # All leaf pairs of the same two kinds have one capacity, so the one with most flows decides.
    counts = _flow_counts(traffic, fabric.leaves)
    required = _highest_by_kind(counts, sources.kind_of_leaf, targets.kind_of_leaf)

    # Find the overloaded pairs of kinds. A pair without any path gives no bound.
    up = _capacity(up_rate, size, time)
    down = _capacity(down_rate, size, time)
    capacity = sum_of_smaller(up.flows, down.flows)
    has_path = sum_of_smaller(up_rate.sum(axis=2), down_rate.sum(axis=2)) > 0
    source, target = np.nonzero((capacity < required) & has_path)

    # Stopping after `MAX_ROUNDS` only weakens the bound.
    for _ in range(MAX_ROUNDS):
        if not len(source):
            break

        # Every overloaded pair must at least wait until one of its links takes one more flow.
        next_time = np.minimum(up.next_time[source], down.next_time[target])
        time = max(time, lower(float(next_time.max()), 4))

        up = _capacity(up_rate, size, time)
        down = _capacity(down_rate, size, time)
        capacity = np.minimum(up.flows[source], down.flows[target]).sum(axis=1)
        is_overloaded = capacity < required[source, target]
        source, target = source[is_overloaded], target[is_overloaded]
    return time


def _highest_by_kind(counts: IntArray, source_kind: IntArray, target_kind: IntArray) -> IntArray:
    """Reduce counts[source leaf, target leaf] to their maximum[source kind, target kind]."""
    for axis, kind in ((0, source_kind), (1, target_kind)):
        # Sorted by kind, the leaves of each kind are one run, over which `reduceat` maximises.
        order = np.argsort(kind, kind="stable")
        run_start = np.searchsorted(kind[order], np.arange(int(kind.max()) + 1))
        counts = np.maximum.reduceat(counts.take(order, axis), run_start, axis=axis)
    return counts


def _capacity(rate: FloatArray, size: float, time: float) -> _Capacity:
    """Return how many flows of `size` fit in `time` on links of rate[leaf kind, spine, lane]."""
    # `SLACK` keeps rounding errors from excluding a flow that fits exactly.
    fit = np.floor(time * rate / size * (1 + SLACK))
    next_time = np.divide((fit + 1) * size, rate, out=np.full_like(rate, np.inf), where=rate > 0)
    return _Capacity(fit.sum(axis=2), np.asarray(next_time.min(axis=(1, 2))))


def _flow_counts(traffic: Traffic, leaves: int) -> IntArray:
    """Return the number of flows[source leaf, target leaf]; the diagonal is zero."""
    if isinstance(traffic, AllPairs):
        ranks = traffic.ranks_per_leaf(leaves)
        counts = np.outer(ranks, ranks)
    else:
        pair = traffic.source * leaves + traffic.target
        counts = np.bincount(pair, minlength=leaves * leaves).reshape(leaves, leaves)
    np.fill_diagonal(counts, 0)
    return counts


def _unequal_time(fabric: Fabric, traffic: Flows, time: float) -> float:
    """Raise `time` to the counting bound of the pairs with the largest demand / capacity."""
    demand = leaf_demand(traffic, fabric.leaves)
    cuts = pair_cuts(fabric)
    times = load_over_rate(demand, cuts).ravel()
    pair_of_flow = traffic.source * fabric.leaves + traffic.target

    for pair in np.argsort(-times, kind="stable")[:MAX_PAIRS]:
        if times[pair] == 0:
            break

        # Each flow of the pair crosses one link of its minimum cut. `group_time` is a lower bound
        # on the time for packing these sizes onto links of these rates, and is at least `time`.
        sizes = np.sort(traffic.size[pair_of_flow == pair])[::-1]
        rates = _min_cut_rates(fabric, *divmod(int(pair), fabric.leaves))
        time = group_time(group_of(sizes, rates), time)
    return time


def _min_cut_rates(fabric: Fabric, source: int, target: int) -> FloatArray:
    """Return the link rates of a pair's minimum cut: the slower side of each spine."""
    up, down = fabric.up[source], fabric.down[target]  # [spine, lane]
    has_path = (up.sum(axis=1) > 0) & (down.sum(axis=1) > 0)
    is_up_slower = up.sum(axis=1) <= down.sum(axis=1)
    rates: FloatArray = np.where(is_up_slower[:, None], up, down)[has_path].ravel()
    return rates[rates > 0]
