"""The candidate nodes on a fabric with cables, and the link loads of an order."""

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.rank_placement.adaptive import Balancer
from planner.models.rank_placement.allocation import Allocation
from planner.models.rank_placement.tiers import Tiers
from planner.models.topologies.fabrics.cabling import Cabling, table_paths
from planner.models.topologies.fabrics.forwarding import Forwarding
from planner.models.topologies.training_traffic import Phase

Links = NDArray[np.int32]


@dataclass(frozen=True, eq=False)
class Routes:
    """The links that carry the flows from one node to another, over all rails."""

    site: IntArray
    """Site[candidate]. The nodes of a site have the same switch on every rail."""
    links: Callable[[IntArray, IntArray], Links]
    """Maps the sources' sites and the target candidates to link[flow, slot]; -1 in unused slots."""
    rate: FloatArray
    """Rate[link] in byte/s."""
    rail: IntArray
    """Rail[slot]."""
    rails: int

    def weights(self, phase: Phase) -> FloatArray:
        """Return weight[slot], the multiple of a flow's size that the slot's link carries."""
        return phase.rail_weights(self.rails)[self.rail]

    def times(self, phase: Phase, order: IntArray) -> FloatArray:
        """Return the seconds that each link needs for a phase."""
        links = self.links(self.site[order[phase.source]], order[phase.target])
        sizes = np.outer(phase.size, self.weights(phase)).ravel()
        return np.bincount(links.ravel() + 1, sizes, len(self.rate) + 1)[1:] / self.rate


@dataclass(frozen=True, eq=False)
class Cut:
    """A partition of the switches, such as into single switches or into pods."""

    part: IntArray
    """Part[switch]."""
    out_rate: FloatArray
    """Rate[part] of all links that leave it."""
    in_rate: FloatArray
    """Rate[part] of all links that enter it."""


@dataclass(frozen=True, eq=False)
class Cables:
    """A job on a fabric. Times are in seconds, one per phase."""

    allocation: Allocation
    cabling: Cabling
    ports: IntArray
    """Host[candidate, rail]."""
    forwarding: Forwarding | None
    """The tables that traffic follows; `None` for adaptive routing."""
    tiers: Tiers

    @functools.cached_property
    def switch(self) -> IntArray:
        """Switch[candidate, rail]."""
        return self.cabling.host_switch[self.ports]

    @functools.cached_property
    def sites(self) -> tuple[IntArray, IntArray]:
        """Switch[site, rail] and site[candidate]."""
        switches, site = np.unique(self.switch, axis=0, return_inverse=True)
        return switches, site.ravel()

    @functools.cached_property
    def node_rate(self) -> FloatArray:
        """Rate[candidate] of its slowest port, which is taken to be among its busiest."""
        return np.asarray(self.cabling.host_rate[self.ports].min(axis=1))

    @functools.cached_property
    def weights(self) -> FloatArray:
        """Weight[phase, rail], the multiple of a flow's size that each rail carries."""
        return np.array([x.rail_weights(self.ports.shape[1]) for x in self.allocation.phases])

    @functools.cached_property
    def port_bytes(self) -> FloatArray:
        """Bytes[phase, position] that the busiest port sends or receives, whichever is more."""
        nodes = self.allocation.nodes
        both = [
            [np.bincount(end, phase.size, nodes) for end in (phase.source, phase.target)]
            for phase in self.allocation.phases
        ]
        return np.asarray(np.max(both, axis=1) * self.weights.max(axis=1, keepdims=True))

    @functools.cached_property
    def balancer(self) -> Balancer:
        """Adaptive routing between the job's switches."""
        return Balancer(self.cabling, np.unique(self.switch))

    @functools.cached_property
    def cuts(self) -> list[Cut]:
        """The switches one by one, then joined with the tier above the leaves."""
        tail, head, count = self.cabling.tail, self.cabling.head, len(self.cabling.switches)
        cuts: list[Cut] = []
        for part in (np.arange(count), self.tiers.pods()):
            if cuts and (part[self.switch] == part[self.switch[0]]).all():
                break
            crosses = part[tail] != part[head]
            rate = self.cabling.rate[crosses]
            rates = (sum_by(part[end[crosses]], rate, count) for end in (tail, head))
            cuts.append(Cut(part, *rates))
        return cuts

    @functools.cached_property
    def cut_routes(self) -> Routes:
        """Routes with one link out of, and one into, each part of a cut. No routing is faster."""
        site_switch, site = self.sites
        count = len(self.cabling.switches)
        parts = [cut.part[site_switch] + 2 * at * count for at, cut in enumerate(self.cuts)]
        links = functools.partial(_cut_links, np.hstack(parts).astype(np.int32), site, count)
        rate = np.ravel([(cut.out_rate, cut.in_rate) for cut in self.cuts])
        rails = self.ports.shape[1]
        slot_rail = np.tile(np.arange(rails), 2 * len(self.cuts))
        # No route uses a part without links, as the candidates are connected.
        return Routes(site, links, np.where(rate > 0, rate, np.inf), slot_rail, rails)

    @functools.cached_property
    def routes(self) -> Routes:
        """The paths of the tables, or `cut_routes`; raises `CapabilityError` for a broken path."""
        if self.forwarding is None:
            return self.cut_routes
        site_switch, site = self.sites
        rails = []
        for switches, targets in zip(site_switch.T, self.ports.T, strict=True):
            sources, row = np.unique(switches, return_inverse=True)
            pairs = np.repeat(sources, len(targets)), np.tile(targets, len(sources))
            links = table_paths(self.cabling, self.forwarding, *pairs).astype(np.int32)
            rails.append(links.reshape(len(sources), len(targets), links.shape[1])[row])
        table = functools.partial(_table_links, np.concatenate(rails, axis=2))
        slot_rail = np.repeat(np.arange(len(rails)), [links.shape[2] for links in rails])
        return Routes(site, table, self.cabling.rate, slot_rail, len(rails))

    def nic_times(self, order: IntArray) -> FloatArray:
        """Return the times of the busiest ports."""
        return np.asarray((self.port_bytes / self.node_rate[order]).max(axis=1))

    def route_times(self, routes: Routes, order: IntArray) -> FloatArray:
        """Return the times of the busiest port or link of some routes."""
        links = [routes.times(phase, order).max(initial=0) for phase in self.allocation.phases]
        return np.maximum(self.nic_times(order), links)

    def adaptive_times(self, order: IntArray) -> FloatArray:
        """Return the times when flows are balanced over all shortest paths."""
        switch, least = self.switch[order], self.route_times(self.cut_routes, order)
        if self.tiers.is_intact:
            return least
        times = []
        for phase, weights, bound in zip(self.allocation.phases, self.weights, least, strict=True):
            used, size = switch[:, weights > 0], phase.size * weights.max()
            times.append(self.balancer.time(used[phase.source], used[phase.target], size, bound))
        return np.array(times)

    def times(self, order: IntArray) -> FloatArray:
        """Return the times under the instance's routing."""
        if self.forwarding is None:
            return self.adaptive_times(order)
        return self.route_times(self.routes, order)

    def crossing(self, order: IntArray) -> float:
        """Return the bytes per step, over all rails, that leave the leaf of their source."""
        switch = self.switch[order]
        return sum(
            float(phase.size @ ((switch[phase.source] != switch[phase.target]) @ weights))
            for phase, weights in zip(self.allocation.phases, self.weights, strict=True)
        )

    def best_of(self, orders: Sequence[IntArray]) -> IntArray:
        """Return the fastest order; of equally fast ones the first with the least `crossing`."""
        times = np.array([self.route_times(self.routes, order).sum() for order in orders])
        if self.forwarding is None:
            # So far these are lower bounds; balance only the orders that can win.
            best = np.inf
            for at in np.argsort(times, kind="stable"):
                if times[at] <= best * (1 + 1e-10):
                    times[at] = self.adaptive_times(orders[at]).sum()
                    best = min(best, times[at])
        fastest = np.flatnonzero(times <= times.min() * (1 + 1e-10))
        tied: list[IntArray] = [orders[at] for at in fastest.tolist()]
        return min(tied, key=lambda order: np.float32(self.crossing(order)))


def _table_links(table: Links, sources: IntArray, targets: IntArray) -> Links:
    return table[sources, targets]


def _cut_links(
    outward: Links, site: IntArray, count: int, sources: IntArray, targets: IntArray
) -> Links:
    """`outward` is link[site, cut and rail]; the link into a part comes `count` links later."""
    source, target = outward[sources], outward[site[targets]]
    return np.hstack([np.where(source != target, link, -1) for link in (source, target + count)])
