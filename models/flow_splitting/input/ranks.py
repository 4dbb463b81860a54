"""The hosts and servers of a collective's ranks, and NCCL's rings or trees over them."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.grouping import rank_by
from planner.models.base.readable import counted
from planner.models.flow_splitting.input.workload import Collective
from planner.models.topologies.fabrics.arrays import host_leaves
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.hosts import compile_hosts
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.servers import domain_ports

ONCE_PER_NIC = ("ring", "double_binary_tree")
"""The algorithms of which NCCL runs one copy (channel) per NIC."""


def runs_per_nic(collective: Collective) -> bool:
    """Return whether the collective is a ring or tree with one copy per NIC."""
    return bool(collective.per_nic) and collective.algorithm in ONCE_PER_NIC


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
    """Return the hosts of the ranks by server or NVLink domain, which are in order of rank."""
    hosts = rank_hosts(collective, topology)
    rank = np.full(len(topology.host_names()), -1)
    rank[hosts] = np.arange(len(hosts))
    used = (ports[rank[ports] >= 0] for ports in domain_ports(topology))
    return sorted(filter(len, used), key=lambda ports: rank[ports].min())


def channel_ports(servers: list[IntArray], topology: LeafSpine | Graph) -> IntArray:
    """Return host[server, channel].

    NCCL takes the least number of channels that any node has (`initTransportsRank`, init.cc).
    """
    if isinstance(topology, LeafSpine) and topology.spines == 0:
        # No channel can change rails, so a rail on which one server has no port is lost to all.
        leaf = host_leaves(topology)
        if common := list(set.intersection(*(set(leaf[ports]) for ports in servers))):
            servers = [ports[np.isin(leaf[ports], common)] for ports in servers]
    channels = min(map(len, servers))
    return np.array([ports[:channels] for ports in servers])


def with_nccl_traffic(collective: Collective, topology: LeafSpine | Graph) -> Collective:
    """Return a valid collective with `per_nic` set, if it is unset and changes the traffic."""
    if collective.per_nic is not None:
        return collective
    servers = rank_ports(collective, topology)
    has_channels = collective.algorithm in ONCE_PER_NIC
    # Rails already keep the traffic within a server off the fabric.
    has_rails = topology.rails is not None
    if max(map(len, servers)) == 1 or (has_rails and (len(servers) == 1 or not has_channels)):
        return collective
    if has_channels and "stride" in collective.model_fields_set:
        # Stored data omits `stride: 1`, so that choice has to be recorded in another way.
        is_omitted = collective.stride == 1
        return collective.model_copy(update={"per_nic": False}) if is_omitted else collective
    return collective.model_copy(update={"per_nic": True})


def traffic_notes(collective: Collective, topology: LeafSpine | Graph) -> Iterator[str]:
    """Yield which server limits the rings or trees, and where the traffic differs from NCCL's."""
    if not collective.per_nic or len(servers := rank_ports(collective, topology)) == 1:
        return
    if topology.domains and len(servers) > 2:
        yield (
            "The time may be too short on many NVLink domains: a measured all-reduce took 1.15 "
            "times the prediction on 2 NVL72 racks, and 2.4 times on 20."
        )
    fewest, most = min(servers, key=len), max(servers, key=len)
    if runs_per_nic(collective) and len(fewest) < len(most):
        copies = counted(
            channel_ports(servers, topology).shape[1], collective.algorithm.replace("_", " ")
        )
        yield (
            f"As in NCCL, the collective runs as {copies}, one per NIC. The "
            f"{'NVLink domain' if topology.domains else 'server'} of "
            f"`{topology.host_names()[int(fewest[0])]}` has the fewest; `ranks` can leave it out."
        )
    if collective.algorithm != "direct" or isinstance(topology, Graph) or topology.rails:
        return
    has_leaf_per_port = len(set(host_leaves(topology)[most])) == len(most) > 1
    if has_leaf_per_port:
        yield (
            "Messages change rails on the fabric. With NVLink, NCCL's PXN does that within the "
            f"server: set `topology.rails: {{count: {len(most)}}}`."
        )
