"""The link loads of a rank order, updated incrementally while nodes are exchanged.

Flows run between the job's positions, and the order says which node is at each. Spare nodes follow
at further positions, which have no flows. Loads are kept per *cell*, one link in one phase of the
training step, whose number is phase * links + link.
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
"""The bits that `_sum_by_key` reserves for an index."""
_LOOKUPS_PER_EFFORT = 4
_PRODUCTS_PER_EFFORT = 32
"""So many array lookups, or steps of a matrix product, count as one unit of `Loads.effort`."""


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
    # A phase that uses only 2 of a node's 4 ports sends twice a flow's `size` through each.
    size_factor = cables.rail_multiples.max(axis=1)  # [phase]
    return [
        _Flows(
            index, source=phase.source, target=phase.target, size=phase.size * size_factor[index]
        )
        for index, phase in enumerate(cables.allocation.phases)
    ]


def _nic_flows(cables: Cables) -> list[_Flows]:
    """Return a flow from each position to itself, with the bytes of its busiest NIC port."""
    positions = np.arange(cables.allocation.nodes)
    return [
        _Flows(index, source=positions, target=positions, size=port_bytes)
        for index, port_bytes in enumerate(cables.port_bytes)
    ]


class _Router:
    """Numbers the routes through the fabric, and looks up their links.

    A flow's links depend only on the receiving node and on the sending node's *site*, the set of
    nodes on the same leaves. So a *route* is the integer site * nodes + receiving node. It expands
    to a row of links, with one *slot* per hop and port, and -1 in unused slots.
    """

    def __init__(self, cables: Cables) -> None:
        job, routes = cables.allocation, cables.routes
        self._node_count = len(job.names)
        self._site = routes.site  # [node]
        self._fabric_links = routes.links_between

        self.route_count = len(cables.sites.switches) * self._node_count
        self.rate = routes.rate
        """The bytes per second of each link."""
        self.uses_slot = np.array([routes.slot_multiples(phase) > 0 for phase in job.phases])
        """[phase, slot]: whether the phase sends through the port of that slot."""

    def between(self, sender: IntArray, receiver: IntArray) -> IntArray:
        """Return the routes between some nodes."""
        return np.asarray(self._site[sender] * self._node_count + receiver)

    def has_links(self, routes: IntArray) -> BoolArray:
        """Return which routes use a link; those within a site do not."""
        site, receiver = np.divmod(routes, self._node_count)
        return np.asarray(site != self._site[receiver])

    def links(self, routes: IntArray) -> NDArray[np.integer]:
        """Return link[route, slot]."""
        site, receiver = np.divmod(routes, self._node_count)
        return self._fabric_links(site, receiver)


class _RouterWithNics(_Router):
    """Also treats each node's NIC as a link, which only a flow from that node to itself uses."""

    def __init__(self, cables: Cables) -> None:
        super().__init__(cables)

        # The NICs are numbered after the fabric's links.
        self._first_nic_link = len(self.rate)
        self.rate = np.append(self.rate, cables.node_rate)

        # The routes through them start at one extra site.
        self._nic_site = len(cables.sites.switches)
        self.route_count += self._node_count

        # Each row of links gets a last slot for the NIC, which every phase uses.
        self.uses_slot = np.pad(self.uses_slot, ((0, 0), (0, 1)), constant_values=True)

    def between(self, sender: IntArray, receiver: IntArray) -> IntArray:
        """Return the routes between some nodes, or through the NIC where both are the same."""
        site = np.where(sender == receiver, self._nic_site, self._site[sender])
        return np.asarray(site * self._node_count + receiver)

    def links(self, routes: IntArray) -> NDArray[np.integer]:
        """Return link[route, slot], with the NIC in the last slot."""
        site, receiver = np.divmod(routes, self._node_count)
        is_nic = site == self._nic_site
        nic_link = np.where(is_nic, self._first_nic_link + receiver, -1)

        # A route through a NIC has no fabric links, like one from the receiver's own site.
        fabric_site = np.where(is_nic, self._site[receiver], site)
        return np.column_stack([self._fabric_links(fabric_site, receiver), nic_link])


class Loads:
    """The node at each position (`order`), and the time that each cell needs (`seconds`)."""

    def __init__(self, cables: Cables) -> None:
        job = cables.allocation
        self._node_count = len(job.names)  # With spare nodes; `job.nodes` is the count without.

        # If the NICs differ in rate, their times depend on the order too.
        flow_sets = _job_flows(cables)
        has_unequal_nics = (cables.node_rate != cables.node_rate[0]).any()
        if has_unequal_nics:
            flow_sets += _nic_flows(cables)
        self._router = _RouterWithNics(cables) if has_unequal_nics else _Router(cables)

        rate = self._router.rate
        self.cell_shape = (len(job.phases), len(rate))
        self._seconds_per_byte = np.tile(1 / rate, len(job.phases))

        # These arrays have one entry per flow, over all phases.
        self.source = np.concatenate([flows.source for flows in flow_sets])
        self.target = np.concatenate([flows.target for flows in flow_sets])
        self._size = np.concatenate([flows.size for flows in flow_sets])
        flow_counts = [len(flows.source) for flows in flow_sets]
        self._phase = np.repeat([flows.phase for flows in flow_sets], flow_counts)
        self._first_cell = self._phase * len(rate)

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
        k = rank_by(ends)  # The number of earlier entries with the same position.
        flows_at = np.full((self._node_count, k.max() + 1), -1)

        # A flow from a position to itself is listed only once.
        at_target = np.where(self.source == self.target, -1, flows)
        flows_at[ends, k] = np.concatenate([flows, at_target])
        return flows_at

    def reset(self, order: IntArray) -> None:
        """Start from an order of the job's positions."""
        # The spare nodes are listed by pool, so that a spare position always gets the same pool.
        spare_nodes = np.setdiff1d(self._nodes_by_pool, order, assume_unique=True)
        self.order = np.append(order, spare_nodes)
        self._route = self._router.between(self.order[self.source], self.order[self.target])

        flow, cell = self._cells(np.arange(len(self.source)), self._route)
        cell_bytes = np.bincount(cell, self._size[flow], len(self._seconds_per_byte))
        self.seconds = cell_bytes * self._seconds_per_byte

    def flow_costs(self, price: FloatArray) -> FloatArray:
        """Return for each flow the sum of price[cell] along its route."""
        flows = np.flatnonzero(self._router.has_links(self._route))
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
        used = np.flatnonzero(self._router.has_links(route))
        term_move = np.tile(move, 2)[used]
        term_flow = np.tile(flow, 2)[used]
        term_bytes = np.append(self._size[flow], -self._size[flow])[used]

        # Expand each term to the cells of its route, and add up the bytes by move and cell.
        term, cell = self._cells(term_flow, route[used])
        self.effort += len(cell)
        cell_count = len(self._seconds_per_byte)
        move_and_cell = term_move[term] * cell_count + cell
        keys, added_bytes = _sum_by_key(move_and_cell, indices=term, values=term_bytes)

        move_of_key = keys // cell_count
        cell_of_key = keys - move_of_key * cell_count
        return Changes(move_of_key, cell_of_key, added_bytes * self._seconds_per_byte[cell_of_key])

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
        route = self._router.between(sender, new_order[move, self.target[flow]])
        self.effort += incident.size

        # A flow between two exchanged positions is listed at both, so drop it at its target.
        is_listed_at_target = source != positions[move, exchanged]
        is_source_exchanged = sender != self.order[source]
        is_duplicate = is_listed_at_target & is_source_exchanged
        changed = np.flatnonzero(~is_duplicate & (route != self._route[flow]))
        return move[changed], flow[changed], route[changed]

    @cached_property
    def _route_matrix(self) -> tuple[sparse.csr_array, IntArray]:
        """The seconds [link, column] that one byte adds, and the first column of each flow's block.

        The matrix has a *block* of columns for each set of slots that some phase uses, and a block
        has one column per route. Equal rows are kept only once.
        """
        router = self._router
        slots_by_block, block_of_phase = np.unique(router.uses_slot, axis=0, return_inverse=True)
        block_of_flow = block_of_phase.ravel()[self._phase]

        route_links = router.links(np.arange(router.route_count))  # [route, slot]
        column_links = np.vstack([np.where(slots, route_links, -1) for slots in slots_by_block])
        rows = [
            (column_links == link).sum(axis=1) * self._seconds_per_byte[link]
            for link in np.unique(column_links[column_links >= 0])
        ]
        return sparse.csr_array(np.unique(rows, axis=0)), block_of_flow * router.route_count

    def link_times_of(self, orders: IntArray) -> FloatArray:
        """Return seconds[link, phase, trial] for many trial orders, given as node[position, trial].

        Links whose loads are equal under every order appear only once.
        """
        matrix, block_start = self._route_matrix
        _, columns = matrix.shape
        phases, _ = self.cell_shape
        _, trials = orders.shape

        route = self._router.between(orders[self.source], orders[self.target])  # [flow, trial]
        column_bytes = self._bytes_by_column(block_start[:, None] + route, columns)
        seconds = matrix @ column_bytes.reshape(columns, phases * trials)

        product_steps = column_bytes.size + matrix.nnz * phases * trials
        self.effort += route.size // _LOOKUPS_PER_EFFORT + product_steps // _PRODUCTS_PER_EFFORT
        return np.reshape(seconds, (-1, phases, trials))

    def _bytes_by_column(self, column: IntArray, columns: int) -> FloatArray:
        """Return the flows' total bytes [column, phase, trial], given column[flow, trial]."""
        phases, _ = self.cell_shape
        _, trials = column.shape

        # `bincount` needs indices into the flattened result.
        flat_index = column * (phases * trials)
        flat_index += self._phase[:, None] * trials + np.arange(trials)
        flow_bytes = np.repeat(self._size, trials)
        totals = np.bincount(flat_index.ravel(), flow_bytes, columns * phases * trials)
        return np.asarray(totals.reshape(columns, phases, trials), dtype=np.float64)

    def exchange(self, these: IntArray, those: IntArray) -> None:
        """Exchange the nodes at two lists of distinct positions."""
        positions = np.append(these, those)
        self.order[positions] = self.order[np.append(those, these)]

        flows = np.unique(self._flows_at[positions])
        flows = flows[flows >= 0]
        sender, receiver = self.order[self.source[flows]], self.order[self.target[flows]]
        new_route = self._router.between(sender, receiver)

        # Add each flow's bytes on its new route, and take them off its old one.
        term, cell = self._cells(np.tile(flows, 2), np.append(new_route, self._route[flows]))
        term_bytes = np.append(self._size[flows], -self._size[flows])
        np.add.at(self.seconds, cell, term_bytes[term] * self._seconds_per_byte[cell])
        self._route[flows] = new_route

    def _cells(self, flows: IntArray, routes: IntArray) -> tuple[IntArray, IntArray]:
        """Return, for each link of some flows' routes, the index in `flows` and the cell."""
        links = self._router.links(routes)
        uses_slot = self._router.uses_slot
        if not uses_slot.all():
            is_used = uses_slot[self._phase[flows]]
            links = np.where(is_used, links, -1)

        used = np.flatnonzero(links >= 0)
        index = used // max(links.shape[1], 1)  # The row of each used slot.
        self.effort += len(used) // _LOOKUPS_PER_EFFORT
        return index, self._first_cell[flows][index] + links.ravel()[used]


def _sum_by_key(
    keys: IntArray, indices: IntArray, values: FloatArray
) -> tuple[IntArray, FloatArray]:
    """Return the distinct keys in order, and the sum of `values[indices]` for each.

    The keys [7, 3, 7] with the values [1, 2, 4] at their indices give [3, 7] and [2, 5].
    """
    # Each index is packed into the low bits of its key, so that no `argsort` is needed.
    packed = np.sort((keys << _INDEX_BITS) | indices)
    sorted_keys = packed >> _INDEX_BITS
    sorted_indices = packed & ((1 << _INDEX_BITS) - 1)

    first_of_key = np.flatnonzero(np.diff(sorted_keys, prepend=-1))
    return sorted_keys[first_of_key], np.add.reduceat(values[sorted_indices], first_of_key)
