"""The rails of a fabric as arrays, and the port through which a server sends to each rail."""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.topologies.fabrics.arrays import host_leaves
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.hosts import HostNetwork
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.servers import host_domains, server_ports


@dataclass(frozen=True, eq=False)
class RailMap:
    """Which server and rail each host belongs to. Rail -1 is none."""

    leaf: IntArray
    """Leaf[host]."""
    server: IntArray
    """Server[host]."""
    domain: IntArray
    """NVLink domain[host]."""
    rail: IntArray
    """Rail[host]."""
    leaf_rail: IntArray
    """Rail[leaf]: that of most ports of complete servers on it."""
    port: IntArray
    """Host[server, rail]; -1 where a server has none, and in a last column for rail -1."""
    forward: bool

    def relays(self, source: IntArray, target: IntArray, target_leaf: IntArray) -> IntArray:
        """Return the host of the sending server that each flow is handed to first.

        That is the target itself within a domain, and otherwise the port on the target's rail if
        the server forwards and has one. `source` and `target` are hosts, or -1 for a whole leaf.
        """
        relay = source
        if self.forward:
            rail = np.where(target >= 0, self.rail[target], self.leaf_rail[target_leaf])
            on_rail = self.port[self.server[source], rail]
            relay = np.where(on_rail >= 0, on_rail, source)
        is_inside = (target >= 0) & (self.domain[source] == self.domain[target])
        return np.where(source >= 0, np.where(is_inside, target, relay), source)


def compile_rails(topology: LeafSpine | Graph, hosts: HostNetwork | None = None) -> RailMap:
    """Compile a valid topology that has `rails`; a graph needs its compiled `hosts`.

    The k-th port of a complete server is on rail k, whichever leaf it is cabled to. The list of a
    server with fewer ports does not say which are missing, so these take the rail of their leaf.
    """
    assert topology.rails is not None
    count = topology.rails.count
    if isinstance(topology, LeafSpine):
        leaf, leaves = host_leaves(topology), len(topology.leaf_names())
    else:
        assert hosts is not None
        leaf, leaves = hosts.start[hosts.node], hosts.network.nodes
    if not topology.servers:
        server, rail = np.divmod(np.arange(len(leaf)), count)
        leaf_rail = np.arange(leaves) % count
    else:
        server, rail = np.empty_like(leaf), np.full(len(leaf), -1)
        is_partial = np.zeros(len(leaf), dtype=bool)
        for number, (name, ports) in enumerate(server_ports(topology).items()):
            server[ports] = number
            if len(ports) == count:
                rail[ports] = np.arange(count)
            else:
                is_partial[ports] = name in topology.servers
        votes = np.zeros((leaves, count), dtype=np.int64)
        np.add.at(votes, (leaf[rail >= 0], rail[rail >= 0]), 1)
        leaf_rail = np.where(votes.any(axis=1), votes.argmax(axis=1), -1)
        rail[is_partial] = leaf_rail[leaf[is_partial]]
    port = np.full((server.max() + 1, count + 1), -1)
    on_rail = np.flatnonzero(rail >= 0)
    port[server[on_rail], rail[on_rail]] = on_rail
    domain = host_domains(topology) if topology.domains else server
    return RailMap(leaf, server, domain, rail, leaf_rail, port, topology.rails.forward)
