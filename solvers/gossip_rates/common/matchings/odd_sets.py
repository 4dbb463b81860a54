"""Padberg-Rao separation of the odd-set (blossom) inequalities of the matching polytope.

The demand of an edge is the fraction of the rounds in which it is active. Demands can be scheduled
as matchings if they sum to at most 1 at every node, and to at most k within every set of 2k + 1
nodes (Edmonds 1965). This module finds the sets that exceed their limit.

The demands serve as edge capacities, and an extra node is joined to every node with the capacity
that the node has left. The cut around a set S then has the capacity |S| - 2 * (demand within S),
which is below 1 exactly if an odd S exceeds its limit. The most violated set is thus a minimum odd
cut, which is among the cuts of the Gomory-Hu tree (Padberg and Rao 1982).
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
    """Return, for each edge of the Gomory-Hu tree, the side of its cut without the extra node."""
    import networkx as nx

    tree = nx.gomory_hu_tree(_slack_graph(view, demand))
    slack_node = view.nodes

    sides = []
    for i, j in list(tree.edges):
        tree.remove_edge(i, j)
        side = nx.node_connected_component(tree, i)
        tree.add_edge(i, j)

        if slack_node in side:
            side = set(range(view.nodes + 1)) - side
        sides.append(np.array(sorted(side)))
    return sides


def _slack_graph(view: NetworkView, demand: FloatArray) -> Any:
    """Return the networkx graph with integer capacities; the extra node is the last."""
    import networkx as nx

    graph = nx.Graph()
    graph.add_nodes_from(range(view.nodes + 1))
    slack_node = view.nodes

    edge_capacity = np.rint(demand * CAPACITY_SCALE).astype(np.int64)
    for (i, j), capacity in zip(view.ends.tolist(), edge_capacity.tolist(), strict=True):
        if capacity > 0:
            graph.add_edge(i, j, capacity=capacity)

    slack = 1 - node_sums(view.nodes, view.ends, demand)
    slack_capacity = np.rint(slack * CAPACITY_SCALE).astype(np.int64)
    for node, capacity in enumerate(slack_capacity.tolist()):
        if capacity > 0:
            graph.add_edge(node, slack_node, capacity=capacity)
    return graph
