"""A graph with hosts as a network in which no path can lead through a host.

A host with one cable to a switch is folded into that switch, and its cable becomes its NIC rate,
as on a leaf-spine fabric. Any other host is split in two: one half only sends, and the other only
receives. Algorithms and proofs on the resulting network therefore need to know nothing of hosts.

A *node* is a host or switch of the given graph, and a *vertex* belongs to the resulting network.
An *arc* is one direction of a cable, and leads from its `tail` to its `head`.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.topologies.fabrics.arrays import ArcNetwork, compile_network
from planner.models.topologies.fabrics.graph import Graph


@dataclass(frozen=True, eq=False)
class HostNetwork:
    """The network of a graph with hosts. Hosts are numbered as in `Graph.hosts`."""

    network: ArcNetwork
    """Its vertices are the nodes that are not folded, in order, then the receiving halves."""
    origin: IntArray
    """For each vertex, the node that it stands for."""
    start: IntArray
    """For each node, the vertex at which its traffic starts."""
    end: IntArray
    """For each node, the vertex at which traffic to it ends."""
    node: IntArray
    """For each host, its node."""
    switch: IntArray
    """For each host, the node that its first working cable leads to; its own if it has none."""
    nic: FloatArray
    """For each host, its rate per direction; infinite where its cables are arcs of the network."""


def compile_hosts(topology: Graph, *, fold: bool = True) -> HostNetwork:
    """Return the network of a valid graph; without `fold`, every host is split in two."""
    graph = compile_network(topology)  # The same graph, as arrays of arcs.
    names = topology.node_names()
    node = np.array([names.find(host) for host in topology.hosts], dtype=np.int64)
    is_host = np.zeros(graph.nodes, dtype=bool)
    is_host[node] = True

    # A host is folded if its only arcs are one to a switch and one back, at the same rate.
    switch, out_rate, out_arcs = _first_arcs(graph, graph.tail, graph.head)
    in_switch, in_rate, in_arcs = _first_arcs(graph, graph.head, graph.tail)
    has_one_cable = (out_arcs == 1) & (in_arcs == 1) & (switch == in_switch) & (out_rate == in_rate)
    is_folded = is_host & has_one_cable & ~is_host[switch] & fold

    # Number the vertices: the nodes that remain, then a second one for each host that remains.
    remaining = np.flatnonzero(~is_folded)
    halved = np.flatnonzero(is_host & ~is_folded)
    start = np.cumsum(~is_folded) - 1
    start[is_folded] = start[switch[is_folded]]
    end = start.copy()
    end[halved] = len(remaining) + np.arange(len(halved))

    arcs = ~is_folded[graph.tail] & ~is_folded[graph.head]
    network = ArcNetwork(
        nodes=len(remaining) + len(halved),
        tail=start[graph.tail[arcs]],
        head=end[graph.head[arcs]],
        rate=graph.rate[arcs],
        latency=graph.latency[arcs],
    )
    return HostNetwork(
        network=network,
        origin=np.concatenate([remaining, halved]),
        start=start,
        end=end,
        node=node,
        switch=switch[node],
        nic=np.where(is_folded, out_rate, np.inf)[node],
    )


def _first_arcs(
    network: ArcNetwork, near: IntArray, far: IntArray
) -> tuple[IntArray, FloatArray, IntArray]:
    """Return by node the far end and the rate of its first arc, and the number of its arcs.

    `near` and `far` give the two nodes of each arc: tail and head for outgoing arcs, the reverse
    for incoming ones. A node without arcs is its own neighbour, at the rate 0.
    """
    nodes, first = np.unique(near, return_index=True)
    neighbour = np.arange(network.nodes)
    neighbour[nodes] = far[first]
    rate = np.zeros(network.nodes)
    rate[nodes] = network.rate[first]
    return neighbour, rate, np.bincount(near, minlength=network.nodes)
