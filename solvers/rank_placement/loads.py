"""The link loads of a rank order, updated incrementally while nodes are exchanged.

Flows run between the job's positions, and the order says which node is at each. Spare nodes follow
at further positions, which have no flows. Loads are kept per *cell*, one link in one phase of the
training step, whose number is phase * links + link.

A flow's links depend only on the receiving node and on the sending node's *site*, the set of nodes
on the same leaves. So a *route* is the integer site * nodes + receiving node. It expands to a row
of links, with one *slot* per hop and port, and -1 in unused slots.
"""

from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray
from scipy import sparse

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.grouping import rank_by, sum_by
from planner.models.rank_placement.cables import Cables

_INDEX_BITS = 24
"""The bits that `_sort_by_key` reserves for an index."""


@dataclass(frozen=True, eq=False)
class Changes:
    """What each of several moves would add to the loads; one entry per move and cell."""

    move: IntArray
    cell: IntArray
    seconds: FloatArray


class _Flows(NamedTuple):
    """Some flows of one phase, as arrays with one entry per flow."""

    phase: int
    source: IntArray
    target: IntArray
    size: FloatArray
    """The bytes that the flow adds to each link of its route."""


def _job_flows(cables: Cables) -> list[_Flows]:
    """Return the flows between the job's positions, phase by phase."""
    # All ports that a phase uses carry the same multiple of a flow's size. If it uses 2 of 4 ports,
    # for example, their weights are 2, 2, 0 and 0.
    port_multiple = cables.weights.max(axis=1)  # [phase]
    return [
        _Flows(index, phase.source, phase.target, phase.size * port_multiple[index])
        for index, phase in enumerate(cables.allocation.phases)
    ]


def _nic_flows(cables: Cables) -> list[_Flows]:
    """Return dummy flows from each position to itself, with the bytes of its busiest port."""
    positions = np.arange(cables.allocation.nodes)
    return [
        _Flows(index, positions, positions, port_bytes)
        for index, port_bytes in enumerate(cables.port_bytes)
    ]


class Loads:
    """The node at each position (`order`), and the time that each cell needs (`seconds`)."""

    def __init__(self, cables: Cables) -> None:
        job, routes = cables.allocation, cables.routes
        self._node_count = len(job.names)  # With spare nodes; `job.nodes` is the count without.
        self._site = routes.site  # [node]
        self._fabric_links = routes.links  # Maps (sites, receiving nodes) to link[route, slot].

        flow_sets = _job_flows(cables)
        uses_slot = np.array([routes.weights(phase) > 0 for phase in job.phases])  # [phase, slot]
        rate = routes.rate  # Bytes per second [link].
        site_count = len(cables.sites.switches)

        # If the NICs differ in rate, their times depend on the order too. Each NIC then becomes an
        # extra link, loaded by a dummy flow. The route of that flow starts at an extra site, and
        # has the NIC in an extra slot. All extras are numbered after the real ones.
        self._has_nic_links = bool((cables.node_rate != cables.node_rate[0]).any())
        self._first_nic_link = len(rate)
        self._nic_site = site_count
        if self._has_nic_links:
            flow_sets += _nic_flows(cables)
            rate = np.append(rate, cables.node_rate)
            site_count += 1
            uses_slot = np.pad(uses_slot, ((0, 0), (0, 1)), constant_values=True)

        self.shape = (len(job.phases), len(rate))
        """The cells, as (phases, links)."""
        self._seconds_per_byte = np.tile(1 / rate, len(job.phases))
        self._route_count = site_count * self._node_count

        # These arrays have one entry per flow, over all phases.
        self.source = np.concatenate([flows.source for flows in flow_sets])
        self.target = np.concatenate([flows.target for flows in flow_sets])
        self._size = np.concatenate([flows.size for flows in flow_sets])
        flow_counts = [len(flows.source) for flows in flow_sets]
        self._phase = np.repeat([flows.phase for flows in flow_sets], flow_counts)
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
        # The spare nodes are listed by pool, so that a spare position always gets the same pool.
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

        # Expand each term to the cells of its route, and add up the bytes by (move, cell).
        term, cell = self._cells(term_flow, route[used])
        cell_count = len(self._seconds_per_byte)
        keys, sorted_term = _sort_by_key(term_move[term] * cell_count + cell, term)
        run_starts = np.flatnonzero(np.diff(keys, prepend=-1))  # Each run has one key.
        run_move = term_move[sorted_term[run_starts]]
        run_cell = keys[run_starts] - run_move * cell_count
        run_bytes = np.add.reduceat(term_bytes[sorted_term], run_starts)

        self.effort += len(keys)
        return Changes(run_move, run_cell, run_bytes * self._seconds_per_byte[run_cell])

    def _rerouted_flows(
        self, these: IntArray, those: IntArray
    ) -> tuple[IntArray, IntArray, IntArray]:
        """Return the move, the flow and its new route, for each route that an exchange changes."""
        # Build the order after each move.
        positions = np.hstack([these, those])
        partners = np.hstack([those, these])
        new_order = np.tile(self.order, (len(these), 1))  # [move, position]
        new_order[np.arange(len(these))[:, None], positions] = self.order[partners]

        # List the flows at the exchanged positions, with their routes in that order.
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

        # Find the matrix column of each flow in each trial.
        route = self._routes(orders[self.source], orders[self.target])  # [flow, trial]
        column = self._mask_of_flow[:, None] * self._route_count + route

        # Add up the flows' bytes in a flattened table [column, phase, trial].
        flat_index = column * (phases * trials)
        flat_index += self._phase[:, None] * trials + np.arange(trials)
        flow_bytes = np.repeat(self._size, trials)
        route_bytes = np.bincount(flat_index.ravel(), flow_bytes, columns * phases * trials)

        product_work = route_bytes.size + matrix.nnz * phases * trials
        self.effort += flat_index.size // 4 + product_work // 32
        return np.reshape(matrix @ route_bytes.reshape(columns, -1), (-1, phases, trials))

    @cached_property
    def _route_matrix(self) -> sparse.csr_array:
        """The seconds [link, column] that one byte adds; equal rows are kept only once.

        A column is a route with only the slots of one mask, numbered mask * route count + route.
        """
        route_links = self._links(np.arange(self._route_count))
        column_links = np.vstack([np.where(mask, route_links, -1) for mask in self._slot_masks])
        rows = [
            (column_links == link).sum(axis=1) * self._seconds_per_byte[link]
            for link in np.unique(column_links[column_links >= 0])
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
        """Return the routes between some nodes. Equal ends mark a NIC's dummy flow."""
        site = np.where(sender == receiver, self._nic_site, self._site[sender])
        return np.asarray(site * self._node_count + receiver)

    def _has_links(self, routes: IntArray) -> BoolArray:
        """Return which routes use a link; those within a site do not."""
        site, receiver = np.divmod(routes, self._node_count)
        return np.asarray(site != self._site[receiver])

    def _links(self, routes: IntArray) -> NDArray[np.integer]:
        """Return link[route, slot]."""
        site, receiver = np.divmod(routes, self._node_count)
        if not self._has_nic_links:
            return self._fabric_links(site, receiver)

        # A NIC's dummy flow must use no fabric link, so route it from the receiver's own site.
        is_nic = site == self._nic_site
        fabric_links = self._fabric_links(np.where(is_nic, self._site[receiver], site), receiver)
        nic_link = np.where(is_nic, self._first_nic_link + receiver, -1)
        return np.column_stack([fabric_links, nic_link])

    def _cells(self, flows: IntArray, routes: IntArray) -> tuple[IntArray, IntArray]:
        """Return, for each link of some flows' routes, the index in `flows` and the cell."""
        links = self._links(routes)
        if not self._slot_masks.all():
            links = np.where(self._slot_masks[self._mask_of_flow[flows]], links, -1)

        used = np.flatnonzero(links >= 0)
        index = used // max(links.shape[1], 1)  # The row of each used slot.
        self.effort += len(used) // 4
        return index, self._first_cell[flows][index] + links.ravel()[used]


def _sort_by_key(keys: IntArray, indices: IntArray) -> tuple[IntArray, IntArray]:
    """Sort two arrays together: keys [7, 3] with indices [0, 1] give [3, 7] and [1, 0].

    Each index is packed into the low bits of its key, so that no `argsort` is needed.
    """
    packed = np.sort((keys << _INDEX_BITS) | indices)
    return packed >> _INDEX_BITS, packed & ((1 << _INDEX_BITS) - 1)
