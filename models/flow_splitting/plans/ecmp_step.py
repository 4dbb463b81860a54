"""Monte Carlo model of ECMP beside pinned routes in one step: paths, link loads and times.

A plan may pin the next hop of a switch for a target, which is the NIC or leaf at which a flow ends.
A switch takes this pinned hop if it still leads to the target. Otherwise it hashes each queue pair
(RDMA connection) uniformly over its next hops on working shortest paths.

A hashed flow is divided equally among its queue pairs, which are its subflows. One sample draws a
path for every such subflow of a step. The time of the sample is the largest load / rate of a link.

The random bits come from a counter-based generator, so any sample can be drawn by itself. Stored
results are verified with these samples, so the order of the counters must never change.
"""

import copy
from collections.abc import Iterator
from typing import NamedTuple, Self

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.routes import (
    CORE_DOWN,
    CORE_UP,
    LEAF_DOWN,
    LEAF_UP,
    NO_LINK,
    Routed,
    Routes,
)
from planner.models.flow_splitting.network.traffic import PerFlow, count_of
from planner.models.flow_splitting.plans.hop_choice import (
    HOP_BITS,
    HOP_MASK,
    HopChoice,
    is_pinned_hop,
)
from planner.models.flow_splitting.plans.next_hops import NextHops, targets
from planner.models.flow_splitting.plans.splitmix import random_bits

BATCH_WORK = 30_000
"""Subflows and links that are sampled at a time, so that the arrays stay in the cache."""
STREAM_LENGTH = 2**40
"""Counters of each step, so that the steps are sampled independently."""


class _Paths(NamedTuple):
    """A drawn path for each [sample, hashed subflow]; see the notes of `Forwarding`."""

    in_pods: IntArray
    """The flat index of [group, port, uplink, downlink]."""
    in_core: tuple[IntArray, ...]
    """For the links up to a core switch and down from it, the flat index of [group, port, uplink,
    core switch, lane]; empty on two tiers."""


class Forwarding:
    """The routing of one step, in which every flow without a working pinned route is hashed.

    Parameters
    ----------
    routes
        The candidate paths of the step's flows, and the rate[link], which is 0 for a failed link.
    pinned
        The flows that the plan pins, with their routes.
    hops
        The pinned next hops of all steps, which hashed traffic follows too where it meets them.
    subflows
        The number of queue pairs of a hashed flow: one number for all flows, or one for each.
    stream
        Selects the random numbers; each step has its own stream.

    Notes
    -----
    A *group* is the hashed traffic from one leaf (with planes: from one NIC) to one target. Its
    NIC chooses a port (the only one, without planes), the leaf an uplink, and the last spine one of
    its parallel downlinks. Between pods, the first spine also chooses a link to a core switch,
    and that switch a link down. All of these lead to the same last spine, so these choices are
    independent of its downlink, and the combinations need not be listed.
    """

    def __init__(
        self, routes: Routes, pinned: Routed, hops: NextHops, subflows: PerFlow, stream: int = 0
    ) -> None:
        self.routes = routes
        self._first_counter = stream * STREAM_LENGTH

        self.pinned = pinned
        self._pinned_load = routes.loads(pinned)
        if self._pinned_load[routes.rate == 0].any():
            # A route's width is the rate of its slowest link.
            self.pinned = pinned.take(np.flatnonzero(routes.width(pinned.flow, pinned.route)))
            self._pinned_load = routes.loads(self.pinned)

        self.hashed = np.setdiff1d(routes.flows_to_route, self.pinned.flow, assume_unique=True)
        """The flows that are hashed."""
        self.subflows = np.broadcast_to(count_of(subflows, self.hashed), self.hashed.shape)
        """The number of subflows of each hashed flow."""

        # Divide the hashed flows into groups. The first flow of each group represents it.
        target = targets(routes)
        representative, group_of_flow = routes.commodities(target, among=self.hashed)
        self._group = group_of_flow[self.hashed]

        # All flows of a group have the same paths, so list those of its representative flow that
        # pass the first core switch.
        lanes, spines, _, down_lanes = routes.shape
        ports = lanes if routes.fabric.port is not None else 1
        up_lane, spine, down_lane = np.indices((lanes, spines, down_lanes)).reshape(3, -1)
        self._route = routes.number(up_lane, spine, np.zeros_like(spine), down_lane)
        shape = (len(representative), ports, lanes * spines // ports, down_lanes)
        links = routes.links(representative[:, None], self._route).reshape(
            len(routes.tiers), *shape
        )

        self._core = None
        pod_links = links
        if routes.fabric.core is not None:
            self._core = _CoreHops(routes, links[..., 0], target[representative], hops)
            pod_links = np.delete(links, [CORE_UP, CORE_DOWN], axis=0)
        self._links = pod_links.reshape(len(pod_links), -1)  # By [tier, path within the pods].

        works = routes.rate[pod_links].min(axis=0) > 0  # By [group, port, uplink, downlink].
        if self._core is not None:
            works &= self._core.works[..., None]

        def choice(works: BoolArray, next_links: IntArray) -> HopChoice:
            return HopChoice(works, is_pinned_hop(next_links, target[representative], hops))

        # The ports, up and down, are the last two tiers. Without them, any link stands for the one.
        self._port = choice(works.any(axis=(2, 3)), links[-2, :, :, 0, 0])
        self._downlink = choice(works, links[LEAF_DOWN])
        # A flow within one leaf has an uplink only on the paths on which it changes planes.
        is_pinned_uplink = is_pinned_hop(links[LEAF_UP], target[representative], hops)
        self._uplink = HopChoice(works.any(axis=3), (is_pinned_uplink & works).any(axis=3))
        self._group_count = len(representative)

    def with_subflows(self, subflows: PerFlow) -> Self:
        """Return the same routing with other numbers of subflows."""
        other = copy.copy(self)
        other.subflows = np.broadcast_to(count_of(subflows, self.hashed), self.hashed.shape)
        return other

    def mean_loads(self) -> FloatArray:
        """Return the expected load[link]."""
        group_load = sum_by(self._group, self.routes.flows.size[self.hashed], self._group_count)
        uplink_load = self._uplink.spread(self._port.spread(group_load))
        path_load = self._downlink.spread(uplink_load)

        load = self._pinned_load.copy()
        for links in self._links:  # One tier at a time.
            load += sum_by(links, path_load, len(load))
        if self._core is not None:
            load += self._core.mean_loads(uplink_load)
        load[NO_LINK] = 0.0
        return load

    def mean_subflows(self) -> Routed:
        """Return the pinned flows, and the expected bytes of each hashed one on each of its routes.

        The fabric must have two tiers.
        """
        assert self._core is None
        at_port = self._port.spread(np.ones(self._group_count))
        probability = self._downlink.spread(self._uplink.spread(at_port))
        share = probability.reshape(self._group_count, -1)[self._group]  # By [hashed flow, route].
        position, route = np.nonzero(share)
        flow = self.hashed[position]
        size = share[position, route] * self.routes.flows.size[flow]
        return self._with_pinned(Routed(flow, self._route[route], size))

    def times(self, samples: int, first: int = 0) -> FloatArray:
        """Return the busiest link's time[sample], from the sample `first` on."""
        # Failed links carry nothing. An infinite rate gives them the time 0 instead of 0 / 0.
        rate = np.where(self.routes.rate > 0, self.routes.rate, np.inf)
        size = self._subflow_sizes()

        times = []
        for paths in self._draw_paths(samples, first):
            # Each sample of the batch has its own copy of the links: the load is [sample, link].
            batch = len(paths.in_pods)
            sizes = np.tile(size, batch)
            offset = len(rate) * np.arange(batch)[:, None]
            load = self._pinned_load
            for links in self._links_of(paths):
                load = load + sum_by((links + offset).ravel(), sizes, batch, len(rate))
            times.append((load / rate).max(axis=1))
        return np.concatenate(times)

    def sample(self, number: int) -> Routed:
        """Return the pinned and the hashed subflows of one sample."""
        paths = next(self._draw_paths(1, number))
        route = self._route[paths.in_pods[0] % len(self._route)]  # The path without its group.
        if self._core is not None:
            up_lane, spine, _, down_lane = self.routes.choices(route)
            route = self.routes.number(up_lane, spine, self._core.choice(paths)[0], down_lane)
        flow = self.hashed.repeat(self.subflows)
        return self._with_pinned(Routed(flow, route, self._subflow_sizes()))

    def _with_pinned(self, hashed: Routed) -> Routed:
        return Routed(
            flow=np.append(self.pinned.flow, hashed.flow),
            route=np.append(self.pinned.route, hashed.route),
            size=np.append(self.pinned.size, hashed.size),
        )

    def _subflow_sizes(self) -> FloatArray:
        return np.repeat(self.routes.flows.size[self.hashed] / self.subflows, self.subflows)

    def _links_of(self, paths: _Paths) -> Iterator[IntArray]:
        """Yield link[sample, hashed subflow] for each tier."""
        for links in self._links:
            yield links[paths.in_pods]
        if self._core is not None:
            yield from self._core.links_of(paths)

    def _draw_paths(self, samples: int, first: int) -> Iterator[_Paths]:
        """Yield the paths in batches of samples, from the sample `first` on."""
        group = self._group.repeat(self.subflows)

        batch = 1 + BATCH_WORK // (len(group) + len(self.routes.rate))
        for start in range(first, first + samples, batch):
            count = min(batch, first + samples - start)
            # The generator has one counter for each [sample, subflow].
            counter = self._first_counter + start * len(group)
            bits = random_bits(counter, count * len(group)).reshape(count, -1)

            # The high half of the bits chooses the port and the uplink, the low half the rest.
            port, high_bits = self._port.choose(group, bits >> HOP_BITS)
            uplink, _ = self._uplink.choose(port, high_bits)
            uplink = np.broadcast_to(uplink, bits.shape)  # The hops so far may have had no choice.
            in_pods, low_bits = self._downlink.choose(uplink, bits & HOP_MASK)

            in_core = () if self._core is None else self._core.choose(uplink, low_bits)
            yield _Paths(in_pods, in_core)


class _CoreHops:
    """The hops from a spine through a core switch, for each [group, port, uplink].

    `first_links` is link[tier, group, port, uplink] of the paths over the first core switch.
    """

    def __init__(
        self, routes: Routes, first_links: IntArray, target_of_group: IntArray, hops: NextHops
    ) -> None:
        assert routes.fabric.core is not None
        _, _, links_per_spine, planes = routes.fabric.core.shape
        self._routes = routes
        self._lanes = routes.fabric.core_lanes

        # A spine's links are `planes` apart. Within a pod, they all stay `NO_LINK`.
        first_up, first_down = first_links[CORE_UP, ..., None], first_links[CORE_DOWN, ..., None]
        offset = (first_up != NO_LINK) * (planes * np.arange(links_per_spine))
        up_links = first_up + offset
        by_switch = (*offset.shape[:-1], routes.fabric.core_switches, self._lanes)
        down_links = (first_down + offset).reshape(by_switch)
        self._up_links, self._down_links = up_links.ravel(), down_links.ravel()

        # A spine's link leads on if it works, and its core switch has a working link down.
        is_up = routes.rate > 0
        down_works = is_up[down_links]
        up_works = is_up[up_links] & down_works.any(axis=-1).repeat(self._lanes, axis=-1)
        self.works = up_works.any(axis=-1)
        """By [group, port, uplink]: whether the spine has a way to the target's pod."""
        self._up = HopChoice(up_works, is_pinned_hop(up_links, target_of_group, hops))
        self._down = None
        if self._lanes > 1:
            self._down = HopChoice(down_works, is_pinned_hop(down_links, target_of_group, hops))

    def choose(self, uplink: IntArray, bits: IntArray) -> tuple[IntArray, IntArray]:
        """Return `_Paths.in_core` of the partial paths that have chosen their uplink."""
        up, bits = self._up.choose(uplink, bits)
        if self._down is None:
            return up, up
        down, _ = self._down.choose(up // self._lanes, bits)
        return up, down

    def mean_loads(self, uplink_load: FloatArray) -> FloatArray:
        """Return the expected load[link] of the core links."""
        up_load = down_load = self._up.spread(uplink_load)
        if self._down is not None:
            down_load = self._down.spread(up_load.reshape(-1, self._lanes).sum(axis=1))

        link_count = len(self._routes.rate)
        load = sum_by(self._up_links, up_load, link_count)
        return load + sum_by(self._down_links, down_load, link_count)

    def links_of(self, paths: _Paths) -> tuple[IntArray, IntArray]:
        """Return the link up to the core switch, and the one down from it."""
        up, down = paths.in_core
        return self._up_links[up], self._down_links[down]

    def choice(self, paths: _Paths) -> IntArray:
        """Return the choice `core` of `Routes`."""
        up, down = paths.in_core
        switch = up // self._lanes % self._routes.fabric.core_switches
        core = self._routes.core_number(switch, up % self._lanes, down % self._lanes)
        return np.where(self._up_links[up] == NO_LINK, 0, core)
