"""The link loads of an order, kept up to date while nodes are exchanged."""

from dataclasses import dataclass
from functools import cached_property

import numpy as np
from numpy.typing import NDArray
from scipy import sparse

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.grouping import rank_by, sum_by
from planner.models.rank_placement.cables import Cables

_ENTRY_BITS = 24
"""Low bits of a sort key that hold the number of its flow, so that no `argsort` is needed."""


@dataclass(frozen=True, eq=False)
class Changes:
    """What each of several moves would add to the loads; one entry per move and cell."""

    move: IntArray
    cell: IntArray
    seconds: FloatArray


class Loads:
    """A cell is one link in one phase. Positions from `nodes` on hold the spare candidates."""

    def __init__(self, cables: Cables) -> None:
        job, routes = cables.allocation, cables.routes
        count = len(job.names)
        scaled = zip(job.phases, cables.weights.max(axis=1), strict=True)
        flows = [(each.source, each.target, each.size * scale) for each, scale in scaled]
        carries = np.array([routes.weights(each) > 0 for each in job.phases])  # [phase, slot]
        phase_of = list(range(len(flows)))
        self._site, self._fabric_links, rate = routes.site, routes.links, routes.rate
        self._nic_site, self._first_nic = len(cables.sites[0]), len(rate)
        self._has_nics = bool((cables.node_rate != cables.node_rate[0]).any())
        if self._has_nics:
            # The order matters to the NICs: a flow from a position to itself loads its node's.
            rate = np.append(rate, cables.node_rate)
            flows += [(np.arange(job.nodes),) * 2 + (sizes,) for sizes in cables.port_bytes]
            phase_of *= 2
            carries = np.pad(carries, ((0, 0), (0, 1)), constant_values=True)
        self._route_count = (self._nic_site + self._has_nics) * count
        self.source, self.target, self._size = map(np.concatenate, zip(*flows, strict=True))
        phase = np.repeat(phase_of, [len(each[0]) for each in flows])
        self._first_cell = phase * len(rate)
        self._masks, mask_of = np.unique(carries, axis=0, return_inverse=True)
        self._mask = mask_of.ravel()[phase]
        """Row[flow] of `_masks`, which tells the slots of a route that carry the flow."""
        self._pace = np.tile(1 / rate, len(job.phases))
        self.shape = (len(job.phases), len(rate))
        ends = np.concatenate([self.source, self.target])
        slot = rank_by(ends)
        self._incident = np.full((count, slot.max() + 1), -1)
        """Flow[position, slot] that starts or ends there; -1 in unused slots."""
        self._incident[ends, slot] = np.tile(np.arange(len(self.source)), 2)
        self._incident[self.target, slot[len(self.source) :]] = np.where(
            self.source == self.target, -1, np.arange(len(self.source))
        )
        self._by_pool = np.argsort(job.pool, kind="stable")  # So spare positions keep their pools.
        self.effort = 0
        """Array entries processed: a measure of time that is the same on every machine."""
        self.reset(job.as_given())

    def reset(self, order: IntArray) -> None:
        """Start from an order of the job's positions."""
        self.order = np.append(order, np.setdiff1d(self._by_pool, order, assume_unique=True))
        self._route = self._routes(self.order[self.source], self.order[self.target])
        flow, cell = self._cells(np.arange(len(self.source)), self._route)
        self.seconds = np.bincount(cell, self._size[flow], len(self._pace)) * self._pace
        """Seconds[cell]."""

    def flow_costs(self, price: FloatArray) -> FloatArray:
        """Return for each flow the sum of price[cell] along its route."""
        flows = np.flatnonzero(self._has_links(self._route))
        entry, cell = self._cells(flows, self._route[flows])
        return sum_by(flows[entry], price[cell], len(self.source))

    def changes(self, these: IntArray, those: IntArray) -> Changes:
        """Return the effect of exchanging the nodes at position[move, k] of the two arrays."""
        moves, positions = np.arange(len(these))[:, None], np.hstack([these, those])
        trial = np.tile(self.order, (len(these), 1))
        trial[moves, positions] = self.order[np.hstack([those, these])]
        incident = self._incident[positions]
        move, end, slot = np.nonzero(incident >= 0)
        flow = incident[move, end, slot]
        source = self.source[flow]
        sender = trial[move, source]
        route = self._routes(sender, trial[move, self.target[flow]])
        # A flow whose two ends both move is listed twice; it counts at its source.
        is_first = (source == positions[move, end]) | (sender == self.order[source])
        changed = np.flatnonzero(is_first & (route != self._route[flow]))
        move, flow = np.tile(move[changed], 2), np.tile(flow[changed], 2)
        route = np.append(route[changed], self._route[flow[: len(changed)]])
        size = self._size[flow] * np.repeat([1, -1], len(changed))
        used = np.flatnonzero(self._has_links(route))
        entry, cell = self._cells(flow[used], route[used])
        keys = np.sort((move[used][entry] * len(self._pace) + cell) << _ENTRY_BITS | entry)
        entry, keys = keys & (1 << _ENTRY_BITS) - 1, keys >> _ENTRY_BITS
        starts = np.flatnonzero(np.diff(keys, prepend=-1))
        move = move[used][entry[starts]]
        cell = keys[starts] - move * len(self._pace)
        self.effort += incident.size + len(keys)
        return Changes(move, cell, np.add.reduceat(size[used][entry], starts) * self._pace[cell])

    def of_orders(self, orders: IntArray) -> FloatArray:
        """Return seconds[distinct link, phase, trial] for the orders node[position, trial]."""
        routes, phases, trials = self._route_pace.shape[1], self.shape[0], orders.shape[1]
        route = self._routes(orders[self.source], orders[self.target])
        key = (self._mask[:, None] * self._route_count + route) * (phases * trials)
        key += self._first_cell[:, None] // self.shape[1] * trials + np.arange(trials)
        sizes = np.bincount(key.ravel(), np.repeat(self._size, trials), routes * phases * trials)
        self.effort += key.size // 4 + (sizes.size + self._route_pace.nnz * phases * trials) // 32
        return np.reshape(self._route_pace @ sizes.reshape(routes, -1), (-1, phases, trials))

    @cached_property
    def _route_pace(self) -> sparse.csr_array:
        """Seconds[distinct link, mask and route] per byte; links that load alike count once."""
        links = self._links(np.arange(self._route_count))
        links = np.vstack([np.where(mask, links, -1) for mask in self._masks])
        used = np.unique(links[links >= 0])
        pace = [(links == link).sum(axis=1) * self._pace[link] for link in used]
        return sparse.csr_array(np.unique(pace, axis=0))

    def exchange(self, these: IntArray, those: IntArray) -> None:
        """Exchange the nodes at two lists of distinct positions."""
        positions = np.append(these, those)
        self.order[positions] = self.order[np.append(those, these)]
        flows = np.unique(self._incident[positions])
        flows = flows[flows >= 0]
        route = self._routes(self.order[self.source[flows]], self.order[self.target[flows]])
        entry, cell = self._cells(np.tile(flows, 2), np.append(route, self._route[flows]))
        size = np.append(self._size[flows], -self._size[flows])
        np.add.at(self.seconds, cell, size[entry] * self._pace[cell])
        self._route[flows] = route

    def _routes(self, sender: IntArray, receiver: IntArray) -> IntArray:
        site = np.where(sender == receiver, self._nic_site, self._site[sender])
        return np.asarray(site * len(self._site) + receiver)

    def _has_links(self, routes: IntArray) -> BoolArray:
        site, target = np.divmod(routes, len(self._site))
        return np.asarray(site != self._site[target])

    def _links(self, routes: IntArray) -> NDArray[np.integer]:
        """Return link[route, slot]; a route is site x candidates + target."""
        site, target = np.divmod(routes, len(self._site))
        if not self._has_nics:
            return self._fabric_links(site, target)
        is_nic = site == self._nic_site
        links = self._fabric_links(np.where(is_nic, self._site[target], site), target)
        return np.column_stack([links, np.where(is_nic, self._first_nic + target, -1)])

    def _cells(self, flows: IntArray, routes: IntArray) -> tuple[IntArray, IntArray]:
        """Return an entry per link of some flows' routes: the index in `flows`, and the cell."""
        links = self._links(routes)
        if not self._masks.all():
            links = np.where(self._masks[self._mask[flows]], links, -1)
        used = np.flatnonzero(links >= 0)
        entry = used // max(links.shape[1], 1)
        self.effort += len(used) // 4
        return entry, self._first_cell[flows][entry] + links.ravel()[used]
