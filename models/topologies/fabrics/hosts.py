"""A graph with hosts as a network in which no path can lead through a host.

A host with one cable to a switch is folded into that switch, and its cable becomes its NIC rate,
as on a leaf-spine fabric. Any other host becomes two nodes: one that only sends and one that only
receives. Algorithms and proofs on the resulting network therefore need to know nothing of hosts.

Arrays are described as value[index]: for example, node[vertex] holds the node of each vertex.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.topologies.fabrics.arrays import ArcNetwork, compile_network
from planner.models.topologies.fabrics.graph import Graph


@dataclass(frozen=True, eq=False)
class HostNetwork:
    """The network of a graph with hosts. A `node` is of the graph, a `vertex` of the network."""

    network: ArcNetwork
    """The nodes that are not folded, in order, then the receiving halves of hosts."""
    origin: IntArray
    """Node[vertex]."""
    start: IntArray
    """Vertex[node] at which its traffic starts."""
    end: IntArray
    """Vertex[node] at which traffic to it ends."""
    node: IntArray
    """Node[host]."""
    switch: IntArray
    """Node[host] that its first working cable leads to; its own if it has none."""
    nic: FloatArray
    """Rate[host] per direction; infinite where its cables are arcs of the network."""


def compile_hosts(topology: Graph, *, fold: bool = True) -> HostNetwork:
    """Return the network of a valid graph; without `fold` it has the arcs of `compile_network`."""
    graph = compile_network(topology)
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

    `near` and `far` are node[arc]: tail and head for outgoing arcs, the reverse for incoming ones.
    """
    nodes, first = np.unique(near, return_index=True)
    neighbour = np.arange(network.nodes)
    neighbour[nodes] = far[first]
    rate = np.zeros(network.nodes)
    rate[nodes] = network.rate[first]
    return neighbour, rate, np.bincount(near, minlength=network.nodes)
