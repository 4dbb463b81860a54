"""The communication time of a rank order on a fabric with cables, from its link loads.

An `order` gives each position of the job one of the candidate nodes. A training step has *phases*,
sets of flows between positions, and each phase takes as long as its busiest link or NIC. Port k of
all nodes is *rail* k, and a flow sends between the same ports of its two nodes.

With forwarding tables, each flow has one path per rail. With adaptive routing, `cut_routes` first
treats all uplinks of a leaf or pod as a single link. That gives a lower bound, which is exact on a
tree with uniform links. On other fabrics a `Balancer` spreads the flows over the shortest paths.

`Switch[site, rail]` describes an array of switch numbers with the axes site and rail. A phase has
three arrays by flow: the positions `source` and `target`, and `size` in bytes per port.
"""

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.rank_placement.adaptive import Balancer
from planner.models.rank_placement.allocation import Allocation
from planner.models.rank_placement.tiers import Tiers
from planner.models.topologies.fabrics.cabling import Cabling
from planner.models.topologies.fabrics.forwarding import Forwarding
from planner.models.topologies.fabrics.table_paths import table_paths
from planner.models.topologies.training_traffic import Phase

Links = NDArray[np.int32]
_TIE = 1e-10
"""Relative difference up to which two times count as equal."""


class Sites(NamedTuple):
    """A site is a set of nodes with the same switch on every rail, so their routes start alike."""

    switches: IntArray
    """Switch[site, rail]."""
    of_candidate: IntArray
    """Site[candidate]."""


@dataclass(frozen=True, eq=False)
class Routes:
    """The links from one node to another. A route is a row of *slots*, one per hop and rail."""

    site: IntArray
    """Site[candidate]."""
    links: Callable[[IntArray, IntArray], Links]
    """Maps the sources' sites and the target candidates to link[flow, slot]; -1 in unused slots."""
    rate: FloatArray
    """Rate[link] in byte/s."""
    rail: IntArray
    """Rail[slot]."""
    rails: int

    def weights(self, phase: Phase) -> FloatArray:
        """Return weight[slot], the multiple of a flow's size that the slot's link carries.

        If a phase uses 2 of 4 rails, for example, the weights of the rails are 2, 2, 0, 0.
        """
        return phase.rail_weights(self.rails)[self.rail]

    def times(self, phase: Phase, order: IntArray) -> FloatArray:
        """Return the seconds that each link needs for a phase."""
        links = self.links(self.site[order[phase.source]], order[phase.target])
        sizes = np.outer(phase.size, self.weights(phase))  # [flow, slot]

        # The shift by one collects the unused slots in a first bin, which is dropped.
        loads = np.bincount(links.ravel() + 1, sizes.ravel(), len(self.rate) + 1)[1:]
        return loads / self.rate


@dataclass(frozen=True, eq=False)
class Cut:
    """A partition of the switches, such as into single switches or into pods."""

    part: IntArray
    """Part[switch]; a part has the number of one of its switches."""
    out_rate: FloatArray
    """Rate[part] of all links that leave it."""
    in_rate: FloatArray
    """Rate[part] of all links that enter it."""


@dataclass(frozen=True, eq=False)
class Cables:
    """A job on a fabric. Times are in seconds, one per phase."""

    allocation: Allocation
    """The candidates, the job's `phases`, and its number of positions, `nodes`."""
    cabling: Cabling
    """The directed links between switches, as arrays `tail`, `head` and `rate`, and the ports."""
    ports: IntArray
    """Port[candidate, rail]. The cabling calls a port a *host*, as in `host_switch[port]`."""
    forwarding: Forwarding | None
    """The tables that traffic follows; `None` for adaptive routing."""
    tiers: Tiers
    """Which switches are leaves, and which form a pod."""

    @functools.cached_property
    def switch(self) -> IntArray:
        """Switch[candidate, rail]."""
        return self.cabling.host_switch[self.ports]

    @functools.cached_property
    def sites(self) -> Sites:
        """The candidates, grouped by their switches."""
        switches, site = np.unique(self.switch, axis=0, return_inverse=True)
        return Sites(switches, site.ravel())

    @functools.cached_property
    def node_rate(self) -> FloatArray:
        """Rate[candidate] of its slowest port. The busiest port is assumed to have this rate."""
        return np.asarray(self.cabling.host_rate[self.ports].min(axis=1))

    @functools.cached_property
    def weights(self) -> FloatArray:
        """Weight[phase, rail], the multiple of a flow's size that each rail carries."""
        rails = self.ports.shape[1]
        return np.array([phase.rail_weights(rails) for phase in self.allocation.phases])

    @functools.cached_property
    def port_bytes(self) -> FloatArray:
        """Bytes[phase, position] that the busiest port sends or receives, whichever is more."""
        nodes = self.allocation.nodes
        phases = self.allocation.phases
        sent = [np.bincount(phase.source, phase.size, nodes) for phase in phases]
        received = [np.bincount(phase.target, phase.size, nodes) for phase in phases]
        return np.asarray(np.maximum(sent, received) * self.weights.max(axis=1, keepdims=True))

    @functools.cached_property
    def balancer(self) -> Balancer:
        """Adaptive routing between the job's switches."""
        return Balancer(self.cabling, np.unique(self.switch))

    @functools.cached_property
    def cuts(self) -> list[Cut]:
        """The partition into single switches and, if a rail spans several pods, that into pods."""
        cuts = [self._cut(np.arange(len(self.cabling.switches)))]
        pods = self.tiers.pods()  # Pod[switch].
        candidate_pods = pods[self.switch]  # [candidate, rail]
        if (candidate_pods != candidate_pods[0]).any():
            cuts.append(self._cut(pods))
        return cuts

    def _cut(self, part: IntArray) -> Cut:
        tail_part = part[self.cabling.tail]
        head_part = part[self.cabling.head]
        crosses = tail_part != head_part
        rate = self.cabling.rate[crosses]
        out_rate = sum_by(tail_part[crosses], rate, len(part))
        in_rate = sum_by(head_part[crosses], rate, len(part))
        return Cut(part, out_rate, in_rate)

    @functools.cached_property
    def cut_routes(self) -> Routes:
        """Routes with one link out of, and one into, each part of a cut. No routing is faster.

        The link out of a part has the number 2 * cut * part_count + part, and the link into it has
        that number plus part_count. The slots of a route are ordered as [direction, cut, rail].
        """
        site_switches, site = self.sites
        part_count = len(self.cabling.switches)  # Parts are numbered by switch, with gaps.

        # Link[site, cut and rail] out of the part that has the site's switch on that rail.
        outward = np.hstack(
            [
                2 * index * part_count + cut.part[site_switches]
                for index, cut in enumerate(self.cuts)
            ]
        )
        links = functools.partial(_cut_links, outward.astype(np.int32), site, part_count)

        # A part without links has the rate 0, which would divide by zero. No route uses it, as the
        # candidates are connected.
        rate = np.ravel([(cut.out_rate, cut.in_rate) for cut in self.cuts])
        rate = np.where(rate > 0, rate, np.inf)

        rails = self.ports.shape[1]
        slot_rail = np.tile(np.arange(rails), 2 * len(self.cuts))
        return Routes(site, links, rate, slot_rail, rails)

    @functools.cached_property
    def routes(self) -> Routes:
        """The paths of the tables, or `cut_routes`; raises `CapabilityError` for a broken path."""
        if self.forwarding is None:
            return self.cut_routes

        # On each rail, follow the tables once from each distinct switch to each candidate's port.
        site_switches, site = self.sites
        by_rail = []  # For each rail, link[site, target candidate, hop].
        for switches, targets in zip(site_switches.T, self.ports.T, strict=True):
            sources, source_of_site = np.unique(switches, return_inverse=True)
            # All pairs (source switch, target port), as two arrays. `paths` is link[pair, hop].
            pairs = np.repeat(sources, len(targets)), np.tile(targets, len(sources))
            paths = table_paths(self.cabling, self.forwarding, *pairs).astype(np.int32)
            hops = paths.shape[1]
            by_rail.append(paths.reshape(len(sources), len(targets), hops)[source_of_site])

        links = functools.partial(_table_links, np.concatenate(by_rail, axis=2))
        slot_rail = np.repeat(np.arange(len(by_rail)), [table.shape[2] for table in by_rail])
        return Routes(site, links, self.cabling.rate, slot_rail, len(by_rail))

    def nic_times(self, order: IntArray) -> FloatArray:
        """Return the times of the busiest ports."""
        return np.asarray((self.port_bytes / self.node_rate[order]).max(axis=1))

    def route_times(self, routes: Routes, order: IntArray) -> FloatArray:
        """Return the times of the busiest port or link of some routes."""
        links = [routes.times(phase, order).max(initial=0) for phase in self.allocation.phases]
        return np.maximum(self.nic_times(order), links)

    def adaptive_times(self, order: IntArray) -> FloatArray:
        """Return the times when flows are balanced over all shortest paths."""
        cut_times = self.route_times(self.cut_routes, order)
        if self.tiers.is_intact:  # The uplinks of each leaf and pod are equal, and share evenly.
            return cut_times

        switch = self.switch[order]  # [position, rail]
        times = []
        for phase, weights, cut_time in zip(
            self.allocation.phases, self.weights, cut_times, strict=True
        ):
            # All rails that a phase uses have the same weight, so each carries size * that weight.
            # `source` and `target` are switch[flow, used rail]; `cut_time` is a lower bound.
            on_used_rails = switch[:, weights > 0]
            source = on_used_rails[phase.source]
            target = on_used_rails[phase.target]
            times.append(self.balancer.time(source, target, phase.size * weights.max(), cut_time))
        return np.array(times)

    def times(self, order: IntArray) -> FloatArray:
        """Return the times under the instance's routing."""
        if self.forwarding is None:
            return self.adaptive_times(order)
        return self.route_times(self.routes, order)

    def crossing(self, order: IntArray) -> float:
        """Return the bytes per step, over all rails, that leave the leaf of their source."""
        switch = self.switch[order]  # [position, rail]

        # Each phase adds size[flow] @ (changes_leaf[flow, rail] @ weights[rail]).
        return sum(
            float(phase.size @ ((switch[phase.source] != switch[phase.target]) @ weights))
            for phase, weights in zip(self.allocation.phases, self.weights, strict=True)
        )

    def best_of(self, orders: Sequence[IntArray]) -> IntArray:
        """Return the fastest order; of equally fast ones the first with the least `crossing`."""
        times = np.array([self.route_times(self.routes, order).sum() for order in orders])

        # Under adaptive routing these are only lower bounds. Balance the orders that can still win.
        if self.forwarding is None:
            best_time = np.inf
            for index in np.argsort(times, kind="stable"):
                if times[index] <= best_time * (1 + _TIE):
                    times[index] = self.adaptive_times(orders[index]).sum()
                    best_time = min(best_time, times[index])

        # Single precision keeps rounding errors from breaking a tie.
        fastest = np.flatnonzero(times <= times.min() * (1 + _TIE))
        tied: list[IntArray] = [orders[index] for index in fastest.tolist()]
        return min(tied, key=lambda order: np.float32(self.crossing(order)))


def _table_links(table: Links, source_sites: IntArray, targets: IntArray) -> Links:
    return table[source_sites, targets]


def _cut_links(
    outward: Links, site: IntArray, part_count: int, source_sites: IntArray, targets: IntArray
) -> Links:
    """Return link[flow, slot]: out of the source's parts and into the target's, where they differ.

    `outward` [site, cut and rail] has the link out of each part that a site is in.
    """
    out_of_source = outward[source_sites]
    out_of_target = outward[site[targets]]
    into_target = out_of_target + part_count
    crosses = out_of_source != out_of_target
    return np.hstack([np.where(crosses, out_of_source, -1), np.where(crosses, into_target, -1)])
