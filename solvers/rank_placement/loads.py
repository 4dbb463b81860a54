"""The link loads of a rank order, updated incrementally while nodes are exchanged.

Flows run between the job's positions, and the order says which node is at each. Spare nodes follow
at further positions, which have no flows. Loads are kept per *cell*, one link in one phase of the
training step, whose number is phase * links + link.

A flow's links depend only on its target node and on its sender's *site*, the set of nodes on the
same leaves. So a *route* is the integer site * nodes + target node. It expands to a row of links,
with one *slot* per hop and port, and -1 in unused slots.

If the nodes' NICs differ in rate, the load of a NIC also depends on the order. Each NIC is then an
extra link, loaded by a dummy flow from its node's position to itself. An extra site marks the
routes of these flows.
"""

from dataclasses import dataclass
from functools import cached_property

import numpy as np
from numpy.typing import NDArray
from scipy import sparse

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.grouping import rank_by, sum_by
from planner.models.rank_placement.cables import Cables

_TERM_BITS = 24
"""Low bits of a sort key that hold the index of its term, so that no `argsort` is needed."""


@dataclass(frozen=True, eq=False)
class Changes:
    """What each of several moves would add to the loads; one entry per move and cell."""

    move: IntArray
    cell: IntArray
    seconds: FloatArray


class Loads:
    """The node at each position (`order`), and the time that each cell needs (`seconds`)."""

    def __init__(self, cables: Cables) -> None:
        job, routes = cables.allocation, cables.routes
        self._node_count = len(job.names)  # With spare nodes; `job.nodes` is the count without.
        self._site = routes.site  # [node]
        self._fabric_links = routes.links  # Maps (sites, target nodes) to link[route, slot].
        self._has_nic_links = bool((cables.node_rate != cables.node_rate[0]).any())
        # The extra site and the NIC links are numbered after the real ones.
        self._nic_site = len(cables.sites.switches)
        self._first_nic_link = len(routes.rate)

        # `cables.weights` [phase, port] is the multiple of a flow's size that a node's port
        # carries. It is 0 for an unused port, and equal for all ports that a phase uses.
        multiples = cables.weights.max(axis=1)
        sources = [phase.source for phase in job.phases]
        targets = [phase.target for phase in job.phases]
        sizes = [phase.size * multiples[index] for index, phase in enumerate(job.phases)]
        phase_indices = list(range(len(job.phases)))
        uses_slot = np.array([routes.weights(phase) > 0 for phase in job.phases])  # [phase, slot]
        rate = routes.rate  # Bytes per second [link].
        site_count = len(cables.sites.switches)

        if self._has_nic_links:
            # `cables.port_bytes` [phase, position] is the traffic of a node's busiest port.
            for index, port_bytes in enumerate(cables.port_bytes):
                sources.append(np.arange(job.nodes))
                targets.append(np.arange(job.nodes))
                sizes.append(port_bytes)
                phase_indices.append(index)
            # Every phase uses the NIC, which takes a further slot.
            uses_slot = np.pad(uses_slot, ((0, 0), (0, 1)), constant_values=True)
            rate = np.append(rate, cables.node_rate)
            site_count += 1

        self.shape = (len(job.phases), len(rate))
        """The cells, as (phases, links)."""
        self._seconds_per_byte = np.tile(1 / rate, len(job.phases))
        self._route_count = site_count * self._node_count

        # These arrays have one entry per flow, over all phases.
        self.source = np.concatenate(sources)
        self.target = np.concatenate(targets)
        self._size = np.concatenate(sizes)
        self._phase = np.repeat(phase_indices, [len(flows) for flows in sources])
        self._first_cell = self._phase * len(rate)

        # A phase may use only some ports, and so only some slots of a route. `_slot_masks`
        # [mask, slot] has the distinct rows of `uses_slot`.
        self._slot_masks, mask_of_phase = np.unique(uses_slot, axis=0, return_inverse=True)
        self._mask_of_flow = mask_of_phase.ravel()[self._phase]

        self._flows_at = self._incident_flows()
        # Each node belongs to a pool, and a position accepts only nodes of one pool.
        self._nodes_by_pool = np.argsort(job.pool, kind="stable")
        self.effort = 0
        """A machine-independent measure of time: array entries processed, with tuned weights."""
        self.reset(job.as_given())

    def _incident_flows(self) -> IntArray:
        """Return the flows [position, k] that start or end at each position, padded with -1."""
        flows = np.arange(len(self.source))
        ends = np.concatenate([self.source, self.target])
        column = rank_by(ends)  # The number of earlier entries with the same position.
        flows_at = np.full((self._node_count, column.max() + 1), -1)

        # A flow from a position to itself is listed only once.
        at_target = np.where(self.source == self.target, -1, flows)
        flows_at[ends, column] = np.concatenate([flows, at_target])
        return flows_at

    def reset(self, order: IntArray) -> None:
        """Start from an order of the job's positions."""
        # Sorted by pool, each spare position has a node of the same pool after every reset.
        spare_nodes = np.setdiff1d(self._nodes_by_pool, order, assume_unique=True)
        self.order = np.append(order, spare_nodes)
        self._route = self._routes(self.order[self.source], self.order[self.target])

        flow, cell = self._cells(np.arange(len(self.source)), self._route)
        cell_bytes = np.bincount(cell, self._size[flow], len(self._seconds_per_byte))
        self.seconds = cell_bytes * self._seconds_per_byte

    def flow_costs(self, price: FloatArray) -> FloatArray:
        """Return for each flow the sum of price[cell] along its route."""
        flows = np.flatnonzero(self._has_links(self._route))
        index, cell = self._cells(flows, self._route[flows])
        return sum_by(flows[index], price[cell], len(self.source))

    def changes(self, these: IntArray, those: IntArray) -> Changes:
        """Return how each of several candidate moves would change the loads, without making it.

        Move m exchanges the nodes at the positions `these[m, k]` and `those[m, k]`, for all k.
        """
        move, flow, new_route = self._rerouted_flows(these, those)

        # Each such flow gives two terms: its bytes are added on the new route, and taken off the
        # old one. Routes without links are dropped.
        route = np.append(new_route, self._route[flow])
        used = np.flatnonzero(self._has_links(route))
        term_move = np.tile(move, 2)[used]
        term_flow = np.tile(flow, 2)[used]
        term_bytes = np.append(self._size[flow], -self._size[flow])[used]
        term, cell = self._cells(term_flow, route[used])

        # Sort the terms' links by (move, cell), and add up each run of equal keys.
        cell_count = len(self._seconds_per_byte)
        packed = np.sort(((term_move[term] * cell_count + cell) << _TERM_BITS) | term)
        keys = packed >> _TERM_BITS
        sorted_term = packed & ((1 << _TERM_BITS) - 1)
        run_starts = np.flatnonzero(np.diff(keys, prepend=-1))
        run_move = term_move[sorted_term[run_starts]]
        run_cell = keys[run_starts] - run_move * cell_count
        run_bytes = np.add.reduceat(term_bytes[sorted_term], run_starts)

        self.effort += len(keys)
        return Changes(run_move, run_cell, run_bytes * self._seconds_per_byte[run_cell])

    def _rerouted_flows(
        self, these: IntArray, those: IntArray
    ) -> tuple[IntArray, IntArray, IntArray]:
        """Return the move, the flow and its new route, for each route that an exchange changes."""
        positions = np.hstack([these, those])
        new_order = np.tile(self.order, (len(these), 1))  # [move, position]
        new_order[np.arange(len(these))[:, None], positions] = self.order[np.hstack([those, these])]

        incident = self._flows_at[positions]  # [move, exchanged position, k]
        move, exchanged, k = np.nonzero(incident >= 0)
        flow = incident[move, exchanged, k]
        source = self.source[flow]
        sender = new_order[move, source]
        route = self._routes(sender, new_order[move, self.target[flow]])
        self.effort += incident.size

        # A flow whose two ends both move is listed at both. Keep the entry at its source, and that
        # at its target only if the sender stays.
        is_at_source = source == positions[move, exchanged]
        sender_stays = sender == self.order[source]
        counts_here = is_at_source | sender_stays
        changed = np.flatnonzero(counts_here & (route != self._route[flow]))
        return move[changed], flow[changed], route[changed]

    def of_orders(self, orders: IntArray) -> FloatArray:
        """Return seconds[link, phase, trial] for many trial orders, given as node[position, trial].

        Links whose loads are equal under every order appear only once.
        """
        matrix = self._route_matrix
        _, columns = matrix.shape
        phases, _ = self.shape
        _, trials = orders.shape

        # Add up the bytes by [column of the matrix, phase, trial].
        route = self._routes(orders[self.source], orders[self.target])  # [flow, trial]
        column = self._mask_of_flow[:, None] * self._route_count + route
        key = column * (phases * trials)
        key += self._phase[:, None] * trials + np.arange(trials)
        sizes = np.bincount(key.ravel(), np.repeat(self._size, trials), columns * phases * trials)

        self.effort += key.size // 4 + (sizes.size + matrix.nnz * phases * trials) // 32
        return np.reshape(matrix @ sizes.reshape(columns, -1), (-1, phases, trials))

    @cached_property
    def _route_matrix(self) -> sparse.csr_array:
        """The seconds that one byte on a route adds to each link; equal rows are kept only once.

        The rows are links. The column of a route under a slot mask is mask * route count + route.
        """
        route_links = self._links(np.arange(self._route_count))
        links = np.vstack([np.where(mask, route_links, -1) for mask in self._slot_masks])
        rows = [
            (links == link).sum(axis=1) * self._seconds_per_byte[link]
            for link in np.unique(links[links >= 0])
        ]
        return sparse.csr_array(np.unique(rows, axis=0))

    def exchange(self, these: IntArray, those: IntArray) -> None:
        """Exchange the nodes at two lists of distinct positions."""
        positions = np.append(these, those)
        self.order[positions] = self.order[np.append(those, these)]

        flows = np.unique(self._flows_at[positions])
        flows = flows[flows >= 0]
        new_route = self._routes(self.order[self.source[flows]], self.order[self.target[flows]])

        # Add each flow's bytes on its new route, and take them off its old one.
        term, cell = self._cells(np.tile(flows, 2), np.append(new_route, self._route[flows]))
        term_bytes = np.append(self._size[flows], -self._size[flows])
        np.add.at(self.seconds, cell, term_bytes[term] * self._seconds_per_byte[cell])
        self._route[flows] = new_route

    def _routes(self, sender: IntArray, receiver: IntArray) -> IntArray:
        """Return the routes between some nodes."""
        site = np.where(sender == receiver, self._nic_site, self._site[sender])
        return np.asarray(site * self._node_count + receiver)

    def _has_links(self, routes: IntArray) -> BoolArray:
        """Return which routes use a link; those within a site do not."""
        site, target = np.divmod(routes, self._node_count)
        return np.asarray(site != self._site[target])

    def _links(self, routes: IntArray) -> NDArray[np.integer]:
        """Return link[route, slot]."""
        site, target = np.divmod(routes, self._node_count)
        if not self._has_nic_links:
            return self._fabric_links(site, target)

        # The last slot is the NIC. Its flow starts at the target's own site, so uses no other link.
        is_nic = site == self._nic_site
        links = self._fabric_links(np.where(is_nic, self._site[target], site), target)
        return np.column_stack([links, np.where(is_nic, self._first_nic_link + target, -1)])

    def _cells(self, flows: IntArray, routes: IntArray) -> tuple[IntArray, IntArray]:
        """Return, for each link of some flows' routes, the index in `flows` and the cell."""
        links = self._links(routes)
        if not self._slot_masks.all():
            links = np.where(self._slot_masks[self._mask_of_flow[flows]], links, -1)

        used = np.flatnonzero(links >= 0)
        index = used // max(links.shape[1], 1)  # The row of each used slot.
        self.effort += len(used) // 4
        return index, self._first_cell[flows][index] + links.ravel()[used]
