"""The demand matrix of a graph, and the commodities that column generation starts from.

Flows are summed by source and target, so that one shortest-path tree per source prices them all.
For any arc lengths, sum(demand * distance) / sum(length * rate) is a lower bound on the maximum
utilisation: the metric bound, from LP duality.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.traffic import Flows, Pins
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.common.trees import Paths, Trees, shortest_trees
from planner.solvers.flow_splitting.search.graph.clos import Clos


@dataclass(frozen=True, eq=False)
class Demand:
    """The demand matrix, with one row per sending node."""

    network: ArcNetwork
    sources: IntArray
    """Node[row]: the nodes that send anything."""
    amount: FloatArray
    """Amount[row, node]."""
    pins: Pins | None = None
    pinned: Sequence[int] = ()
    """Each pinned flow has one of the last rows to itself, in this order."""

    def trees(self, length: FloatArray) -> tuple[FloatArray, Trees]:
        """Return `shortest_trees` of all rows; the tree of a pinned flow is its path."""
        distance, trees = shortest_trees(self.network, self.sources, length)
        for row, flow in enumerate(self.pinned, start=len(self.sources) - len(self.pinned)):
            assert self.pins is not None
            arcs = self.pins.shortest(flow, length)
            trees.into[row] = -1
            trees.into[row, self.network.head[arcs]] = arcs
            distance[row, self.network.head[arcs]] = np.cumsum(length[arcs])
        return distance, trees

    def bound(self, distance: FloatArray, length: FloatArray) -> float:
        """Return the metric bound of distance[row, node] by length[arc], not rounded."""
        reached = np.where(self.amount > 0, distance, 0.0)
        return float((self.amount * reached).sum() / (length @ self.network.rate))


def demand_of(network: ArcNetwork, flows: Flows) -> Demand:
    """Sum the flows of each pair of different nodes."""
    crossing = flows.crosses
    sources, row, pinned = _rows(network, flows)
    cell = row * network.nodes + flows.target[crossing]
    amount = sum_by(cell, flows.size[crossing], len(sources), network.nodes)
    return Demand(network, sources, amount, flows.pins, pinned)


def _rows(network: ArcNetwork, flows: Flows) -> tuple[IntArray, IntArray, list[int]]:
    """Return node[row], row[flow of `flows.crosses`], and the pinned flows of the last rows."""
    crossing = flows.crosses
    is_pinned = np.isin(crossing, [] if flows.pins is None else list(flows.pins.hops))
    owner = np.where(is_pinned, network.nodes + crossing, flows.source[crossing])
    _, first, row = np.unique(owner, return_index=True, return_inverse=True)
    return flows.source[crossing[first]], row, crossing[is_pinned].tolist()


@dataclass(frozen=True, eq=False)
class Commodities:
    """Groups of flows that have the same ends and start on the same path."""

    demand: Demand
    flows: Flows
    of_flow: IntArray
    """Commodity[flow of `flows.crosses`]."""
    cell: IntArray
    """The flat index of each commodity in `Demand.amount`."""
    amount: FloatArray
    first: Paths
    """The path that each commodity starts on."""
    clos: Clos | None = None
    """The fabric, where `flows` are those between its switches."""


def commodities_on_trees(demand: Demand, flows: Flows, trees: Trees) -> Commodities:
    """Return a commodity per pair of nodes, on the tree of its source."""
    cell, of_flow = np.unique(_cells(demand, flows), return_inverse=True)
    amount = demand.amount.ravel()[cell]
    return Commodities(demand, flows, of_flow, cell, amount, trees.paths(cell))


def commodities_on_clos(clos: Clos, rows: IntArray) -> Commodities:
    """Return a commodity per path in use, from the row of `clos.table` that each flow takes."""
    flows, demand = clos.flows, demand_of(clos.network, clos.flows)
    used, example, of_flow = np.unique(rows, return_index=True, return_inverse=True)
    cell = _cells(demand, flows)[example]
    amount = sum_by(of_flow, flows.size[flows.crosses], len(used))
    return Commodities(demand, flows, of_flow, cell, amount, clos.paths(used), clos)


def _cells(demand: Demand, flows: Flows) -> IntArray:
    source, target, _ = flows.crossing
    row = (
        _rows(demand.network, flows)[1]
        if demand.pinned
        else np.searchsorted(demand.sources, source)
    )
    return row * demand.network.nodes + target
