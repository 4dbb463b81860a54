"""Minimum cuts between pairs of leaves, and the counting bound for unsplittable flows on them.

Through one spine, a pair can send no more than the smaller of its uplink and downlink capacities.
Leaves with identical link rates form a kind, and are computed once.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, Traffic, leaf_demand
from planner.models.flow_splitting.proofs.counting import MAX_ROUNDS, SLACK, group_of, group_time
from planner.models.topologies.fabrics.arrays import Fabric

MAX_PAIRS = 64
"""Number of busiest pairs that are examined if flow sizes differ."""


class _Capacity(NamedTuple):
    flows: FloatArray
    """Unsplit flows that fit, by leaf kind and spine."""
    next_time: FloatArray
    """Earliest time at which one more fits, by leaf kind."""


def pair_cuts(fabric: Fabric) -> FloatArray:
    """Return rate[source leaf, target leaf]: the sum over spines of the slower of the two links."""
    up, down = fabric.up_kinds, fabric.down_kinds
    sums = _sum_of_smaller(fabric.up_total[up.first], fabric.down_total[down.first])
    return sums.take(down.of_leaf, axis=1)[up.of_leaf]


def pair_time(fabric: Fabric, traffic: Traffic, start: float) -> float:
    """Return a lower bound on the time of unsplittable flows, from each leaf pair in isolation.

    At least `start`, which must be a valid bound itself.
    """
    size = traffic.size if isinstance(traffic, AllPairs) else traffic.equal_size
    if size is not None:
        return _equal_time(fabric, traffic, size, start)
    return _unequal_time(fabric, traffic, start) if isinstance(traffic, Flows) else start


def _sum_of_smaller(ups: FloatArray, downs: FloatArray) -> FloatArray:
    """Return sum over k of min(ups[a, k], downs[b, k]), by a and b."""
    sums = np.zeros((len(ups), len(downs)))
    for up, down in zip(ups.T, downs.T, strict=True):
        sums += np.minimum(up[:, None], down[None, :])
    return sums


def _equal_time(fabric: Fabric, traffic: Traffic, size: float, time: float) -> float:
    """Raise `time` until the equal flows of every pair fit through the spines unsplit."""
    counts = _flow_counts(traffic, fabric.leaves)
    up, down = fabric.up[fabric.up_kinds.first], fabric.down[fabric.down_kinds.first]
    need = _highest_by_kind(counts, fabric.up_kinds.of_leaf, fabric.down_kinds.of_leaf)
    up_fit, down_fit = _capacity(up, size, time), _capacity(down, size, time)
    capacity = _sum_of_smaller(up_fit.flows, down_fit.flows)
    reachable = _sum_of_smaller(up.sum(axis=2), down.sum(axis=2)) > 0
    source, target = np.nonzero((capacity < need) & reachable)
    for _ in range(MAX_ROUNDS):
        if not len(source):
            break
        next_time = np.minimum(up_fit.next_time[source], down_fit.next_time[target])
        time = max(time, lower(float(next_time.max()), 4))
        up_fit, down_fit = _capacity(up, size, time), _capacity(down, size, time)
        capacity = np.minimum(up_fit.flows[source], down_fit.flows[target]).sum(axis=1)
        is_overloaded = capacity < need[source, target]
        source, target = source[is_overloaded], target[is_overloaded]
    return time


def _highest_by_kind(counts: IntArray, source: IntArray, target: IntArray) -> IntArray:
    """Return the highest count[kind, kind] of the rows and columns of each kind."""
    for axis, kind in ((0, source), (1, target)):
        order = np.argsort(kind, kind="stable")
        first = np.searchsorted(kind[order], np.arange(int(kind.max()) + 1))
        counts = np.maximum.reduceat(counts.take(order, axis), first, axis=axis)
    return counts


def _capacity(rate: FloatArray, size: float, time: float) -> _Capacity:
    """Return how many flows of `size` fit in `time` on links of rate[leaf kind, spine, lane]."""
    fit = np.floor(time * rate / size * (1 + SLACK))
    next_time = np.divide((fit + 1) * size, rate, out=np.full_like(rate, np.inf), where=rate > 0)
    return _Capacity(fit.sum(axis=2), np.asarray(next_time.min(axis=(1, 2))))


def _flow_counts(traffic: Traffic, leaves: int) -> IntArray:
    """Return the number of flows[source leaf, target leaf], those below a leaf left out."""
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
    demand, cuts = leaf_demand(traffic, fabric.leaves), pair_cuts(fabric)
    times = np.divide(demand, cuts, out=np.zeros_like(demand), where=cuts > 0).ravel()
    pair = traffic.source * fabric.leaves + traffic.target
    for busy in np.argsort(-times, kind="stable")[:MAX_PAIRS]:
        if times[busy] == 0:
            break
        sizes = np.sort(traffic.size[pair == busy])[::-1]
        rates = _min_cut_rates(fabric, *divmod(int(busy), fabric.leaves))
        time = group_time(group_of(sizes, rates), time)
    return time


def _min_cut_rates(fabric: Fabric, source: int, target: int) -> FloatArray:
    """Return the link rates of a pair's minimum cut: the slower side of each spine."""
    up, down = fabric.up[source], fabric.down[target]
    both = (up.sum(axis=1) > 0) & (down.sum(axis=1) > 0)
    upwards = up.sum(axis=1) <= down.sum(axis=1)
    links: FloatArray = np.where(upwards[:, None], up, down)[both].ravel()
    return links[links > 0]
