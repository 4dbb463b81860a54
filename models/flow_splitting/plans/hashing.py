"""Monte Carlo model of ECMP beside pinned routes: paths, mean link loads and sampled times.

A plan may pin the next hop of a switch for a target, which is the NIC or leaf at which a flow ends.
On a two-tier fabric, a switch takes this pinned hop if it works. Otherwise it hashes each queue
pair (RDMA connection) uniformly over its working shortest paths.

A hashed flow is divided equally among its queue pairs, which are its subflows. One sample draws a
path for every such subflow of a step (a set of concurrent flows). The time of the sample is the
largest load / rate of a link.

The random bits come from a counter-based generator, so any sample can be drawn by itself. Stored
results are verified with these samples. The generator, the order of its counters and the numbers of
samples must therefore never change.
"""

from collections.abc import Iterator
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import PerFlow, count_of
from planner.models.flow_splitting.plan import HASHED, ExplicitPlan, pinned_part
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.models.flow_splitting.plans.next_hops import NextHops, next_hops, targets
from planner.models.flow_splitting.view import View

SAMPLING_WORK, MIN_SAMPLES, MAX_SAMPLES = 2_000_000, 16, 1_000
"""The budget of subflows plus links over all samples of a plan, and the range of their number."""
MAX_SUBFLOWS, MAX_PATHS = 4_000_000, 10_000_000
"""Most hashed subflows of a plan, and most paths from leaves to their hashed targets."""
BATCH_WORK = 30_000
"""Subflows and links that are sampled at a time, so that the arrays stay in the cache."""
STREAM_LENGTH = 2**40
"""Counters of each step, so that the steps are sampled independently."""
HOP_BITS = 31
"""Random bits that choose one next hop."""

# A path has one link in each tier. Only a fabric with planes (parallel copies) has tiers 2 and 3,
# which are the ports of the sending and the receiving NIC.
UPLINK_TIER, DOWNLINK_TIER, SENDING_PORT_TIER = 0, 1, 2


def mixed(values: NDArray[Any]) -> NDArray[np.uint64]:
    """Return a hash of each value: the finaliser of SplitMix64 (Steele, Lea and Flood 2014)."""
    for shift, factor in ((30, 0xBF58476D1CE4E5B9), (27, 0x94D049BB133111EB)):
        values = (values ^ (values >> np.uint64(shift))) * np.uint64(factor)
    return np.asarray(values ^ (values >> np.uint64(31)), dtype=np.uint64)


def random_bits(first: int, count: int) -> IntArray:
    """Return the top 62 bits of `count` outputs of SplitMix64, after skipping the `first` ones.

    NumPy's generators are not used, because their streams may change between releases.
    """
    counter = np.arange(first + 1, first + count + 1, dtype=np.uint64)
    return (mixed(counter * np.uint64(0x9E3779B97F4A7C15)) >> np.uint64(2)).view(np.int64)


class Forwarding:
    """The routing of one step, in which every flow without a working pinned route is hashed.

    Parameters
    ----------
    routes
        The candidate paths of the step's flows.
    pinned
        The flows that the plan pins, with their routes.
    hops
        The pinned next hops of all steps, which hashed traffic follows too where it meets them.
    subflows
        The queue pairs of each flow if it is hashed.
    stream
        Selects the random numbers; each step has its own stream.

    Notes
    -----
    A *group* is the hashed traffic from one leaf (with planes: from one NIC) to one target. Its
    leaf chooses an uplink, and the spine then chooses one of its parallel downlinks. A *path* is a
    triple (group, uplink, downlink), and is numbered by its flat index in an array of that shape.
    """

    def __init__(
        self, routes: Routes, pinned: Routed, hops: NextHops, subflows: PerFlow, stream: int = 0
    ) -> None:
        self.routes = routes
        self._first_counter = stream * STREAM_LENGTH

        is_working = routes.width(pinned.flow, pinned.route) > 0
        self.pinned = pinned.take(np.flatnonzero(is_working))
        self.hashed = np.setdiff1d(routes.routed, self.pinned.flow, assume_unique=True)
        """The flows that are hashed."""
        self.subflows = np.broadcast_to(count_of(subflows, self.hashed), self.hashed.shape)
        """Subflows[hashed flow]."""

        target = targets(routes)
        representative, group_of_flow = routes.commodities(target, among=self.hashed)
        self._group = group_of_flow[self.hashed]

        # All flows of a group have the same paths, so list those of its representative flow.
        uplinks_per_leaf = routes.fabric.up[0].size
        *_, self._parallel_downlinks = routes.shape
        shape = (len(routes.tiers), len(representative), uplinks_per_leaf, self._parallel_downlinks)
        links = routes.every(representative).reshape(shape)  # [tier, group, uplink, downlink]
        self._links = links.reshape(len(links), -1)  # [tier, path]

        is_pinned = _is_pinned_hop(links, target[representative], hops, len(routes.rate))
        works = routes.rate[links].min(axis=0) > 0  # [group, uplink, downlink]
        self._takes_up = _eligible_uplinks(is_pinned, works)
        """[group, uplink]: whether the leaf hashes the group over this uplink."""
        self._takes_down = _eligible_downlinks(is_pinned, works)
        """[group, uplink, downlink]: whether the spine then hashes it over this downlink."""

    def mean_loads(self) -> FloatArray:
        """Return the expected load[link]."""
        # A group is spread evenly over its eligible uplinks, and from each over its downlinks.
        up_share = self._takes_up / self._takes_up.sum(axis=-1, keepdims=True)
        down_share = self._takes_down / self._takes_down.sum(axis=-1, keepdims=True)
        group_size = sum_by(self._group, self.routes.flows.size[self.hashed], len(up_share))
        path_load = (group_size[:, None, None] * up_share[:, :, None] * down_share).ravel()

        load = self.routes.loads(self.pinned)
        for links in self._links:
            load += sum_by(links, path_load, len(load))
        return load

    def times(self, samples: int, first: int = 0) -> FloatArray:
        """Return the busiest link's time[sample], from the sample `first` on."""
        rate = np.where(self.routes.rate > 0, self.routes.rate, np.inf)
        pinned_load = self.routes.loads(self.pinned)
        size = self._subflow_sizes()

        times = []
        for path in self._draw_paths(samples, first):
            # Each sample of the batch has its own copy of the links: the load is [sample, link].
            batch = len(path)
            sizes = np.tile(size, batch)
            offset = len(rate) * np.arange(batch)[:, None]
            load = pinned_load
            for links in self._links:
                load = load + sum_by((links[path] + offset).ravel(), sizes, batch, len(rate))
            times.append((load / rate).max(axis=1))
        return np.concatenate(times)

    def sample(self, number: int, *, merge: bool = False) -> Routed:
        """Return the pinned and the hashed subflows of one sample.

        With `merge`, the subflows of a flow that share a path become one.
        """
        route_count = self.routes.count
        (path,) = next(self._draw_paths(1, number))
        route = path % route_count  # A route is a path without its group: (uplink, downlink).
        flow = self.hashed.repeat(self.subflows)
        size = self._subflow_sizes()

        if merge:
            keys, merged = np.unique(flow * route_count + route, return_inverse=True)
            flow, route = np.divmod(keys, route_count)
            size = sum_by(merged, size, len(keys))

        return Routed(
            flow=np.append(self.pinned.flow, flow),
            route=np.append(self.pinned.route, route),
            size=np.append(self.pinned.size, size),
        )

    def _subflow_sizes(self) -> FloatArray:
        return np.repeat(self.routes.flows.size[self.hashed] / self.subflows, self.subflows)

    def _draw_paths(self, samples: int, first: int) -> Iterator[IntArray]:
        """Yield path[sample, hashed subflow] in batches of samples, from the sample `first` on."""
        group = self._group.repeat(self.subflows)

        # List the eligible pairs (group, uplink). Each subflow chooses within its group's slice.
        eligible_uplinks = np.flatnonzero(self._takes_up)
        uplinks_per_group = self._takes_up.sum(axis=1)
        up_start = _slice_starts(uplinks_per_group)[group]
        up_count = uplinks_per_group[group]

        # Likewise, list the eligible paths, which have one slice for each pair (group, uplink).
        eligible_paths = np.flatnonzero(self._takes_down)
        down_count = self._takes_down.sum(axis=2).ravel()
        down_start = _slice_starts(down_count)

        batch = 1 + BATCH_WORK // (len(group) + len(self.routes.rate))
        for start in range(first, first + samples, batch):
            count = min(batch, first + samples - start)
            counter = self._first_counter + start * len(group)
            bits = random_bits(counter, count * len(group)).reshape(count, -1)

            # The high half of the bits chooses the uplink. A half x stands for the fraction
            # x / 2**HOP_BITS in [0, 1), so (x * n) >> HOP_BITS is uniform over 0, ..., n - 1.
            high_bits = bits >> HOP_BITS
            up_choice = (high_bits * up_count) >> HOP_BITS
            uplink = eligible_uplinks[up_start + up_choice]
            if self._parallel_downlinks == 1:
                yield uplink  # The pair (group, uplink) then has the same number as its only path.
                continue

            # The low half chooses the downlink.
            low_bits = bits & (2**HOP_BITS - 1)
            down_choice = (low_bits * down_count[uplink]) >> HOP_BITS
            yield eligible_paths[down_start[uplink] + down_choice]


def _slice_starts(lengths: IntArray) -> IntArray:
    """Return where consecutive slices start; the lengths [3, 2, 4] give [0, 3, 5]."""
    return np.asarray(np.cumsum(lengths) - lengths)


def _is_pinned_hop(
    links: IntArray, target_of_group: IntArray, hops: NextHops, link_count: int
) -> BoolArray:
    """Return which `links[tier, group, uplink, downlink]` are pinned for their group's target."""
    # Each pair (target, link) is encoded as one integer.
    pairs = target_of_group[:, None, None] * link_count + links
    pinned_pairs = hops.target * link_count + hops.link
    return np.isin(pairs, pinned_pairs)


def _eligible_uplinks(is_pinned: BoolArray, works: BoolArray) -> BoolArray:
    """Return [group, uplink]: whether the uplink begins a path of the group's highest rank.

    A failed path has the rank -1. A working one has 0, plus 1 for a pinned uplink, plus 2 for a
    pinned sending port. The port weighs more because the NIC chooses before the leaf does.
    """
    preference = is_pinned[UPLINK_TIER].astype(np.int64)
    has_ports = len(is_pinned) > SENDING_PORT_TIER
    if has_ports:
        preference += 2 * is_pinned[SENDING_PORT_TIER]

    path_rank = np.where(works, preference, -1)  # [group, uplink, downlink]
    return _is_highest(path_rank.max(axis=2))


def _eligible_downlinks(is_pinned: BoolArray, works: BoolArray) -> BoolArray:
    """Return [group, uplink, downlink]: whether the downlink has the highest rank after its uplink.

    The rank is -1 on a failed path, and otherwise 1 if the downlink is pinned, and 0 if not.
    """
    return _is_highest(np.where(works, is_pinned[DOWNLINK_TIER], -1))


def _is_highest(rank: IntArray) -> BoolArray:
    """Mark the maxima along the last axis; the ranks [-1, 0, 0] give [False, True, True]."""
    return np.asarray(rank == rank.max(axis=-1, keepdims=True))


def all_hashed(view: View, queue_pairs: int) -> ExplicitPlan:
    """Return plain ECMP as a plan: every flow that leaves its leaf is hashed."""
    steps = [step.flows for step in view.steps]
    step = np.repeat(np.arange(len(steps)), [len(flows.crosses) for flows in steps])
    has_parallel_links = view.fabric is not None and view.fabric.lanes > 1
    lane = np.zeros(len(step) if has_parallel_links else 0, dtype=np.int64)
    return ExplicitPlan(
        step=step,
        flow=np.concatenate([flows.crosses for flows in steps]),
        spine=np.full(len(step), HASHED),
        size=np.concatenate([flows.size[flows.crosses] for flows in steps]),
        up_lane=lane,
        down_lane=lane,
        queue_pairs=queue_pairs,
    )


def sample_count(view: View, plan: ExplicitPlan) -> int:
    """Return the number of samples that define the time of a plan; 0 if it is too large to draw."""
    assert view.fabric is not None
    routes = Routes(view.fabric)
    leaves = view.fabric.leaves

    # Estimate the hashed subflows. A flow has `queue_pairs` for each connection that NCCL opens.
    hashed_flows = np.bincount(plan.step[plan.spine == HASHED], minlength=len(view.steps))
    connections = [np.max(step.connections) for step in view.steps]
    subflows = plan.queue_pairs * int(hashed_flows @ connections)

    # Estimate the groups, which are pairs of a source leaf and a target (a NIC or a leaf). A step
    # has no more groups than hashed flows, and each group has `routes.count` paths.
    target_count = len(view.fabric.host_leaf) + leaves
    groups_per_step = hashed_flows.clip(max=leaves * target_count)
    groups = groups_per_step.sum()
    if subflows > MAX_SUBFLOWS or groups * routes.count > MAX_PATHS:
        return 0

    work_per_sample = subflows + len(view.steps) * len(routes.rate)
    return min(max(SAMPLING_WORK // work_per_sample, MIN_SAMPLES), MAX_SAMPLES)


def forwarding(view: View, plan: ExplicitPlan) -> Iterator[Forwarding]:
    """Yield the routing of each step of a plan that leaves flows to ECMP.

    Raises `CapabilityError` if the instance allows no hashing, or the plan is too large to sample.
    """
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
