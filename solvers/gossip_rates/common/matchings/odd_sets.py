"""Padberg-Rao separation of the odd-set (blossom) inequalities of the matching polytope.

A matching has at most k edges within a set of 2k + 1 nodes; with the degree constraints, this
describes the polytope (Edmonds 1965). Join every node to an extra node with its slack as capacity.
The most violated set is then a minimum odd cut, which is among the cuts of the Gomory-Hu tree
(Padberg and Rao 1982).
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import node_sums
from planner.models.gossip_rates.view import NetworkView

MIN_VIOLATION = 1e-10
"""Least excess, in exchanges per round, at which a set counts as violated."""
CAPACITY_SCALE = 2**40
"""Capacities are scaled to integers, because rounding errors in residual capacities would put nodes
on the wrong side of a cut."""


def violated_sets(view: NetworkView, demand: FloatArray) -> list[IntArray]:
    """Return odd sets exceeded by `demand`, the exchanges per round of each edge, worst first."""
    violated = []
    for nodes in _gomory_hu_cuts(view, demand):
        if len(nodes) % 2 == 0 or len(nodes) < 3:
            continue
        # The tree only proposes sets; the violation is computed from the unrounded rates.
        inside = np.isin(view.ends, nodes).all(axis=1)
        excess = float(demand[inside].sum()) - (len(nodes) - 1) / 2
        if excess > MIN_VIOLATION:
            violated.append((excess, nodes))
    violated.sort(key=lambda pair: -pair[0])
    return [nodes for _, nodes in violated]


def _gomory_hu_cuts(view: NetworkView, demand: FloatArray) -> list[IntArray]:
    """Return for each edge of the Gomory-Hu tree the side without the extra node."""
    import networkx as nx

    graph = _slack_graph(view, demand)
    tree, slack_node = nx.gomory_hu_tree(graph), view.nodes
    sides = []
    for i, j in list(tree.edges):
        tree.remove_edge(i, j)
        side = nx.node_connected_component(tree, i)
        tree.add_edge(i, j)
        sides.append(
            np.array(sorted(set(range(view.nodes + 1)) - side if slack_node in side else side))
        )
    return sides


def _slack_graph(view: NetworkView, demand: FloatArray) -> Any:
    """Return the graph with integer capacities; the extra node is the last."""
    import networkx as nx

    graph, slack_node = nx.Graph(), view.nodes
    graph.add_nodes_from(range(view.nodes + 1))
    units = np.rint(demand * CAPACITY_SCALE).astype(np.int64)
    load = node_sums(view.nodes, view.ends, demand)
    for (i, j), amount in zip(view.ends.tolist(), units.tolist(), strict=True):
        if amount > 0:
            graph.add_edge(i, j, capacity=amount)
    for node, amount in enumerate(np.rint((1 - load) * CAPACITY_SCALE).astype(np.int64).tolist()):
        if amount > 0:
            graph.add_edge(node, slack_node, capacity=amount)
    return graph
