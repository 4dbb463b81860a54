"""Counting (bin-packing) lower bound on the makespan of unsplittable flows on parallel links.

In time T a link of rate c carries at most a(T c) flows of a set, where a(x) is how many of the
smallest of them fit into x. If these counts sum to less than the number of flows, T is infeasible,
and the next T at which a count grows is a lower bound. The argument is applied to the q largest
flows, for every q. All rounding weakens the bound.
"""

import itertools
import math
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import order_by
from planner.models.base.rounding import lower
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, Step
from planner.models.flow_splitting.view import View

SLACK = 1e-12
"""Relative excess over a link's capacity that still counts as fitting."""
MAX_ROUNDS = 1_000
"""Limit on successive increases of a bound; stopping early only weakens it."""
MAX_PREFIX = 4_096
"""Limit on q, the number of largest flows considered; a lower one only weakens the bound."""
MAX_EXACT_INTEGER = 2.0**53
"""Integers below this are summed without rounding."""
BISECTIONS = 50
"""Bisection steps on the time; fewer only weaken the bound."""


@dataclass(frozen=True, eq=False, slots=True)
class FlowGroup:
    """Flows that must all cross one set of links, such as the uplinks of a leaf."""

    count: int
    """Number of flows."""
    sizes: FloatArray
    """Sizes in descending order; a single entry where all are equal."""
    rates: FloatArray
    """Rates of the links, those that are down left out."""

    @property
    def is_equal(self) -> bool:
        """Whether all flows have one size."""
        return len(self.sizes) == 1

    @property
    def key(self) -> tuple[int, bytes, bytes]:
        """A cache key: groups with equal keys have equal bounds."""
        return self.count, self.sizes.tobytes(), np.sort(self.rates).tobytes()


def end_groups(view: View, traffic: Flows | AllPairs, side: str) -> Iterator[FlowGroup]:
    """Yield the group of each leaf (or node) that sends (`out`) or receives (`in`) anything."""
    rates = _rates(view, side)
    size = traffic.size if isinstance(traffic, AllPairs) else traffic.equal_size
    if size is not None:
        counts = _counts(traffic, side, len(rates))
        for end in np.flatnonzero(counts).tolist():
            yield FlowGroup(int(counts[end]), np.array([size]), rates[end])
        return
    if isinstance(traffic, AllPairs):
        return
    ends, sizes = _ends(traffic, side), traffic.size[traffic.crosses]
    order = order_by(-sizes, ends)
    ends, sizes = ends[order], sizes[order]
    bounds = np.flatnonzero(np.diff(ends, prepend=-1, append=-1))
    for start, stop in itertools.pairwise(bounds):
        yield group_of(sizes[start:stop], rates[ends[start]])


def groups_by_tier(view: View, step: Step) -> list[list[tuple[FlowGroup, int]]]:
    """Return the distinct groups and their multiplicities, for each tier and direction."""
    tiers = [end_groups(view, step.traffic, side) for side in ("out", "in")]
    if view.fabric is not None and view.fabric.is_tiered:
        routes = Routes(view.fabric, step.flows)
        tiers += [_tier_groups(routes, tier) for tier in range(2, len(routes.tiers))]
    distinct = []
    for groups in tiers:
        by_key: dict[tuple[int, bytes, bytes], list[FlowGroup]] = {}
        for group in groups:
            by_key.setdefault(group.key, []).append(group)
        distinct.append([(identical[0], len(identical)) for identical in by_key.values()])
    return distinct


def _tier_groups(routes: Routes, tier: int) -> Iterator[FlowGroup]:
    """Yield the group of each pod or host in a tier of core links or ports."""
    order = order_by(-routes.flows.size, routes.ends[tier] + 1)
    ends, sizes = routes.ends[tier][order], routes.flows.size[order]
    for start, stop in itertools.pairwise(np.flatnonzero(np.diff(ends, prepend=-1, append=-1))):
        rates = routes.tiers[tier][ends[start]]
        yield group_of(sizes[start:stop], rates[rates > 0])


def _ends(traffic: Flows, side: str) -> IntArray:
    """Return the source or the target of each flow that leaves its leaf."""
    source, target, _ = traffic.crossing
    return source if side == "out" else target


def _counts(traffic: Flows | AllPairs, side: str, nodes: int) -> IntArray:
    """Return how many flows each leaf or node sends or receives."""
    if isinstance(traffic, AllPairs):
        ranks = traffic.ranks_per_leaf(nodes)
        return ranks * (len(traffic.host) - ranks)
    sent, received = traffic.degrees
    return sent if side == "out" else received


def group_of(sizes: FloatArray, rates: FloatArray) -> FlowGroup:
    """Return the group of flows with `sizes` in descending order."""
    equal = len(sizes) > 0 and sizes[0] == sizes[-1]
    return FlowGroup(len(sizes), sizes[:1] if equal else sizes, rates)


def _rates(view: View, side: str) -> list[FloatArray]:
    """Return the rates of the links that are up, by leaf or node."""
    if view.fabric is not None:
        links = view.fabric.up if side == "out" else view.fabric.down
        return [rates[rates > 0] for rates in links.reshape(view.fabric.leaves, -1)]
    network = view.network
    if network is None:
        raise ValueError("the view has no network")
    end: IntArray = network.tail if side == "out" else network.head
    return [network.rate[end == node] for node in range(network.nodes)]


def group_time(group: FlowGroup, start: float = 0.0) -> float:
    """Return a lower bound on the time in which the links carry the flows, each on one link.

    At least `start`, which must be a valid bound itself. Without a usable link it is `start`.
    """
    if not len(group.rates) or not group.count:
        return start
    time = start
    for count, size in _unit_relaxation(group):
        time = _unit_time(count, size, group.rates, time)
    return time if group.is_equal else _bisect_time(_LargestFlowsTest(group), time)


def may_fit(group: FlowGroup, time: float) -> bool:
    """Return whether the unsplit flows pass the counting test, a necessary condition for `time`."""
    rates, multiplicity = np.unique(group.rates, return_counts=True)
    for count, size in _unit_relaxation(group):
        if (np.floor(time * rates / size * (1 + SLACK)) * multiplicity).sum() < count:
            return False
    return group.is_equal or _LargestFlowsTest(group).passes(time)


def _unit_relaxation(group: FlowGroup) -> list[tuple[int, float]]:
    """Return a relaxation to equal flows as [(count, size)], or [] if there is none.

    With integer sizes, every link load is a multiple of their greatest common divisor, so the flows
    can be replaced by more flows of that size.
    """
    sizes = group.sizes
    if group.is_equal:
        return [(group.count, float(sizes[0]))]
    total = float(sizes.sum())
    if total >= MAX_EXACT_INTEGER or not (sizes == np.floor(sizes)).all():
        return []
    unit = int(np.gcd.reduce(sizes.astype(np.int64)))
    return [(round(total / unit), float(unit))]


def _unit_time(count: int, size: float, rates: FloatArray, start: float) -> float:
    """Return the least T from `start` on with sum of floor(T c / size) over the links >= count."""
    distinct, multiplicity = np.unique(rates, return_counts=True)
    time = max(start, lower(count * size / float(rates.sum()), len(rates) + 4))
    for _ in range(MAX_ROUNDS):
        fit = np.floor(time * distinct / size * (1 + SLACK))
        if (fit * multiplicity).sum() >= count:
            break
        time = lower(float(((fit + 1) * size / distinct).min()), 4)
    return time


class _LargestFlowsTest:
    """The counting test on the q largest flows, vectorised over q by prefix sums."""

    def __init__(self, group: FlowGroup) -> None:
        sizes = group.sizes[:MAX_PREFIX]
        self.sums = np.concatenate([[0.0], np.cumsum(sizes)])
        is_exact = self.sums[-1] < MAX_EXACT_INTEGER and bool((sizes == np.floor(sizes)).all())
        self.error = 0.0 if is_exact else len(sizes) * math.ulp(1.0) * float(self.sums[-1])
        self.rates, self.multiplicity = np.unique(group.rates, return_counts=True)

    def _failures(self, time: float) -> tuple[IntArray, IntArray]:
        """Return q - 1 for each q that fails the test, and the flows per link as fit[rate, q]."""
        number = np.arange(1, len(self.sums))
        capacity = time * self.rates * (1 + SLACK) + self.error
        fit = number - np.searchsorted(self.sums, self.sums[1:] - capacity[:, None])
        return np.flatnonzero((fit * self.multiplicity[:, None]).sum(axis=0) < number), fit

    def passes(self, time: float) -> bool:
        """Return whether the test passes for every q."""
        failing, _ = self._failures(time)
        return not len(failing)

    def next_time(self, time: float) -> float:
        """Return the lower bound implied by an infeasible `time`: when more flows first fit."""
        failing, fit = self._failures(time)
        next_load = self.sums[failing + 1] - self.sums[failing - fit[:, failing]] - self.error
        return lower(float((next_load / self.rates[:, None]).min(axis=0).max()), 4)


def _bisect_time(test: _LargestFlowsTest, time: float) -> float:
    """Return the time from which every q passes the test, found by bisection."""
    if test.passes(time):
        return time
    upper = max(time, float(test.sums[-1] / test.rates[-1])) * (1 + SLACK)
    for _ in range(BISECTIONS):
        middle = (time + upper) / 2
        if not test.passes(middle):
            time = middle
        else:
            upper = middle
    return max(time, test.next_time(time))
