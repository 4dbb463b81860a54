"""Matching of the nodes and edges of a changed graph to those of the old one, by node names.

A map is an array with the old index of each new node or edge, and -1 for one that was added. If the
nodes a, b, c become c, d, a, the map is [2, -1, 0]. A warm start uses such maps to carry over an
earlier plan and its certificate. The certificate proves a bound by an embedding (a point for each
node) and by dual variables of the budgets, which limit the duration and the cost of exchanges.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.view import NetworkView


class IndexMap:
    """Matches the nodes and edges of the new graph with those of the old one.

    Attributes
    ----------
    view
        The new graph.
    old_node, old_edge
        The old index of each new node and edge, or -1 if it was added.
    old_node_count, old_edge_count
        The size of the old graph.
    duration_ratio, cost_ratio
        The factors that keep the old duals of these budgets feasible; see `_dual_scale`.
    """

    def __init__(self, old: GossipRates, new: GossipRates) -> None:
        self.view: NetworkView = new.view
        self.old_node_count = old.view.nodes
        self.old_edge_count = old.view.edges

        old_names = old.topology.names()
        names = new.topology.names()
        old_nodes = [old_names.find(name) for name in names[0 : len(names)]]
        self.old_node = np.array(
            [-1 if node is None else node for node in old_nodes], dtype=np.int64
        )
        old_ends = self.old_node[new.view.ends]
        self.old_edge = _find_edges(old.view, old_ends)

        surviving = np.flatnonzero(self.old_edge >= 0)
        old_edge = self.old_edge[surviving]
        self.duration_ratio = _dual_scale(old.view.duration[old_edge], new.view.duration[surviving])
        self.cost_ratio = _dual_scale(old.view.cost[old_edge], new.view.cost[surviving])


def _find_edges(view: NetworkView, pairs: IntArray) -> IntArray:
    """Return the edge that joins each pair of nodes (k, 2); -1 if none does, or a node is -1."""
    if not view.edges:
        return np.full(len(pairs), -1, dtype=np.int64)

    # The edges of a view are sorted by the key low * n + high, which allows a binary search.
    edge_key = view.ends[:, 0] * view.nodes + view.ends[:, 1]
    low, high = np.sort(pairs, axis=1).T
    pair_key = np.where(low >= 0, low * view.nodes + high, -1)
    edge = np.minimum(np.searchsorted(edge_key, pair_key), view.edges - 1)
    joining_edge: IntArray = np.where(edge_key[edge] == pair_key, edge, -1)
    return joining_edge


def new_indices(old_index: IntArray, old_count: int) -> IntArray:
    """Invert a map: return the new index of each old item, or -1 if it was removed."""
    new_index = np.full(old_count, -1, dtype=np.int64)
    surviving = np.flatnonzero(old_index >= 0)
    new_index[old_index[surviving]] = surviving
    return new_index


def _dual_scale(before: FloatArray, after: FloatArray) -> float:
    """Return the largest ratio of an edge's old use of a budget to its new one, or else 1.

    The dual of a budget charges each edge in proportion to its use, so an edge that has become
    twice as fast is charged half as much. Doubling the dual then keeps every charge at least as
    high as before, and so keeps the duals feasible.
    """
    uses_budget = after > 0
    return float((before[uses_budget] / after[uses_budget]).max()) if uses_budget.any() else 1.0


def reindex(old_index: IntArray, column: FloatArray) -> FloatArray:
    """Return the old values in the new order, with zero for added items."""
    if not len(column):
        return np.zeros(len(old_index))
    return np.where(old_index >= 0, column[np.maximum(old_index, 0)], 0.0)


def map_embedding(mapping: IndexMap, points: FloatArray) -> FloatArray:
    """Return the embedding (new nodes, dimensions) for the old `points` (old nodes, dimensions).

    A surviving node keeps its point, and an added one gets the mean of its surviving neighbours'.
    """
    survives = mapping.old_node >= 0
    mapped = np.where(survives[:, None], points[np.maximum(mapping.old_node, 0)], 0.0)
    if survives.all():
        return mapped

    # The certificate's bound weakens as edges get longer, and the mean keeps the new edges short.
    neighbour_sum = np.zeros_like(mapped)
    neighbour_count = np.zeros(len(mapped))
    first, second = mapping.view.ends.T
    for node, neighbour in ((first, second), (second, first)):
        np.add.at(neighbour_sum, node, mapped[neighbour])  # Added nodes are still at the origin.
        np.add.at(neighbour_count, node[survives[neighbour]], 1.0)

    neighbour_mean = neighbour_sum / np.maximum(neighbour_count, 1)[:, None]
    return np.where(survives[:, None], mapped, neighbour_mean)
