"""The hosts and servers of a collective's ranks, and NCCL's rings or trees over them."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.grouping import rank_by
from planner.models.base.readable import counted
from planner.models.flow_splitting.input.workload import Collective
from planner.models.topologies.fabrics.arrays import host_leaves
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.hosts import compile_hosts
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.servers import server_ports

ONCE_PER_NIC = ("ring", "double_binary_tree")
"""The algorithms of which NCCL runs one copy (channel) per NIC."""


def host_switches(topology: LeafSpine | Graph) -> IntArray:
    """Return leaf[host], or on a graph the node that the first cable of each host leads to."""
    return compile_hosts(topology).switch if isinstance(topology, Graph) else host_leaves(topology)


def rank_hosts(collective: Collective, topology: LeafSpine | Graph) -> IntArray:
    """Return host[rank]: the named hosts, or a number of them by the rule of `placement`."""
    if isinstance(collective.ranks, tuple):
        names = topology.host_names()
        return np.array([names.find(name) for name in collective.ranks], dtype=np.int64)
    leaf = host_switches(topology)
    hosts = np.arange(len(leaf))
    if collective.placement == "striped":
        hosts = np.lexsort((leaf, rank_by(leaf)))
    return hosts[collective.offset :: collective.stride][: collective.ranks]


def rank_ports(collective: Collective, topology: LeafSpine | Graph) -> list[IntArray]:
    """Return the hosts of the ranks by server, in rail order; servers are in order of rank."""
    hosts = rank_hosts(collective, topology)
    rank = np.full(len(topology.host_names()), -1)
    rank[hosts] = np.arange(len(hosts))
    used = (ports[rank[ports] >= 0] for ports in server_ports(topology).values())
    return sorted(filter(len, used), key=lambda ports: rank[ports].min())


def channel_ports(servers: list[IntArray]) -> IntArray:
    """Return host[server, channel].

    NCCL takes the least number of channels that any node has (`initTransportsRank`, init.cc).
    """
    channels = min(map(len, servers))
    return np.array([ports[:channels] for ports in servers])


def with_nccl_traffic(collective: Collective, topology: LeafSpine | Graph) -> Collective:
    """Return a valid collective with `per_nic` set, if it is unset and changes the traffic."""
    if collective.per_nic is not None:
        return collective
    servers = rank_ports(collective, topology)
    has_channels = collective.algorithm in ONCE_PER_NIC
    # Rails already keep the traffic within a server off the fabric.
    has_rails = isinstance(topology, LeafSpine) and topology.rails is not None
    if max(map(len, servers)) == 1 or (has_rails and (len(servers) == 1 or not has_channels)):
        return collective
    if has_channels and "stride" in collective.model_fields_set:
        # Stored data omits `stride: 1`, so that choice has to be recorded in another way.
        is_omitted = collective.stride == 1
        return collective.model_copy(update={"per_nic": False}) if is_omitted else collective
    return collective.model_copy(update={"per_nic": True})


def channel_notes(collective: Collective, topology: LeafSpine | Graph) -> list[str]:
    """Return a note on the number of rings or trees, and on a server that limits it."""
    if not collective.per_nic or collective.algorithm not in ONCE_PER_NIC:
        return []
    servers = rank_ports(collective, topology)
    fewest, most = min(servers, key=len), max(servers, key=len)
    copies = counted(len(fewest), collective.algorithm.replace("_", " "))
    note = f"As in NCCL, the collective runs as {copies}, one per NIC."
    if len(fewest) < len(most):
        note += (
            f" Servers have up to {len(most)}, but that of "
            f"`{topology.host_names()[int(fewest[0])]}` limits all; `ranks` can leave it out."
        )
    return [note] if len(servers) > 1 else []
