"""Integer numbering of the paths and links of a Clos fabric, with vectorised link loads.

A path goes from the source leaf up to a spine, between pods on to a core switch, and down again to
the target leaf. A route is the number of a path's four choices: uplink lane, spine, core and
downlink lane. With parallel links to the core switches, the choice `core` also has the lanes to and
from its switch. All flows share the same route numbers.

Tiers 0 and 1 are the uplinks and downlinks of the leaves. The core links (up, down) and the hosts'
ports (up, down) follow if the fabric has them. A path uses at most one link of each tier, so paths
are arrays link[tier, ...].

Every link has an *end*: the leaf, pod or host at its lower side. Within a tier, the links of one
end have consecutive numbers.
"""

import functools
import math
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.traffic import Bars, Flows
from planner.models.topologies.fabrics.arrays import Fabric

NO_LINK, NO_PATH = 0, 1
"""Placeholder links: for a tier that a path skips, and for a route that a flow cannot take."""

LEAF_UP, LEAF_DOWN, CORE_UP, CORE_DOWN = range(4)
"""The first tiers; the last two of these have this meaning only on a fabric with core switches."""

BLOCK_SIZE = 200_000
"""Paths processed at a time, which bounds the memory."""


_EMPTY = np.zeros(0, dtype=np.int64)
_NO_FLOWS = Flows(_EMPTY, _EMPTY, np.zeros(0), _EMPTY, _EMPTY)


class Routed(NamedTuple):
    """The subflows of one step, as columns; `route` is numbered by `Routes`."""

    flow: IntArray
    route: IntArray
    size: FloatArray

    def take(self, at: IntArray) -> "Routed":
        """Return the subflows with the given indices."""
        return Routed(self.flow[at], self.route[at], self.size[at])


class Routes:
    """The candidate paths of the flows of a step.

    A route is the C-order index of (lane up, spine, core, lane down), with 0 for a switch that the
    path skips. Links are numbered tier by tier, after `NO_LINK` (infinite rate) and `NO_PATH` (rate
    0). With `keeps_pins`, a route is invalid if a pin or a constraint bars one of its links for the
    flow. Without `flows`, the object only numbers the routes and links of the fabric.
    """

    def __init__(
        self, fabric: Fabric, flows: Flows = _NO_FLOWS, *, keeps_pins: bool = False
    ) -> None:
        self.fabric = fabric
        self.flows = flows

        self.cores = fabric.core_switches * fabric.core_lanes**2
        """Ways through the core above each spine: a switch, a lane up to it, and a lane down."""
        # Separate planes never meet, so a path goes down in the lane in which it went up.
        self._down_lanes = 1 if fabric.has_separate_planes else fabric.lanes
        self.shape = (fabric.lanes, fabric.spines, self.cores, self._down_lanes)
        self.count = math.prod(self.shape)
        """Number of routes."""

        self.tiers = [fabric.up, fabric.down]
        """By tier: rate[end, ...] of its links, whose lower end is a leaf, a pod or a host."""
        if fabric.core is not None:
            self.tiers += [
                fabric.core,
                fabric.core if fabric.core_down is None else fabric.core_down,
            ]
        if fabric.port is not None:
            self.tiers += [fabric.port] * 2

        # The links 0 and 1 are the placeholders, so tier 0 starts at 2.
        self.tier_start = np.cumsum([2, *(tier.size for tier in self.tiers)])
        """Number of the first link of each tier, followed by the number of links."""
        self.rate = np.concatenate([[np.inf, 0.0], *(tier.ravel() for tier in self.tiers)])
        """Rate[link], beginning with the two placeholders; 0 for a link that is down."""
        self.bars = self._all_bars() if keeps_pins else None
        """The links that flows must avoid; `None` if there are none, or they are ignored."""

    def _all_bars(self) -> Bars | None:
        """Return the flows' bars with those of their pins: the uplinks to all other spines."""
        pins, bars = self.flows.pins, self.flows.bars
        if pins is None:
            return bars

        # Class 0 has the flows without a pin, and class s + 1 those that are pinned to spine s.
        spine_of_uplink = np.indices(self.fabric.up.shape)[1].ravel()
        is_barred = np.zeros((self.fabric.spines + 1, len(self.rate)), dtype=bool)
        uplinks = slice(*self.tier_start[LEAF_UP : LEAF_UP + 2])
        is_barred[1:, uplinks] = spine_of_uplink != np.arange(self.fabric.spines)[:, None]
        pinned = Bars(pins.spine + 1, is_barred)
        return pinned if bars is None else pinned.joined(bars)

    @functools.cached_property
    def ends(self) -> list[IntArray]:
        """By tier: the end[flow] whose links a flow needs on every route, or else -1."""
        fabric, flows = self.fabric, self.flows
        ends = _crossing_ends(flows.source, flows.target)
        if fabric.core is not None:
            pod_of_leaf = fabric.pod(np.arange(fabric.leaves))
            ends += _crossing_ends(pod_of_leaf[flows.source], pod_of_leaf[flows.target])
        if fabric.port is not None:
            ends += flows.nics
        return ends

    @functools.cached_property
    def flows_to_route(self) -> IntArray:
        """The flows that use a link, and therefore appear in a plan."""
        if self.fabric.port is None:
            return self.flows.crossing_ids
        return np.flatnonzero(np.max(self.ends, axis=0) >= 0)

    def number(self, up: IntArray, spine: IntArray, core: IntArray, down: IntArray) -> IntArray:
        """Return the routes with the given uplink lane, spine, core switch and downlink lane."""
        # Where a path cannot change its lane, there is one choice downwards, and this gives 0.
        down_choice = down % self._down_lanes
        return np.asarray(np.ravel_multi_index((up, spine, core, down_choice), self.shape))

    def choices(self, route: IntArray) -> tuple[IntArray, IntArray, IntArray, IntArray]:
        """Return the uplink lane, spine, core switch and downlink lane; the inverse of `number`."""
        rest, down = _last_digit(route, self._down_lanes)
        rest, core = _last_digit(rest, self.cores)
        up, spine = _last_digit(rest, self.fabric.spines)
        return up, spine, core, up if self.fabric.has_separate_planes else down

    def core_number(self, switch: IntArray, up: IntArray, down: IntArray) -> IntArray:
        """Return the choice `core` of a core switch, and of the lanes up to it and down from it."""
        lanes = self.fabric.core_lanes
        return (switch * lanes + up) * lanes + down

    def core_choices(self, core: IntArray) -> tuple[IntArray, IntArray, IntArray]:
        """Return the core switch, the lane up and the lane down; the inverse of `core_number`."""
        rest, down = _last_digit(core, self.fabric.core_lanes)
        switch, up = _last_digit(rest, self.fabric.core_lanes)
        return switch, up, down

    def core_of_link(self, link: IntArray) -> IntArray:
        """Return the choice `core` that takes a spine's link up, and the same lane down."""
        switch, lane = _last_digit(link, self.fabric.core_lanes)
        return self.core_number(switch, lane, lane)

    def links(self, flow: IntArray, route: IntArray) -> IntArray:
        """Return link[tier, ...] of the given flows on the given routes, which are broadcast.

        A tier that the path skips has `NO_LINK`. A route that the flow cannot take has `NO_PATH`
        in tier 0.
        """
        up, spine, core, down = self.choices(route)
        source, target = self.flows.source[flow], self.flows.target[flow]

        # Find the path's end in each tier. A flow within one leaf needs a spine only to change its
        # lane, so the two leaf tiers depend on the route. The other tiers depend only on the flow.
        uses_spine = (source != target) | (up != down)
        path_ends = [np.where(uses_spine, source, -1), np.where(uses_spine, target, -1)]
        path_ends += [end[flow] for end in self.ends[LEAF_DOWN + 1 :]]

        # A path that skips the spine or the core would have one route number for each such switch.
        # Only the route with the switch 0 is valid, so that each path has exactly one number.
        is_invalid = ~uses_spine & (spine > 0)
        if self.fabric.core is not None:
            stays_in_pod = path_ends[CORE_UP] < 0
            is_invalid |= stays_in_pod & (core > 0)

        offsets = self._offsets(up, spine, core, down)
        links = np.empty((len(path_ends), *uses_spine.shape), dtype=np.int64)
        for tier, (end, rates) in enumerate(zip(path_ends, self.tiers, strict=True)):
            links_per_end = rates[0].size
            first_link_of_end = self.tier_start[tier] + end * links_per_end
            links[tier] = np.where(end < 0, NO_LINK, first_link_of_end + offsets[tier])

        if self.bars is not None:
            first_of_class = self.bars.of_flow[flow] * len(self.rate)
            for of_tier in links:
                is_invalid |= self.bars.links.take(first_of_class + of_tier)
        links[LEAF_UP, is_invalid] = NO_PATH
        return links

    def _offsets(
        self, up: IntArray, spine: IntArray, core: IntArray, down: IntArray
    ) -> list[IntArray]:
        """Return, for each tier, the position of a path's link among the links of its end.

        With two lanes, a leaf's links go to the spines 0, 0, 1, 1, ..., so lane 0 to spine 1 has
        the offset 2.
        """
        fabric = self.fabric
        offsets = [spine * fabric.lanes + up, spine * fabric.lanes + down]  # [spine, lane]

        if fabric.core is not None:  # A pod's links are [spine, link of the spine, plane].
            _, _, links_per_spine, core_planes = fabric.core.shape
            core_links = [core, core]
            if fabric.core_lanes > 1:
                switch, *lanes = self.core_choices(core)
                core_links = [switch * fabric.core_lanes + lane for lane in lanes]

            for link in core_links:  # Up, then down.
                core_offset = spine * links_per_spine + link
                if core_planes > 1:  # Each plane has its own core switches.
                    core_offset = core_offset * core_planes + up
                offsets.append(core_offset)

        if fabric.port is not None:  # A host has one port in each plane.
            offsets += [up, down]
        return offsets

    def tier_of(self, link: int) -> int:
        """Return the tier of a link that is no placeholder."""
        return int(self.tier_start.searchsorted(link, side="right")) - 1

    def links_of_end(self, tier: int, end: int) -> IntArray:
        """Return the links of a leaf, pod or host in a tier, in the shape of their rates."""
        rates = self.tiers[tier][end]
        first = self.tier_start[tier] + end * rates.size
        return np.arange(first, first + rates.size).reshape(rates.shape)

    def every(self, flow: IntArray) -> IntArray:
        """Return link[tier, flow, route] of all routes."""
        return self.links(flow[:, None], np.arange(self.count))

    def blocks(self, flow: IntArray) -> Iterator[IntArray]:
        """Yield link[tier, flow, route] in blocks of flows, to bound the memory."""
        for block in np.array_split(flow, 1 + len(flow) * self.count // BLOCK_SIZE):
            yield self.every(block)

    def width(self, flow: IntArray, route: IntArray) -> FloatArray:
        """Return the rate of the slowest link of each path; 0 where it cannot be used."""
        return np.asarray(self.rate[self.links(flow, route)].min(axis=0))

    def loads(self, subflows: Routed) -> FloatArray:
        """Return load[link]."""
        links = self.links(subflows.flow, subflows.route)
        load = sum_by(links.ravel(), np.tile(subflows.size, len(links)), len(self.rate))
        load[NO_LINK] = 0.0
        return load

    def times(self, load: FloatArray) -> FloatArray:
        """Return load / rate of each link; infinite where a link that is down carries traffic."""
        times = np.where(load > 0, np.inf, 0.0)
        np.divide(load, self.rate, out=times, where=self.rate > 0)
        return times

    def time(self, subflows: Routed) -> float:
        """Return the time of the busiest link, its load / rate."""
        return float(self.times(self.loads(subflows)).max())

    def commodities(
        self, by_target: IntArray | None = None, among: IntArray | None = None
    ) -> tuple[IntArray, IntArray]:
        """Group the flows that have the same candidate paths.

        Parameters
        ----------
        by_target
            A number[flow] that replaces the flow's target in the grouping, such as the address by
            which switches forward it.
        among
            The flows to group; by default, all that use a link.

        Returns
        -------
        tuple
            The first flow of each group, and group[flow], which is -1 outside `among`.
        """
        if among is None:
            among = self.flows_to_route

        source, target = self.flows.source, self.flows.target
        if self.fabric.port is not None:
            # Paths include the ports, so they join NICs. These are numbered after the leaves.
            sender, receiver = self.flows.nics
            source = np.where(sender < 0, source, self.fabric.leaves + sender)
            target = np.where(receiver < 0, target, self.fabric.leaves + receiver)
        if by_target is not None:
            target = by_target

        key = _pair_key(source, target, target.max() + 1)[among]
        if self.bars is not None:
            key = _pair_key(key, self.bars.of_flow[among], len(self.bars.links))

        _, first, group = np.unique(key, return_index=True, return_inverse=True)
        group_of_flow = np.full(len(self.flows), -1)
        group_of_flow[among] = group
        return among[first], group_of_flow

    def distances(self, flow: IntArray, length: FloatArray) -> FloatArray:
        """Return each flow's shortest distance by length[link]; infinite if it has no path."""
        length = np.where(self.rate > 0, length, np.inf)
        shortest = []
        for links in self.blocks(flow):
            path_length = length[links].sum(axis=0)  # [flow, route]
            shortest.append(path_length.min(axis=1))
        return np.concatenate(shortest)

    def cut_off(self) -> IntArray:
        """Return the flows without a path."""
        # Only flows whose route 0 is down need a search over all routes.
        first_route = np.zeros(1, dtype=np.int64)
        suspects: IntArray = self.flows_to_route[self.width(self.flows_to_route, first_route) == 0]
        if not len(suspects):
            return suspects

        # With all lengths 0, a distance is 0 if there is a working path, and otherwise infinite.
        first_flow, commodity = self.commodities(among=suspects)
        distance = self.distances(first_flow, np.zeros(len(self.rate)))
        return np.asarray(suspects[np.isinf(distance)[commodity[suspects]]])


def _last_digit(number: IntArray, base: int) -> tuple[IntArray, IntArray]:
    """Return `np.divmod(number, base)`, which is several times slower on large arrays."""
    rest = number // base
    return rest, number - rest * base


def _pair_key(first: IntArray, second: IntArray, base: int | np.int64) -> IntArray:
    """Return one integer per pair, given that `second` < `base`; (3, 7) in base 10 gives 37."""
    return np.asarray(first * base + second)


def _crossing_ends(source: IntArray, target: IntArray) -> list[IntArray]:
    """Return source[flow] and target[flow], with -1 where the two are equal."""
    return [np.where(source != target, end, -1) for end in (source, target)]
