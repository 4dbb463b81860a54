"""Integer numbering of the paths and links of a Clos fabric, with vectorised link loads.

A path chooses an uplink lane (one of the parallel links, or a plane), a spine, a core switch and a
downlink lane. A tier is one direction of one layer of links: leaf-spine, spine-core or host ports.
"""

import math
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.topologies.fabrics.arrays import Fabric

NO_LINK, NO_PATH = 0, 1
"""Placeholder links: for a tier that a path skips, and for a route that a flow cannot take."""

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
    0). With `keeps_pins`, a pinned flow's routes over other spines are invalid.
    """

    def __init__(
        self, fabric: Fabric, flows: Flows = _NO_FLOWS, *, keeps_pins: bool = False
    ) -> None:
        self.fabric, self.flows = fabric, flows
        self._pinned = flows.pins.spine if keeps_pins and flows.pins is not None else None
        self.cores = 1 if fabric.core is None else fabric.core.shape[2]
        self._down_lanes = 1 if fabric.keeps_lane else fabric.lanes
        self.shape = (fabric.lanes, fabric.spines, self.cores, self._down_lanes)
        self.count = math.prod(self.shape)
        self.tiers = [fabric.up, fabric.down]
        """Rate[leaf, pod or host, ...] of each tier, upwards and then downwards."""
        self.ends = _crossing_ends(flows.source, flows.target)
        """By tier: the leaf, pod or host one of whose links each flow must take; else -1."""
        if fabric.core is not None:
            self.tiers += [fabric.core] * 2
            self.ends += _crossing_ends(fabric.pod(flows.source), fabric.pod(flows.target))
        if fabric.port is not None:
            self.tiers += [fabric.port] * 2
            self.ends += flows.nics
        self.first = np.cumsum([2, *(tier.size for tier in self.tiers)])
        """Number of the first link of each tier, followed by the number of links."""
        self.rate = np.concatenate([[np.inf, 0.0], *(tier.ravel() for tier in self.tiers)])
        self.routed = np.flatnonzero(np.max(self.ends, axis=0) >= 0)
        """The flows that use a link, and therefore appear in a plan."""

    def number(self, up: IntArray, spine: IntArray, core: IntArray, down: IntArray) -> IntArray:
        """Return the routes with these choices."""
        return np.asarray(
            np.ravel_multi_index((up, spine, core, down % self._down_lanes), self.shape)
        )

    def choices(self, route: IntArray) -> tuple[IntArray, IntArray, IntArray, IntArray]:
        """Return lane up, spine, core and lane down."""
        rest, down = np.divmod(route, self._down_lanes)
        rest, core = np.divmod(rest, self.cores)
        up, spine = np.divmod(rest, self.fabric.spines)
        return up, spine, core, up if self.fabric.keeps_lane else down

    def links(self, flow: IntArray, route: IntArray) -> IntArray:
        """Return link[tier, ...] of flows on routes; the two are broadcast."""
        fabric, (up, spine, core, down) = self.fabric, self.choices(route)
        source, target = self.flows.source[flow], self.flows.target[flow]
        # A flow within a leaf needs a spine only to change planes.
        uses_spine = (source != target) | (up != down)
        ends = [np.where(uses_spine, source, -1), np.where(uses_spine, target, -1)]
        ends += [end[flow] for end in self.ends[2:]]
        offsets = [spine * fabric.lanes + up, spine * fabric.lanes + down]
        # A skipped switch must be 0, so that each path has exactly one route number.
        is_invalid = ~uses_spine & (spine > 0)
        if self._pinned is not None:
            is_invalid |= (self._pinned[flow] >= 0) & (self._pinned[flow] != spine)
        if fabric.core is not None:
            planes = fabric.core.shape[3]
            offsets += [(spine * self.cores + core) * planes + up % planes] * 2
            stays_in_pod = ends[2] < 0
            is_invalid |= stays_in_pod & (core > 0)
        offsets += [up, down]
        links = np.empty((len(ends), *uses_spine.shape), dtype=np.int64)
        for index, (end, tier) in enumerate(zip(ends, self.tiers, strict=True)):
            links[index] = np.where(
                end < 0, NO_LINK, self.first[index] + end * tier[0].size + offsets[index]
            )
        links[0, is_invalid] = NO_PATH
        return links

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
        """Return load over rate by link; infinite where one that is down has a load."""
        times = np.where(load > 0, np.inf, 0.0)
        np.divide(load, self.rate, out=times, where=self.rate > 0)
        return times

    def time(self, subflows: Routed) -> float:
        """Return the highest load over rate."""
        return float(self.times(self.loads(subflows)).max())

    def commodities(
        self, by_target: IntArray | None = None, among: IntArray | None = None
    ) -> tuple[IntArray, IntArray]:
        """Group flows by their paths; return a flow of each group, and group[flow] or -1."""
        among = self.routed if among is None else among
        source, target = self.flows.source, self.flows.target
        if self.fabric.port is not None:
            source, target = (
                np.where(nic < 0, leaf, self.fabric.leaves + nic)
                for leaf, nic in zip((source, target), self.flows.nics, strict=True)
            )
        target = target if by_target is None else by_target
        key = (source * (target.max() + 1) + target)[among]
        if self._pinned is not None:
            key = key * (self.fabric.spines + 1) + self._pinned[among] + 1
        of_flow = np.full(len(self.flows), -1)
        _, first, of_flow[among] = np.unique(key, return_index=True, return_inverse=True)
        return among[first], of_flow

    def distances(self, flow: IntArray, length: FloatArray) -> FloatArray:
        """Return the length of the shortest path of each flow; infinite where it has none."""
        length = np.where(self.rate > 0, length, np.inf)
        return np.concatenate([length[path].sum(axis=0).min(axis=1) for path in self.blocks(flow)])

    def cut_off(self) -> IntArray:
        """Return the flows without a path."""
        # Only flows whose route 0 is down need a search over all routes.
        flow: IntArray = self.routed[self.width(self.routed, np.zeros(1, dtype=np.int64)) == 0]
        return np.asarray(flow[np.isinf(self.distances(flow, np.zeros(len(self.rate))))])


def _crossing_ends(source: IntArray, target: IntArray) -> list[IntArray]:
    """Return source[flow] and target[flow], with -1 where the two are equal."""
    return [np.where(source != target, end, -1) for end in (source, target)]
