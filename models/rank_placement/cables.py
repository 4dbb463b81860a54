"""The communication time of a rank order on a fabric with cables, from its link loads.

Each phase takes as long as its busiest link or NIC.

With forwarding tables, each flow has one path per rail. With adaptive routing, `cut_routes` first
treats all uplinks of a leaf or pod as a single link. That gives a lower bound, which is exact on a
tree with uniform links. On other fabrics a `Balancer` spreads the flows over the shortest paths.

A phase has three arrays by flow: the positions `source` and `target`, and `size` in bytes per port.
Brackets such as [site, rail] name the axes of an array.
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
    """[site, rail]: the switch of that port."""
    of_candidate: IntArray
    """The site of each candidate."""


@dataclass(frozen=True, eq=False)
class Routes:
    """The links from one node to another. A route is a row of *slots*, one per hop and rail."""

    site: IntArray
    """The site of each candidate."""
    links_between: Callable[[IntArray, IntArray], Links]
    """Maps each flow's source site and target candidate to links [flow, slot]; -1 if unused."""
    rate: FloatArray
    """The rate of each link, in byte/s."""
    rail_of_slot: IntArray
    rail_count: int

    def slot_multiples(self, phase: Phase) -> FloatArray:
        """Return for each slot the multiple of a flow's size that its link carries.

        If a phase uses 2 of 4 rails, for example, the multiples on the rails are 2, 2, 0, 0.
        """
        return phase.rail_weights(self.rail_count)[self.rail_of_slot]

    def times(self, phase: Phase, order: IntArray) -> FloatArray:
        """Return the seconds that each link needs for a phase."""
        links = self.links_between(self.site[order[phase.source]], order[phase.target])
        sizes = np.outer(phase.size, self.slot_multiples(phase))  # [flow, slot]

        # The shift by one collects the unused slots in a first bin, which is dropped.
        loads = np.bincount(links.ravel() + 1, sizes.ravel(), len(self.rate) + 1)[1:]
        return loads / self.rate


@dataclass(frozen=True, eq=False)
class Cut:
    """A partition of the switches, such as into single switches or into pods."""

    part: IntArray
    """The part of each switch. A part has the number of one of its switches."""
    out_rate: FloatArray
    """For each part, the total rate of the links that leave it."""
    in_rate: FloatArray
    """For each part, the total rate of the links that enter it."""


class _MergedLinks:
    """One link out of each part of some cuts, and one into it, numbered by [cut, direction, part].

    With 10 switches, the numbers 0 to 9 lead out of the single switches and 10 to 19 into them; 20
    to 29 lead out of the pods and 30 to 39 into them. Most of the numbers for pods stay unused.
    """

    def __init__(self, cuts: list[Cut], sites: Sites, switch_count: int) -> None:
        self._site_of = sites.of_candidate
        self._inward_offset = switch_count
        outward_by_cut = [
            2 * switch_count * index + cut.part[sites.switches] for index, cut in enumerate(cuts)
        ]
        self._outward = np.hstack(outward_by_cut).astype(np.int32)  # [site, cuts x rails]

        # A part without links has the rate 0, which would divide by zero. No route uses it, as the
        # candidates are connected.
        rate = np.ravel([(cut.out_rate, cut.in_rate) for cut in cuts])
        self.rate = np.where(rate > 0, rate, np.inf)

    def between(self, source_sites: IntArray, targets: IntArray) -> Links:
        """Return the links [flow, slot] out of the source's parts and into the target's."""
        out_of_source = self._outward[source_sites]
        out_of_target = self._outward[self._site_of[targets]]
        into_target = out_of_target + self._inward_offset
        crosses = out_of_source != out_of_target
        return np.hstack([np.where(crosses, out_of_source, -1), np.where(crosses, into_target, -1)])


@dataclass(frozen=True, eq=False)
class Cables:
    """A job on a fabric. Times are in seconds, one per phase."""

    allocation: Allocation
    """The candidates, the job's `phases`, and its number of positions, `nodes`."""
    cabling: Cabling
    """The directed links between switches, as arrays `tail`, `head` and `rate`, and the ports."""
    ports: IntArray
    """[candidate, rail]: the port, as an index into the cabling's `host_switch` and `host_rate`."""
    forwarding: Forwarding | None
    """The tables that traffic follows; `None` for adaptive routing."""
    tiers: Tiers
    """Which switches are leaves, and which form a pod."""

    @functools.cached_property
    def switch(self) -> IntArray:
        """[candidate, rail]: the switch of that port."""
        return self.cabling.host_switch[self.ports]

    @functools.cached_property
    def sites(self) -> Sites:
        """The candidates, grouped by their switches."""
        switches, site = np.unique(self.switch, axis=0, return_inverse=True)
        return Sites(switches, site.ravel())

    @functools.cached_property
    def node_rate(self) -> FloatArray:
        """The rate of each candidate's slowest port, which is assumed for its busiest port too."""
        return np.asarray(self.cabling.host_rate[self.ports].min(axis=1))

    @functools.cached_property
    def rail_multiples(self) -> FloatArray:
        """[phase, rail]: the multiple of a flow's size that each rail carries."""
        rails = self.ports.shape[1]
        return np.array([phase.rail_weights(rails) for phase in self.allocation.phases])

    @functools.cached_property
    def port_bytes(self) -> FloatArray:
        """[phase, position]: the most bytes that any of its ports sends or receives."""
        nodes = self.allocation.nodes
        phases = self.allocation.phases
        sent = [np.bincount(phase.source, phase.size, nodes) for phase in phases]
        received = [np.bincount(phase.target, phase.size, nodes) for phase in phases]
        return np.asarray(
            np.maximum(sent, received) * self.rail_multiples.max(axis=1, keepdims=True)
        )

    @functools.cached_property
    def balancer(self) -> Balancer:
        """Adaptive routing between the job's switches."""
        return Balancer(self.cabling, np.unique(self.switch))

    @functools.cached_property
    def cuts(self) -> list[Cut]:
        """The partition into single switches and, if a rail spans several pods, that into pods."""
        cuts = [self._cut(np.arange(len(self.cabling.switches)))]
        pod_of_switch = self.tiers.pods()
        candidate_pods = pod_of_switch[self.switch]  # [candidate, rail]
        if (candidate_pods != candidate_pods[0]).any():
            cuts.append(self._cut(pod_of_switch))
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
        """Routes on which all links out of a part count as one, as do all links into it.

        A flow uses these merged links wherever its source and target are in different parts of a
        cut. Any routing must do so too, so none is faster.
        """
        merged = _MergedLinks(self.cuts, self.sites, len(self.cabling.switches))

        # A route has a slot for each rail, in each direction of each cut.
        rail_count = self.ports.shape[1]
        return Routes(
            site=self.sites.of_candidate,
            links_between=merged.between,
            rate=merged.rate,
            rail_of_slot=np.tile(np.arange(rail_count), 2 * len(self.cuts)),
            rail_count=rail_count,
        )

    @functools.cached_property
    def routes(self) -> Routes:
        """The paths of the tables, or `cut_routes`; raises `CapabilityError` for a broken path."""
        if self.forwarding is None:
            return self.cut_routes

        paths_by_rail = [
            _paths_on_rail(self.cabling, self.forwarding, switches, ports)
            for switches, ports in zip(self.sites.switches.T, self.ports.T, strict=True)
        ]

        # A route consists of the hops of rail 0, then those of rail 1, and so on.
        paths = np.concatenate(paths_by_rail, axis=2)  # [site, target, slot]
        rail_count = len(paths_by_rail)
        hops_by_rail = [rail_paths.shape[2] for rail_paths in paths_by_rail]
        return Routes(
            site=self.sites.of_candidate,
            links_between=functools.partial(_table_links, paths),
            rate=self.cabling.rate,
            rail_of_slot=np.repeat(np.arange(rail_count), hops_by_rail),
            rail_count=rail_count,
        )

    def nic_times(self, order: IntArray) -> FloatArray:
        """Return the times of the busiest ports."""
        return np.asarray((self.port_bytes / self.node_rate[order]).max(axis=1))

    def route_times(self, routes: Routes, order: IntArray) -> FloatArray:
        """Return the times of the busiest port or link of some routes."""
        link_times = [routes.times(phase, order).max(initial=0) for phase in self.allocation.phases]
        return np.maximum(self.nic_times(order), link_times)

    def adaptive_times(self, order: IntArray) -> FloatArray:
        """Return the times when flows are balanced over all shortest paths."""
        cut_times = self.route_times(self.cut_routes, order)
        if self.tiers.is_intact:  # The uplinks of each leaf and pod are equal, and share evenly.
            return cut_times

        switch = self.switch[order]  # [position, rail]
        times = []
        for phase, multiples, lower_bound in zip(
            self.allocation.phases, self.rail_multiples, cut_times, strict=True
        ):
            on_used_rails = switch[:, multiples > 0]
            source = on_used_rails[phase.source]  # [flow, used rail]
            target = on_used_rails[phase.target]
            bytes_per_rail = phase.size * multiples.max()  # It is the same on all used rails.
            times.append(self.balancer.time(source, target, bytes_per_rail, min_time=lower_bound))
        return np.array(times)

    def times(self, order: IntArray) -> FloatArray:
        """Return the times under the instance's routing."""
        if self.forwarding is None:
            return self.adaptive_times(order)
        return self.route_times(self.routes, order)

    def crossing(self, order: IntArray) -> float:
        """Return the bytes per step, over all rails, that leave the leaf of their source."""
        switch = self.switch[order]  # [position, rail]

        def phase_bytes(phase: Phase, multiples: FloatArray) -> float:
            changes_leaf = switch[phase.source] != switch[phase.target]  # [flow, rail]
            return float(phase.size @ (changes_leaf @ multiples))

        return sum(
            phase_bytes(phase, multiples)
            for phase, multiples in zip(self.allocation.phases, self.rail_multiples, strict=True)
        )

    def best_of(self, orders: Sequence[IntArray]) -> IntArray:
        """Return the fastest order; of equally fast ones the first with the least `crossing`."""
        times = np.array([self.route_times(self.routes, order).sum() for order in orders])

        # Under adaptive routing these are only lower bounds. Balance the orders that can still win.
        if self.forwarding is None:
            best_time = np.inf
            for index in np.argsort(times, kind="stable").tolist():
                if times[index] <= best_time * (1 + _TIE):
                    times[index] = self.adaptive_times(orders[index]).sum()
                    best_time = min(best_time, times[index])

        fastest = np.flatnonzero(times <= times.min() * (1 + _TIE))
        tied: list[IntArray] = [orders[index] for index in fastest.tolist()]

        # Comparing the bytes in single precision keeps rounding errors from breaking a tie.
        return min(tied, key=lambda order: np.float32(self.crossing(order)))


def _paths_on_rail(
    cabling: Cabling, forwarding: Forwarding, site_switches: IntArray, target_ports: IntArray
) -> Links:
    """Return the links [site, target, hop] that the tables give from each site to each port."""
    # Sites can share their switch on this rail, so the tables are followed once per switch.
    switches, row_of_site = np.unique(site_switches, return_inverse=True)
    pair_switch = np.repeat(switches, len(target_ports))
    pair_port = np.tile(target_ports, len(switches))
    by_pair = table_paths(cabling, forwarding, pair_switch, pair_port).astype(np.int32)

    hops = by_pair.shape[1]
    by_switch: Links = by_pair.reshape(len(switches), len(target_ports), hops)
    return by_switch[row_of_site]


def _table_links(table: Links, source_sites: IntArray, targets: IntArray) -> Links:
    return table[source_sites, targets]
