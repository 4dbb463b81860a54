"""The rails of a fabric as arrays, and the port through which a server sends to each rail.

In rail-optimised wiring, the k-th NIC port (host) of every server is on rail k, and a leaf serves
one rail. A server can hand a flow over NVLink to its port on the target's rail (NCCL's PXN), so
that the flow need not cross rails in the fabric.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.hosts import HostNetwork
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.leaf_spine_arrays import host_leaves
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
    """Rail[leaf]: the commonest among its ports, counting only servers that have all rails."""
    port: IntArray
    """Host[server, rail]; -1 where a server has none. An extra last column holds only -1, so that
    looking up the rail -1 finds no host."""
    forward: bool
    """Whether servers hand flows to their port on the target's rail."""

    def relays(self, source: IntArray, target: IntArray, target_leaf: IntArray) -> IntArray:
        """Return the host of the sending server that each flow is handed to first.

        Within an NVLink domain, that is the target itself. Otherwise it is the server's port on the
        target's rail, if the server forwards and has one, and else the source.

        The arguments have one entry per flow. `source` and `target` are hosts, or -1 for an end
        that names only a leaf. Whatever is looked up for such a -1 is discarded by `np.where`.
        """
        relay = source
        if self.forward:
            target_rail = np.where(target >= 0, self.rail[target], self.leaf_rail[target_leaf])
            port_on_rail = self.port[self.server[source], target_rail]
            relay = np.where(port_on_rail >= 0, port_on_rail, source)

        is_inside = (target >= 0) & (self.domain[source] == self.domain[target])
        relay = np.where(is_inside, target, relay)
        return np.where(source >= 0, relay, source)


def compile_rails(topology: LeafSpine | Graph, hosts: HostNetwork | None = None) -> RailMap:
    """Compile a valid topology that has `rails`; a graph needs its compiled `hosts`."""
    assert topology.rails is not None
    rail_count = topology.rails.count
    if isinstance(topology, LeafSpine):
        leaf = host_leaves(topology)
        leaves = len(topology.leaf_names())
    else:
        assert hosts is not None
        # On a graph, a host's leaf is the vertex at which its traffic starts. For a host with one
        # cable, that is its switch. `node` maps hosts to nodes, and `start` nodes to such vertices.
        leaf = hosts.start[hosts.node]
        leaves = hosts.network.nodes

    if topology.servers:
        server, rail, leaf_rail = _listed_servers(topology, rail_count, leaf, leaves)
    else:
        # By default, hosts are numbered server by server, and the leaves take the rails in turn.
        server, rail = np.divmod(np.arange(len(leaf)), rail_count)
        leaf_rail = np.arange(leaves) % rail_count

    port = np.full((server.max() + 1, rail_count + 1), -1)
    on_rail = np.flatnonzero(rail >= 0)
    port[server[on_rail], rail[on_rail]] = on_rail

    # Unless the topology lists NVLink domains, each server is one.
    domain = host_domains(topology) if topology.domains else server
    return RailMap(leaf, server, domain, rail, leaf_rail, port, topology.rails.forward)


def _listed_servers(
    topology: LeafSpine | Graph, rails: int, leaf: IntArray, leaves: int
) -> tuple[IntArray, IntArray, IntArray]:
    """Return server[host], rail[host] and rail[leaf] of a topology that lists its `servers`.

    If a server has one port per rail, its k-th port is on rail k, whichever leaf it is cabled to.
    If it has fewer, its list does not say which rails are missing, so each of its ports takes the
    rail of its leaf. `leaf` is leaf[host], and `rails` and `leaves` are counts.
    """
    server = np.empty_like(leaf)
    rail = np.full(len(leaf), -1)
    is_partial = np.zeros(len(leaf), dtype=bool)
    for number, (name, ports) in enumerate(server_ports(topology).items()):
        server[ports] = number
        if len(ports) == rails:
            rail[ports] = np.arange(rails)
        else:
            # `server_ports` also has each unlisted host as a server. Such a host is on no rail.
            is_partial[ports] = name in topology.servers

    # A leaf belongs to the rail that most of its ports are on.
    ports_on_rail = np.zeros((leaves, rails), dtype=np.int64)
    np.add.at(ports_on_rail, (leaf[rail >= 0], rail[rail >= 0]), 1)
    leaf_rail = np.where(ports_on_rail.any(axis=1), ports_on_rail.argmax(axis=1), -1)

    rail[is_partial] = leaf_rail[leaf[is_partial]]
    return server, rail, leaf_rail
