"""Counting (bin-packing) lower bound on the makespan of unsplittable flows on parallel links.

A group is a set of flows that must all cross one set of links, such as the uplinks of a leaf. In
time T, a link of rate c has the capacity T c. It carries at most as many flows as fit into that
capacity when the smallest are taken first; for equal flows of size D, this is floor(T c / D). If
these counts sum to less than the number of flows, T is infeasible, and the next T at which a count
grows is a lower bound. For unequal sizes, the test is applied to the q largest flows, for every q.

For example, three flows of size 1 on two links of rate 1 fail the test at T = 1.5, because each
link fits only one. The counts next grow at T = 2, which is the bound.

An end is the leaf, node, pod or host to which the links of a group belong.

All rounding weakens the bound: `lower(x, n)` rounds x down by the error of n operations. The
constant 4 in n is a margin for the few multiplications and divisions behind a time.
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

GroupKey = tuple[int, bytes, bytes]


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
    def key(self) -> GroupKey:
        """A cache key: groups with equal keys have equal bounds."""
        return self.count, self.sizes.tobytes(), np.sort(self.rates).tobytes()


def end_groups(view: View, traffic: Flows | AllPairs, side: str) -> Iterator[FlowGroup]:
    """Yield the group of each leaf (or node) that sends (`out`) or receives (`in`) anything."""
    rates = _rates(view, side)
    size = traffic.equal_size
    if size is not None:  # Equal flows only need to be counted.
        counts = _counts(traffic, side, len(rates))
        for end in np.flatnonzero(counts).tolist():
            yield FlowGroup(int(counts[end]), np.array([size]), rates[end])
        return

    assert isinstance(traffic, Flows)
    source, target, sizes = traffic.crossing  # Only the flows that leave their leaf.
    ends = source if side == "out" else target
    order = order_by(-sizes, ends)  # By end, and within an end by descending size.
    for end, end_sizes in sizes_by_end(ends[order], sizes[order]):
        yield group_of(end_sizes, rates[end])


def sizes_by_end(ends: IntArray, sizes: FloatArray) -> Iterator[tuple[int, FloatArray]]:
    """Yield each end with the sizes of its flows, from arrays sorted by end; -1 is skipped."""
    # A run of flows starts wherever the end changes. For the ends [-1, 4, 4, 7], padded with -1 on
    # both sides, the boundaries are [1, 3, 4]. The leading -1 thus belongs to no run.
    boundaries = np.flatnonzero(np.diff(ends, prepend=-1, append=-1))
    for start, stop in itertools.pairwise(boundaries):
        yield ends[start], sizes[start:stop]


def groups_by_tier(view: View, step: Step) -> list[list[tuple[FlowGroup, int]]]:
    """Return for each tier its distinct groups, each with the number of its occurrences.

    The first two tiers are the outgoing and incoming links of the leaves (or nodes); core links and
    the ports of planes follow. The groups of one tier have no flow in common.
    """
    tiers = [end_groups(view, step.traffic, side) for side in ("out", "in")]
    if view.fabric is not None and view.fabric.has_cores_or_planes:
        routes = Routes(view.fabric, step.flows)
        tiers += [_tier_groups(routes, tier) for tier in range(2, len(routes.tiers))]

    distinct = []
    for groups in tiers:
        by_key: dict[GroupKey, list[FlowGroup]] = {}
        for group in groups:
            by_key.setdefault(group.key, []).append(group)
        distinct.append([(identical[0], len(identical)) for identical in by_key.values()])
    return distinct


def _tier_groups(routes: Routes, tier: int) -> Iterator[FlowGroup]:
    """Yield the group of each pod or host in a tier of core links or ports."""
    ends = routes.ends[tier]  # The end of each flow; -1 if it skips the tier.
    sizes = routes.flows.size
    order = order_by(-sizes, ends + 1)  # `order_by` takes no negative ends.
    for end, end_sizes in sizes_by_end(ends[order], sizes[order]):
        rates = routes.tiers[tier][end]  # The end's links; 0 for one that is down.
        yield group_of(end_sizes, rates[rates > 0])


def _counts(traffic: Flows | AllPairs, side: str, nodes: int) -> IntArray:
    """Return how many flows each leaf or node sends or receives."""
    if isinstance(traffic, AllPairs):
        ranks = traffic.ranks_per_leaf(nodes)
        ranks_elsewhere = len(traffic.host) - ranks  # `host` has one entry per rank.
        return ranks * ranks_elsewhere
    sent, received = traffic.degrees
    return sent if side == "out" else received


def group_of(sizes: FloatArray, rates: FloatArray) -> FlowGroup:
    """Return the group of flows with `sizes` in descending order."""
    is_equal = len(sizes) > 0 and sizes[0] == sizes[-1]
    return FlowGroup(len(sizes), sizes[:1] if is_equal else sizes, rates)


def _rates(view: View, side: str) -> list[FloatArray]:
    """Return the rates of the links that are up, by leaf or node."""
    if view.fabric is not None:
        # A leaf-spine fabric has its rates by [leaf, spine, parallel link].
        links = view.fabric.up if side == "out" else view.fabric.down
        return [rates[rates > 0] for rates in links.reshape(view.fabric.leaves, -1)]

    # A general graph has arcs from `tail` to `head`.
    network = view.network
    if network is None:
        raise ValueError("the view has no network")
    end: IntArray = network.tail if side == "out" else network.head
    return [network.rate[end == node] for node in range(network.nodes)]


def group_time(group: FlowGroup, start: float = 0.0) -> float:
    """Return a lower bound on the time in which the links carry the flows, each on one link.

    The result is at least `start`, which must be a valid bound itself. Without a usable link, the
    result is `start`.
    """
    if not len(group.rates) or not group.count:
        return start

    time = start
    relaxation = _unit_relaxation(group)
    if relaxation is not None:
        count, size = relaxation
        time = _unit_time(count, size, group.rates, time)
    return time if group.is_equal else _bisect_time(_LargestFlowsTest(group), time)


def may_fit(group: FlowGroup, time: float) -> bool:
    """Return whether the unsplit flows pass the counting test, a necessary condition for `time`."""
    relaxation = _unit_relaxation(group)
    if relaxation is not None:
        count, size = relaxation
        rates, multiplicity = np.unique(group.rates, return_counts=True)
        flows_per_link = np.floor(time * rates / size * (1 + SLACK))
        if (flows_per_link * multiplicity).sum() < count:
            return False
    return group.is_equal or _LargestFlowsTest(group).passes(time)


def _unit_relaxation(group: FlowGroup) -> tuple[int, float] | None:
    """Return the count and size of equal flows that relax the group; `None` if there are none.

    Flows of integer sizes are cut into pieces of their greatest common divisor: the sizes 6 and 4
    become five flows of size 2. Cutting only makes packing easier, so a lower bound for the pieces
    also holds for the flows.
    """
    sizes = group.sizes
    if group.is_equal:
        return group.count, float(sizes[0])

    total = float(sizes.sum())
    if total >= MAX_EXACT_INTEGER or not (sizes == np.floor(sizes)).all():
        return None
    unit = int(np.gcd.reduce(sizes.astype(np.int64)))
    return round(total / unit), float(unit)


def _unit_time(count: int, size: float, rates: FloatArray, start: float) -> float:
    """Return the least T from `start` on with sum of floor(T c / size) over the links >= count."""
    distinct_rates, multiplicity = np.unique(rates, return_counts=True)

    # Begin with the time of splittable flows, and advance whenever the flows do not fit.
    # The rounding allows for the sum of the rates too.
    time = max(start, lower(count * size / float(rates.sum()), len(rates) + 4))
    for _ in range(MAX_ROUNDS):
        flows_per_link = np.floor(time * distinct_rates / size * (1 + SLACK))
        if (flows_per_link * multiplicity).sum() >= count:
            break
        time_for_one_more = (flows_per_link + 1) * size / distinct_rates
        time = lower(float(time_for_one_more.min()), 4)
    return time


class _LargestFlowsTest:
    """The counting test on the q largest flows, vectorised over q by prefix sums.

    `sums[q]` is the total size of the q largest flows, so the k smallest among these have the total
    size sums[q] - sums[q - k]. `error` bounds the rounding error of such a difference.
    Links of equal rate are tested once, and counted `multiplicity[rate]` times.
    """

    def __init__(self, group: FlowGroup) -> None:
        sizes = group.sizes[:MAX_PREFIX]
        self.sums = np.concatenate([[0.0], np.cumsum(sizes)])
        is_exact = self.sums[-1] < MAX_EXACT_INTEGER and bool((sizes == np.floor(sizes)).all())
        self.error = 0.0 if is_exact else len(sizes) * math.ulp(1.0) * float(self.sums[-1])
        self.rates, self.multiplicity = np.unique(group.rates, return_counts=True)

    def _failures(self, time: float) -> tuple[IntArray, IntArray]:
        """Return each q that fails the test, and the flows per link as fit[rate, q - 1]."""
        q = np.arange(1, len(self.sums))
        capacity = time * self.rates * (1 + SLACK) + self.error

        # The k smallest of the q flows fit if sums[q] - sums[q - k] <= capacity. So the number of
        # flows left out, q - k, is the first index at which `sums` reaches sums[q] - capacity.
        excess = self.sums[1:] - capacity[:, None]  # [rate, q - 1]
        left_out = np.searchsorted(self.sums, excess)
        fit = q - left_out
        total_fit = (fit * self.multiplicity[:, None]).sum(axis=0)
        return q[total_fit < q], fit

    def passes(self, time: float) -> bool:
        """Return whether the test passes for every q."""
        failing, _ = self._failures(time)
        return not len(failing)

    def next_time(self, time: float) -> float:
        """Return the lower bound implied by an infeasible `time`: when more flows first fit."""
        q, fit = self._failures(time)

        # The load of a link that takes one more of the q flows than fit now, smallest first.
        one_more = fit[:, q - 1] + 1  # [rate, failing q]
        next_load = self.sums[q] - self.sums[q - one_more] - self.error  # [rate, failing q]

        # Every failing q needs one more flow on at least one link.
        time_of_q = (next_load / self.rates[:, None]).min(axis=0)
        return lower(float(time_of_q.max()), 4)


def _bisect_time(test: _LargestFlowsTest, time: float) -> float:
    """Return the time from which every q passes the test, found by bisection."""
    if test.passes(time):
        return time

    # The fastest link, which is the last of the sorted rates, could carry all flows in this time.
    upper = max(time, float(test.sums[-1] / test.rates[-1])) * (1 + SLACK)
    for _ in range(BISECTIONS):
        middle = (time + upper) / 2
        if not test.passes(middle):
            time = middle
        else:
            upper = middle
    return max(time, test.next_time(time))
