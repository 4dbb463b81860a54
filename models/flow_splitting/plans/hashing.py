"""Monte Carlo model of ECMP beside pinned routes: paths, mean link loads and sampled times.

A switch takes the next hop that is pinned for a target if it works, and otherwise hashes each queue
pair uniformly over its working shortest paths. Stored results are verified with these samples, so
the generator, the order of its counters and the numbers of samples must never change.
"""

from collections.abc import Iterator
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import PerFlow, count_of
from planner.models.flow_splitting.plan import HASHED, ExplicitPlan, pinned_part
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.models.flow_splitting.plans.next_hops import NextHops, next_hops, targets
from planner.models.flow_splitting.view import View

SAMPLING_WORK, MIN_SAMPLES, MAX_SAMPLES = 2_000_000, 16, 1_000
"""Subflows and links that all samples of a plan visit, and the limits of their number."""
MAX_SUBFLOWS, MAX_PATHS = 4_000_000, 10_000_000
"""Most hashed subflows of a plan, and most paths from leaves to their hashed targets."""
BATCH_WORK = 30_000
"""Subflows and links that are sampled at a time, so that the arrays stay in the cache."""
STREAM_LENGTH = 2**40
"""Counters of each step, so that the steps are sampled independently."""
HOP_BITS = 31
"""Random bits that choose one next hop."""


def mixed(values: NDArray[Any]) -> NDArray[np.uint64]:
    """Return a hash of each value: the finaliser of SplitMix64 (Steele, Lea and Flood 2014)."""
    for shift, factor in ((30, 0xBF58476D1CE4E5B9), (27, 0x94D049BB133111EB)):
        values = (values ^ (values >> np.uint64(shift))) * np.uint64(factor)
    return np.asarray(values ^ (values >> np.uint64(31)), dtype=np.uint64)


def random_bits(first: int, count: int) -> IntArray:
    """Return the top 62 bits of SplitMix64's outputs; NumPy's own streams may change."""
    counter = np.arange(first + 1, first + count + 1, dtype=np.uint64)
    return (mixed(counter * np.uint64(0x9E3779B97F4A7C15)) >> np.uint64(2)).view(np.int64)


class Forwarding:
    """One step, in which flows without a working `pinned` route are hashed as equal `subflows`.

    A group is the hashed traffic from one leaf (with planes: from one NIC) to one target, and a
    path is the C-order index of (group, uplink, downlink).
    """

    def __init__(
        self, routes: Routes, pinned: Routed, hops: NextHops, subflows: PerFlow, stream: int = 0
    ) -> None:
        self.routes, target = routes, targets(routes)
        self._first_counter = stream * STREAM_LENGTH
        self.pinned = pinned.take(np.flatnonzero(routes.width(pinned.flow, pinned.route) > 0))
        self.hashed = np.setdiff1d(routes.routed, self.pinned.flow, assume_unique=True)
        self.subflows = np.broadcast_to(count_of(subflows, self.hashed), self.hashed.shape)
        """Subflows[hashed flow]."""
        first, group = routes.commodities(target, among=self.hashed)
        self._group = group[self.hashed]
        shape = (len(routes.tiers), len(first), routes.fabric.up[0].size, routes.shape[3])
        links = routes.every(first).reshape(shape)
        self._links = links.reshape(len(links), -1)

        link_count = len(routes.rate)
        hop = target[first, None, None] * link_count + links
        is_preferred = np.isin(hop, hops.target * link_count + hops.link)
        works = routes.rate[links].min(axis=0) > 0
        # With planes the NIC's port, which is the third tier, decides before the leaf's uplink.
        up_rank = np.where(works, 2 * is_preferred[2:3].sum(axis=0) + is_preferred[0], -1).max(2)
        down_rank = np.where(works, is_preferred[1], -1)
        self._takes_up = up_rank == up_rank.max(axis=1, keepdims=True)
        self._takes_down = down_rank == down_rank.max(axis=2, keepdims=True)

    def mean_loads(self) -> FloatArray:
        """Return the expected load[link]."""
        up, down = (x / x.sum(axis=-1, keepdims=True) for x in (self._takes_up, self._takes_down))
        size = sum_by(self._group, self.routes.flows.size[self.hashed], len(up))
        path_load = (size[:, None, None] * up[:, :, None] * down).ravel()
        load = self.routes.loads(self.pinned)
        for links in self._links:
            load += sum_by(links, path_load, len(load))
        return load

    def times(self, samples: int, first: int = 0) -> FloatArray:
        """Return the busiest link's time[sample], from the sample `first` on."""
        rate = np.where(self.routes.rate > 0, self.routes.rate, np.inf)
        pinned_load, size, times = self.routes.loads(self.pinned), self._subflow_sizes(), []
        for path in self._draw_paths(samples, first):
            load, sizes = pinned_load, np.tile(size, len(path))
            offset = len(rate) * np.arange(len(path))[:, None]
            for links in self._links:
                load = load + sum_by((links[path] + offset).ravel(), sizes, len(path), len(rate))
            times.append((load / rate).max(axis=1))
        return np.concatenate(times)

    def sample(self, number: int, *, merge: bool = False) -> Routed:
        """Return the subflows of one sample; `merge` joins those of a flow that share a path."""
        count = self.routes.count
        route = next(self._draw_paths(1, number))[0] % count
        hashed = Routed(self.hashed.repeat(self.subflows), route, self._subflow_sizes())
        if merge:
            keys, merged = np.unique(hashed.flow * count + route, return_inverse=True)
            hashed = Routed(keys // count, keys % count, sum_by(merged, hashed.size, len(keys)))
        return Routed._make(map(np.append, self.pinned, hashed))

    def _subflow_sizes(self) -> FloatArray:
        return np.repeat(self.routes.flows.size[self.hashed] / self.subflows, self.subflows)

    def _draw_paths(self, samples: int, first: int) -> Iterator[IntArray]:
        """Yield path[sample, subflow] in batches."""
        group, lanes = self._group.repeat(self.subflows), self.routes.shape[3]
        # The next hops of all switches in one list, and each switch's slice of it.
        uplinks, downlinks = np.flatnonzero(self._takes_up), np.flatnonzero(self._takes_down)
        up_count, down_count = self._takes_up.sum(axis=1), self._takes_down.sum(axis=2).ravel()
        up_start, down_start = (np.cumsum(count) - count for count in (up_count, down_count))
        up_start, up_count = up_start[group], up_count[group]
        batch = 1 + BATCH_WORK // (len(group) + len(self.routes.rate))
        for start in range(first, first + samples, batch):
            count = min(batch, first + samples - start)
            counter = self._first_counter + start * len(group)
            bits = random_bits(counter, count * len(group)).reshape(count, -1)
            path = uplinks[up_start + ((bits >> HOP_BITS) * up_count >> HOP_BITS)]
            if lanes > 1:
                spine_bits = bits & (2**HOP_BITS - 1)
                path = downlinks[down_start[path] + (spine_bits * down_count[path] >> HOP_BITS)]
            yield path


def all_hashed(view: View, queue_pairs: int) -> ExplicitPlan:
    """Return plain ECMP as a plan."""
    flows = [step.flows for step in view.steps]
    step = np.repeat(np.arange(len(flows)), [len(each.crosses) for each in flows])
    lane = np.zeros(len(step) if view.fabric and view.fabric.lanes > 1 else 0, dtype=np.int64)
    return ExplicitPlan(
        step=step,
        flow=np.concatenate([each.crosses for each in flows]),
        spine=np.full(len(step), HASHED),
        size=np.concatenate([each.size[each.crosses] for each in flows]),
        up_lane=lane,
        down_lane=lane,
        queue_pairs=queue_pairs,
    )


def sample_count(view: View, plan: ExplicitPlan) -> int:
    """Return the number of samples that define the time of a plan; 0 if it hashes too much."""
    assert view.fabric is not None
    routes, leaves = Routes(view.fabric), view.fabric.leaves
    flows = np.bincount(plan.step[plan.spine == HASHED], minlength=len(view.steps))
    subflows = plan.queue_pairs * int(flows @ [np.max(step.connections) for step in view.steps])
    groups = flows.clip(max=leaves * (len(view.fabric.host_leaf) + leaves)).sum()
    if subflows > MAX_SUBFLOWS or groups * routes.count > MAX_PATHS:
        return 0
    work = subflows + len(view.steps) * len(routes.rate)
    return min(max(SAMPLING_WORK // work, MIN_SAMPLES), MAX_SAMPLES)


def forwarding(view: View, plan: ExplicitPlan) -> Iterator[Forwarding]:
    """Yield the steps of a plan with `queue_pairs`; raises `CapabilityError` if it does not fit."""
    if view.fabric is None or not (view.may_hash and sample_count(view, plan)):
        raise CapabilityError("the hashed flows do not fit the instance; evaluate the plan first")
    hops = next_hops(view, plan)
    for step, pinned in enumerate(list_subflows(view, pinned_part(plan))):
        subflows = plan.queue_pairs * view.steps[step].connections
        routes = Routes(view.fabric, pinned.flows)
        yield Forwarding(routes, pinned.routed(routes), hops, subflows, stream=step)


def link_times(view: View, plan: ExplicitPlan) -> FloatArray:
    """Return the busiest link's time[sample, step]."""
    samples = sample_count(view, plan)
    return np.column_stack([step.times(samples) for step in forwarding(view, plan)])
